//! Retention: how far a partition's marks may move, and when a partition is removed.
//!
//! Somebody who reads the logs proposes; what he says is only what stands there. Whether it is due is decided here, against
//! the options, the groups and the time of this very plan.
//!
//! T1. Marks never go back. They move over whole appends, but for a lease that begins within one (T4).
//! T2. By completed-retention nothing goes that a group of the partition has yet to do.
//! T3. The hash and the ID of a message stay while a push may repeat it. Its payload need not.
//! T4. What somebody holds under a live lease keeps its bytes, though readers do not see it any more: it can be
//!     acknowledged and filed.
//! T5. One effect of retention per partition is in flight; a partition goes only when nothing that touches it is.
//! T6. A line also loses the finished jobs behind an open one (`finished.rs`).

mod finished;
mod unread;

use queen_model::{
    Effect, ExtensionEffect, QueueOptions, SINK_HOLD_MAX_SECONDS_DEFAULT, Watermark,
};
use queen_ops::kafka;
use queen_planner_ingest::draft::{Draft, Route};
use queen_planner_ingest::filter::window_s;
use queen_planner_ingest::overlay::Overlay;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Partition, Queue, State};

pub use self::finished::{FinishedJobs, Unfinished};
pub use self::unread::UnreadHold;
use crate::consume::Engine;

/// What applies to all queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionTerms {
    /// Seconds for which a hash is kept whatever the queue's window says.
    pub hash_window_min_s: i64,
    /// Seconds after which a partition that nobody uses is removed; `None` never.
    pub cleanup_s: Option<i64>,
}

impl RetentionTerms {
    /// A partition that was last used before this time is disused at `now`. That of a unique job's
    /// name goes with its hashes, because most names are never used again.
    pub fn cleanup_before(
        &self,
        row: &Partition,
        options: &QueueOptions,
        now: Micros,
    ) -> Option<Micros> {
        let window_s = row.traits().conflates.then(|| window_s(options, self.hash_window_min_s));
        window_s.or(self.cleanup_s).map(|seconds| now.plus_seconds(-seconds))
    }
}

/// Times before which the messages of a queue are too old.
///
/// Source: the storage page, cutoffs of one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cutoffs {
    /// Whatever became of them.
    pub any: Option<Micros>,
    /// Once every group has done them.
    pub completed: Option<Micros>,
    /// Their hashes, once they are gone.
    pub rows: Micros,
}

impl Cutoffs {
    /// The cutoffs of a queue with these options. `consumedRetentionSeconds` counts where no
    /// completed retention applies.
    ///
    /// A sink that holds data back reports nothing to a broker: what it holds goes when it has been held for the longest
    /// that it may be.
    pub fn of(options: &QueueOptions, now: Micros, terms: &RetentionTerms) -> Self {
        let all = kept_since(options, options.retention_seconds, now);
        let hashes_s = window_s(options, terms.hash_window_min_s);
        Self {
            any: all.max(before(options.max_wait_time_seconds, now)),
            completed: kept_since(options, options.completed_retention_seconds, now)
                .or_else(|| held_since(options, options.cleanup.consumed_retention_seconds, now)),
            rows: now.plus_seconds(-hashes_s),
        }
    }

    /// The same without expiry by age, while that is suspended for the queue.
    #[must_use]
    pub fn unless_suspended(self, state: &State, queue: &Queue) -> Self {
        Self { any: self.any.filter(|_| !state.is_expiry_suspended(queue)), ..self }
    }

    /// The same for one partition. The finished jobs of a unique name go with their hashes, unless
    /// the queue's own options say how long such jobs are kept.
    #[must_use]
    pub fn in_partition(self, row: &Partition, options: &QueueOptions) -> Self {
        let is_chosen = || {
            options.own_completed_retention().is_some() || !options.retention_sink_hold.is_empty()
        };
        if !row.traits().conflates || is_chosen() {
            return self;
        }
        Self { completed: self.completed.max(Some(self.rows)), ..self }
    }

    /// The same as timestamps, which differ for messages from a time when a clock was doubted.
    #[must_use]
    pub fn to_timestamps(self, state: &State) -> Self {
        let convert = |time| state.timestamp_at(time);
        Self {
            any: self.any.map(convert),
            completed: self.completed.map(convert),
            rows: convert(self.rows),
        }
    }

