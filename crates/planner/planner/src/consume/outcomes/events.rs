//! Notes the events of jobs in queues with `timeline`. No decision depends on them.
//!
//! A completion is an event only after another one. The state shows that for a message that has
//! failed, was delayed, was the first of an expired lease, or was replayed to one group, so any
//! leader records it. The other cases are in `Events::followed`, which a new leader does not have.
//! A commit with writes is also an event if its message was cancelled or removed meanwhile.
//! A negative ack of a cancelled message is recorded as it was sent, although it has no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use queen_model::JobEventKind as Kind;
use queen_planner_ingest::limits::shorten;
use queen_record::ids::{Micros, Offset, PartitionId, TxHash, Uuid};
use queen_state::{LetterEntry, Skip, State};

use crate::ack::{Place, Reason, Step, Verdict};
use crate::consume::settling::Settlement;
use crate::consume::{MessageAck, Part, View, queue_of};

const ERROR_BYTES_MAX: usize = 1024;
/// Later attempts of a message are recorded only if their number is a power of two.
const ATTEMPTS_MAX: u32 = 32;
/// The events of one plan, and the followed messages.
const EVENTS_MAX: usize = 16_384;

/// An event that has not been stored yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryEvent {
    /// What happened.
    pub kind: Kind,
    /// When.
    pub at: Micros,
    /// The partition of the message.
    pub partition: PartitionId,
    /// Its offset. An imported dead letter may have none.
    pub offset: Option<Offset>,
    /// The hash of its transactionId, unless only the log has it.
    pub hash: Option<TxHash>,
    /// The consumer group.
    pub group: Arc<str>,
    /// The attempt, if the cursor counts it.
    pub attempt: Option<u32>,
    /// The consumer that held the lease.
    pub worker: Option<Arc<str>>,
    /// The error.
    pub error: Option<Arc<str>>,
    /// When the next attempt is due, if it is delayed.
    pub retry_at: Option<Micros>,
    /// For a failure, the message's `failed` acks including this one.
    pub failures: Option<u32>,
    /// For a replay, the offset of the copy, if that is in the same partition.
    pub copy: Option<Offset>,
    /// What had ended the message before this delivery did: `cancellation` or `removal`.
    pub after: Option<&'static str>,
}

/// The messages that a call completes although they were cancelled or removed. Empty in a queue
/// without `timeline`.
#[derive(Debug, Default)]
pub(crate) struct LateCompletions {
    /// With the hash of each that the call names.
    messages: BTreeMap<Offset, Option<TxHash>>,
    /// Without writes, the ack does not show that the handler has run.
    pub(crate) has_writes: bool,
}

impl LateCompletions {
    #[inline]
    pub(crate) fn of(view: &View<'_>, part: &Part, items: &[MessageAck], places: &[Place]) -> Self {
        let mut late = Self::default();
        if view.has_timeline() {
            let mut last = Offset(0);
            for (item, place) in items.iter().zip(places) {
                if let (Verdict::Completed, Place::InRange(offset)) = (item.verdict, *place) {
                    last = last.max(offset);
                    if offset < view.start || view.is_cancelled(offset) {
                        late.messages.insert(offset, Some(item.hash));
                    }
                }
            }
            if last > part.wanted() && items.iter().all(|it| it.verdict == Verdict::Completed) {
                late.add_unnamed(view, part, part.wanted()..last);
            }
        }
        late
    }

    /// An ack also completes the earlier messages of its batch.
    fn add_unnamed(&mut self, view: &View<'_>, part: &Part, earlier: Range<Offset>) {
        if part.lease.is_none_or(|lease| lease.conflated) {
            return;
        }
        let log = view.log_from(Offset(0), part);
        // Only the batch of a filtered group has holes, and a new leader does not know them.
        let was_delivered = |offset: &Offset| match &part.offsets {
            Some(offsets) => offsets.binary_search(offset).is_ok(),
            None => log.selection().is_none() && *offset >= part.lease_low,
        };
        let removed = (earlier.start.0..earlier.end.min(view.start).0).map(Offset);
        for offset in removed.chain(view.cancelled_in(earlier)).filter(was_delivered) {
            if !matches!(log.skip(offset), Some((_, Skip::Settled))) {
                self.messages.entry(offset).or_default();
            }
        }
    }

    fn recorded(&self) -> Option<&BTreeMap<Offset, Option<TxHash>>> {
        self.has_writes.then_some(&self.messages)
    }
}

