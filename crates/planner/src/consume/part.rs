//! The working copy of one cursor row.

use std::sync::Arc;

use queen_model::{CursorSet, Failures, Lease, PassReason, PassedRange, Released, RetryState};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, TxHash};
use queen_state::{Group, Partition, State};

use super::{Engine, EngineGroup, QUEUE_MODE, Start};
use crate::overlay::{QueueView, Subscription};

/// A group's place in one partition, as of everything planned.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) route: QueueId,
    pub(super) committed: i64,
    /// Where a part without stored row starts, when only the log can tell.
    pub(super) seed_time: Option<Micros>,
    pub(super) lease: Option<Lease>,
    /// First offset of the leased batch.
    pub(super) lease_low: Offset,
    /// Hashes of the leased batch from `lease_low` on; absent after a restart.
    pub(super) keys: Option<Arc<[TxHash]>>,
    /// The offsets of the claimed or leased messages, if the group has a filter; absent after a restart.
    pub(super) offsets: Option<Arc<[Offset]>>,
    pub(super) retries: u32,
    pub(super) attempt_offset: Option<Offset>,
    pub(super) attempts: u32,
    pub(super) retry: RetryState,
    pub(super) failures: Option<Arc<Failures>>,
    /// The consumer that took the lease.
    pub(super) holder: Option<Arc<str>>,
    /// What the cursor has passed without completing it, since the last row.
    pub(super) passed: Vec<PassedRange>,
    pub(super) consumed: u64,
    pub(super) created: Micros,
    pub(super) metadata: String,
    pub(super) released: Option<Released>,
    /// A claim is being read: the token of its pop.
    pub(super) reserved: Option<u64>,
    /// The reserved claim is a probe, for a window of this length.
    pub(super) probe_window_us: Option<i64>,
    pub(super) dirty: bool,
    pub(super) rows_in_flight: u32,
}

impl Part {
    /// Whether somebody holds the partition for the group.
    pub(super) fn is_taken(&self) -> bool {
        self.lease.is_some() || self.reserved.is_some()
    }

    /// The lease, unless it is over.
    pub(super) fn live_lease(&self, now: Micros) -> Option<&Lease> {
        self.lease.as_ref().filter(|lease| lease.expires >= now)
    }

    /// Whether the state's row says the same.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_taken() && !self.dirty && self.rows_in_flight == 0
    }

    pub(super) fn row(&self, id: PartitionId, group: &str) -> CursorSet {
        CursorSet {
            id,
            group: group.to_owned(),
            committed: self.committed,
            lease: self.lease,
            retries: self.retries,
            attempt_offset: self.attempt_offset,
            attempts: self.attempts,
            consumed: self.consumed,
            created: self.created,
            metadata: self.metadata.clone(),
            released: self.released,
        }
    }

    /// How many `failed` acks redeliver: none on a final delivery.
    pub(super) fn retry_limit(&self, queue: &QueueView) -> u32 {
        if self.retry.final_delivery.is_some() {
            0
        } else {
            u32::try_from(queue.retry_limit).unwrap_or(0)
        }
    }

    /// The cursor has advanced: forgets the retry state of the messages behind it.
    pub(super) fn note_progress(&mut self) {
        let redeliver_until = self.retry.redeliver_until.filter(|end| *end >= self.wanted());
        self.retry = RetryState::default();
        self.retry.redeliver_until = redeliver_until;
        self.failures =
            self.failures.as_ref().and_then(|all| all.rest_from(self.wanted())).map(Arc::new);
    }

    /// The lease is about to end. Records the messages that it leaves, and returns whether there are any.
    pub(super) fn note_incomplete_batch(&mut self) -> bool {
        let lease = self.lease.filter(|lease| lease.batch_end.0.cast_signed() > self.committed);
        let end = lease.map(|lease| lease.batch_end);
        self.retry.redeliver_until = self.retry.redeliver_until.max(end);
        end.is_some()
    }

    /// Counts a leased delivery of the messages from `first` to `last`.
    pub(super) fn count_delivery(
        &mut self,
        (first, last): (Offset, Offset),
        conflated: bool,
        max_deliveries: Option<u32>,
    ) {
        // What stands for a span is a newer message each time; the span starts at the same place.
        let start = if conflated { self.wanted() } else { first };
        let is_repeat = self.retry.redeliver_until >= Some(last);
        let is_same_start = self.attempt_offset == Some(start);
        // A limit needs the count of the message, not that of the position.
        self.attempts = match max_deliveries {
            Some(_) if conflated && !is_repeat => 1,
            _ if is_same_start => self.attempts.saturating_add(1),
            Some(_) if is_repeat => 2,
            _ => 1,
        };
        self.attempts = self.attempts.max(self.failure_counts().of(first).saturating_add(1));
        self.attempt_offset = Some(start);
        let is_final = first == last && max_deliveries.is_some_and(|max| self.attempts >= max);
        (self.retry.final_delivery, self.retry.not_before) = (is_final.then_some(last), None);
    }

    /// The offset of a message of the claim or the batch that starts at `first`.
    pub(super) fn offset_at(&self, first: Offset, index: usize) -> Offset {
        let listed = self.offsets.as_ref().and_then(|offsets| offsets.get(index).copied());
        listed.unwrap_or(Offset(first.0 + index as u64))
    }

    /// First offset that the group has not done.
    pub(super) fn wanted(&self) -> Offset {
        Offset(u64::try_from(self.committed + 1).unwrap_or(0))
    }
}

