//! Reads a partition message by message, and measures what its messages count as retained.
//!
//! A message counts its hash and its frame. The first message of an append also counts the append's overhead. Below the
//! `counted` mark of compaction, gaps and that overhead count nothing, so the result is the same on every node, whichever
//! records it has split or dropped. A cancelled job of a line is no gap here (`State::dead_gaps_in`).

use std::borrow::Cow;
use std::ops::{ControlFlow, Range};

use parking_lot::RwLock;
use queen_planner::retention::Proposal;
use queen_qlog::{Qlog, ReadError, ReadLimit, StoredRecord};
use queen_record::compress::decompress;
use queen_record::frame::{Frame, FrameReader};
use queen_record::ids::{LogId, Micros, Offset, PartitionId};
use queen_record::record::HASH_LEN;
use queen_state::State;

/// The overhead of an append, as in `queen_model::Append::retained`.
const APPEND_BYTES: u64 = 40;
/// The limits of one read. A single record may exceed them.
const READ_BYTES: u64 = 1 << 20;
const READ_MESSAGES: u32 = 16_384;

/// Why a partition was not cleaned.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    /// The partition was deleted, or retention removed the messages, while they were read.
    #[error("the partition changed while it was read")]
    Overtaken,
    /// The log reports damage.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A message is missing, or cannot be decoded or decrypted.
    #[error("the message at offset {1} of partition {0} cannot be read: {2}")]
    Message(PartitionId, Offset, String),
}

/// A node's state and logs.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub(super) state: &'a RwLock<State>,
    pub(super) qlog: &'a Qlog,
}

/// A message as the log has it.
pub(super) struct Scanned<'a> {
    pub(super) offset: Offset,
    pub(super) frame: Frame<'a>,
    /// What it counts as retained, unless it is a gap below the `counted` mark.
    pub(super) bytes: u64,
    /// The overhead of the append that it starts; 0 below the `counted` mark.
    pub(super) overhead: u64,
    pub(super) is_gap: bool,
    /// Whether only one group receives it.
    pub(super) is_addressed: bool,
}

