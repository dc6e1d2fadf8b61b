//! What follows from a decision for the messages that remain: their failures, waits and holds.

use std::collections::BTreeMap;

use queen_model::{Ahead, Failure, Refusal};
use queen_planner_ingest::limits::shorten;
use queen_record::ids::{Micros, Offset};
use queen_state::NO_END;

use super::{AckContext, MessageAck};
use crate::ack::{Decided, Place, Reason, Step, Verdict};
use crate::consume::outcomes::{LateCompletions, LetterRoom, Rejections};
use crate::consume::{Part, View};

/// The bytes of an error that a cursor keeps. They are written again with each delivery of its message.
pub(super) const ERROR_BYTES_MAX: usize = 1024;
/// The same while all failures together take more than [`ALL_BYTES_MAX`]: no more than the cursor itself.
const SHORT_ERROR_BYTES_MAX: usize = 80;
const ALL_BYTES_MAX: usize = 4 << 20;
/// How long a job may ask for waits before they count towards `maxDeliveries`.
const FREE_WAITS_S: i64 = 86_400;

/// How the failures of a partition are recorded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailureRules {
    on_exhausted: OnExhausted,
    pub(super) room: LetterRoom,
    /// The most that the dead letters of one command may take.
    pub(super) letter_bytes_max: usize,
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
    pub(crate) fn new(view: &View<'_>, room: LetterRoom, letter_bytes_max: usize) -> Self {
        let is_large = view.state.progress().failure_bytes() > ALL_BYTES_MAX;
        let error_bytes_max = if is_large { SHORT_ERROR_BYTES_MAX } else { ERROR_BYTES_MAX };
        let on_exhausted =
            if view.holds_exhausted() { OnExhausted::Hold } else { OnExhausted::GiveUp };
        Self { on_exhausted, room, letter_bytes_max, error_bytes_max }
    }

    /// The rules after earlier dead letters of the same command have taken so many bytes.
    pub(crate) fn after(self, letter_bytes: u64) -> Self {
        Self { room: self.room.less(letter_bytes), ..self }
    }

    /// The failure of a message that has reached `maxDeliveries` and stays: it is held, or else it
    /// waits for room on the disk.
    pub(crate) fn exhaustion(self, part: &Part, offset: Offset, now: Micros) -> Failure {
        let error = shorten(&part.exhaustion_error(offset), self.error_bytes_max);
        let mut failure = Failure::new(offset, part.attempts, now, error.into());
        failure.is_held = self.holds();
        failure.waits_for_disk = !self.holds();
        failure
    }

    pub(crate) fn gives_up(self) -> bool {
        self.on_exhausted == OnExhausted::GiveUp
    }

    pub(crate) fn holds(self) -> bool {
        self.on_exhausted == OnExhausted::Hold
    }

    /// The rules for a call that has no room to give its messages up.
    pub(crate) fn without_room(self) -> Self {
        Self { on_exhausted: OnExhausted::Retry, ..self }
    }

    pub(crate) fn is_without_room(self) -> bool {
        self.on_exhausted == OnExhausted::Retry
    }
}

/// How many more messages of a part may be settled alone.
pub(super) fn room_ahead(part: &Part) -> usize {
    if part.end == NO_END {
        Ahead::SETTLED_MAX.saturating_sub(part.cursor().settled().len())
    } else {
        0
    }
}

/// Why a message cannot be dead-lettered before earlier ones.
pub(super) fn no_room_ahead() -> Refusal {
    Refusal::BadRequest(format!(
        "a partition can have at most {} dead letters behind unsettled messages: settle those \
         messages first",
        Ahead::SETTLED_MAX
    ))
}

/// A decision, with what follows from it for the messages that remain.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Settlement {
    pub(crate) decided: Decided,
    /// The new counts of the messages that failed.
    pub(crate) counts: Vec<(Offset, u32)>,
    /// The new last failure.
    pub(crate) last: Option<Failure>,
    /// The longest delay that the call asks for.
    pub(crate) delay_ms: Option<u32>,
    /// How often the first `failed` message that is delivered again has failed now.
    pub(crate) failures: Option<u32>,
    /// The retry whose backoff is the least wait, if the call asks for that beside its delay.
    pub(crate) backoff: Option<u32>,
    /// Set if the call only delays the key, waits for room or asks for a wait, so that the delivery
    /// does not count towards `maxDeliveries`. The value says whether it still raises the attempt.
    pub(crate) deferral: Option<bool>,
    /// Whether the call rejects a message that a purge or retention has removed.
    pub(crate) rejects_removed: bool,
    /// Whether it retries messages because the disk has no room to give them up.
    pub(crate) waits_for_disk: bool,
    /// Whether it is known that every item is `completed`, so that no failure is counted or delayed.
    pub(crate) only_completes: bool,
    /// Whether its job counts as a failed trial, because one error has delayed its whole batch.
    pub(crate) is_parkable: bool,
    /// Whether the call names or completes a leased message that has been cancelled.
    pub(crate) ends_cancelled: bool,
    /// Whether it gives up a job for its expiry. That says nothing about the workers.
    pub(crate) is_expiry: bool,
    pub(crate) rejections: Rejections,
    pub(crate) late: LateCompletions,
}

