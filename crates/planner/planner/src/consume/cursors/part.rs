//! The working copy of one cursor row, or of one of its spans.

mod span;

use std::sync::Arc;

use queen_model::{
    CursorSet, DeliveryEffect, Effect, ExtensionEffect, Failures, Lease, PassedRange, Released,
    RetryState,
};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::{Draft, Route};
use queen_planner_ingest::overlay::Subscription;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, TxHash};
use queen_state::{Group, NO_END, Partition, Progress, QUEUE_MODE, Spans, State};

use super::cursor::{Cursor, Pass};
use crate::ack::{Reason, Step};
use crate::consume::{View, queue_of};

/// The first delivery at which a rejected batch is split, whatever the limits are.
const SPLIT_ATTEMPT: u32 = 5;

/// Where a message must be the only one of its delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    None,
    InPartition,
    InPop,
}

/// A claim that is being read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reservation {
    /// The token of its pop.
    pub(crate) token: u64,
    /// Set if it delivers nothing, and asks for the next message's offset, or whether that message is this many microseconds old.
    pub(crate) probe_us: Option<i64>,
    /// The end of the window that its delivery opens.
    pub(crate) window_end: Option<Offset>,
    /// Whether a stopped partition tries this job.
    pub(crate) is_trial: bool,
}

/// A group's place in one partition, as of everything planned.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) route: QueueId,
    pub(super) cursor: Cursor,
    /// The end of its span; [`NO_END`] for the head.
    pub(crate) end: Offset,
    pub(crate) consumed: u64,
    /// Zero until it is first written.
    created: Micros,
    pub(crate) lease: Option<Lease>,
    /// First offset of the leased batch.
    pub(crate) lease_low: Offset,
    /// Hashes of the leased batch from `lease_low` on; absent after a restart.
    pub(crate) keys: Option<Arc<[TxHash]>>,
    /// The offsets of the claimed or leased messages, if the group has a filter; absent after a restart.
    pub(crate) offsets: Option<Arc<[Offset]>>,
    pub(crate) retries: u32,
    pub(crate) attempt_offset: Option<Offset>,
    pub(crate) attempts: u32,
    pub(crate) retry: RetryState,
    pub(crate) failures: Option<Arc<Failures>>,
    /// The consumer that took the lease.
    pub(crate) holder: Option<Arc<str>>,
    pub(crate) metadata: String,
    pub(crate) released: Option<Released>,
    pub(crate) reserved: Option<Reservation>,
}

impl Part {
    /// A part without history.
    pub(super) fn new(route: QueueId, cursor: Cursor) -> Self {
        Self {
            route,
            lease_low: cursor.wanted(),
            cursor,
            end: NO_END,
            consumed: 0,
            created: Micros(0),
            lease: None,
            keys: None,
            offsets: None,
            retries: 0,
            attempt_offset: None,
            attempts: 0,
            retry: RetryState::default(),
            failures: None,
            holder: None,
            metadata: String::new(),
            released: None,
            reserved: None,
        }
    }

    /// From the stored row of `group`, or from where the group starts.
    pub(super) fn load(
        state: &State,
        id: PartitionId,
        row: &Partition,
        route: QueueId,
        group: Option<&Group>,
        start: Start,
    ) -> Self {
        let Some(stored) = group.and_then(|group| state.cursor(id, group.number)) else {
            let (first, since) = seed(row, subscribed(group, start));
            let mut cursor = Cursor::new(row.log_start(), since);
            if since.is_none() {
                cursor.pass(first, Pass::Settled(Reason::BeforeStart));
            }
            return Self::new(route, cursor);
        };
        let wanted =
            state.progress().spans(id, stored.group).map_or(stored.wanted(), Spans::frontier);
        Self::stored(
            id,
            route,
            stored,
            Cursor::stored(wanted, state.progress().ahead(id, stored.group).cloned()),
        )
    }

