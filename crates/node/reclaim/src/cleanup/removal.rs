//! Measures what a purge removes from a partition, and finds the single messages that an erasure removes.

use std::ops::ControlFlow;

use queen_model::Removed;
use queen_planner::cleanup::{CompactionStep, Removal, Trim};
use queen_record::frame::Frame;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::State;

use super::REMOVALS_MAX;
use super::source::{CleanupError, Source};

/// Says whether a message is to be erased, or why it cannot be read.
type Chooser<'a> = &'a mut dyn FnMut(Offset, &Frame<'_>) -> Result<bool, String>;

/// The counts of a partition's messages below `end`, without their bytes.
fn counts_below(state: &State, id: PartitionId, end: Offset) -> Option<Removed> {
    let row = state.partition(id)?;
    let queue = state.queue_by_number(row.queue)?;
    let stored = |from: Offset, to: Offset| {
        to.0.saturating_sub(from.0) - state.removals().gap_count(id, from..to.max(from))
    };
    let mut counts = Removed::default();
    (counts.partitions, counts.messages) = (1, stored(row.log_start(), end));
    let pending = state.counts(queue, id, row, Micros(0)).pending;
    counts.pending = pending.saturating_sub(stored(end, row.next_offset())).min(counts.messages);
    Some(counts)
}

impl Source<'_> {
    /// The trim that removes what was appended up to `cutoff`, and its counts; `None` if there is nothing to remove.
    ///
    /// # Errors
    /// The partition cannot be read, or has changed meanwhile.
    pub fn purge(
        self,
        id: PartitionId,
        cutoff: Micros,
    ) -> Result<Option<(Trim, Removed)>, CleanupError> {
        let (mut trim, is_whole) = {
            let state = self.state.read();
            let row =
                state.partition(id).filter(|row| row.retained_count() > 0 && row.created <= cutoff);
            let Some(row) = row else { return Ok(None) };
            let mut trim = Trim::default();
            (trim.partition, trim.offsets) = (id, row.log_start()..row.next_offset());
            trim.basis = Trim::basis(&state, id, &trim.offsets);
            trim.freed = u64::try_from(row.retained_bytes).unwrap_or(0);
            (trim, row.last_created <= cutoff)
        };
        if !is_whole {
            let end = self.end_before(id, Micros(cutoff.0 + 1), trim.offsets.end)?;
            let Some(part) = self.trim_to(id, end)? else { return Ok(None) };
            trim = part;
        }
        let counts = counts_below(&self.state.read(), id, trim.offsets.end);
        Ok(counts.map(|mut counts| {
            counts.bytes = trim.freed;
            (trim, counts)
        }))
    }

    /// Reads a partition from `from` on, and returns the step that removes the chosen messages and releases their bytes. It ends
    /// at `marks.clean`, which is before the end if there are many. A gap at the last offset is released by a later step.
    ///
    /// # Errors
    /// As [`Source::purge`].
    pub fn erase(
        self,
        id: PartitionId,
        from: Offset,
        is_erased: Chooser<'_>,
    ) -> Result<CompactionStep, CleanupError> {
        let mut step = CompactionStep::default();
        let end = {
            let state = self.state.read();
            let row = state.partition(id).ok_or(CleanupError::Overtaken)?;
            let queue = state.queue_by_number(row.queue).ok_or(CleanupError::Overtaken)?;
            step.options = queue.options.clone();
            (step.partition, step.seen, step.is_erasure) =
                (id, state.removals().compaction(id), true);
            step.from = from.max(row.log_start());
            row.next_offset()
        };
        let mut next = step.from;
        while next < end && step.removals.len() < REMOVALS_MAX {
            next = self.scan(id, next..end, &mut |message| {
                step.uncounted += message.overhead + if message.is_gap { message.bytes } else { 0 };
                let unreadable = |reason| CleanupError::Message(id, message.offset, reason);
                if !message.is_gap
                    && is_erased(message.offset, &message.frame).map_err(unreadable)?
                {
                    step.removals.push(Removal::new(message.offset, message.bytes, None));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        step.marks = step.seen;
        step.marks.counted = step.seen.counted.max(next);
        step.marks.released = Offset(step.marks.counted.0.saturating_sub(1));
        step.marks.clean = next;
        Ok(step)
    }
}
