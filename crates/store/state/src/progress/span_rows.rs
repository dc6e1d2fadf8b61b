//! The stored rows of a cursor's spans, in the `cursors` table.
//!
//! | key | value |
//! | --- | --- |
//! | `partition u64, group u32, 3` | the frontier, the breaker's offset, flags, and spans |
//! | `partition u64, group u32, block u64, 17` | spans; needs cluster version 16 |
//!
//! A span is its end, and the length and bytes of a cursor row. A cursor with few spans has them all
//! in its first row. One with many has a row for each block of offsets in which a span ends, so that
//! a checkpoint writes only the blocks that have changed.

use queen_record::ids::{Offset, PartitionId};

use super::spans::{DISORDER, Spans};
use crate::cursor::{Cursor, GroupNumber};
use crate::passed;
use crate::rows::{self, PutRow, RowError, TakeRow, VERSION};

const KEY_SUFFIX: u8 = 3;
const BLOCK_SUFFIX: u8 = 17;
const BLOCK_OFFSETS: u64 = 256;

const IS_TRIPPED: u8 = 1;
const IS_IN_BLOCKS: u8 = 2;

/// The block that stores the span with this end.
pub(super) fn block_of(end: Offset) -> u64 {
    end.0 / BLOCK_OFFSETS
}

/// The first offset of a block.
pub(super) fn block_start(block: u64) -> Offset {
    Offset(block.saturating_mul(BLOCK_OFFSETS))
}

pub(crate) fn key(id: PartitionId, group: GroupNumber) -> Vec<u8> {
    passed::key_with(id, group, KEY_SUFFIX)
}

/// It sorts before [`key`], because no offset reaches the highest byte of a block's number.
#[expect(clippy::big_endian_bytes, reason = "keys must sort as their numbers do")]
pub(crate) fn block_key(id: PartitionId, group: GroupNumber, block: u64) -> Vec<u8> {
    let mut key = rows::key_partition(id, &rows::key_u32(group.0.get(), None));
    key.extend(block.to_be_bytes());
    key.push(BLOCK_SUFFIX);
    key
}

fn is_block_key(key: &[u8]) -> bool {
    key.get(20..) == Some(&[BLOCK_SUFFIX])
}

/// Whether a key is that of either row.
pub(crate) fn is_key(key: &[u8]) -> bool {
    key.get(12..) == Some(&[KEY_SUFFIX]) || is_block_key(key)
}

pub(super) fn row(spans: &Spans) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.put_number(spans.frontier.0);
    row.put_number(spans.breaker.counted_from.0);
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    row.push(flag(spans.breaker.is_tripped, IS_TRIPPED) | flag(spans.is_in_blocks, IS_IN_BLOCKS));
    if spans.is_in_blocks { row } else { with_spans(row, spans.open()) }
}

/// `None` if the block has no row.
pub(super) fn block_row(spans: &Spans, block: u64) -> Option<Vec<u8>> {
    let own = spans.ending_from(block_start(block));
    let mut own =
        own.take_while(|(end, _)| spans.is_in_blocks && block_of(*end) == block).peekable();
    own.peek()?;
    Some(with_spans(vec![VERSION], own))
}

fn with_spans<'s>(mut row: Vec<u8>, spans: impl Iterator<Item = (Offset, &'s Cursor)>) -> Vec<u8> {
    for (end, cursor) in spans {
        let cursor = rows::cursor_row(cursor);
        row.put_number(end.0);
        row.put_number(cursor.len() as u64);
        row.extend(cursor);
    }
    row
}

/// Adds the content of either row to `spans`.
pub(super) fn read(spans: &mut Spans, key: &[u8], row: &[u8]) -> Result<(), RowError> {
    let mut take = TakeRow::versioned(row)?;
    if !is_block_key(key) {
        spans.frontier = Offset(take.number()?);
        spans.breaker.counted_from = Offset(take.number()?);
        let flags = take.byte()?;
        spans.breaker.is_tripped = flags & IS_TRIPPED != 0;
        spans.is_in_blocks = flags & IS_IN_BLOCKS != 0;
    }
    let mut is_valid = true;
    while is_valid && !take.is_empty() {
        let (end, len) = (Offset(take.number()?), take.narrow("the length of a span")?);
        let cursor = rows::cursor_from_row(take.bytes(len)?)?;
        is_valid = cursor.committed < i64::MAX && spans.ending_from(end).next().is_none();
        if is_valid {
            spans.insert(end, cursor);
        }
    }
    // The first row is read last, so all spans are there.
    is_valid &= is_block_key(key) || spans.is_ordered();
    is_valid.then_some(()).ok_or_else(|| RowError(DISORDER.to_owned()))
}

/// The content of either row alone.
pub(crate) fn from_row(key: &[u8], value: &[u8]) -> Result<Spans, RowError> {
    let mut spans = Spans::default();
    read(&mut spans, key, value).map(|()| spans)
}

/// Either row as this build would store it.
pub(crate) fn stored_again(key: &[u8], value: &[u8]) -> Result<Vec<u8>, RowError> {
    let spans = from_row(key, value)?;
    Ok(if is_block_key(key) { with_spans(vec![VERSION], spans.open()) } else { row(&spans) })
}