/// The strongest negative ack of each message of a call. Empty in a queue without `timeline`.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Vec<Rejection>);

#[derive(Debug)]
struct Rejection {
    offset: Offset,
    verdict: Verdict,
    error: Option<Arc<str>>,
}

fn cut(error: &str) -> Arc<str> {
    shorten(error, ERROR_BYTES_MAX).into()
}

impl Rejections {
    #[inline]
    pub(crate) fn of(view: &View<'_>, items: &[MessageAck], places: &[Place]) -> Self {
        if items.iter().all(|item| item.verdict == Verdict::Completed) || !view.has_timeline() {
            return Self::default();
        }
        // Clients that fail a whole batch may give the error with one item only.
        let shared = items.iter().find_map(|item| item.error.as_deref()).map(cut);
        let mut all = Vec::new();
        for (item, place) in items.iter().zip(places) {
            if let Place::InRange(offset) = *place
                && item.verdict != Verdict::Completed
            {
                let shared = shared.clone().filter(|_| item.verdict != Verdict::Retry);
                let error = item.error.as_deref().map(cut).or(shared);
                all.push(Rejection { offset, verdict: item.verdict, error });
            }
        }
        all.sort_by_key(|it| (it.offset, std::cmp::Reverse(it.verdict)));
        all.dedup_by_key(|it| it.offset);
        Self(all)
    }

    fn error_of(&self, offset: Offset) -> Option<Arc<str>> {
        let at = self.0.binary_search_by_key(&offset, |it| it.offset).ok()?;
        self.0.get(at)?.error.clone()
    }
}

/// A cursor as it was before its events.
struct Subject<'a> {
    partition: PartitionId,
    group: &'a Arc<str>,
    part: &'a Part,
    at: Micros,
}

impl Subject<'_> {
    /// Whether the cursor counts the deliveries of this message, which it does for one at a time.
    fn counts(&self, offset: Offset) -> bool {
        match self.part.lease {
            Some(lease) if lease.conflated => lease.batch_end == offset,
            _ => self.part.attempt_offset == Some(offset),
        }
    }

    fn event(&self, kind: Kind, offset: Offset) -> DeliveryEvent {
        let part = self.part;
        let mut attempt = part.failure_counts().of(offset);
        attempt = attempt.saturating_add((part.lease.is_some() || kind == Kind::Failed).into());
        let mut delays = part.retry.delays_of(offset);
        if self.counts(offset) {
            attempt = attempt.max(part.attempts);
            delays = delays.max(part.retry.delays_of(part.wanted()));
        }
        let index = match &part.offsets {
            Some(offsets) => offsets.binary_search(&offset).ok(),
            None => offset.0.checked_sub(part.lease_low.0).and_then(|it| it.try_into().ok()),
        };
        DeliveryEvent {
            kind,
            at: self.at,
            partition: self.partition,
            offset: Some(offset),
            hash: index.and_then(|index| part.keys.as_ref()?.get(index).copied()),
            group: self.group.clone(),
            attempt: Some(attempt.saturating_add(delays)).filter(|attempt| *attempt > 0),
            worker: part.holder.clone(),
            error: None,
            retry_at: None,
            failures: None,
            copy: None,
            after: None,
        }
    }
}

#[derive(Default)]
pub(crate) struct Events {
    noted: Vec<DeliveryEvent>,
    dropped: u64,
    /// Cursors whose leases have expired in this plan. The state is not at hand when they do.
    expired: Vec<(PartitionId, Arc<str>, Part)>,
    /// Messages whose completion is an event, each with the last lease that has expired on it.
    followed: BTreeMap<(PartitionId, Arc<str>, Offset), Option<Uuid>>,
}

impl Events {
    fn add(&mut self, event: DeliveryEvent) {
        let repeats = matches!(event.kind, Kind::Failed | Kind::Retried | Kind::LeaseExpired);
        if repeats && event.attempt.is_some_and(|it| it > ATTEMPTS_MAX && !it.is_power_of_two()) {
            return;
        }
        if self.noted.len() < EVENTS_MAX {
            self.noted.push(event);
        } else {
            self.dropped += 1;
        }
    }

    fn follow(&mut self, message: (PartitionId, Arc<str>, Offset), expired: Option<Uuid>) {
        // Messages that are skipped or removed leave in no other way.
        if self.followed.len() >= EVENTS_MAX {
            self.followed.clear();
        }
        self.followed.insert(message, expired);
    }

