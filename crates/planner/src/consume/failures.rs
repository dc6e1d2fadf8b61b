//! Counts the failures of each message, keeps the last error of the one that blocks its partition, and holds the partition.
//!
//! - F1: a message is dead-lettered for `retryLimit` only after it has itself had more `failed` acks than that.
//! - F2: a held partition delivers nothing to the group until its message is unblocked, settled, skipped or removed.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use queen_model::{
    EXTENSION_VERSION, ExtensionEffect, Failure, FailureCounts, Failures, OnRetriesExhausted,
};
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_state::{Partition, State};

use super::part::Part;
use super::{Engine, EngineGroup, MessageAck, PartKey, PartitionAcks};
use crate::ack::{AckDecision, Place, Verdict, earlier_failures};
use crate::draft::{Draft, Route};
use crate::limits::shorten;
use crate::overlay::QueueView;

/// The bytes of an error that a cursor keeps. They are written again with each delivery of its message.
const ERROR_BYTES_MAX: usize = 1024;
/// The same while all failures together take more than [`ALL_BYTES_MAX`]: no more than the cursor itself.
const SHORT_ERROR_BYTES_MAX: usize = 80;
const ALL_BYTES_MAX: usize = 4 << 20;

static NO_COUNTS: LazyLock<FailureCounts> = LazyLock::new(FailureCounts::default);

/// How the failures of a partition are recorded.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailureRules {
    /// Whether the cluster version can store them.
    are_stored: bool,
    /// Whether an exhausted message holds the partition.
    pub(super) holds: bool,
    error_bytes_max: usize,
}

/// A decision, with what follows from it for the messages that remain.
#[derive(Debug)]
pub(super) struct Settlement {
    pub(super) decision: AckDecision,
    /// The cursor's new failures, if the call reports any.
    pub(super) failures: Option<Arc<Failures>>,
    /// The longest delay that the call asks for.
    pub(super) delay_ms: Option<u32>,
    /// Whether a `failed` message is delivered again.
    pub(super) has_failed: bool,
    /// The failed messages that are given up without a dead letter.
    pub(super) dropped: Vec<Offset>,
}

impl From<AckDecision> for Settlement {
    fn from(decision: AckDecision) -> Self {
        Self { decision, failures: None, delay_ms: None, has_failed: false, dropped: Vec::new() }
    }
}

impl Settlement {
    pub(super) fn new(
        part: &Part,
        (call, places): (&PartitionAcks, &[Place]),
        decision: AckDecision,
        (queue, rules): (&QueueView, FailureRules),
        now: Micros,
    ) -> Self {
        let dropped = super::passed::dropped(call, places, &decision);
        let mut settlement = Self { dropped, ..Self::from(decision) };
        let decision = &settlement.decision;
        // The strongest verdict on each message that is delivered again.
        let mut rejected: BTreeMap<Offset, &MessageAck> = BTreeMap::new();
        for (item, place) in call.items.iter().zip(places) {
            if let Place::InRange(offset) = *place
                && offset.0.cast_signed() > decision.committed
                && matches!(item.verdict, Verdict::Failed | Verdict::Retry)
            {
                settlement.delay_ms = settlement.delay_ms.max(item.delay_ms);
                settlement.has_failed |= item.verdict == Verdict::Failed;
                let strongest = rejected.entry(offset).or_insert(item);
                if item.verdict > strongest.verdict {
                    *strongest = item;
                }
            }
        }
        let Some((&offset, blocker)) = rejected.first_key_value().filter(|_| rules.are_stored)
        else {
            return settlement;
        };
        let mut failures = part.failures.as_deref().cloned().unwrap_or_default();
        if part.lease.is_some_and(|lease| lease.conflated) {
            // Older messages are superseded, and are never delivered again.
            failures = failures.rest_from(offset).unwrap_or_default();
        }
        let failed = rejected.iter().filter(|(_, item)| item.verdict == Verdict::Failed);
        let counts = failed.map(|(at, _)| (*at, part.failures_of(*at, decision).saturating_add(1)));
        failures.counts = failures.counts.with(counts);
        let is_failed = blocker.verdict == Verdict::Failed;
        if is_failed || blocker.error.is_some() || blocker.delay_ms.is_some() {
            let earlier = part.failures_of(offset, decision);
            let attempt = part.attempts_of(offset, decision).max(earlier.saturating_add(1));
            // Clients that fail a whole batch may give the error with one item only.
            let error = blocker
                .error
                .as_deref()
                .or_else(|| rejected.values().find_map(|item| item.error.as_deref()));
            let error = shorten(error.unwrap_or_default(), rules.error_bytes_max);
            let mut failure = Failure::new(offset, attempt, now, error.into());
            failure.is_held = rules.holds && is_failed && earlier >= part.retry_limit(queue)
                || failures.last.as_ref().is_some_and(|last| last.is_held && last.offset >= offset);
            failures.last = Some(failure);
        } else if !settlement.has_failed {
            return settlement;
        }
        settlement.failures = Some(Arc::new(failures));
        settlement
    }

    /// The message at which the call stops the partition.
    pub(super) fn held(&self) -> Option<Offset> {
        let last = self.failures.as_ref()?.last.as_ref()?;
        (last.is_held && last.offset.0.cast_signed() > self.decision.committed)
            .then_some(last.offset)
    }
}