impl From<Decided> for Settlement {
    fn from(decided: Decided) -> Self {
        Self {
            decided,
            counts: Vec::new(),
            last: None,
            delay_ms: None,
            failures: None,
            backoff: None,
            deferral: None,
            rejects_removed: false,
            waits_for_disk: false,
            only_completes: false,
            is_parkable: false,
            ends_cancelled: false,
            is_expiry: false,
            rejections: Rejections::default(),
            late: LateCompletions::default(),
        }
    }
}

impl Settlement {
    pub(super) fn new(
        cx: &AckContext<'_>,
        part: &Part,
        places: &[Place],
        decided: Decided,
    ) -> Self {
        let AckContext { view, call, queue, rules, now, .. } = *cx;
        let mut settlement = Self::from(decided);
        settlement.waits_for_disk = rules.is_without_room();
        if call.items.iter().all(|item| item.verdict == Verdict::Completed) {
            debug_assert!(settlement.decided.decision.dead.is_empty(), "only failures are filed");
            settlement.only_completes = true;
            return settlement;
        }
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
        let waits_since = waits_since(part, &rejected, now);
        let is_deferral = rejected.values().next().is_some_and(is_deferred)
            && rejected.values().all(|item| item.verdict == Verdict::Retry)
            || waits_since.is_some_and(|since| now < since.plus_seconds(FREE_WAITS_S));
        let lacks_handler =
            waits_since.is_some() && rejected.values().next().is_some_and(|it| it.lacks_handler);
        settlement.deferral = (is_deferral || lacks_handler).then_some(!lacks_handler);
        settlement.rejects_removed = rejected.range(..view.start).next().is_some();
        let Some((&offset, blocker)) = rejected.range(view.start..).next() else {
            return settlement;
        };
        let failed = rejected.range(offset..).filter(|(_, item)| item.verdict == Verdict::Failed);
        let counts = failed.map(|(at, _)| (*at, part.failures_of(*at, decision).saturating_add(1)));
        settlement.failures = counts.clone().next().map(|(_, count)| count);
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
            let attempt = attempts.max(earlier.saturating_add(1));
            settlement.backoff = blocker.backs_off.then_some(attempt);
            let mut failure =
                Failure::new(offset, attempt, waits_since.unwrap_or(now), error.into());
            failure.is_held =
                rules.holds() && is_failed && earlier >= part.retry_limit(view, queue)
                    || part.held(view).is_some_and(|held| decided.leaves(held));
            failure.waits_for_room = is_deferral && blocker.waits_for_room && !failure.is_held;
            failure.waits_for_disk = rules.is_without_room() && !failure.is_held;
            if lacks_handler
                && blocker.lacks_handler
                && !(failure.is_held || failure.waits_for_disk)
            {
                let before =
                    part.last_failure().filter(|it| it.lacks_handler && it.offset == offset);
                failure.lacks_handler = true;
                failure.attempt = before.map_or(0, |it| it.attempt).saturating_add(1);
            }
            settlement.last = Some(failure);
        }
        settlement
    }

    /// Whether the call returns a job because its worker does not know the kind.
    pub(crate) fn lacks_handler(&self) -> bool {
        self.deferral == Some(false)
    }

    /// The first offset that the cursor has not passed afterwards.
    pub(crate) fn next_offset(&self) -> Offset {
        Offset((self.decided.decision.committed + 1).cast_unsigned())
    }

    /// The message at which the call stops the partition.
    pub(crate) fn held(&self) -> Option<Offset> {
        self.last.as_ref().filter(|last| last.is_held).map(|last| last.offset)
    }

    /// Whether it passes a message that has failed.
    pub(crate) fn given_up(&self) -> impl Iterator<Item = Offset> {
        self.decided.steps.iter().filter_map(|step| match step {
            Step::Pass(end, Reason::DeadLettered | Reason::Dropped) => Some(Offset(end.0 - 1)),
            _ => None,
        })
    }
}

/// Since when the first rejected message has asked for waits, if this call asks for another and
/// reports no failure.
fn waits_since(
    part: &Part,
    rejected: &BTreeMap<Offset, &MessageAck>,
    now: Micros,
) -> Option<Micros> {
    let (offset, first) = rejected.first_key_value()?;
    let is_request = |item: &&MessageAck| {
        item.verdict == Verdict::Retry
            && (item.lacks_handler || item.error.as_deref().is_none_or(str::is_empty))
    };
    if first.delay_ms <= Some(0) || first.waits_for_room || !rejected.values().all(is_request) {
        return None;
    }
    let earlier = part.failures.as_ref().and_then(|failures| failures.request());
    let is_same = |it: &&Failure| {
        it.offset == *offset && !it.waits_for_room && it.lacks_handler == first.lacks_handler
    };
    Some(earlier.filter(is_same).map_or(now, |it| it.at))
}
