//! Settles a message without an ack: at `maxDeliveries`, or for an operator.
//!
//! - D1: an incomplete batch is redelivered one message at a time after an expired lease, from its
//!   fifth delivery on, and before the last one that either limit allows. After an expired lease,
//!   and for the last delivery under `maxDeliveries`, the message is also alone in its pop.
//! - D2: a message is exhausted when a delivery of it alone, at or above the limit, has ended
//!   without completing it.
//! - D3: an exhausted message is not delivered again, unless the disk has no room to give it up.
//!   Its dead letter and the cursor's move are in one entry.

use queen_model::Refusal;
use queen_ops::consume::{NotUnblocked, UnblockAction};
use queen_record::ids::{Micros, Offset, Tenant, TxHash};

use super::settlement::{no_room_ahead, room_ahead};
use super::{AckFacts, MessageAck, PartitionAcks, Settlement};
use crate::ack::{AckDecision, Decided, Marker, Place, Reason, Step, Verdict};
use crate::consume::outcomes::Rejections;
use crate::consume::{CursorParts, DeadMessage, Part, View};

/// A message that is given up, in the form of an ack.
pub(crate) struct GivenUp {
    pub(crate) call: PartitionAcks,
    pub(crate) facts: AckFacts,
    pub(crate) settlement: Settlement,
}

impl GivenUp {
    /// Settles a message that no consumer holds, as a dead letter if its content is given. The
    /// messages before it stay, unless it stands for them.
    pub(crate) fn new(
        view: &View<'_>,
        part: &Part,
        offset: Offset,
        message: Option<DeadMessage>,
        error: String,
    ) -> Self {
        let reason = if message.is_some() { Reason::DeadLettered } else { Reason::Dropped };
        let (next, is_first) =
            (Offset(offset.0 + 1), view.log(part).first(part.wanted()) >= offset);
        let (steps, wanted) = if is_first {
            ([Step::Skip(offset), Step::Pass(next, reason)], next)
        } else if view.conflates() || part.retry.final_delivery == Some(offset) {
            // Only a conflating pop has a final delivery that is not of the first message.
            ([Step::Pass(offset, Reason::Conflated), Step::Pass(next, reason)], next)
        } else {
            ([Step::Skip(part.wanted()), Step::Alone(offset, reason)], part.wanted())
        };
        let decision = AckDecision {
            committed: wanted.0.cast_signed() - 1,
            release: false,
            settled: false,
            retries: part.failure_counts().of(wanted),
            marker: Some(Marker::Reset),
            dead: Vec::from_iter(message.is_some().then_some((offset, 0))),
            items: Vec::new(),
        };
        let items = vec![MessageAck::new(TxHash([0; 16]), Verdict::Dead, Some(error))];
        let tenant = view.queue().map_or(Tenant::DEFAULT, |queue| queue.tenant);
        let call = PartitionAcks::new(tenant, view.key.0, None, items);
        let mut facts = AckFacts::default();
        facts.messages.extend(message.map(|message| (offset, message)));
        let mut settlement = Settlement::from(Decided { decision, steps: steps.into() });
        settlement.rejections = Rejections::of(view, &call.items, &[Place::InRange(offset)]);
        Self { call, facts, settlement }
    }
}

/// What becomes of a message that was queued as exhausted, once it has been read.
pub(crate) enum Exhaustion {
    /// It has been settled, or delivered again.
    Overtaken,
    /// Its final delivery no longer counts, because the limit was raised or the partition is held.
    Lapsed,
    GiveUp,
    Hold,
    /// The disk has no room to give it up.
    Retry,
}

impl Exhaustion {
    pub(crate) fn of(view: &View<'_>, part: &Part, offset: Offset, has_room: bool) -> Self {
        if part.is_taken() || part.retry.final_delivery != Some(offset) {
            Self::Overtaken
        } else if part.final_delivery(view).is_none() || part.held(view).is_some() {
            Self::Lapsed
        } else if view.holds_exhausted() {
            Self::Hold
        } else if has_room {
            Self::GiveUp
        } else {
            Self::Retry
        }
    }
}

