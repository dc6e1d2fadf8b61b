//! Finds superseded messages, expired tombstones, finished jobs behind open ones, and partitions
//! above their size limit. The cycle decides what is removed.
//!
//! [`Cleaner`] has no thread and no clock. Its caller runs one bounded step at a time, and passes each [`Task`] to the cycle.

mod compactor;
mod finished;
mod pass;
mod removal;
mod segment;
mod source;
mod trim;
mod walk;

use std::time::Duration;

use queen_planner::cleanup::{Compacted, CompactionStep, Trim};
use queen_planner::retention::RetentionTerms;
use queen_record::frame::Frame;
use queen_record::ids::Micros;

use compactor::Compactor;
use finished::FinishedWalk;
pub use source::{CleanupError, Source};
use walk::Walk;

/// The keys that one pass can hold. Their map takes 25 MiB, and 38 MiB while it grows.
const KEYS_MAX: usize = 900_000;
/// The messages that one entry removes.
const REMOVALS_MAX: usize = 16_384;

/// The key of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// A digest that a producer cannot make collide.
    pub digest: [u8; 16],
    /// Whether the message deletes the key.
    pub is_tombstone: bool,
}

impl Key {
    /// The arguments are the fields of the same names.
    pub fn new(digest: [u8; 16], is_tombstone: bool) -> Self {
        Self { digest, is_tombstone }
    }
}

/// Returns the key of a message, if it has one, or the reason why the message cannot be read.
pub type KeyReader<'a> = &'a dyn Fn(&Frame<'_>) -> Result<Option<Key>, String>;

/// A proposal for the cycle.
#[derive(Debug)]
pub enum Task {
    /// Its result goes to [`Cleaner::compacted`] before the next step.
    Compact(Box<CompactionStep>),
    /// Partitions above their size limit.
    Trim(Vec<Trim>),
}

/// What compaction has done since the last [`Cleaner::take_progress`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The messages removed.
    pub messages: u64,
    /// What they counted as retained.
    pub bytes: u64,
    /// Passes that removed everything that they found.
    pub completed: u64,
    /// Passes that had to keep a message that is in use.
    pub blocked: u64,
    /// Passes that could not read their partition.
    pub failed: u64,
    /// The most offsets above the clean mark that a partition had in this round or the last.
    pub backlog: u64,
}

/// The leader's work on compaction, and on the retention that is not that of a prefix by its age.
pub struct Cleaner {
    compactor: Compactor,
    sizes: Walk,
    trims_next: bool,
    finished: FinishedWalk,
    /// Whether the last step has proposed to remove finished jobs. The next is then another's.
    proposed_finished: bool,
}

impl Cleaner {
    /// A cleaner that visits each partition once in an `interval`.
    pub fn new(interval: Duration, terms: RetentionTerms) -> Self {
        let interval_us = i64::try_from(interval.as_micros()).unwrap_or(i64::MAX);
        let compactor = Compactor::new(Walk::new(interval_us), terms, (KEYS_MAX, REMOVALS_MAX));
        let finished = FinishedWalk::new(interval_us, terms);
        Self {
            compactor,
            sizes: Walk::new(interval_us),
            trims_next: false,
            finished,
            proposed_finished: false,
        }
    }

    /// Sets the keys of one pass and the removals of one entry, so that tests reach both limits.
    #[must_use]
    pub fn with_limits(mut self, keys_max: usize, removals_max: usize) -> Self {
        self.compactor.limits = (keys_max.max(1), removals_max.max(1));
        self
    }

    /// Forgets the work in progress, because this node no longer leads.
    pub fn reset(&mut self) {
        self.compactor.reset();
        self.sizes.reset();
        self.finished.reset();
    }

    /// When [`Cleaner::step`] has work next.
    pub fn next_due(&self) -> Micros {
        self.compactor.next_due().min(self.sizes.next_due()).min(self.finished.next_due())
    }

    /// Does a bounded amount of work.
    ///
    /// # Errors
    /// A partition cannot be read. It is left as it is, and tried again later.
    pub fn step(
        &mut self,
        source: Source<'_>,
        keys: KeyReader<'_>,
        now: Micros,
    ) -> Result<Option<Task>, CleanupError> {
        self.sizes.follow_clock(now);
        self.compactor.follow_clock(now);
        self.finished.follow_clock(now);
        if !std::mem::take(&mut self.proposed_finished)
            && let Some(step) = self.finished.step(source, self.compactor.limits.1, now)?
        {
            self.proposed_finished = true;
            return Ok(Some(Task::Compact(Box::new(step))));
        }
        self.trims_next = !self.trims_next;
        if self.sizes.next_due() <= now && (self.trims_next || self.compactor.next_due() > now) {
            let trims = trim::oversized(source, &mut self.sizes, now)?;
            return Ok((!trims.is_empty()).then_some(Task::Trim(trims)));
        }
        Ok(self.compactor.step(source, keys, now)?.map(|step| Task::Compact(Box::new(step))))
    }

    /// Takes the cycle's reply to the last [`Task::Compact`]. If there was no reply, call [`Cleaner::reset`] instead.
    pub fn compacted(&mut self, result: Option<Compacted>, now: Micros) {
        if !self.proposed_finished {
            self.compactor.judged(result, now);
        } else if result.is_none() {
            self.finished.leave_line();
        }
    }

    /// The counts since the last call, and the current backlog.
    pub fn take_progress(&mut self) -> Progress {
        self.compactor.take_progress()
    }
}