    /// The latest time before which a message may be too old; `None` when none ever is.
    pub fn latest(&self) -> Option<Micros> {
        self.any.max(self.completed)
    }
}

/// So many seconds ago; 0 and less is no time.
fn before(seconds: i32, now: Micros) -> Option<Micros> {
    (seconds > 0).then(|| now.plus_seconds(-i64::from(seconds)))
}

/// Since when messages are kept that are to be kept for so long, if retention is on.
fn kept_since(options: &QueueOptions, seconds: i32, now: Micros) -> Option<Micros> {
    held_since(options, seconds, now).filter(|_| options.retention_enabled)
}

/// So many seconds ago, or earlier if a sink holds messages for longer.
fn held_since(options: &QueueOptions, seconds: i32, now: Micros) -> Option<Micros> {
    let since = before(seconds, now)?;
    if options.retention_sink_hold.is_empty() {
        return Some(since);
    }
    let held_for = match options.retention_sink_hold_max_seconds {
        0 => SINK_HOLD_MAX_SECONDS_DEFAULT,
        seconds => seconds,
    };
    Some(before(held_for, now).map_or(since, |held| since.min(held)))
}

/// Why messages go of which the newest is this old.
fn cause(options: &QueueOptions, cutoffs: &Cutoffs, newest: Micros, now: Micros) -> Cause {
    let is_old = |cutoff: Option<Micros>| cutoff.is_some_and(|at| newest < at);
    if is_old(kept_since(options, options.retention_seconds, now)) {
        Cause::Age
    } else if is_old(cutoffs.any) {
        Cause::Waited
    } else {
        Cause::Completed
    }
}

/// What the groups of a partition have yet to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    /// Whether there is a group.
    pub any: bool,
    /// The lowest offset that a group has yet to do, over those that have a place.
    pub wanted: Option<Offset>,
    /// The earliest time at which a group without a place starts.
    pub since: Option<Micros>,
}

impl Holds {
    /// Whether nothing of a partition can be released, whatever the other groups say.
    pub(crate) fn is_all(&self, row: &Partition) -> bool {
        // Nothing in it is older than the partition.
        self.wanted.is_some_and(|wanted| wanted <= row.log_start())
            || self.since.is_some_and(|since| since <= row.created)
    }

    pub(crate) fn at(&mut self, wanted: Offset) {
        self.any = true;
        self.wanted = Some(self.wanted.map_or(wanted, |lowest| lowest.min(wanted)));
    }

    pub(crate) fn from(&mut self, time: Micros) {
        self.any = true;
        self.since = Some(self.since.map_or(time, |earliest| earliest.min(time)));
    }

    /// Whether the groups have done everything below `at`, of which the newest was made at `newest` (T2).
    pub fn release(&self, at: Offset, newest: Micros) -> bool {
        self.any
            && self.wanted.is_none_or(|wanted| at <= wanted)
            && self.since.is_none_or(|since| newest < since)
    }
}

/// A place between two appends up to which messages may be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boundary {
    /// First offset that stays.
    pub at: Offset,
    /// When the last append below was made.
    pub newest: Micros,
    /// When the append at the boundary was made; `None` when there was none.
    pub next: Option<Micros>,
    /// What the appends below count as retained. Not used when everything goes.
    pub freed: u64,
}

/// What the log says about the oldest appends of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The partition.
    pub partition: PartitionId,
    /// Where its log started when it was looked at.
    pub from: Offset,
    /// Places up to which messages may be removed, the nearest first.
    pub boundaries: Vec<Boundary>,
    /// A place up to which hashes may leave, and when the last append below was made.
    pub rows: Option<(Offset, Micros)>,
}

/// Something that retention may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// Move marks.
    Expire(Expiry),
    /// Remove a disused partition.
    Remove(PartitionId),
}

/// Why messages are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// They are older than any may be.
    Age,
    /// They are older than what every group has done may be.
    Completed,
    /// They have waited for longer than any may.
    Waited,
}

/// What became of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judged {
    /// Marks move.
    Moved {
        /// Messages removed.
        messages: u64,
        /// Bytes that they counted.
        bytes: u64,
        /// Why they went, if any did.
        cause: Option<Cause>,
    },
    /// The partition is removed.
    Removed,
    /// Nothing changes.
    Dropped(Dropped),
}

/// Why nothing changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped {
    /// The partition or its queue is deleted.
    Gone,
    /// Something in flight touches it.
    InFlight,
    /// The log was looked at before something changed.
    Stale,
    /// It is not due, or held by a group.
    NotDue,
}