/// Checks that a message can be given up without those before it.
pub(crate) fn can_give_up(view: &View<'_>, part: &Part, offset: Offset) -> Result<(), Refusal> {
    let is_first = || view.log(part).first(part.wanted()) >= offset;
    let is_possible = room_ahead(part) > 0 || view.conflates() || is_first();
    if is_possible { Ok(()) } else { Err(no_room_ahead()) }
}

/// The error of a dead letter that an operator makes.
pub(crate) fn operator_error(view: &View<'_>, part: &Part) -> String {
    let last =
        part.last_failure().filter(|last| last.offset >= view.start && !last.error.is_empty());
    last.map_or("dead-lettered by an operator", |last| &last.error).to_owned()
}

/// The message that an operator's action applies to. With `expected`, a leased message counts too.
pub(crate) fn blocker<'p>(
    view: &View<'_>,
    parts: &'p CursorParts,
    (action, expected, failed_by): (UnblockAction, Option<Offset>, Option<Micros>),
    is_key_delayed: bool,
    now: Micros,
) -> Result<Offset, NotUnblocked> {
    let is_retry = action == UnblockAction::Retry;
    let blocked = |part: &'p Part| {
        let (log, progress) = (view.log(part), part.progress());
        let first = log.first(part.wanted());
        // A cursor that was written at cluster version 7 or below has only the count.
        let has_count = part.failures.is_none() && part.retries > 0 && first == part.wanted();
        let has_failed = progress.failure(first).is_some() || has_count;
        let has_expired = progress.expired_leases(first, now) > 0;
        let is_running = expected.is_some() && part.lease.is_some_and(|it| it.batch_end >= first);
        let is_waiting = is_retry && (is_key_delayed || progress.not_before(first) > Some(now));
        let is_blocked = has_failed || has_expired || is_running || is_waiting;
        let offset = log.blocker(&progress, view.conflates())?;
        (is_blocked && progress.since.is_none()).then_some((offset, part))
    };
    // Among spans: the expected job, or else the oldest that is held, that waits, or that runs.
    let own = expected.and_then(|job| blocked(parts.at(job)).filter(|(offset, _)| *offset == job));
    let rank = |(_, part): &(Offset, &Part)| (part.held(view).is_none(), part.lease.is_some());
    let chosen = own.or_else(|| parts.iter().filter_map(blocked).min_by_key(rank));
    let (offset, part) = chosen.ok_or(NotUnblocked::NotBlocked)?;
    match part.lease {
        _ if expected.is_some_and(|it| it != offset) => Err(NotUnblocked::OtherOffset(offset)),
        _ if has_failed_after(part, failed_by) => Err(NotUnblocked::FailedAgain),
        Some(lease) if is_retry => Err(NotUnblocked::Leased(lease.expires)),
        _ => Ok(offset),
    }
}

pub(crate) fn has_failed_after(part: &Part, time: Option<Micros>) -> bool {
    part.last_failure().zip(time).is_some_and(|(failure, time)| failure.at > time)
}

/// Whether a part is held, or its message waits for a retry. The wait for a consumer that has lost
/// its lease does not count, because that one may still be working.
pub(crate) fn is_awaiting_retry(view: &View<'_>, part: &Part, now: Micros) -> bool {
    let progress = part.progress();
    let first = view.log(part).first(part.wanted());
    let failure = progress.failure(first);
    let is_held = failure.is_some_and(|failure| failure.is_held);
    let has_cause = failure.is_some() || progress.attempts.0.is_some();
    let awaits_retry = has_cause && progress.not_before(first) > Some(now);
    let may_be_parked = part.retry.trial.is_some() && progress.is_failing(view.start, now);
    (is_held || awaits_retry || may_be_parked)
        && part.lease.is_none()
        && first < view.log(part).end()
}
