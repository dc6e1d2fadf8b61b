//! Reads of single rows: from the delta if it has a change of the row, else from its table.

use std::collections::BTreeMap;

use queen_state::Keyspace;

use super::writer::{Writer, unsealed};
use super::{LmdbStore, lmdb_error};
use crate::delta::{DeltaRow, rows_of};
use crate::error::StoreError;

impl LmdbStore {
    pub(super) fn look_up(
        &mut self,
        keyspace: Keyspace,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        if self.poisoned || !self.verified {
            return Err(StoreError::Poisoned);
        }
        self.env(0)?;
        let (Some(env), seals, path) = (&mut self.env, &self.seals, &self.file_path) else {
            return Err(StoreError::Poisoned);
        };
        let txn = env.begin().map_err(|error| lmdb_error(path, "begin", None, error))?;
        let reader = Writer::begin(path, txn, seals)?;
        let deferred = keys.iter().filter(|key| self.deferred.has(keyspace, key));
        let mut changes: BTreeMap<&[u8], Option<DeltaRow<'_>>> =
            deferred.map(|key| (&key[..], None)).collect();
        if !changes.is_empty() {
            let pending = self.deferred.pending();
            for number in pending.first..pending.next {
                // Each row has its own seal, so the batch's is not checked.
                for row in rows_of(reader.batch(number, false)?, keyspace) {
                    if let Some(latest) = changes.get_mut(row.key) {
                        *latest = Some(row);
                    }
                }
            }
        }
        let read = |key: &Vec<u8>| match changes.get(&key[..]) {
            Some(Some(DeltaRow { stored: Some(stored), .. })) => {
                let (value, _) = seals
                    .open(keyspace, key, stored)
                    .ok_or_else(|| unsealed(path, keyspace.into(), key))?;
                Ok(Some(value.to_vec()))
            }
            Some(Some(_deleted)) => Ok(None),
            _ => Ok(reader.value(keyspace, key)?.map(<[u8]>::to_vec)),
        };
        keys.iter().map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Checkpoint, LmdbOptions};

    #[test]
    fn the_newest_value_is_read_before_during_and_after_a_merge() {
        let dir = tempfile::tempdir().unwrap();
        let mut store =
            LmdbStore::open(dir.path(), LmdbOptions::for_disk(dir.path()).unwrap()).unwrap();
        let keyspace = Keyspace::DeadLetters;
        let change = |(key, value): (u8, Option<u8>)| Change {
            keyspace,
            key: vec![key],
            value: value.map(|byte| vec![byte]),
        };
        store
            .write(&mut [(1, Some(1)), (2, Some(1)), (3, Some(1))].map(change).into_iter())
            .unwrap();
        (store.tuning.pages_at_once, store.tuning.slice_pages, store.tuning.merge_writes) =
            (0, 1, 1);
        store.write(&mut [(2, Some(2)), (3, None), (4, Some(2))].map(change).into_iter()).unwrap();
        store
            .write(
                &mut [
                    change((2, Some(3))),
                    Change { keyspace: Keyspace::Kv, ..change((2, Some(9))) },
                ]
                .into_iter(),
            )
            .unwrap();
        assert!(store.deferred.has(keyspace, &[2]));
        for _ in 0..6 {
            let rows = store.read_rows(keyspace, &[1, 2, 3, 4, 5].map(|key| vec![key])).unwrap();
            assert_eq!(rows, [Some(vec![1]), Some(vec![3]), None, Some(vec![2]), None]);
            store.merge().unwrap();
        }
        assert!(!store.deferred.has(keyspace, &[2]));
    }
}
