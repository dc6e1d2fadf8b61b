//! Counts the failures of each message, keeps the last error of the one that blocks its partition, and holds the partition.
//!
//! - F1: a message is dead-lettered for `retryLimit` only after it has itself had more `failed` acks than that.
//! - F2: a held partition delivers nothing to the group until its message is unblocked, settled, skipped or removed.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use queen_model::{Failure, FailureCounts, Feature, Features, OnRetriesExhausted};
use queen_record::ids::{Micros, Offset};

use super::disk::{LetterRoom, retry_delay_min_us};
use super::events::{LateCompletions, Rejections};
use super::part::Part;
use super::view::View;
use super::{Engine, MessageAck, PartitionAcks};
use crate::ack::{AckDecision, Decided, Place, Verdict, earlier_failures};
use crate::draft::Draft;
use crate::limits::shorten;
use crate::overlay::QueueView;

/// The bytes of an error that a cursor keeps. They are written again with each delivery of its message.
pub(super) const ERROR_BYTES_MAX: usize = 1024;
/// The same while all failures together take more than [`ALL_BYTES_MAX`]: no more than the cursor itself.
const SHORT_ERROR_BYTES_MAX: usize = 80;
const ALL_BYTES_MAX: usize = 4 << 20;

static NO_COUNTS: LazyLock<FailureCounts> = LazyLock::new(FailureCounts::default);

/// How the failures of a partition are recorded.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailureRules {
    /// Whether the cluster version can store them.
    are_stored: bool,
    /// Whether a message can be settled alone.
    pub(super) has_lookahead: bool,
    features: Features,
    on_exhausted: OnExhausted,
    pub(super) room: LetterRoom,
    error_bytes_max: usize,
}

/// What becomes of a message that is out of retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnExhausted {
    GiveUp,
    Hold,
    /// The disk has no room to give it up.
    Retry,
}

impl FailureRules {
    pub(super) fn gives_up(self) -> bool {
        self.on_exhausted == OnExhausted::GiveUp
    }

    pub(super) fn holds(self) -> bool {
        self.on_exhausted == OnExhausted::Hold
    }

    /// The rules for a call that has no room to give its messages up.
    pub(super) fn without_room(self) -> Self {
        Self { on_exhausted: OnExhausted::Retry, ..self }
    }

    pub(super) fn is_without_room(self) -> bool {
        self.on_exhausted == OnExhausted::Retry
    }

    fn marks_disk_wait(self) -> bool {
        self.is_without_room() && self.features.has(Feature::DiskRetries)
    }
}

/// A decision, with what follows from it for the messages that remain.
#[derive(Debug)]
pub(super) struct Settlement {
    pub(super) decided: Decided,
    /// The new counts of the messages that failed.
    counts: Vec<(Offset, u32)>,
    /// The new last failure.
    last: Option<Failure>,
    /// The longest delay that the call asks for.
    pub(super) delay_ms: Option<u32>,
    /// How often the first `failed` message that is delivered again has failed now.
    pub(super) failures: Option<u32>,
    /// Set if the call only delays the key or waits for room, so that the delivery does not count
    /// towards `maxDeliveries`. The value says whether it still raises the attempt.
    pub(super) deferral: Option<bool>,
    /// Whether the call rejects a message that a purge or retention has removed.
    rejects_removed: bool,
    /// Whether it retries messages because the disk has no room to give them up.
    pub(super) waits_for_disk: bool,
    pub(super) rejections: Rejections,
    pub(super) late: LateCompletions,
}

impl From<Decided> for Settlement {
    fn from(decided: Decided) -> Self {
        Self {
            decided,
            counts: Vec::new(),
            last: None,
            delay_ms: None,
            failures: None,
            deferral: None,
            rejects_removed: false,
            waits_for_disk: false,
            rejections: Rejections::default(),
            late: LateCompletions::default(),
        }
    }
}

