//! Stored messages as the reads show them: read, verified, decoded.

use std::ops::{Deref, Range};

use bytes::Bytes;
use queen_api::{CallError, StoredMessage};
use queen_lookup::{Reservation, frames_of, stored_message};
use queen_qlog::{ReadLimit, StoredRecord};
use queen_record::frame::FrameReader;
use queen_record::ids::{EntryIndex, LogId, Offset, PartitionId, TxHash};

use super::opened::{opened, place};
use crate::Views;

/// One message and where it was found.
pub(crate) struct Shown {
    pub(crate) message: StoredMessage,
    /// Whether its payload is stored encrypted.
    pub(crate) encrypted: bool,
    pub(crate) hash: TxHash,
    pub(crate) entry: EntryIndex,
    /// Its place in the record.
    pub(crate) frame: u64,
}

/// Fails when the log does not have a message that the state still knows of; one that was removed since is no damage.
pub(crate) fn check_missing(views: &Views, id: PartitionId, offset: u64) -> Result<(), CallError> {
    if is_retained(views, id, offset) {
        let what = format!("partition {id} has no message at offset {offset} in its log");
        return Err(views.damaged_read(what));
    }
    Ok(())
}

/// Whether the message at an offset is one that the partition still keeps.
pub(crate) fn is_retained(views: &Views, id: PartitionId, offset: u64) -> bool {
    let state = views.state.read();
    let row = state.partition(id);
    row.is_some_and(|row| (row.log_start().0..row.next_offset().0).contains(&offset))
        && !state.removals().is_gap(id, Offset(offset))
}

/// The message at one offset, also a cancelled one; `None` when the log has nothing from there on.
pub(crate) fn message_at(
    views: &Views,
    log: LogId,
    id: PartitionId,
    offset: Offset,
) -> Result<Option<Shown>, CallError> {
    let Some(record) = record_at(views, log, id, offset)? else { return Ok(None) };
    let mut found = None;
    messages_with_cancelled(
        views,
        id,
        &record,
        offset.0..offset.0.saturating_add(1),
        |mut shown| {
            detach(&mut shown.message);
            found = Some(shown);
            true
        },
    )?;
    Ok(found)
}

/// A record that counts against the budget of all reads until it is dropped.
pub struct ReservedRecord<'a> {
    pub(crate) record: StoredRecord,
    _reservation: Reservation<'a>,
}

impl Deref for ReservedRecord<'_> {
    type Target = StoredRecord;

    fn deref(&self) -> &StoredRecord {
        &self.record
    }
}

/// The record that holds an offset, or the first one after it.
pub fn record_at(
    views: &Views,
    log: LogId,
    id: PartitionId,
    offset: Offset,
) -> Result<Option<ReservedRecord<'_>>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let limit = ReadLimit { messages: 1, bytes: 1 };
    let read = views.reader.read((log, id), offset, limit);
    let (records, reservation) = read.map_err(|error| views.damaged_read(error))?;
    Ok(records
        .into_iter()
        .next()
        .map(|record| ReservedRecord { record, _reservation: reservation }))
}

/// Hands the messages of a record that lie in `offsets` to `take`, until it says no; returns the bytes of the buffer that
/// they are slices of. Gaps and uncommitted messages are left out.
pub(crate) fn messages_of(
    views: &Views,
    id: PartitionId,
    record: &StoredRecord,
    offsets: Range<u64>,
    take: impl FnMut(Shown) -> bool,
) -> Result<usize, CallError> {
    walk(views, (id, record), (offsets, &[]), take)
}

/// The same with the cancelled messages.
pub(crate) fn messages_with_cancelled(
    views: &Views,
    id: PartitionId,
    record: &StoredRecord,
    offsets: Range<u64>,
    take: impl FnMut(Shown) -> bool,
) -> Result<usize, CallError> {
    let cancelled: Vec<_> =
        views.state.read().cancelled_in(id, Offset(offsets.start)..Offset(offsets.end)).collect();
    walk(views, (id, record), (offsets, &cancelled), take)
}

/// `shown_gaps` ascend.
fn walk(
    views: &Views,
    (id, record): (PartitionId, &StoredRecord),
    (offsets, shown_gaps): (Range<u64>, &[Offset]),
    mut take: impl FnMut(Shown) -> bool,
) -> Result<usize, CallError> {
    let broken = |offset: u64| {
        views.damaged_read(format!("the message at offset {offset} of partition {id} is damaged"))
    };
    let frames = frames_of(record).ok_or_else(|| broken(record.base.0))?;
    let (hashes, _) = record.hashes.as_chunks::<16>();
    let mut walk = FrameReader::new(&frames);
    let all = record.base..Offset(record.base.0 + hashes.len() as u64);
    let mut hidden: Vec<_> = views.state.read().hidden_in(id, all).collect();
    hidden.sort_unstable_by_key(|range| range.start);
    let mut hidden = hidden.into_iter().peekable();
    for (frame, hash) in (0..).zip(hashes) {
        let offset = record.base.0 + frame;
        if offset >= offsets.end {
            break;
        }
        let found = walk.next().and_then(Result::ok).ok_or_else(|| broken(offset))?;
        while hidden.next_if(|range| range.end.0 <= offset).is_some() {}
        let is_hidden = hidden.peek().is_some_and(|range| range.start.0 <= offset);
        if offset < offsets.start || is_hidden && shown_gaps.binary_search(&Offset(offset)).is_err()
        {
            continue;
        }
        let mut message = stored_message(Offset(offset), &frames, &found, record.created);
        if found.encrypted {
            message.data = opened(views, (&message.data, true), || place_of(views, id, offset))?;
        }
        let shown = Shown {
            message,
            encrypted: found.encrypted,
            hash: TxHash(*hash),
            entry: record.index,
            frame,
        };
        if !take(shown) {
            break;
        }
    }
    Ok(frames.len())
}

fn place_of(views: &Views, id: PartitionId, offset: u64) -> String {
    let state = views.state.read();
    let row = state.partition(id);
    let queue = row.and_then(|row| state.queue_by_number(row.queue));
    let queue = queue.map_or("", |queue| &queue.name);
    let partition = row.map_or("", |row| state.partition_name(row));
    place(queue, partition, i64::try_from(offset).unwrap_or(i64::MAX))
}

/// Copies a message out of the buffer that it is a slice of, so that a small one does not hold a large record.
pub(crate) fn detach(message: &mut StoredMessage) {
    let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
    message.transaction_id = copy(&message.transaction_id);
    message.producer_sub = message.producer_sub.as_ref().map(copy);
    message.data = copy(&message.data);
}