    #[inline]
    fn stored(
        id: PartitionId,
        route: QueueId,
        stored: &queen_state::Cursor,
        cursor: Cursor,
    ) -> Self {
        let set = stored.to_effect(id, "");
        Self {
            consumed: set.consumed,
            created: set.created,
            lease: set.lease,
            retries: set.retries,
            attempt_offset: set.attempt_offset,
            attempts: set.attempts,
            retry: stored.retry_state(),
            failures: stored.failures().cloned(),
            holder: stored.holder().cloned(),
            metadata: set.metadata,
            released: set.released,
            ..Self::new(route, cursor)
        }
    }

    pub(crate) fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// The first offset that the cursor has not passed.
    pub(crate) fn wanted(&self) -> Offset {
        self.cursor.wanted()
    }

    /// The last offset that it has passed, or -1.
    pub(crate) fn committed(&self) -> i64 {
        self.wanted().0.cast_signed() - 1
    }

    /// Whether a row of it is stored or in flight.
    pub(crate) fn is_written(&self) -> bool {
        self.created != Micros(0)
    }

    /// Whether somebody holds the partition for the group.
    pub(crate) fn is_taken(&self) -> bool {
        self.lease.is_some() || self.reserved.is_some()
    }

    /// How much its next delivery may have (D1).
    pub(crate) fn isolation(&self, state: &State, id: PartitionId, group: &str) -> Isolation {
        let queue = self.retry.redeliver_until.and_then(|_| queue_of(state, id));
        let Some(options) =
            queue.map(|it| &it.options).filter(|it| it.delivery_limit(group).is_some())
        else {
            return Isolation::None;
        };
        let attempt = self.attempts.saturating_add(1);
        let failures = self.failure_counts().of(self.wanted());
        // Once a split has begun, the rest of its batch follows in the same way.
        let follows_split = self.attempt_offset != Some(self.wanted());
        if follows_split || self.retry.expired_leases > 0 || attempt >= options.max_deliveries {
            Isolation::InPop
        } else if attempt >= SPLIT_ATTEMPT || i64::from(failures) >= options.retry_limit.into() {
            Isolation::InPartition
        } else {
            Isolation::None
        }
    }

    /// The lease, unless it is over.
    pub(crate) fn live_lease(&self, now: Micros) -> Option<&Lease> {
        self.lease.as_ref().filter(|lease| lease.expires >= now)
    }