impl Settlement {
    pub(super) fn new(
        (view, part): (&View<'_>, &Part),
        (call, places): (&PartitionAcks, &[Place]),
        decided: Decided,
        (queue, rules): (&QueueView, FailureRules),
        now: Micros,
    ) -> Self {
        let mut settlement = Self::from(decided);
        settlement.waits_for_disk = rules.is_without_room();
        settlement.rejections = Rejections::of(view, &call.items, places);
        let (decided, decision) = (&settlement.decided, &settlement.decided.decision);
        // The strongest verdict on each message that is delivered again.
        let mut rejected: BTreeMap<Offset, &MessageAck> = BTreeMap::new();
        for (item, place) in call.items.iter().zip(places) {
            if let (Verdict::Failed | Verdict::Retry, Place::InRange(offset)) =
                (item.verdict, *place)
                && decided.leaves(offset)
            {
                settlement.delay_ms =
                    settlement.delay_ms.max(item.delay_ms.filter(|_| offset >= view.start));
                let strongest = rejected.entry(offset).or_insert(item);
                if item.verdict > strongest.verdict {
                    *strongest = item;
                }
            }
        }
        let is_deferred = |item: &&MessageAck| {
            (item.delays_key || item.waits_for_room) && item.delay_ms.is_some()
        };
        // Below cluster version 10 there is one count, which is the attempt if there is no limit.
        let has_delays = rules.features.has(Feature::DelayedAttempts);
        let is_deferral = (has_delays || view.max_deliveries().is_some())
            && rejected.values().next().is_some_and(is_deferred)
            && rejected.values().all(|item| item.verdict == Verdict::Retry);
        settlement.deferral = is_deferral.then_some(has_delays);
        settlement.rejects_removed =
            rules.are_stored && rejected.range(..view.start).next().is_some();
        let Some((&offset, blocker)) = rejected.range(view.start..).next() else {
            return settlement;
        };
        let failed = rejected.range(offset..).filter(|(_, item)| item.verdict == Verdict::Failed);
        let counts = failed.map(|(at, _)| (*at, part.failures_of(*at, decision).saturating_add(1)));
        settlement.failures = counts.clone().next().map(|(_, count)| count);
        if !rules.are_stored {
            return settlement;
        }
        settlement.counts = counts.collect();
        let is_failed = blocker.verdict == Verdict::Failed;
        if is_failed || blocker.error.is_some() || blocker.delay_ms.is_some() {
            let earlier = part.failures_of(offset, decision);
            let attempts = if decision.committed > part.committed() { 0 } else { part.attempts };
            // Clients that fail a whole batch may give the error with one item only.
            let error = blocker
                .error
                .as_deref()
                .or_else(|| rejected.values().find_map(|item| item.error.as_deref()));
            let error = shorten(error.unwrap_or_default(), rules.error_bytes_max);
            let mut failure =
                Failure::new(offset, attempts.max(earlier.saturating_add(1)), now, error.into());
            failure.is_held =
                rules.holds() && is_failed && earlier >= part.retry_limit(view, queue)
                    || part.held(view).is_some_and(|held| decided.leaves(held));
            failure.waits_for_room = is_deferral
                && blocker.waits_for_room
                && !failure.is_held
                && rules.features.has(Feature::RoomWaits);
            failure.waits_for_disk = rules.marks_disk_wait() && !failure.is_held;
            settlement.last = Some(failure);
        }
        settlement
    }

    /// The first offset that the cursor has not passed afterwards.
    pub(super) fn next_offset(&self) -> Offset {
        Offset((self.decided.decision.committed + 1).cast_unsigned())
    }

    /// The message at which the call stops the partition.
    pub(super) fn held(&self) -> Option<Offset> {
        self.last.as_ref().filter(|last| last.is_held).map(|last| last.offset)
    }

    /// Stores the failures on a part whose cursor has moved. Returns whether there are any.
    pub(super) fn record_failures(&self, view: &View<'_>, part: &mut Part) -> bool {
        if self.waits_for_disk {
            part.retry.final_delivery = None;
        }
        if self.counts.is_empty() && self.last.is_none() {
            // Without counts, the cursor's own would pass on to the next message.
            if self.rejects_removed && part.failure_counts().is_empty() {
                part.retries = 0;
            }
            return false;
        }
        // The wait of a message that retention has removed must not pass on to this one.
        part.retry.not_before = part.progress().not_before(view.log(part).first(part.wanted()));
        let conflated = part.lease.filter(|lease| lease.conflated).and(self.last.as_ref());
        let failures = Arc::make_mut(part.failures.get_or_insert_default());
        if let Some(last) = conflated {
            // Older messages are superseded, and are never delivered again.
            *failures = failures.rest_from(last.offset).unwrap_or_default();
        }
        failures.counts = failures.counts.with(self.counts.iter().copied());
        failures.last = self.last.clone().or(failures.last.take());
        if failures.counts.is_empty() {
            part.retries = 0;
        }
        if self.held().is_some() {
            part.retry.final_delivery = None;
        }
        true
    }
}

impl Part {
    pub(super) fn failure_counts(&self) -> &FailureCounts {
        self.failures.as_ref().map_or(&NO_COUNTS, |failures| &failures.counts)
    }