/// What retention is judged on.
pub struct RetentionContext<'a> {
    /// Applied state.
    pub state: &'a State,
    /// Changes in flight.
    pub overlay: &'a mut Overlay,
    /// The cursors, as of everything planned.
    pub engine: &'a Engine,
    /// What applies to all queues.
    pub terms: &'a RetentionTerms,
    /// Number of this plan.
    pub plan: u64,
}

impl<'a> RetentionContext<'a> {
    /// Judges a proposal; the draft gets what changes. Nothing may be planned after it that touches the partition.
    pub fn judge(&mut self, draft: &mut Draft<'_>, proposal: &Proposal) -> Judged {
        let judged = match proposal {
            Proposal::Expire(expiry) => self.expire(draft, expiry),
            Proposal::Remove(id) => self.remove(draft, *id),
        };
        judged.unwrap_or_else(Judged::Dropped)
    }

    fn expire(&mut self, draft: &mut Draft<'_>, expiry: &Expiry) -> Result<Judged, Dropped> {
        let id = expiry.partition;
        let (queue, row, options) = self.live(id)?;
        let cutoffs = Cutoffs::of(&options, draft.now(), self.terms)
            .unless_suspended(self.state, queue)
            .to_timestamps(self.state)
            .in_partition(row, &options);
        let is_held = || UnreadHold::of(self.state, (queue, id), &options, draft.now()).is_some();
        let cutoffs = Cutoffs { completed: cutoffs.completed.filter(|_| !is_held()), ..cutoffs };
        let start = row.log_start();
        let chosen = self.choose(queue, row, expiry, &cutoffs)?;
        let log_start = chosen.map_or(start, |boundary| boundary.at);
        let due = expiry.rows.filter(|(_, newest)| *newest < cutoffs.rows).map(|(at, _)| at);
        let (txns_start, rows_start) =
            self.reclaimable((queue, id, row), (log_start, due), draft.now());
        if (log_start, txns_start, rows_start) == (start, row.txns_start(), row.hashes_start()) {
            return Err(Dropped::NotDue);
        }
        let freed = match chosen {
            None => 0,
            Some(boundary) if boundary.at == row.next_offset() => {
                u64::try_from(row.retained_bytes).unwrap_or(0)
            }
            Some(boundary) => boundary.freed,
        };
        let stored = row.marks.as_deref().copied().unwrap_or_default();
        let mark = Watermark {
            id,
            log_start,
            txns_start,
            rows_start,
            oldest: chosen.map_or(stored.oldest, |boundary| boundary.next),
            freed,
        };
        let route = Route::Partition(queue.route, id);
        draft.add(Effect::Watermark(mark), route, 70);
        self.overlay.note_retention(self.plan, id);
        let cause = chosen.map(|boundary| cause(&options, &cutoffs, boundary.newest, draft.now()));
        Ok(Judged::Moved { messages: log_start.0 - start.0, bytes: freed, cause })
    }

    /// The new `txns_start` and `rows_start` of a partition that starts at `log_start`, and whose hashes have expired up to
    /// `expired` (T3, T4).
    pub(crate) fn reclaimable(
        &self,
        (queue, id, row): (&Queue, PartitionId, &Partition),
        (log_start, expired): (Offset, Option<Offset>),
        now: Micros,
    ) -> (Offset, Offset) {
        let unused = self
            .engine
            .holders(self.state)
            .lowest_leased(queue, id, now)
            .map_or(log_start, |at| at.min(log_start));
        let hashes = expired.map_or(Offset(0), |at| at.min(unused)).max(row.hashes_start());
        (unused.max(row.txns_start()), hashes)
    }

