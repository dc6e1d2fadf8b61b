//! Loads the dead letters of one page of an export.
//!
//! Each read of the store maps its file again, which costs as much as exporting dozens of lines.
//! A read therefore also fetches the rows that follow, across partitions. A row never changes.
//! Which dead letters a partition has is still decided at its turn, after its groups' positions:
//! with an earlier list, a message could be exported as consumed and without its dead letter.

use std::collections::HashMap;
use std::ops::Bound;

use queen_api::CallError;
use queen_model::Partitions;
use queen_record::ids::{Micros, PartitionId, Uuid};
use queen_state::{LetterEntry, State};

use super::{LetterKey, key_of, queue_of};
use crate::Views;
use crate::stored_letters::{Rows, WithMetadata, load_from};

/// The further dead letters that a read looks at, and the bytes that it fetches of them.
const AHEAD_LETTERS: usize = 2048;
const AHEAD_BYTES: usize = 1 << 20;

/// The dead letters of a queue after a place in one of its partitions, by partition and offset.
pub(super) fn after(
    state: &State,
    id: PartitionId,
    (offset, failed, letter): LetterKey,
) -> impl Iterator<Item = &LetterEntry> {
    let from = Bound::Excluded((id, offset, Micros(failed), Uuid(letter)));
    queue_of(state, id).into_iter().flat_map(move |queue| queue.letters().entries_from(from))
}

pub(super) struct ReadAhead<'a> {
    views: &'a Views,
    scope: &'a Partitions,
    rows: HashMap<Vec<u8>, Option<Vec<u8>>>,
}

impl<'a> ReadAhead<'a> {
    pub(super) fn new(views: &'a Views, scope: &'a Partitions) -> Self {
        Self { views, scope, rows: HashMap::new() }
    }

    pub(super) fn load(&mut self, entries: &[LetterEntry]) -> Result<Vec<WithMetadata>, CallError> {
        let Some(last) = entries.last() else { return Ok(Vec::new()) };
        load_from(self.views, entries, |keys| self.take(keys, last))
    }

    fn take(&mut self, keys: &[Vec<u8>], last: &LetterEntry) -> Rows {
        if !keys.iter().all(|key| self.rows.contains_key(key)) {
            self.rows.clear();
            let mut wanted = keys.to_vec();
            wanted.extend(self.keys_after(last));
            let rows = self.views.storage.letter_rows(&wanted)?;
            self.rows.extend(wanted.into_iter().zip(rows));
        }
        Ok(keys.iter().map(|key| self.rows.remove(key).flatten()).collect())
    }

    fn keys_after(&self, last: &LetterEntry) -> Vec<Vec<u8>> {
        let state = self.views.state.read();
        let is_selected = |entry: &&LetterEntry| {
            let row = state.partition(entry.header().partition);
            row.is_some_and(|row| self.scope.covers(state.partition_name(row)))
        };
        let mut bytes = 0;
        let fits = |entry: &&LetterEntry| {
            bytes += entry.payload_bytes() + entry.header_bytes();
            bytes += entry.transaction_bytes() + entry.error_json_bytes();
            bytes <= AHEAD_BYTES
        };
        let next = after(&state, last.header().partition, key_of(last.header()));
        let selected = next.take(AHEAD_LETTERS).filter(is_selected);
        selected.take_while(fits).filter_map(LetterEntry::stored_key).collect()
    }
}