    pub(super) fn last_failure(&self) -> Option<&Failure> {
        self.failures.as_ref()?.last.as_ref()
    }

    /// The retained message that holds the partition.
    pub(super) fn held(&self, view: &View<'_>) -> Option<Offset> {
        self.last_failure()
            .filter(|last| last.is_held && last.offset >= view.start)
            .map(|last| last.offset)
    }

    /// The message of a final delivery, unless `maxDeliveries` has been raised since, or retention has removed it.
    pub(super) fn final_delivery(&self, view: &View<'_>) -> Option<Offset> {
        let offset =
            self.retry.final_delivery.filter(|it| self.lease.is_some() || *it >= view.start);
        offset.filter(|_| view.max_deliveries().is_some_and(|max| self.attempts >= max))
    }

    /// How many `failed` acks redeliver: none on a final delivery.
    pub(super) fn retry_limit(&self, view: &View<'_>, queue: &QueueView) -> u32 {
        self.final_delivery(view).map_or(u32::try_from(queue.retry_limit).unwrap_or(0), |_| 0)
    }

    /// Ends a batch before a message that is out of retries, and could not be given up because it was not the first.
    pub(super) fn before_exhausted(
        &self,
        view: &View<'_>,
        queue: &QueueView,
        end: Offset,
    ) -> Offset {
        let (limit, second) =
            (u32::try_from(queue.retry_limit).unwrap_or(0), Offset(self.wanted().0 + 1));
        if self.failures.is_none() && self.retries <= limit || holds(view) {
            return end;
        }
        let mut exhausted = self
            .failure_counts()
            .ranges()
            .iter()
            .filter(|it| it.count > limit && it.last >= second);
        // Without counts, it is not known which message has failed.
        let unknown = self.failures.is_none().then_some(second);
        exhausted.next().map(|it| it.first.max(second)).or(unknown).map_or(end, |it| it.min(end))
    }

    /// The `failed` acks that a message had before the call that `decision` settles.
    pub(super) fn failures_of(&self, offset: Offset, decision: &AckDecision) -> u32 {
        // A call that gives up the blocking message moves the cursor without completing anything.
        let first_dead = decision.dead.first().map(|(offset, _)| *offset);
        let completes = decision.committed > self.committed() && first_dead != Some(self.wanted());
        earlier_failures(self.failure_counts(), self.retries, completes, offset)
    }

    /// A message has been settled alone.
    pub(super) fn forget_failures_of(&mut self, offset: Offset) {
        self.retry.final_delivery.take_if(|it| *it == offset);
        if let Some(mut failures) = self.failures.as_deref().cloned() {
            failures.counts = failures.counts.with([(offset, 0)]);
            if failures.last.take_if(|last| last.offset == offset).is_some() {
                self.retry.not_before = None;
            }
            self.failures = failures.rest_from(self.wanted()).map(Arc::new);
        }
        self.retries = self.failure_counts().of(self.wanted());
    }

