//! Dead letters whose payloads and errors are only in the store.
//!
//! After [`crate::State::keep_letters_in_store`], a dead letter is *unloaded* as soon as a checkpoint holds its row: memory keeps only its
//! fixed-size fields. The stored row does not change.
//!
//! - L1: an unloaded row is never dirty. The only change to a dead letter is its removal, so it is never encoded again.
//! - L2: memory keeps the row's hash. It stands for the row in a digest, and verifies what is read back.

use std::sync::Arc;

use queen_model::{DlqInsert, MessageMetadata};
use queen_record::hash::tx_hash;
use queen_record::headers::HeaderBlock;
use queen_record::ids::TxHash;

use super::DeadLetterRow;
use crate::cut::RowKey;
use crate::digest::row_hash;
use crate::rows::{self, PutRow, RowError, TakeRow};

/// The version of a row with metadata: flags for the trace ID (1), the producer (2) and headers (4), those fields, and a row without metadata.
const VERSION_WITH_METADATA: u8 = 3;

pub(crate) fn row(letter: &DeadLetterRow, metadata: Option<&MessageMetadata>) -> Vec<u8> {
    let plain = rows::dead_letter_row(letter);
    let Some(MessageMetadata { trace_id, producer_sub, headers, .. }) = metadata else {
        return plain;
    };
    let flags = u8::from(trace_id.is_some())
        | u8::from(producer_sub.is_some()) << 1
        | u8::from(!headers.is_empty()) << 2;
    let mut row = vec![VERSION_WITH_METADATA, flags];
    row.extend(trace_id.iter().flat_map(|id| id.0));
    if let Some(sub) = producer_sub {
        row.put_text(sub);
    }
    if !headers.is_empty() {
        let block = headers.block().as_bytes();
        row.put_number(block.len() as u64);
        row.extend_from_slice(block);
    }
    row.extend_from_slice(&plain);
    row
}

pub(crate) fn from_row(row: &[u8]) -> Result<(DeadLetterRow, Option<MessageMetadata>), RowError> {
    let [VERSION_WITH_METADATA, flags @ 0..=7, rest @ ..] = row else {
        return Ok((rows::dead_letter_from_row(row)?, None));
    };
    let mut take = TakeRow(rest);
    let trace_id = (flags & 1 != 0).then(|| take.uuid()).transpose()?;
    let producer_sub = (flags & 2 != 0).then(|| take.text().map(str::to_owned)).transpose()?;
    let mut metadata = MessageMetadata::new(trace_id, producer_sub);
    if flags & 4 != 0 {
        let len = take.narrow::<usize>("a length")?;
        let block = HeaderBlock::parse(take.bytes(len)?);
        metadata.headers =
            block.map_err(|error| RowError(format!("invalid headers: {error}")))?.into();
    }
    Ok((rows::dead_letter_from_row(take.rest())?, Some(metadata)))
}

fn header_bytes(metadata: &MessageMetadata) -> usize {
    metadata.headers.block().as_bytes().len()
}

/// A dead letter as memory holds it.
#[derive(Clone, Debug)]
pub struct LetterEntry {
    pub(super) row: DeadLetterRow,
    pub(super) group: Arc<str>,
    metadata: Option<Box<MessageMetadata>>,
    transaction: TxHash,
    transaction_bytes: usize,
    payload_bytes: usize,
    header_bytes: usize,
    error_json_bytes: usize,
    /// The hash of the stored row, once it is unloaded.
    pub(super) stored_hash: Option<u64>,
}

