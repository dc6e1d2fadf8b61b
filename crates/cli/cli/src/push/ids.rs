//! Finds different rows that have one ID in one partition. The broker would store only the first.

use std::collections::HashMap;

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::note;

/// The IDs that are remembered. They take about 140 MB.
const IDS_MAX: usize = 3_500_000;

/// The hash of each ID with its partition, and its first row.
#[derive(Default)]
pub(super) struct Ids(HashMap<u128, Seen>);

#[derive(Clone, Copy)]
struct Seen {
    payload_hash: u64,
    line: u64,
}

impl Ids {
    /// The error continues a sentence whose subject is the row.
    pub(super) fn check(&mut self, item: &super::Item<'_>) -> Result<(), String> {
        let (id, partition) = (&item.transaction_id, item.partition.as_deref().unwrap_or_default());
        let mut hasher = Xxh3::new();
        let key = item.job.as_ref().and_then(|job| job.key.as_deref()).unwrap_or_default();
        for part in [key, partition, id] {
            hasher.update(&part.len().to_le_bytes());
            hasher.update(part.as_bytes());
        }
        let (key, payload_hash) = (hasher.digest128(), xxh3_64(item.payload.get().as_bytes()));
        match self.0.get(&key) {
            Some(first) if first.payload_hash != payload_hash => {
                return Err(format!(
                    "differs from line {} but has the same ID, {id:?}, so it would be dropped as a \
                     duplicate: give --id-field a field that is unique in its partition",
                    first.line
                ));
            }
            None if self.0.len() < IDS_MAX => {
                self.0.insert(key, Seen { payload_hash, line: item.line.unwrap_or(1) });
                if self.0.len() == IDS_MAX {
                    note(&format!("warning: later IDs are compared only with the first {IDS_MAX}"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