    /// The furthest boundary up to which everything is due.
    fn choose(
        &self,
        queue: &Queue,
        row: &Partition,
        expiry: &Expiry,
        cutoffs: &Cutoffs,
    ) -> Result<Option<Boundary>, Dropped> {
        let id = expiry.partition;
        if expiry.boundaries.is_empty() {
            return Ok(None);
        }
        if expiry.from != row.log_start() {
            return Err(Dropped::Stale);
        }
        let holds = cutoffs
            .completed
            .map(|_| holds(self.state, self.overlay, Some(self.engine), (queue, id)));
        let is_due = |boundary: &&Boundary| {
            let old = |cutoff: Option<Micros>| cutoff.is_some_and(|at| boundary.newest < at);
            let done = || holds.is_some_and(|holds| holds.release(boundary.at, boundary.newest));
            boundary.at > row.log_start() && (old(cutoffs.any) || old(cutoffs.completed) && done())
        };
        let Some(boundary) = expiry.boundaries.iter().rev().find(is_due) else { return Ok(None) };
        let (at, next) = (boundary.at, row.next_offset());
        if at > next || boundary.next.is_some() == (at == next) {
            return Err(Dropped::Stale);
        }
        let tip = self.overlay.tip(self.state, id).map_or(-1, |tip| tip.last_offset);
        if at == next && tip > row.last_offset {
            // What is appended in this plan would be the oldest, and its time is not known here.
            return Err(Dropped::InFlight);
        }
        Ok(Some(*boundary))
    }

    fn remove(&mut self, draft: &mut Draft<'_>, id: PartitionId) -> Result<Judged, Dropped> {
        let (queue, row, options) = self.live(id)?;
        let cutoff =
            self.terms.cleanup_before(row, &options, draft.now()).ok_or(Dropped::NotDue)?;
        if !is_disused(self.state, (queue, id), row, self.state.timestamp_at(cutoff)) {
            return Err(Dropped::NotDue);
        }
        if self.engine.holders(self.state).may_be_asked_for(self.overlay, queue, id, draft.now()) {
            return Err(Dropped::NotDue);
        }
        if self.overlay.is_appended(id) || self.engine.holders(self.state).is_touched(queue, id) {
            return Err(Dropped::InFlight);
        }
        self.delete(draft, (queue, id), row);
        Ok(Judged::Removed)
    }

    /// Keeps a partition from being removed as idle, unless it is gone already.
    pub fn mark_read_by_offset(&mut self, draft: &mut Draft<'_>, id: PartitionId) {
        if let Ok((queue, _)) = self.existing(id)
            && !self.overlay.is_partition_gone(id)
            && !self.state.is_read_by_offset(id)
        {
            self.overlay.note_retention(self.plan, id);
            let effect = ExtensionEffect::ReadByOffset { id };
            draft.add(effect.into(), Route::Partition(queue.route, id), 16);
        }
    }

    /// Deletes a partition whatever it holds. `None` if it is gone, or if retention has a change of it in flight.
    ///
    /// The caller must drop it from the engine, and make no further plan until this one is applied.
    pub fn erase(&mut self, draft: &mut Draft<'_>, id: PartitionId) -> Option<()> {
        self.live(id).ok().map(|(queue, row, _)| self.delete(draft, (queue, id), row))
    }

    fn delete(
        &mut self,
        draft: &mut Draft<'_>,
        (queue, id): (&Queue, PartitionId),
        row: &Partition,
    ) {
        self.overlay.remove_partition(self.plan, queue.id, self.state.partition_name(row), id);
        self.overlay.note_retention(self.plan, id);
        draft.add(Effect::PartitionDelete { id }, Route::Partition(queue.route, id), 30);
    }

    /// The partition, its queue and the options as planned, unless something in flight forbids.
    pub(crate) fn live(
        &self,
        id: PartitionId,
    ) -> Result<(&'a Queue, &'a Partition, QueueOptions), Dropped> {
        let (queue, row) = self.existing(id)?;
        if self.overlay.has_retention(id) {
            return Err(Dropped::InFlight);
        }
        let options = self.overlay.options(self.state, queue.tenant, &queue.name);
        Ok((queue, row, options.ok_or(Dropped::Gone)?.clone()))
    }

    fn existing(&self, id: PartitionId) -> Result<(&'a Queue, &'a Partition), Dropped> {
        let row = self.state.partition(id).ok_or(Dropped::Gone)?;
        let queue = self.state.queue_by_number(row.queue).ok_or(Dropped::Gone)?;
        let view = self.overlay.queue(self.state, queue.tenant, &queue.name);
        view.filter(|view| view.id == queue.id).ok_or(Dropped::Gone)?;
        Ok((queue, row))
    }
}