    /// The input of the delivery rule.
    pub(crate) fn progress(&self) -> Progress<'_> {
        let mut progress = Progress::default();
        (progress.wanted, progress.since) = (self.wanted(), self.cursor.since());
        (progress.lease, progress.retry) = (self.lease.as_ref(), self.retry);
        progress.failures = self.failures.as_deref();
        progress.attempts = (self.attempt_offset, self.attempts);
        progress.window_end = self.window_end();
        progress
    }

    /// The messages below this offset have waited for `windowBuffer`.
    pub(crate) fn window_end(&self) -> Offset {
        if self.end == NO_END { self.cursor.window_end() } else { self.end }
    }

    /// Moves the cursor. Returns whether anything changed.
    pub(super) fn step(&mut self, view: &View<'_>, step: Step) -> bool {
        let before = self.wanted();
        match step {
            Step::Pass(end, reason) => {
                let is_consumed = !matches!(reason, Reason::BeforeStart | Reason::Seek);
                let count = if is_consumed { view.log(self).count(before..end) } else { 0 };
                self.consumed += count;
                self.cursor.pass(end, Pass::Settled(reason));
                if count > 0 {
                    self.retry.expired_leases = 0;
                }
            }
            Step::Skip(end) => {
                while self.wanted() < end
                    && let Some((next, skip)) = view.log(self).skip(self.wanted())
                {
                    self.cursor.pass(next.min(end), Pass::Skipped(skip));
                }
            }
            Step::Alone(offset, reason) => {
                self.consumed += 1;
                self.cursor.settle_alone(offset, reason);
                self.forget_failures_of(offset);
                self.reserved = None;
                return true;
            }
        }
        debug_assert!(
            self.wanted() <= self.end,
            "{step:?} leaves the span that ends at {}",
            self.end
        );
        let has_moved = self.wanted() > before;
        if has_moved {
            self.forget_passed();
        }
        has_moved
    }

    /// Forgets the retry state of the messages behind the cursor.
    fn forget_passed(&mut self) {
        let wanted = self.wanted();
        // What is being read for a pop begins at the old place: it reads again.
        self.reserved = None;
        self.retry.not_before = self.progress().not_before(wanted);
        self.retry.redeliver_until = self.retry.redeliver_until.filter(|last| *last >= wanted);
        self.retry.final_delivery = self.retry.final_delivery.filter(|it| *it >= wanted);
        if self.retry.redeliver_until.is_none() {
            self.retry.expired_leases = 0;
        }
        if self.retry.delayed < wanted {
            (self.retry.delayed, self.retry.delays) = (Offset(0), 0);
        }
        self.failures = self.failures.as_ref().and_then(|all| all.rest_from(wanted)).map(Arc::new);
        self.retries = self.failure_counts().of(wanted);
        if self.retry.final_delivery.is_some() {
            // A conflating group counts at the start of its span.
            self.attempt_offset = Some(wanted);
        } else if self.attempt_offset < Some(wanted) {
            (self.attempt_offset, self.attempts) = (None, 0);
        }
    }

    /// Puts the cursor before `first`, and forgets every delivery.
    pub(super) fn move_to(&mut self, first: Offset, reason: Reason) {
        self.cursor.pass(first, Pass::Settled(reason));
        self.cursor.rewind(first);
        (self.retries, self.attempt_offset, self.attempts) = (0, None, 0);
        (self.retry, self.failures, self.reserved) = (RetryState::default(), None, None);
    }

    /// The lease is about to end. Records the messages that it leaves, and returns whether there are any.
    pub(super) fn note_incomplete_batch(&mut self) -> bool {
        let end = self.lease.map(|lease| lease.batch_end).filter(|end| *end >= self.wanted());
        self.retry.redeliver_until = self.retry.redeliver_until.max(end);
        end.is_some()
    }

    /// Counts the expiry of its lease, if that leaves messages. Returns whether it does.
    pub(super) fn count_expiry(&mut self) -> bool {
        let leaves_messages = self.note_incomplete_batch();
        self.retry.expired_leases =
            self.retry.expired_leases.saturating_add(leaves_messages.into());
        leaves_messages
    }

    /// Counts a leased delivery of the messages from `first` to `last`, and returns its attempt.
    pub(super) fn count_delivery(
        &mut self,
        (first, last): (Offset, Offset),
        conflated: bool,
        max_deliveries: Option<u32>,
    ) -> u32 {
        if conflated && self.retry.redeliver_until > Some(last) {
            // The counts are those of a newer message, which has been cancelled.
            (self.attempt_offset, self.retry) = (None, RetryState::default());
        }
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
        let counted = self.counted_at((first, conflated), max_deliveries);
        self.attempts.saturating_add(self.retry.delays_of(counted))
    }

    /// The offset that has the key delays of a delivery. Without `maxDeliveries`, a conflating
    /// group counts for its span.
    fn counted_at(&self, (first, conflated): (Offset, bool), max: Option<u32>) -> Offset {
        if conflated && max.is_none() { self.wanted() } else { first }
    }

    /// A key delay or a wait that does not count has ended the delivery that starts with `first`.
    pub(super) fn count_delay(&mut self, view: &View<'_>, delivery: (Offset, bool)) {
        let at = self.counted_at(delivery, view.max_deliveries());
        (self.retry.delays, self.retry.delayed) = (self.retry.delays_of(at).saturating_add(1), at);
    }

    /// The current delivery does not count.
    pub(super) fn uncount_delivery(&mut self) {
        self.attempts = self.attempts.saturating_sub(1);
        self.retry.final_delivery = None;
        if self.attempts == 0 {
            self.attempt_offset = None;
        }
    }

    /// The offset of a message of the claim or the batch that starts at `first`.
    pub(crate) fn offset_at(&self, first: Offset, index: usize) -> Offset {
        let listed = self.offsets.as_ref().and_then(|offsets| offsets.get(index).copied());
        listed.unwrap_or(Offset(first.0 + index as u64))
    }

    /// Adds its row to the draft, with its retry state, failures, holder and passed ranges.
    pub(super) fn write(&mut self, draft: &mut Draft<'_>, id: PartitionId, name: &Arc<str>) {
        if !self.is_written() {
            self.created = draft.now();
        }
        let set = CursorSet {
            id,
            group: name.to_string(),
            committed: self.committed(),
            lease: self.lease,
            retries: self.retries,
            attempt_offset: self.attempt_offset,
            attempts: self.attempts,
            consumed: self.consumed,
            created: self.created,
            metadata: self.metadata.clone(),
            released: self.released,
        };
        let route = Route::Partition(self.route, id);
        if let Some(first) = self.cursor.take_rewound() {
            // The state forgets the reasons above a cursor only if it sees the cursor there.
            let rewound =
                CursorSet { committed: first.0.cast_signed() - 1, lease: None, ..set.clone() };
            draft.add(Effect::CursorSet(rewound), route, 160 + name.len());
        }
        draft.add(Effect::CursorSet(set), route, 160 + name.len());
        if self.retry != RetryState::default() {
            let effect =
                DeliveryEffect::CursorRetry { id, group: name.to_string(), state: self.retry };
            draft.add(Effect::Delivery(effect), route, 56 + name.len());
        }
        let (ahead, passed) = self.cursor.take_changes();
        let mut add = |effect: ExtensionEffect, bytes: usize| {
            draft.add(effect.into(), route, 24 + name.len() + bytes);
        };
        if let Some(failures) = self.failures.clone() {
            let bytes = failures.bytes();
            add(ExtensionEffect::CursorFailures { id, group: name.clone(), failures }, bytes);
        }
        if let Some(holder) = self.holder.clone() {
            let bytes = holder.len();
            add(ExtensionEffect::LeaseHolder { id, group: name.clone(), holder }, bytes);
        }
        if let Some(ahead) = ahead {
            let bytes = size_of_val(&*ahead.settled);
            add(ExtensionEffect::CursorAhead { id, group: name.clone(), ahead }, bytes);
        }
        for range in passed {
            add_passed(draft, (self.route, id), name.clone(), range);
        }
    }
}

