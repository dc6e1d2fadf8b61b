//! Consecutive messages of one record, decompressed and indexed by offset.

use std::ops::Range;

use queen_qlog::{ReadLimit, StoredRecord};
use queen_record::frame::FrameReader;
use queen_record::ids::Offset;
use queen_record::record::HASH_LEN;

use super::{Access, detached};
use crate::end_of;

/// A window's entries in the tables, and the headers of its allocations.
const OVERHEAD_BYTES: usize = 512;
/// What a message takes beside its frame.
const MESSAGE_BYTES: usize = HASH_LEN + size_of::<usize>();

pub(super) struct Window {
    messages: StoredRecord,
    /// The position of each frame, and the end of the last one.
    starts: Box<[usize]>,
    /// The offsets of the latest read, as far as they are here.
    read: Range<Offset>,
    pub(super) access: Access,
    /// The decompressed size of the whole record, which is the cost of a miss.
    pub(super) record_bytes: u64,
}

impl Window {
    /// All of an uncompressed record in which `read` ends. `None` if it does not decode.
    pub(super) fn new(record: StoredRecord, read: &Range<Offset>, access: Access) -> Option<Self> {
        let count = record.hashes.len() / HASH_LEN;
        let mut frames = FrameReader::new(&record.payload);
        let mut starts = Vec::with_capacity(count + 1);
        starts.push(0);
        for _ in 0..count {
            frames.next()?.ok()?;
            starts.push(frames.at());
        }
        (count == record.count as usize).then(|| Self {
            starts: starts.into(),
            read: read.start.max(record.base)..read.end,
            access,
            record_bytes: record.payload.len() as u64,
            messages: record,
        })
    }

    pub(super) fn offsets(&self) -> Range<Offset> {
        self.messages.base..end_of(&self.messages)
    }

    /// Where its reader continues.
    pub(super) fn next(&self) -> Offset {
        self.read.end
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes_of(&self.offsets())
    }

    /// The memory of a window with only these offsets.
    pub(super) fn bytes_of(&self, offsets: &Range<Offset>) -> u64 {
        let (first, end) = (self.index(offsets.start), self.index(offsets.end));
        let frames = self.start(end) - self.start(first);
        (OVERHEAD_BYTES + frames + (end - first) * MESSAGE_BYTES) as u64
    }

    /// `read` must end in the window.
    pub(super) fn note(&mut self, read: &Range<Offset>, access: Access) {
        (self.read, self.access) = (read.start.max(self.messages.base)..read.end, access);
    }

    pub(super) fn last_read(&self) -> StoredRecord {
        self.slice(&self.read)
    }

    /// At least one message. `from` must be in the window.
    pub(super) fn slice_from(&self, from: Offset, limit: ReadLimit) -> StoredRecord {
        let first = self.index(from);
        let rest = self.starts.get(first..self.starts.len() - 1).unwrap_or_default();
        let rest = rest.get(..limit.messages as usize).unwrap_or(rest);
        let count = rest.partition_point(|at| ((at - self.start(first)) as u64) < limit.bytes);
        self.slice(&(from..Offset(from.0 + count.max(1) as u64)))
    }

    /// The offsets within `bounds` that are worth `bytes_max`; `None` if no unread message fits.
    /// They include the latest read if that is small, because a failed job is read again.
    pub(super) fn fit(&self, bytes_max: u64, bounds: &Range<Offset>) -> Option<Range<Offset>> {
        let is_small = self.bytes_of(&self.read) <= bytes_max / 4;
        let first = bounds.start.max(if is_small { self.read.start } else { self.read.end });
        let (mut low, mut high) = (self.next().0, bounds.end.min(self.offsets().end).0);
        while low < high {
            let middle = low.midpoint(high) + 1;
            let fits = self.bytes_of(&(first..Offset(middle))) <= bytes_max;
            (low, high) = if fits { (middle, high) } else { (low, middle - 1) };
        }
        (low > self.next().0).then_some(first..Offset(low))
    }

    /// A copy of the offsets that [`Window::fit`] returned.
    pub(super) fn copy(&self, offsets: &Range<Offset>) -> Self {
        let (first, end) = (self.index(offsets.start), self.index(offsets.end));
        Self {
            messages: detached(&self.slice(offsets)),
            starts: (first..=end).map(|index| self.start(index) - self.start(first)).collect(),
            read: self.read.start.max(offsets.start)..self.read.end,
            ..*self
        }
    }

    fn slice(&self, offsets: &Range<Offset>) -> StoredRecord {
        let (first, end) = (self.index(offsets.start), self.index(offsets.end));
        StoredRecord {
            base: offsets.start,
            count: u32::try_from(end - first).unwrap_or(u32::MAX),
            hashes: self.messages.hashes.slice(first * HASH_LEN..end * HASH_LEN),
            payload: self.messages.payload.slice(self.start(first)..self.start(end)),
            ..self.messages
        }
    }

    fn index(&self, offset: Offset) -> usize {
        usize::try_from(offset.0 - self.messages.base.0).unwrap_or(usize::MAX)
    }

    fn start(&self, index: usize) -> usize {
        self.starts.get(index).copied().unwrap_or(self.messages.payload.len())
    }
}