/// Takes a message, or breaks to leave it for the next scan.
type Visitor<'a> = &'a mut dyn FnMut(&Scanned<'_>) -> Result<ControlFlow<()>, CleanupError>;

impl<'a> Source<'a> {
    /// The caller must not hold the lock.
    pub fn new(state: &'a RwLock<State>, qlog: &'a Qlog) -> Self {
        Self { state, qlog }
    }

    pub(super) fn log_of(self, id: PartitionId) -> Result<LogId, CleanupError> {
        let state = self.state.read();
        let queue = state.partition(id).and_then(|row| state.queue_by_number(row.queue));
        Ok(self.qlog.log_of(queue.ok_or(CleanupError::Overtaken)?.route, Some(id)))
    }

    /// The first offset that was appended at or after `time`, but at most `end`.
    pub(super) fn end_before(
        self,
        id: PartitionId,
        time: Micros,
        end: Offset,
    ) -> Result<Offset, CleanupError> {
        let found = self.qlog.first_at_or_after(self.log_of(id)?, id, time)?;
        Ok(found.map_or(end, |(offset, _)| offset.min(end)))
    }

    /// Reads the start of a range once, and returns the first offset that was not visited. Gaps below the `counted` mark are
    /// not visited.
    pub(super) fn scan(
        self,
        id: PartitionId,
        offsets: Range<Offset>,
        visit: Visitor<'_>,
    ) -> Result<Offset, CleanupError> {
        let (log, end) = (self.log_of(id)?, offsets.end);
        let (counted, mut next) = {
            let state = self.state.read();
            let counted = state.removals().compaction(id).counted;
            let mut next = offsets.start;
            for gap in state.dead_gaps_in(id, next..counted.max(next)) {
                if gap.start > next {
                    break;
                }
                next = gap.end;
            }
            (counted, next)
        };
        if next >= end {
            return Ok(end);
        }
        let messages = u32::try_from(end.0 - next.0).unwrap_or(u32::MAX).min(READ_MESSAGES);
        let records =
            self.qlog.read_sparse(log, id, next, ReadLimit { messages, bytes: READ_BYTES });
        let end_of = |record: &StoredRecord| Offset(record.base.0 + u64::from(record.count));
        let read_end = records.iter().flatten().last().map_or(next, end_of).min(end);
        let (gaps, addressed) = {
            let state = self.state.read();
            // Gaps below the log start are forgotten, so an aborted message would look like any other.
            state
                .partition(id)
                .filter(|row| row.log_start() <= next)
                .ok_or(CleanupError::Overtaken)?;
            let addressed = state.progress().addressed_from(id, next).map(|(offset, _)| offset);
            let addressed: Vec<_> = addressed.take_while(|offset| *offset < read_end).collect();
            (state.dead_gaps_in(id, next..read_end).collect::<Vec<_>>(), addressed)
        };
        let broken = |offset, reason: &str| CleanupError::Message(id, offset, reason.to_owned());
        let (records, mut gaps) = (records?, gaps.into_iter().peekable());
        if records.is_empty() {
            return Err(broken(next, "it is missing"));
        }
        for record in &records {
            let base = record.base.min(end);
            if base > next {
                let state = self.state.read();
                if state.next_stored(id, next) < base {
                    return Err(broken(next, "it is missing"));
                }
                next = base;
            }
            if next >= end {
                break;
            }
            let payload = if record.compressed {
                Cow::Owned(decompress(&record.payload).map_err(|it| broken(next, &it.to_string()))?)
            } else {
                Cow::Borrowed(&*record.payload)
            };
            let mut frames = FrameReader::new(&payload);
            for offset in (record.base.0..end_of(record).min(end).0).map(Offset) {
                let at = frames.at();
                let frame = frames.next().and_then(Result::ok);
                let frame = frame.ok_or_else(|| broken(offset, "its frame is damaged"))?;
                while gaps.next_if(|gap| gap.end <= offset).is_some() {}
                let is_gap = gaps.peek().is_some_and(|gap| gap.start <= offset);
                if offset < next || is_gap && offset < counted {
                    continue;
                }
                let starts_append = offset == record.base && offset >= counted;
                let message = Scanned {
                    offset,
                    frame,
                    bytes: (HASH_LEN + frames.at() - at) as u64,
                    overhead: if starts_append { APPEND_BYTES } else { 0 },
                    is_gap,
                    is_addressed: addressed.binary_search(&offset).is_ok(),
                };
                if visit(&message)?.is_break() {
                    return Ok(offset);
                }
            }
            next = end_of(record).min(end);
        }
        Ok(next)
    }

    /// What a range counts as retained. Of whole appends above the `counted` mark, only the headers are read.
    pub(super) fn retained_bytes(
        self,
        id: PartitionId,
        Range { start, end }: Range<Offset>,
    ) -> Result<u64, CleanupError> {
        let log = self.log_of(id)?;
        let mut first = self.state.read().removals().compaction(id).counted.max(start).min(end);
        if let Some(place) = self.qlog.place_of(log, id, first)?.filter(|it| it.base < first) {
            first = place.end.min(end);
        }
        let last = self.qlog.place_of(log, id, end)?.map_or(end, |it| it.base.clamp(first, end));
        let mut bytes =
            if first < last { self.qlog.retained_bytes(log, id, first..last)? } else { 0 };
        for mut rest in [start..first, last..end] {
            while !rest.is_empty() {
                rest.start = self.scan(id, rest.clone(), &mut |message| {
                    bytes += message.bytes + message.overhead;
                    Ok(ControlFlow::Continue(()))
                })?;
            }
        }
        Ok(bytes)
    }

    /// Measures the bytes of a proposal of retention again, if it covers compacted messages or starts within an append.
    ///
    /// # Errors
    /// The partition cannot be read: drop the proposal.
    pub fn correct(self, proposal: &mut Proposal) -> Result<(), CleanupError> {
        let Proposal::Expire(expiry) = proposal else { return Ok(()) };
        let (id, mut from, mut freed) = (expiry.partition, expiry.from, 0);
        if expiry.boundaries.is_empty() {
            return Ok(());
        }
        if from >= self.state.read().removals().compaction(id).counted {
            let first = self.qlog.appends(self.log_of(id)?, id, from, Micros(i64::MIN), 0)?;
            if first.first().is_none_or(|place| place.base >= from) {
                return Ok(());
            }
        }
        for boundary in &mut expiry.boundaries {
            freed += self.retained_bytes(id, from..boundary.at)?;
            (from, boundary.freed) = (boundary.at, freed);
        }
        Ok(())
    }
}