/// Adds the effect that records a range.
pub fn add_passed(
    draft: &mut Draft<'_>,
    (route, id): (QueueId, PartitionId),
    group: Arc<str>,
    range: PassedRange,
) {
    let bytes = 40 + group.len();
    draft.add(
        ExtensionEffect::CursorPassed { id, group, range }.into(),
        Route::Partition(route, id),
        bytes,
    );
}

/// Where a group without cursor starts: at an offset, or at a time from that offset on that the log must resolve.
fn seed(row: &Partition, start: Start) -> (Offset, Option<Micros>) {
    match start {
        Start::Stored | Start::All => (row.log_start(), None),
        Start::End => (row.next_offset(), None),
        // Every message of a partition made at or after the instant is at or after it.
        Start::From(time) if row.created >= time => (row.log_start(), None),
        Start::From(time) if row.last_created < time => (row.next_offset(), None),
        Start::From(time) => (row.log_start(), Some(time)),
    }
}

/// Whether a group without cursor could have something to read here.
pub(crate) fn may_have_messages(
    row: &Partition,
    group: &str,
    subscription: Option<Subscription>,
) -> bool {
    let subscription = subscription.filter(|_| group != QUEUE_MODE);
    seed(row, subscription.map_or(Start::All, Start::from)).0 < row.next_offset()
}

/// Where a group starts that says nothing of it.
fn subscribed(group: Option<&Group>, start: Start) -> Start {
    let subscription = group
        .filter(|group| start == Start::Stored && &*group.name != QUEUE_MODE)
        .and_then(|group| group.subscription.as_ref());
    subscription.map_or(start, |stored| Subscription::of(stored).into())
}