/// What the groups of a partition have yet to do: as applied, or as planned where the engine knows more.
///
/// A subscribed group without a cursor here holds everything from its start on. Queue mode holds every partition of a queue that
/// it has used. No group holds a message that is addressed to another.
pub fn holds(
    state: &State,
    overlay: &Overlay,
    engine: Option<&Engine>,
    (queue, id): (&Queue, PartitionId),
) -> Holds {
    let mut holds = Holds::default();
    let idle = Engine::default();
    engine.unwrap_or(&idle).holders(state).add_holds(overlay, queue, id, &mut holds);
    holds
}

/// Whether nothing is in a partition and nobody has used it since `cutoff`. A partition always counts as used
/// if it is a Kafka topic's, has stream state, or has been read by offset.
pub fn is_disused(
    state: &State,
    (queue, id): (&Queue, PartitionId),
    row: &Partition,
    cutoff: Micros,
) -> bool {
    // With its last row goes what deduplication knows (T3).
    row.created < cutoff
        && row.last_created < cutoff
        && row.hashes_start() >= row.next_offset()
        && !state.is_read_by_offset(id)
        && !state.has_query_state(id)
        && queue.letters().at(id, i64::MIN..=i64::MAX).next().is_none()
        && queue.groups().flat_map(|group| state.cursors_of(id, group.number)).all(|cursor| {
            cursor.created < cutoff && cursor.lease().is_none_or(|lease| lease.expires < cutoff)
        })
        && state.kv(queue.tenant, kafka::NAMESPACE, &kafka::topic_key(&queue.name)).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Micros = Micros(1_000_000_000_000_000);
    const TERMS: RetentionTerms = RetentionTerms { hash_window_min_s: 900, cleanup_s: None };

    fn check(
        change: impl Fn(&mut QueueOptions),
        any: Option<i64>,
        completed: Option<i64>,
        rows: i64,
    ) {
        let mut options = QueueOptions::default();
        change(&mut options);
        let before = |seconds: i64| NOW.plus_seconds(-seconds);
        let expected =
            Cutoffs { any: any.map(before), completed: completed.map(before), rows: before(rows) };
        assert_eq!(Cutoffs::of(&options, NOW, &TERMS), expected, "{options:?}");
    }

    #[test]
    fn cutoffs_of_a_queue() {
        check(|_| {}, None, None, 3600);
        let off = |options: &mut QueueOptions| {
            (options.retention_seconds, options.completed_retention_seconds) = (60, 30);
        };
        check(off, None, None, 3600);
        let on = |options: &mut QueueOptions| {
            off(options);
            options.retention_enabled = true;
        };
        check(on, Some(60), Some(30), 3600);
        let negative = |options: &mut QueueOptions| {
            on(options);
            options.retention_seconds = -5;
            options.dedup_window_seconds = 0;
        };
        check(negative, None, Some(30), 900);
        let wait = |options: &mut QueueOptions| options.max_wait_time_seconds = 10;
        check(wait, Some(10), None, 3600);
        let both = |options: &mut QueueOptions| {
            on(options);
            wait(options);
        };
        check(both, Some(10), Some(30), 3600);
        let long = |options: &mut QueueOptions| {
            on(options);
            options.completed_retention_seconds = 9000;
        };
        check(long, Some(60), Some(9000), 3600);
    }

    #[test]
    fn a_sink_holds_all_but_what_waited_too_long() {
        let held = |max: i32, wait: i32| {
            move |options: &mut QueueOptions| {
                options.retention_enabled = true;
                (options.retention_seconds, options.completed_retention_seconds) = (60, 30);
                options.retention_sink_hold = "archive".to_owned();
                options.retention_sink_hold_max_seconds = max;
                options.max_wait_time_seconds = wait;
            }
        };
        check(held(500, 0), Some(500), Some(500), 3600);
        check(held(500, 10), Some(10), Some(500), 3600);
        check(held(60, 0), Some(60), Some(60), 3600);
        check(held(0, 0), Some(604_800), Some(604_800), 3600);
    }

    #[test]
    fn groups_hold_what_they_have_yet_to_do() {
        let check = |holds: Holds, at: u64, newest: i64, expected: bool| {
            assert_eq!(holds.release(Offset(at), Micros(newest)), expected, "{holds:?} {at}");
        };
        check(Holds::default(), 0, 0, false);
        let mut holds = Holds::default();
        holds.at(Offset(7));
        holds.at(Offset(5));
        check(holds, 5, 100, true);
        check(holds, 6, 0, false);
        holds.from(Micros(50));
        holds.from(Micros(60));
        check(holds, 5, 49, true);
        check(holds, 5, 50, false);
    }
}