    /// False if no message of the cursor can have an earlier event.
    #[inline]
    fn may_follow(&self, view: &View<'_>, part: &Part) -> bool {
        part.failures.is_some()
            || part.retry.redeliver_until.is_some()
            || part.retry.delays > 0
            || !self.followed.is_empty()
            || view.state.progress().addressed_from(view.key.0, part.wanted()).next().is_some()
    }

    /// Call it before the cursor moves.
    #[inline]
    pub(crate) fn settled(
        &mut self,
        view: &View<'_>,
        part: &Part,
        settlement: &Settlement,
        now: Micros,
        retry_at: Option<Micros>,
    ) {
        let subject = Subject { partition: view.key.0, group: &view.group, part, at: now };
        if !settlement.rejections.0.is_empty() || self.may_follow(view, part) && view.has_timeline()
        {
            self.note_rejections(view, &subject, settlement, retry_at);
            self.note_steps(view, &subject, settlement);
        }
        for (&offset, &hash) in settlement.late.recorded().into_iter().flatten() {
            let after = Some(if view.is_cancelled(offset) { "cancellation" } else { "removal" });
            let event = subject.event(Kind::Completed, offset);
            self.add(DeliveryEvent { hash: hash.or(event.hash), after, ..event });
        }
    }

    /// Call it before a pop completes the messages that it delivers.
    #[inline]
    pub(crate) fn committed(
        &mut self,
        view: &View<'_>,
        part: &Part,
        offsets: Range<Offset>,
        now: Micros,
    ) {
        if self.may_follow(view, part) && view.has_timeline() {
            let subject = Subject { partition: view.key.0, group: &view.group, part, at: now };
            self.note_completions(view, &subject, offsets, &LateCompletions::default());
        }
    }

    fn note_rejections(
        &mut self,
        view: &View<'_>,
        subject: &Subject<'_>,
        settlement: &Settlement,
        retry_at: Option<Micros>,
    ) {
        for (at, Rejection { offset, verdict, error }) in settlement.rejections.0.iter().enumerate()
        {
            let is_cancelled = view.is_cancelled(*offset);
            let kind = match verdict {
                Verdict::Failed => Kind::Failed,
                // A cancelled message does not become a dead letter.
                Verdict::Dead if is_cancelled => Kind::Failed,
                // A later `retry` only returns the rest of the batch, and counts no attempt.
                Verdict::Retry if at == 0 && subject.part.lease.is_some() => Kind::Retried,
                _ => continue,
            };
            let mut event = subject.event(kind, *offset);
            event.error.clone_from(error);
            if is_cancelled {
                self.add(DeliveryEvent { after: Some("cancellation"), ..event });
                continue;
            }
            let earlier = subject.part.failure_counts().of(*offset);
            event.failures = (kind == Kind::Failed).then_some(earlier.saturating_add(1));
            event.retry_at = retry_at.filter(|_| settlement.decided.leaves(*offset));
            self.add(event);
            // The cursor stores one error, and that of an earlier message can replace it.
            if kind == Kind::Retried && (error.is_none() || *offset > subject.part.wanted()) {
                self.follow((subject.partition, subject.group.clone(), *offset), None);
            }
        }
    }

    fn note_steps(&mut self, view: &View<'_>, subject: &Subject<'_>, settlement: &Settlement) {
        let mut next = subject.part.wanted();
        for step in &settlement.decided.steps {
            let (offsets, reason) = match *step {
                Step::Pass(end, reason) => (next..end, Some(reason)),
                Step::Skip(end) => (next..end, None),
                Step::Alone(offset, reason) => (offset..Offset(offset.0 + 1), Some(reason)),
            };
            if offsets.is_empty() {
                continue;
            }
            next = offsets.end;
            if reason == Some(Reason::Completed) {
                self.note_completions(view, subject, offsets, &settlement.late);
            } else if matches!(reason, Some(Reason::DeadLettered | Reason::Dropped)) {
                let offset = Offset(offsets.end.0 - 1);
                let dead = &settlement.decided.decision.dead;
                let is_filed = dead.binary_search_by_key(&offset, |it| it.0).is_ok();
                let kind = if is_filed { Kind::DeadLettered } else { Kind::Dropped };
                let error = settlement.rejections.error_of(offset);
                self.add(DeliveryEvent { error, ..subject.event(kind, offset) });
                self.followed.remove(&(subject.partition, subject.group.clone(), offset));
            }
        }
    }