    /// Call it before a message is given up. Its dead letter counts the failures before its last delivery, so if that delivery
    /// has failed too, the failure is taken back.
    pub(super) fn uncount_last_failure(&mut self, offset: Offset) {
        let has_failed = match self.last_failure() {
            Some(last) => last.attempt >= self.attempts && !last.error.starts_with(MAX_DELIVERIES),
            None => self.retries >= self.attempts,
        };
        if !has_failed {
            return;
        }
        self.retries = self.retries.saturating_sub(1);
        if let Some(count) = self.failure_counts().of(offset).checked_sub(1) {
            let failures = Arc::make_mut(self.failures.get_or_insert_default());
            failures.counts = failures.counts.with([(offset, count)]);
        }
    }

    /// The error of a message that has reached `maxDeliveries`, with its consumer's last error.
    pub(super) fn exhaustion_error(&self, offset: Offset) -> String {
        let reason = format!("{MAX_DELIVERIES}: not completed after {} deliveries", self.attempts);
        let last = self.last_failure().filter(|last| last.offset == offset);
        let mut own = last.map_or("", |last| &last.error);
        // A message that was held has such an error already.
        if own.starts_with(MAX_DELIVERIES) {
            own = own.split_once(EARLIER).map_or("", |(_, own)| own);
        }
        if own.is_empty() { reason } else { format!("{reason}{EARLIER}{own}") }
    }

    /// Replaces the last failure, and keeps the counts.
    pub(super) fn set_last_failure(&mut self, failure: Failure) {
        Arc::make_mut(self.failures.get_or_insert_default()).last = Some(failure);
    }
}

fn holds(view: &View<'_>) -> bool {
    view.queue().is_some_and(|queue| queue.retry.on_retries_exhausted == OnRetriesExhausted::Hold)
}

impl Engine {
    pub(super) fn failure_rules(&self, view: &View<'_>) -> FailureRules {
        let is_large = view.state.failure_bytes() > ALL_BYTES_MAX;
        FailureRules {
            are_stored: self.features.has(Feature::DeliveryDetails),
            has_lookahead: self.features.has(Feature::Lookahead),
            features: self.features,
            on_exhausted: if holds(view) { OnExhausted::Hold } else { OnExhausted::GiveUp },
            room: self.disk.letter_room(),
            error_bytes_max: if is_large { SHORT_ERROR_BYTES_MAX } else { ERROR_BYTES_MAX },
        }
    }

    /// Holds a partition at a message that has reached `maxDeliveries`.
    pub(super) fn hold_at(&mut self, view: &View<'_>, offset: Offset, error: &str, now: Micros) {
        let (key, rules) = (view.key, self.failure_rules(view));
        let Some(part) = self.parts.get_mut(key) else { return };
        let mut failure =
            Failure::new(offset, part.attempts, now, shorten(error, rules.error_bytes_max).into());
        failure.is_held = true;
        part.set_last_failure(failure);
        part.retry.final_delivery = None;
        self.mark_dirty(key);
        self.letters.note_held(key, offset);
    }

    /// Retries a message that has reached `maxDeliveries`, because there is no room to give it up.
    pub(super) fn retry_exhausted(
        &mut self,
        view: &View<'_>,
        draft: &mut Draft<'_>,
        offset: Offset,
        error: &str,
    ) {
        let rules = self.failure_rules(view).without_room();
        let Some(attempts) = self.parts.get(view.key).map(|part| part.attempts) else { return };
        let delay_us =
            self.policy_delay_us(view, draft, attempts).max(retry_delay_min_us(attempts));
        let Some(part) = self.parts.get_mut(view.key) else { return };
        if rules.are_stored {
            let error = shorten(error, rules.error_bytes_max).into();
            let mut failure = Failure::new(offset, attempts, draft.now(), error);
            failure.waits_for_disk = rules.marks_disk_wait();
            part.set_last_failure(failure);
        }
        // The consumer may have asked for a longer wait.
        let until = Micros(draft.now().0 + delay_us).max(part.retry.not_before.unwrap_or_default());
        part.retry.not_before = Some(until);
        part.retry.final_delivery = None;
        self.waits.insert(view.key, until);
        self.mark_dirty(view.key);
    }
}

/// The start of the error of a message whose final delivery ended without a `failed` ack.
const MAX_DELIVERIES: &str = "maxDeliveries reached";
const EARLIER: &str = "; last error: ";