/// The committed offset of a group that begins before the oldest retained message.
fn before_start(row: &Partition) -> i64 {
    i64::try_from(row.log_start().0).unwrap_or(i64::MAX) - 1
}

/// Where a group without cursor starts: an offset, or a time that the log must resolve.
pub(super) fn seed(row: &Partition, start: Start) -> (i64, Option<Micros>) {
    match start {
        Start::Stored | Start::All => (before_start(row), None),
        Start::End => (row.last_offset, None),
        // Every message of a partition made at or after the instant is at or after it.
        Start::From(time) if row.created >= time => (before_start(row), None),
        Start::From(time) if row.last_created < time => (row.last_offset, None),
        Start::From(time) => (before_start(row), Some(time)),
    }
}

/// Whether a group without cursor could have something to read here.
pub(super) fn may_have_messages(
    row: &Partition,
    group: &str,
    subscription: Option<Subscription>,
) -> bool {
    let subscription = subscription.filter(|_| group != QUEUE_MODE);
    let start = subscription.map_or(Start::All, Start::from);
    seed(row, start).0 < row.last_offset
}

impl Engine {
    /// The part of a partition and group, made from the stored row or from where the group starts.
    pub(super) fn load_part(
        &mut self,
        state: &State,
        id: PartitionId,
        group: EngineGroup,
        start: Start,
    ) -> Option<&mut Part> {
        let key = (id, group);
        if !self.parts.contains_key(&key) {
            let row = state.partition(id)?;
            let queue = state.queue_by_number(row.queue)?;
            let known = queue.group(&self.state_of(group).name);
            let stored = known.and_then(|group| state.cursor(id, group.number));
            let gone = self.fresh.contains_key(&group) || self.forgotten.contains_key(&key);
            let stored = stored.filter(|_| !gone);
            let route = queue.route;
            let part = if let Some(cursor) = stored {
                Part {
                    retry: cursor.retry_state(),
                    failures: cursor.failures().cloned(),
                    holder: cursor.holder().cloned(),
                    ..from_row(&cursor.to_effect(id, ""), route)
                }
            } else {
                fresh(row, subscribed(known.filter(|_| !gone), start), route)
            };
            if let Some(lease) = part.lease {
                self.note_lease(lease.worker, key);
                self.due.insert((super::over(lease.expires), key));
            }
            self.parts.insert(key, part);
            self.state_of_mut(group).parts += 1;
        }
        self.parts.get_mut(&key)
    }
}

fn from_row(row: &CursorSet, route: QueueId) -> Part {
    Part {
        route,
        committed: row.committed,
        seed_time: None,
        lease: row.lease,
        lease_low: Offset(u64::try_from(row.committed + 1).unwrap_or(0)),
        keys: None,
        offsets: None,
        retries: row.retries,
        attempt_offset: row.attempt_offset,
        attempts: row.attempts,
        retry: RetryState::default(),
        failures: None,
        holder: None,
        passed: Vec::new(),
        probe_window_us: None,
        consumed: row.consumed,
        created: row.created,
        metadata: row.metadata.clone(),
        released: row.released,
        reserved: None,
        dirty: false,
        rows_in_flight: 0,
    }
}

/// Where a group starts that says nothing of it.
fn subscribed(group: Option<&Group>, start: Start) -> Start {
    let subscription = group
        .filter(|group| start == Start::Stored && &*group.name != QUEUE_MODE)
        .and_then(|group| group.subscription.as_ref());
    subscription.map_or(start, |stored| Subscription::of(stored).into())
}

fn fresh(row: &Partition, start: Start, route: QueueId) -> Part {
    let (committed, seed_time) = seed(row, start);
    let skipped = PassedRange::between(before_start(row), committed, PassReason::BeforeStart);
    Part { seed_time, passed: Vec::from_iter(skipped), ..Part::at(route, committed) }
}

impl Part {
    /// A part without history that stands at an offset.
    pub(super) fn at(route: QueueId, committed: i64) -> Self {
        Self {
            route,
            committed,
            seed_time: None,
            lease: None,
            lease_low: Offset(0),
            keys: None,
            offsets: None,
            retries: 0,
            attempt_offset: None,
            attempts: 0,
            retry: RetryState::default(),
            failures: None,
            holder: None,
            passed: Vec::new(),
            probe_window_us: None,
            consumed: 0,
            created: Micros(0),
            metadata: String::new(),
            released: None,
            reserved: None,
            dirty: false,
            rows_in_flight: 0,
        }
    }
}