impl Part {
    pub(super) fn failure_counts(&self) -> &FailureCounts {
        self.failures.as_ref().map_or(&NO_COUNTS, |failures| &failures.counts)
    }

    pub(super) fn last_failure(&self) -> Option<&Failure> {
        self.failures.as_ref()?.last.as_ref()
    }

    pub(super) fn is_held(&self) -> bool {
        self.last_failure().is_some_and(|failure| failure.is_held)
    }

    /// The `failed` acks that a message had before the call that `decision` settles.
    pub(super) fn failures_of(&self, offset: Offset, decision: &AckDecision) -> u32 {
        // A call that gives up the blocking message moves the cursor without completing anything.
        let first_dead = decision.dead.first().map(|(offset, _)| *offset);
        let completes = decision.committed > self.committed && first_dead != Some(self.wanted());
        earlier_failures(self.failure_counts(), self.retries, completes, offset)
    }

    /// The number of the current delivery of a message that `decision` leaves unsettled.
    fn attempts_of(&self, offset: Offset, decision: &AckDecision) -> u32 {
        if decision.committed > self.committed {
            self.attempts_behind(offset)
        } else {
            self.attempts
        }
    }

    /// The deliveries of a message behind the blocking one, without those that only the blocking one's failures caused.
    fn attempts_behind(&self, offset: Offset) -> u32 {
        let own = self
            .attempts
            .saturating_sub(self.retries)
            .saturating_add(self.failure_counts().of(offset));
        own.max(1).min(self.attempts)
    }

    /// The cursor has moved inside the leased batch, so the attempts are now those of the next message.
    pub(super) fn pass_attempts_on(&mut self) {
        (self.attempts, self.attempt_offset) =
            (self.attempts_behind(self.wanted()), Some(self.wanted()));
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

    /// Replaces the last failure, and keeps the counts.
    pub(super) fn set_last_failure(&mut self, failure: Failure) {
        Arc::make_mut(self.failures.get_or_insert_default()).last = Some(failure);
    }

    /// Adds the effects that follow the part's row at cluster version 8.
    pub(super) fn add_extensions(&self, draft: &mut Draft<'_>, id: PartitionId, group: &Arc<str>) {
        let route = Route::Partition(self.route, id);
        if let Some(failures) = self.failures.clone() {
            let bytes = 24 + group.len() + failures.bytes();
            draft.add(
                ExtensionEffect::CursorFailures { id, group: group.clone(), failures }.into(),
                route,
                bytes,
            );
        }
        if let Some(holder) = self.holder.clone() {
            let bytes = 24 + group.len() + holder.len();
            draft.add(
                ExtensionEffect::LeaseHolder { id, group: group.clone(), holder }.into(),
                route,
                bytes,
            );
        }
    }
}

impl Engine {
    pub(super) fn failure_rules(&self, state: &State, row: &Partition) -> FailureRules {
        let queue = state.queue_by_number(row.queue);
        let is_large = state.failure_bytes() > ALL_BYTES_MAX;
        FailureRules {
            are_stored: self.cluster_version >= EXTENSION_VERSION,
            holds: queue
                .is_some_and(|queue| queue.retry.on_retries_exhausted == OnRetriesExhausted::Hold),
            error_bytes_max: if is_large { SHORT_ERROR_BYTES_MAX } else { ERROR_BYTES_MAX },
        }
    }

    /// Holds a partition at a message that has reached `maxDeliveries`. The consumer's last error is appended to `reason`.
    pub(super) fn hold_at(
        &mut self,
        state: &State,
        key: PartKey,
        offset: Offset,
        (reason, now): (&str, Micros),
    ) {
        let Some(rules) = state.partition(key.0).map(|row| self.failure_rules(state, row)) else {
            return;
        };
        let Some(part) = self.parts.get_mut(&key) else { return };
        let earlier =
            part.last_failure().filter(|last| last.offset == offset && !last.error.is_empty());
        let error = match earlier
            .map(|last| last.error.split_once(EARLIER).map_or(&*last.error, |(_, own)| own))
        {
            Some(own) if !own.starts_with(MAX_DELIVERIES) => {
                format!("{reason}{EARLIER}{own}")
            }
            _ => reason.to_owned(),
        };
        let mut failure =
            Failure::new(offset, part.attempts, now, shorten(&error, rules.error_bytes_max).into());
        failure.is_held = true;
        part.set_last_failure(failure);
        self.mark_dirty(key);
        self.newly_held.push((key, offset));
    }

    /// The messages at which partitions were held since the last call.
    pub fn take_newly_held(&mut self) -> Vec<((PartitionId, EngineGroup), Offset)> {
        std::mem::take(&mut self.newly_held)
    }

    /// Names the consumer that was granted a lease in this plan.
    pub fn name_holder(&mut self, lease: Uuid, holder: &Arc<str>) {
        for key in self.leases.get(&lease).into_iter().flatten() {
            if let Some(part) = self.parts.get_mut(key) {
                part.holder = Some(holder.clone());
            }
        }
    }
}

/// The start of the error of a message whose final delivery ended without a `failed` ack.
pub(super) const MAX_DELIVERIES: &str = "maxDeliveries reached";
const EARLIER: &str = "; last error: ";
