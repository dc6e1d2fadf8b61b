//! One pass of compaction over a partition.
//!
//! It first maps each key above the clean mark to its newest offset, until the map is full. It then sweeps the partition from
//! its start to the end of the mapped range, and proposes every message that the map supersedes. That a committed message
//! supersedes another stays true, so a pass can be abandoned after any step.

use std::ops::ControlFlow;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_model::QueueOptions;
use queen_planner::cleanup::{Compacted, CompactionStep, Removal};
use queen_record::ids::{Micros, Offset, PartitionId};

use super::source::{CleanupError, Scanned, Source};
use super::{Key, KeyReader};

/// Reads of one step.
const READS_MAX: usize = 8;

pub(super) struct Pass {
    pub(super) id: PartitionId,
    options: QueueOptions,
    /// The time from which ages were computed.
    began: Micros,
    newest: HashMap<[u8; 16], Offset, FixedState>,
    mapped: Offset,
    /// Where the pass ends. A full map lowers it.
    pub(super) end: Offset,
    swept: Offset,
    /// Where the step that is being judged ends.
    proposed: Offset,
    /// The tombstone mark, if it has expired.
    expired: Option<(Offset, Micros)>,
    has_tombstones: bool,
    /// The `released` mark that its steps ask for.
    pub(super) released: Offset,
    /// The first message that supersedes one that had to be kept.
    pub(super) blocked_at: Option<Offset>,
}

impl Pass {
    pub(super) fn new(
        id: PartitionId,
        (options, began): (QueueOptions, Micros),
        dirty: std::ops::Range<Offset>,
        expired: Option<(Offset, Micros)>,
    ) -> Self {
        Self {
            id,
            options,
            began,
            newest: HashMap::default(),
            mapped: dirty.start,
            end: dirty.end,
            swept: Offset(0),
            proposed: Offset(0),
            expired,
            has_tombstones: false,
            released: Offset(0),
            blocked_at: None,
        }
    }

    /// Reads on, and returns a step if there is one to propose. Breaks if the pass no longer applies.
    pub(super) fn step(
        &mut self,
        source: Source<'_>,
        keys: KeyReader<'_>,
        (keys_max, removals_max): (usize, usize),
        now: Micros,
    ) -> Result<ControlFlow<(), Option<CompactionStep>>, CleanupError> {
        let mut step = CompactionStep::default();
        {
            let state = source.state.read();
            let Some(row) = state.partition(self.id) else { return Ok(ControlFlow::Break(())) };
            let is_same =
                state.queue_by_number(row.queue).is_some_and(|queue| queue.options == self.options);
            step.seen = state.removals().compaction(self.id);
            let is_expired = self.expired.is_none() || self.expired == step.seen.tombstones;
            if !is_same || !is_expired || now < self.began {
                return Ok(ControlFlow::Break(()));
            }
            self.mapped = self.mapped.max(row.log_start());
            self.swept = self.swept.max(row.log_start());
        }
        if self.mapped < self.end {
            return self.map(source, keys, keys_max).map(|()| ControlFlow::Continue(None));
        }
        (step.partition, step.options, step.now) = (self.id, self.options.clone(), self.began);
        (step.from, step.marks) = (self.swept, step.seen);
        self.sweep(source, keys, removals_max, &mut step)?;
        step.marks.counted = step.seen.counted.max(self.proposed);
        step.marks.released = step.seen.released.max(self.released);
        if self.proposed >= self.end {
            step.marks.clean = self.blocked_at.unwrap_or(self.end);
            step.marks.tombstones = step.seen.tombstones.filter(|_| self.expired.is_none());
            step.leaves_tombstones = self.has_tombstones;
        } else if step.removals.is_empty() && step.uncounted == 0 {
            self.swept = self.proposed;
            return Ok(ControlFlow::Continue(None));
        }
        Ok(ControlFlow::Continue(Some(step)))
    }

    /// The last step has taken effect. Returns whether it ended the pass.
    pub(super) fn advance(&mut self, done: Compacted) -> bool {
        self.blocked_at = self.blocked_at.into_iter().chain(done.blocked_at).min();
        self.has_tombstones |= done.kept_tombstone;
        self.swept = self.proposed;
        self.swept >= self.end
    }

    fn map(
        &mut self,
        source: Source<'_>,
        keys: KeyReader<'_>,
        keys_max: usize,
    ) -> Result<(), CleanupError> {
        let Self { id, newest, mapped, end, .. } = self;
        for _ in 0..READS_MAX {
            *mapped = source.scan(*id, *mapped..*end, &mut |message| {
                // Other groups never receive a replay for one group, so it cannot stand in for an older message.
                if let Some(key) = key_of(*id, message, keys)?.filter(|_| !message.is_addressed) {
                    if newest.len() >= keys_max && !newest.contains_key(&key.digest) {
                        *end = message.offset;
                        return Ok(ControlFlow::Break(()));
                    }
                    newest.insert(key.digest, message.offset);
                }
                Ok(ControlFlow::Continue(()))
            })?;
            if mapped >= end {
                break;
            }
        }
        Ok(())
    }

    fn sweep(
        &mut self,
        source: Source<'_>,
        keys: KeyReader<'_>,
        removals_max: usize,
        step: &mut CompactionStep,
    ) -> Result<(), CleanupError> {
        let mut next = self.swept;
        for _ in 0..READS_MAX {
            if next >= self.end || step.removals.len() >= removals_max {
                break;
            }
            next = source.scan(self.id, next..self.end, &mut |message| {
                if step.removals.len() >= removals_max {
                    return Ok(ControlFlow::Break(()));
                }
                let Scanned { offset, bytes, .. } = *message;
                step.uncounted += message.overhead + if message.is_gap { bytes } else { 0 };
                let Some(key) = key_of(self.id, message, keys)? else {
                    return Ok(ControlFlow::Continue(()));
                };
                let newer = self.newest.get(&key.digest).copied().filter(|newest| *newest > offset);
                let is_tombstone = key.is_tombstone && !message.is_addressed;
                if newer.is_some() || is_tombstone && self.expired.is_some_and(|it| offset < it.0) {
                    step.removals.push(Removal::new(offset, bytes, newer));
                } else {
                    self.has_tombstones |= is_tombstone;
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        self.proposed = next;
        Ok(())
    }
}

/// An aborted message has no key.
fn key_of(
    id: PartitionId,
    message: &Scanned<'_>,
    keys: KeyReader<'_>,
) -> Result<Option<Key>, CleanupError> {
    if message.is_gap {
        return Ok(None);
    }
    keys(&message.frame).map_err(|reason| CleanupError::Message(id, message.offset, reason))
}