impl LetterEntry {
    pub(super) fn new(
        row: DeadLetterRow,
        metadata: Option<MessageMetadata>,
        group: Arc<str>,
    ) -> Self {
        let DlqInsert { transaction_id, payload, error, .. } = &row.letter;
        let escaped = |byte: u8| match byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
            ..0x20 => 6,
            _ => 1,
        };
        Self {
            group,
            header_bytes: metadata.as_ref().map_or(0, header_bytes),
            metadata: metadata.map(Box::new),
            transaction: tx_hash(transaction_id),
            transaction_bytes: transaction_id.len(),
            payload_bytes: payload.len(),
            error_json_bytes: error.bytes().map(escaped).sum(),
            stored_hash: None,
            row,
        }
    }

    /// The dead letter. If it is unloaded, `payload`, `error`, `queue`, `group` and `transaction_id` are empty.
    pub fn header(&self) -> &DlqInsert {
        &self.row.letter
    }

    /// The optional fields of the message, unless it is unloaded.
    pub fn metadata(&self) -> Option<&MessageMetadata> {
        self.metadata.as_deref()
    }

    /// The length of the error as the content of a JSON string, at most.
    pub fn error_json_bytes(&self) -> usize {
        self.error_json_bytes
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

    /// The length of the message's header block.
    pub fn header_bytes(&self) -> usize {
        self.header_bytes
    }

    /// The key of its row in the table of dead letters, if it is unloaded.
    pub fn stored_key(&self) -> Option<Vec<u8>> {
        self.stored_hash.map(|_| RowKey::Dead(self.header().partition, self.header().id).stored().1)
    }

    /// The whole dead letter from its stored row, with the optional fields of the message.
    ///
    /// # Errors
    /// The row is not the one that was written.
    pub fn load(&self, row: &[u8]) -> Result<(DlqInsert, Option<MessageMetadata>), RowError> {
        if self.stored_key().map(|key| row_hash(&key, row)) != self.stored_hash {
            return Err(RowError("the row differs from the one that was written".to_owned()));
        }
        from_row(row).map(|(row, metadata)| (row.letter, metadata))
    }

    /// Returns the bytes of the headers.
    pub(super) fn set_metadata(&mut self, metadata: &MessageMetadata) -> usize {
        self.metadata = Some(Box::new(metadata.clone()));
        self.header_bytes = header_bytes(metadata);
        self.header_bytes
    }

    pub(super) fn unload(&mut self, hash: u64) {
        let letter = &mut self.row.letter;
        (letter.payload, letter.queue, letter.group, letter.transaction_id) = Default::default();
        (letter.error, self.metadata) = Default::default();
        self.stored_hash = Some(hash);
    }
}

#[cfg(test)]
mod tests {
    use queen_model::{Effect, ExtensionEffect, NIL};
    use queen_record::ids::{EntryIndex, Micros, PartitionId, Tenant, Uuid};

    use super::*;
    use crate::{State, fixtures};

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
        let metadata = MessageMetadata::new(Some(id), Some("shop".into()));
        let effects = vec![
            fixtures::queue(NIL, created),
            fixtures::partition(partition, NIL, "q", "p", created),
            Effect::DlqInsert(letter.clone()),
            ExtensionEffect::LetterMetadata {
                id: partition,
                letter: id,
                metadata: metadata.clone(),
            }
            .into(),
        ];
        let (mut written, mut loaded) = (State::new(), State::new());
        written.keep_letters_in_store();
        loaded.keep_letters_in_store();
        written.apply(EntryIndex(1), 1, &fixtures::first_entry(created, effects)).unwrap();
        let digest = written.digest();
        let rows = [written.begin_cut(&[]), written.take_cut_rows(1000)].concat();
        assert_eq!(written.letter_entry(partition, id).unwrap().header(), &letter);
        assert_eq!(written.letter_bytes_to_unload(), 101_004);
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
            assert_eq!((state.digest(), entry.load(&row).unwrap().0), (digest, letter.clone()));
            assert_eq!((entry.header().error.capacity(), entry.metadata()), (0, None));
            assert_eq!(entry.load(&row).unwrap().1.as_ref(), Some(&metadata));
            row[50_000] ^= 1;
            assert!(entry.load(&row).is_err());
        }
        assert!(
            size_of::<LetterEntry>() <= 320,
            "with its two index entries it must stay below 512 bytes"
        );
    }
}