    fn note_completions(
        &mut self,
        view: &View<'_>,
        subject: &Subject<'_>,
        offsets: Range<Offset>,
        late: &LateCompletions,
    ) {
        let Subject { partition, group, part, .. } = *subject;
        let key = |offset| (partition, group.clone(), offset);
        let mut found = BTreeSet::new();
        found.extend(self.followed.range(key(offsets.start)..key(offsets.end)).map(|it| it.0.2));
        for failed in part.failure_counts().ranges().iter().filter(|it| it.count > 0) {
            let end = offsets.end.0.min(failed.last.0 + 1);
            found.extend((offsets.start.max(failed.first).0..end).map(Offset));
        }
        found.extend(part.last_failure().map(|last| last.offset));
        found.extend((part.retry.delays > 0).then_some(part.retry.delayed));
        // With `maxDeliveries`, the rest of a failed batch starts at its second attempt.
        let first_attempt = 1 + u32::from(view.max_deliveries().is_some());
        if part.retry.expired_leases > 0 || part.attempts > first_attempt {
            let newest = part.lease.filter(|it| it.conflated).map(|_| part.retry.redeliver_until);
            found.extend(newest.unwrap_or(part.attempt_offset));
        }
        let copies =
            view.state.progress().addressed_from(partition, offsets.start).map(|(copy, _)| copy);
        found.extend(copies.take_while(|copy| *copy < offsets.end));
        for offset in found.into_iter().filter(|offset| offsets.contains(offset)) {
            self.followed.remove(&key(offset));
            // A message that was removed is completed only if its consumer still has it.
            let start = if part.lease.is_some() { part.lease_low } else { view.start };
            let is_late = late.recorded().is_some_and(|it| it.contains_key(&offset));
            if !is_late && view.log_from(start, part).skip(offset).is_none() {
                let mut event = subject.event(Kind::Completed, offset);
                event.attempt = event.attempt.filter(|_| part.lease.is_some());
                self.add(event);
            }
        }
    }

    /// Call it while the part still has the lease.
    pub(crate) fn lease_expired(&mut self, partition: PartitionId, group: &Arc<str>, part: &Part) {
        // One that does not fit expires again when its cursor is next loaded.
        if self.expired.len() < EVENTS_MAX {
            self.expired.push((partition, group.clone(), part.clone()));
        }
    }

    fn note_expiry(
        &mut self,
        state: &State,
        partition: PartitionId,
        group: &Arc<str>,
        part: &Part,
    ) {
        let Some((row, lease)) = state.partition(partition).zip(part.lease) else { return };
        let subject = Subject { partition, group, part, at: lease.expires };
        let log = state.group_log(group, (partition, row));
        let first = log.first(if lease.conflated { lease.batch_end } else { part.wanted() });
        let open = std::iter::successors(Some(first), |it| Some(log.first(Offset(it.0 + 1))));
        for offset in open.take_while(|offset| *offset <= lease.batch_end) {
            let key = (partition, group.clone(), offset);
            match self.followed.get(&key) {
                // The stored row keeps the lease, so it expires whenever the row is loaded.
                Some(Some(known)) if *known == lease.worker => return,
                // No count of attempts bounds the events of the rest of the batch.
                Some(Some(_)) if offset != first => continue,
                _ => self.follow(key, Some(lease.worker)),
            }
            self.add(subject.event(Kind::LeaseExpired, offset));
        }
    }

    pub(crate) fn replayed(&mut self, letter: &LetterEntry, copy: Option<Offset>, now: Micros) {
        let partition = letter.header().partition;
        let group: Arc<str> = letter.group().into();
        if let Some(copy) = copy {
            self.follow((partition, group.clone(), copy), None);
        }
        self.add(DeliveryEvent {
            kind: Kind::Replayed,
            at: now,
            partition,
            offset: u64::try_from(letter.header().offset).ok().map(Offset),
            hash: Some(letter.transaction()),
            group,
            attempt: None,
            worker: None,
            error: None,
            retry_at: None,
            failures: None,
            copy,
            after: None,
        });
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.noted.is_empty() && self.expired.is_empty()
    }

    pub(crate) fn take(&mut self, state: &State) -> (Vec<DeliveryEvent>, u64) {
        for (partition, group, part) in std::mem::take(&mut self.expired) {
            if queue_of(state, partition).is_some_and(|queue| queue.options.timeline) {
                self.note_expiry(state, partition, &group, &part);
            }
        }
        (std::mem::take(&mut self.noted), std::mem::take(&mut self.dropped))
    }
}
