//! Dead letters whose payloads are only in the store.
//!
//! After [`State::keep_letters_in_store`], a dead letter is *unloaded* as soon as a checkpoint holds its row: memory keeps the error
//! text and fixed-size fields, but not the payload, the names or the transaction id. The stored row does not change.
//!
//! - L1: an unloaded row is never dirty. The only change to a dead letter is its removal, so it is never encoded again.
//! - L2: memory keeps the row's hash. It stands for the row in a digest, and verifies what is read back.

use std::sync::Arc;

use queen_model::DlqInsert;
use queen_record::hash::tx_hash;
use queen_record::ids::{PartitionId, TxHash, Uuid};

use crate::cut::RowKey;
use crate::digest::row_hash;
use crate::queue::DeadLetterRow;
use crate::rows::{self, RowError};
use crate::tables::State;

/// A dead letter as memory holds it.
#[derive(Clone, Debug)]
pub struct LetterEntry {
    pub(crate) row: DeadLetterRow,
    pub(crate) group: Arc<str>,
    transaction: TxHash,
    transaction_bytes: usize,
    payload_bytes: usize,
    /// The hash of the stored row, once it is unloaded.
    pub(crate) stored_hash: Option<u64>,
}

impl LetterEntry {
    pub(crate) fn new(row: DeadLetterRow, group: Arc<str>) -> Self {
        let DlqInsert { transaction_id, payload, .. } = &row.letter;
        let (transaction, transaction_bytes, payload_bytes) =
            (tx_hash(transaction_id), transaction_id.len(), payload.len());
        Self { row, group, transaction, transaction_bytes, payload_bytes, stored_hash: None }
    }

    /// The dead letter. If it is unloaded, `payload`, `queue`, `group` and `transaction_id` are empty.
    pub fn header(&self) -> &DlqInsert {
        &self.row.letter
    }

    /// The name of the group that failed the message.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// The hash of the transaction id.
    pub fn transaction(&self) -> TxHash {
        self.transaction
    }

    /// The length of the transaction id.
    pub fn transaction_bytes(&self) -> usize {
        self.transaction_bytes
    }

    /// The length of the stored payload.
    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    /// The key of its row in the table of dead letters, if it is unloaded.
    pub fn stored_key(&self) -> Option<Vec<u8>> {
        self.stored_hash.map(|_| RowKey::Dead(self.header().partition, self.header().id).stored().1)
    }

    /// The whole dead letter from its stored row.
    ///
    /// # Errors
    /// The row is not the one that was written.
    pub fn load(&self, row: &[u8]) -> Result<DlqInsert, RowError> {
        if self.stored_key().map(|key| row_hash(&key, row)) != self.stored_hash {
            return Err(RowError("the row differs from the one that was written".to_owned()));
        }
        Ok(rows::dead_letter_from_row(row)?.letter)
    }

    pub(crate) fn unload(&mut self, hash: u64) {
        let letter = &mut self.row.letter;
        (letter.payload, letter.queue, letter.group, letter.transaction_id) = Default::default();
        self.stored_hash = Some(hash);
    }
}

impl State {
    /// Unloads dead letters that are loaded or checkpointed from now on. The caller must be able to read them from the store.
    pub fn keep_letters_in_store(&mut self) {
        self.unloads_letters = true;
    }

    /// Payload bytes that leave memory with the next checkpoints, at most.
    pub fn letter_bytes_to_unload(&self) -> u64 {
        if self.unloads_letters { self.loaded_letter_bytes } else { 0 }
    }

    /// The dead letter of this id in a partition.
    pub fn letter_entry(&self, partition: PartitionId, id: Uuid) -> Option<&LetterEntry> {
        self.queue_by_number(self.partitions.get(partition)?.queue)?.letter_entry(id)
    }

    /// The hash of a row that is only in the store.
    pub(crate) fn unloaded_hash(&self, key: &RowKey) -> Option<u64> {
        let RowKey::Dead(partition, id) = *key else { return None };
        self.letter_entry(partition, id)?.stored_hash
    }

    /// The store holds this row of a dead letter. Returns `None` if the letter has been removed since.
    pub(crate) fn unload_letter(
        &mut self,
        (partition, id, hash): (PartitionId, Uuid, u64),
    ) -> Option<()> {
        let entry = self
            .letter_entry(partition, id)
            .filter(|_| !self.is_dirty(&RowKey::Dead(partition, id)))?;
        let (key, queue) = ((entry.header().failed, id), self.partitions.get(partition)?.queue);
        self.queue_mut(queue)?.dead.get_mut(&key).map(|entry| entry.unload(hash))
    }
}

#[cfg(test)]
mod tests {
    use queen_model::{Effect, NIL};
    use queen_record::ids::{EntryIndex, Micros, Tenant};

    use super::*;
    use crate::fixtures;

    #[test]
    fn a_checkpoint_or_a_load_leaves_no_payload_in_memory_and_the_same_digest() {
        let (tenant, partition, created, id) =
            (Tenant::DEFAULT, PartitionId(1), Micros(5000), Uuid::v7(5, 1, 2));
        let letter = DlqInsert {
            id,
            tenant,
            queue: "q".into(),
            partition,
            group: "g".into(),
            offset: 0,
            message_id: None,
            transaction_id: "t".repeat(1000),
            payload: vec![b'1'; 100_000].into(),
            encrypted: true,
            error: "boom".into(),
            retries: 0,
            failed: created,
        };
        let effects = vec![
            fixtures::queue(NIL, created),
            fixtures::partition(partition, NIL, "q", "p", created),
            Effect::DlqInsert(letter.clone()),
        ];
        let (mut written, mut loaded) = (State::new(), State::new());
        written.keep_letters_in_store();
        loaded.keep_letters_in_store();
        written.apply(EntryIndex(1), 1, &fixtures::first_entry(created, effects)).unwrap();
        let digest = written.digest();
        let rows = [written.begin_cut(&[]), written.next_of_cut(1000)].concat();
        assert_eq!(written.letter_entry(partition, id).unwrap().header(), &letter);
        assert_eq!(written.letter_bytes_to_unload(), 100_000);
        written.finish_cut();
        assert_eq!(written.letter_bytes_to_unload(), 0);
        for row in &rows {
            loaded.load_row(row.keyspace, &row.key, row.value.as_ref().unwrap()).unwrap();
        }
        for state in [written, loaded] {
            let (entry, mut row) = (
                state.letter_entry(partition, id).unwrap(),
                rows.last().unwrap().value.clone().unwrap(),
            );
            assert_eq!(
                (entry.header().payload.len(), entry.header().transaction_id.capacity()),
                (0, 0)
            );
            assert_eq!((state.digest(), entry.load(&row)), (digest, Ok(letter.clone())));
            row[50_000] ^= 1;
            assert!(entry.load(&row).is_err());
        }
        assert!(
            size_of::<LetterEntry>() <= 320,
            "with its two index entries it must stay below 512 bytes"
        );
    }
}
