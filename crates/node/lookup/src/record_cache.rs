//! Read-ahead for records that are consumed in several reads.
//!
//! A record holds one push to one partition, and can only be verified and decompressed whole. A
//! reader that stops inside one leaves a *window* with its next messages, and looks there first.
//!
//! Windows need no invalidation. They hold only applied messages, which never change, and the state
//! decides which offsets are read. Encrypted payloads stay encrypted.

mod window;
mod windows;

use std::ops::Range;

use parking_lot::Mutex;
use queen_qlog::{ReadLimit, StoredRecord};
use queen_record::compress::COMPRESS_MIN;
use queen_record::ids::{Offset, PartitionId};

use crate::claims::plain_len;
use crate::{end_of, frames_of};
use window::Window;
use windows::Windows;

const BYTES_MAX: u64 = 32 << 20;
/// A smaller record is not worth a copy.
const SHRINK_BYTES: u64 = 32 << 10;

/// How a reader moves through a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Sequential,
    /// It skips messages, so it may leave a window without reaching its end.
    Filtered,
}

/// The counters of the cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUsage {
    /// The memory that it holds.
    pub bytes: u64,
    /// The decompressed size of all records that were loaded for a partial read.
    pub loaded_bytes: u64,
}

/// The next messages of the readers that have stopped inside a record.
pub struct Unpacked(Mutex<Windows>);

impl Unpacked {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Windows::new(BYTES_MAX)))
    }

    /// Sets the capacity.
    pub fn resize(&self, bytes_max: u64) {
        self.0.lock().resize(bytes_max);
    }

    /// Frees the windows of removed messages. `log_start` gives a partition's oldest offset, or
    /// `None` if the partition is gone.
    pub fn drop_removed(&self, log_start: impl Fn(PartitionId) -> Option<Offset>) {
        self.0.lock().retain(|partition, end| log_start(partition).is_some_and(|it| it < end));
    }

    /// The current counters.
    pub fn usage(&self) -> CacheUsage {
        self.0.lock().usage()
    }

    /// A copy of the cached messages from `from` on, as an uncompressed record. It ends with the
    /// window, or with the message that reaches a limit.
    pub fn get(
        &self,
        partition: PartitionId,
        from: Offset,
        limit: ReadLimit,
    ) -> Option<StoredRecord> {
        self.peek(partition, from, limit, 0).as_ref().map(detached)
    }

    /// Like [`Unpacked::get`], for records of at least `record_bytes_min`. The result shares the
    /// window's memory, so it must not be held for long.
    pub(crate) fn peek(
        &self,
        partition: PartitionId,
        from: Offset,
        limit: ReadLimit,
        record_bytes_min: u64,
    ) -> Option<StoredRecord> {
        let windows = self.0.lock();
        let window = windows.at(partition, from)?;
        (window.record_bytes >= record_bytes_min).then(|| window.slice_from(from, limit))
    }

    /// Notes that a reader has taken the offsets `read`, the last of which is in `last`. They must
    /// be applied. Frees the windows that it has finished, and keeps its next messages.
    pub fn advance(&self, partition: PartitionId, read: Range<Offset>, mut last: StoredRecord) {
        self.keep(partition, read, &mut last, Access::Sequential);
    }

    /// Like [`Unpacked::advance`]. If it loads `last`, it replaces that with the part that was read.
    pub(crate) fn keep(
        &self,
        partition: PartitionId,
        read: Range<Offset>,
        last: &mut StoredRecord,
        access: Access,
    ) {
        if read.is_empty() {
            return;
        }
        let is_cached = self.0.lock().advance(partition, &read, access);
        let is_inside = last.base < read.end && read.end < end_of(last);
        if is_cached || !is_inside || plain_len(last) < COMPRESS_MIN as u64 {
            return;
        }
        // A record that does not decode stays as it is, and its reader reports that.
        let Some(whole) = decompressed(last).and_then(|it| Window::new(it, &read, access)) else {
            return;
        };
        *last = detached(&whole.last_read());
        self.0.lock().insert(partition, &whole);
    }
}

/// Replaces a large record with a copy of its messages in `kept`, if those are at most half of it.
pub(crate) fn shrink(record: &mut StoredRecord, kept: &Range<Offset>) {
    let kept = kept.start.max(record.base)..kept.end.min(end_of(record));
    let is_sparse = !kept.is_empty() && 2 * (kept.end.0 - kept.start.0) <= record.count.into();
    if is_sparse
        && plain_len(record) >= SHRINK_BYTES
        && let Some(whole) = decompressed(record)
        && let Some(window) = Window::new(whole, &kept, Access::Sequential)
    {
        *record = detached(&window.last_read());
    }
}

/// The record with plain frames, or `None` if they do not decompress.
pub fn decompressed(record: &StoredRecord) -> Option<StoredRecord> {
    let (payload, hashes) = (frames_of(record)?, record.hashes.clone());
    Some(StoredRecord { compressed: false, payload, hashes, ..*record })
}

/// A copy that does not keep a larger buffer alive.
pub(crate) fn detached(record: &StoredRecord) -> StoredRecord {
    let (hashes, payload) = (record.hashes.to_vec().into(), record.payload.to_vec().into());
    StoredRecord { hashes, payload, ..*record }
}

#[cfg(test)]
mod tests;
