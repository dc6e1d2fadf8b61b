//! Taking messages: which partitions a pop claims, and what the claim becomes once the messages were read.
//!
//! A claim has two steps, because its payload must have been read before it may be committed. *Claim* reserves
//! partitions and says what to read; *grant* turns what was read into a lease, or gives the reservation back.

use std::sync::Arc;

use queen_model::{Lease, PassReason};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, TxHash, Uuid};
use queen_state::{Partition, State};

use super::addressed::is_interrupted;
use super::filtered::count_between;
use super::poison::max_deliveries;
use super::retention::pass_removed;
use super::{Engine, EngineGroup, PartKey, QUEUE_MODE};
use crate::overlay::{Overlay, QueueView, Subscription};

/// A paused or held partition waits like a delayed one. Whatever ends its stop also ends the wait.
const STOPPED_RECHECK_SECONDS: i64 = 3600;

/// Where a group starts in a partition that it has no cursor in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Where its stored subscription says; without one before the oldest retained message.
    Stored,
    /// Before the oldest retained message.
    All,
    /// After the newest message.
    End,
    /// Before the first message at or after this time.
    From(Micros),
}

impl From<Subscription> for Start {
    fn from(subscription: Subscription) -> Self {
        match subscription {
            Subscription::All => Self::All,
            Subscription::From(time) => Self::From(time),
        }
    }
}

/// What a pop may take.
#[derive(Clone, Copy, Debug)]
pub struct ClaimRequest {
    /// The pop's token: only it can grant or give back what it reserved.
    pub token: u64,
    /// Messages at most over all partitions.
    pub messages_max: u32,
    /// Partitions at most.
    pub partitions_max: u32,
    /// The queue's options.
    pub queue: QueueView,
    /// Now.
    pub now: Micros,
    /// Where an unregistered group starts in a pinned partition.
    pub pinned_start: Start,
    /// Whether only the newest message is taken, for all before it.
    pub conflates: bool,
}

/// Where a claim begins to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimFrom {
    /// At this offset.
    Offset(Offset),
    /// At the first message at or after this time.
    Time(Micros),
    /// At the newest message that may be delivered, which stands for all before it.
    Newest {
        /// First offset that the group has not done.
        wanted: Offset,
        /// Newest message of the partition.
        last: Offset,
        /// Only a message at or after this time.
        since: Option<Micros>,
    },
}

/// A reserved partition and what to read of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The partition.
    pub partition: PartitionId,
    /// Routes to its log.
    pub route: QueueId,
    /// Where to begin.
    pub from: ClaimFrom,
    /// Oldest offset that is retained: nothing below it may be delivered.
    pub start: Offset,
    /// Messages at most.
    pub messages_max: u32,
    /// Only messages appended at or before this time may be delivered.
    pub deliver_until: Option<Micros>,
}

/// What was read for a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivered {
    /// Offset of the first message that may be delivered; where the group stands when there is none.
    pub first: Offset,
    /// Hashes of the deliverable messages from `first` on, in order.
    pub hashes: Vec<TxHash>,
    /// When the first message that is too young was appended.
    pub too_young: Option<Micros>,
}

/// What the claimed messages are held under.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseTerms {
    /// A lease under this id until then.
    Lease {
        /// The pop's lease id.
        id: Uuid,
        /// When it ends.
        expires: Micros,
    },
    /// Committed at delivery.
    Commit,
}

/// What a claim became.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// 1, or one more than the previous leased delivery that started at the same offset.
    pub attempt: u32,
    /// Messages that the granted one stands for, besides itself.
    pub passed_over: u64,
}

/// The end of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// Messages are held or committed.
    Granted(Grant),
    /// There was nothing to deliver; the reservation is given back.
    Nothing,
    /// The reservation is gone: the queue or group was deleted meanwhile.
    Lost,
}

pub(super) enum Readiness {
    Ready {
        from: ClaimFrom,
        available: u64,
    },
    /// One message must be read first (`probe.rs`).
    Probe(ClaimFrom),
    Later(Micros),
    Idle,
}

impl Engine {
    /// Reserves partitions of a queue for a pop, those that waited longest first, with up to `per_partition` messages of each.
    pub fn claim_any(
        &mut self,
        state: &State,
        overlay: &Overlay,
        group: EngineGroup,
        request: &ClaimRequest,
        per_partition: u32,
    ) -> Vec<Claim> {
        self.load_group(state, overlay, group);
        let mut claims = Vec::new();
        if self.is_group_paused(state, group) {
            return claims;
        }
        let start = self.start(state, overlay, group, request.pinned_start);
        let (mut left, mut sorted) = (request.messages_max, 0);
        while left > 0
            && claims.len() < request.partitions_max as usize
            && let Some(partition) = self.take_ready(state, group, &mut sorted)
        {
            let (key, wanted) = ((partition, group), (start, left.min(per_partition)));
            let claim = self.reserve(state, overlay, key, request, wanted);
            let Some(claim) = claim else { continue };
            if self.is_isolated(state, (partition, group)) {
                if claims.is_empty() {
                    return vec![claim];
                }
                // The next pop takes it alone.
                self.return_ready(state, (partition, group));
                self.give_back(state, group, request.token, &claim);
                break;
            }
            left -= claim.messages_max.min(left);
            claims.push(claim);
        }
        claims
    }

    /// Reserves one named partition for a pop.
    pub fn claim_pinned(
        &mut self,
        state: &State,
        overlay: &Overlay,
        group: EngineGroup,
        partition: PartitionId,
        request: &ClaimRequest,
    ) -> Option<Claim> {
        self.load_group(state, overlay, group);
        let start @ (_, is_unregistered) = self.start(state, overlay, group, request.pinned_start);
        if is_unregistered {
            self.polls.note(partition);
        }
        self.reserve(state, overlay, (partition, group), request, (start, request.messages_max))
    }

    /// Reserves messages that this same plan appends behind everything that is applied, for a pop that waits for them.
    ///
    /// Only a group gets them so early that has read all before them and has a cursor to say so, on a queue that keeps nothing
    /// back: all others are judged once the messages are applied.
    pub fn claim_appended(
        &mut self,
        state: &State,
        overlay: &Overlay,
        key: (PartitionId, EngineGroup),
        (first, count): (Offset, u64),
        request: &ClaimRequest,
    ) -> Option<Claim> {
        let row = state.partition(key.0).filter(|_| !overlay.is_partition_gone(key.0))?;
        let keeps_back = request.queue.delay_us > 0 || request.queue.window_us > 0;
        if row.next_offset() != first
            || state.stable_end(key.0, row) != first
            || keeps_back
            || request.conflates
            || self.held.contains_key(&key)
            || self.addressing.contains_key(&key.0)
            || self.selection(state, key).is_some()
            || self.is_paused(state, row, key.1)
            || !self.allows_overtaking(key.1)
        {
            return None;
        }
        let part = self.load_part(state, key.0, key.1, Start::Stored)?;
        let is_next = part.created != Micros(0)
            && part.seed_time.is_none()
            && part.wanted() == first
            && !part.is_taken();
        let wanted = u32::try_from(count).unwrap_or(u32::MAX).min(request.messages_max);
        let Some(messages_max) = is_next.then(|| self.admit(state, key, wanted)).flatten() else {
            self.unload_if_idle(key);
            return None;
        };
        let part = self.parts.get_mut(&key)?;
        (part.reserved, part.probe_window_us) = (Some(request.token), None);
        Some(Claim {
            partition: key.0,
            route: request.queue.route,
            from: ClaimFrom::Offset(first),
            start: row.log_start(),
            messages_max,
            deliver_until: None,
        })
    }

    fn reserve(
        &mut self,
        state: &State,
        overlay: &Overlay,
        key: PartKey,
        request: &ClaimRequest,
        (start, left): ((Start, bool), u32),
    ) -> Option<Claim> {
        let row = state.partition(key.0).filter(|_| !overlay.is_partition_gone(key.0))?;
        let QueueView { route, delay_us, window_us, .. } = request.queue;
        let (from, messages_max, probe_window_us) = match self
            .readiness(state, row, key, request, start)
        {
            Readiness::Ready { from, .. } if request.conflates || self.is_isolated(state, key) => {
                (from, 1, None)
            }
            Readiness::Ready { from, available } => {
                (from, u32::try_from(available).unwrap_or(u32::MAX).min(left), None)
            }
            Readiness::Probe(from) => (from, 1, Some(window_us)),
            Readiness::Later(at) => {
                self.hold(key, at);
                self.unload_if_idle(key);
                return None;
            }
            Readiness::Idle => {
                self.unload_if_idle(key);
                return None;
            }
        };
        let Some(messages_max) = self.admit(state, key, messages_max) else {
            self.await_turn(state, key);
            self.unload_if_idle(key);
            return None;
        };
        let selection = self.selection(state, key).filter(|_| probe_window_us.is_none());
        let part = self.parts.get_mut(&key)?;
        (part.reserved, part.probe_window_us) = (Some(request.token), probe_window_us);
        part.offsets = match (selection, from) {
            (Some(selection), ClaimFrom::Offset(first)) => {
                Some(selection.batch(first..row.next_offset(), messages_max).into())
            }
            _ => None,
        };
        let age_us = probe_window_us.unwrap_or(delay_us);
        Some(Claim {
            partition: key.0,
            route,
            from,
            start: state.next_stored(key.0, self.log_start(key.0, row)),
            messages_max,
            deliver_until: (age_us > 0).then_some(Micros(request.now.0 - age_us)),
        })
    }

    /// Where the group starts in a partition that it has no cursor in; and whether only this pop says so, which must
    /// then be stored: the next pop would say something later.
    fn start(
        &self,
        state: &State,
        overlay: &Overlay,
        group: EngineGroup,
        pinned_start: Start,
    ) -> (Start, bool) {
        let known = self.state_of(group);
        if &*known.name == QUEUE_MODE {
            return (Start::All, false);
        }
        match overlay.subscription(state, known.tenant, &known.queue, &known.name) {
            Some(subscription) => (subscription.into(), false),
            None => (pinned_start, true),
        }
    }

    fn readiness(
        &mut self,
        state: &State,
        row: &Partition,
        key: PartKey,
        request: &ClaimRequest,
        (start, own): (Start, bool),
    ) -> Readiness {
        if let Some(until) = self.held.get(&key)
            && *until > request.now
        {
            return Readiness::Idle;
        }
        let Some(part) = self.load_part(state, key.0, key.1, start) else { return Readiness::Idle };
        if part.lease.is_some_and(|lease| lease.expires < request.now) {
            self.expire_lease(key);
        }
        let log_start = self.log_start(key.0, row);
        let Some(part) = self.parts.get_mut(&key) else { return Readiness::Idle };
        if part.is_taken() {
            return Readiness::Idle;
        }
        let behind = row.last_offset - part.committed;
        let wanted = part.wanted().max(log_start);
        let since = part.seed_time;
        // A wait ends when retention removes its message.
        let not_before = part.retry.not_before.filter(|_| wanted == part.wanted());
        // Whatever keeps a pinned group from taking something now: the next time it must not begin later.
        if part.created == Micros(0) && own && start != Start::All && since.is_none() {
            part.created = request.now;
            self.mark_dirty(key);
        }
        if behind <= 0 {
            return Readiness::Idle;
        }
        let selection = self.selection(state, key);
        if let Some(time) = since.filter(|_| selection.is_some()) {
            // Matches are known by offset, so the start must be too.
            return Readiness::Probe(ClaimFrom::Time(time));
        }
        let wanted = self.skip_addressed(state, key, wanted, request.now);
        if wanted >= row.next_offset() {
            self.pass_to_end(key, row);
            return Readiness::Idle;
        }
        // The end of a transaction offers the partition again, and so does a step of compaction once it is applied.
        let end = state.stable_end(key.0, row);
        let available = end.0.saturating_sub(wanted.0);
        // So does the evaluation of a filter.
        let is_unevaluated = selection.is_some_and(|it| it.result(wanted).is_none());
        if available == 0 || is_unevaluated || self.is_being_removed(key.0, wanted) {
            return Readiness::Idle;
        }
        if self.is_stopped(state, row, key) {
            return Readiness::Later(request.now.plus_seconds(STOPPED_RECHECK_SECONDS));
        }
        let later = self.defer_exhausted(state, key, request.now).or(not_before);
        if let Some(later) = later.filter(|later| *later > request.now) {
            return Readiness::Later(later);
        }
        if let Some(waits) = self.await_window(row, key, request, (wanted, since)) {
            return waits;
        }
        if let Some(time) = since
            && (request.conflates || is_interrupted(state, key.0))
        {
            // Where the batch must end depends on where it starts.
            return Readiness::Probe(ClaimFrom::Time(time));
        }
        if let Some(selection) = selection {
            let from = if request.conflates {
                let last = self.newest_match(selection, key, (wanted, end));
                ClaimFrom::Newest { wanted, last, since }
            } else {
                ClaimFrom::Offset(wanted)
            };
            let available = selection.batch(wanted..end, request.messages_max).len() as u64;
            return Readiness::Ready { from, available };
        }
        let available =
            self.before_addressed(state, key, wanted, available.min(request.messages_max.into()));
        let from = match since {
            since if request.conflates => {
                ClaimFrom::Newest { wanted, last: self.newest_for_group(state, key, end), since }
            }
            Some(time) => ClaimFrom::Time(time),
            None => ClaimFrom::Offset(wanted),
        };
        Readiness::Ready { from, available }
    }

    /// Keeps a partition out of the ready list until a time.
    pub(super) fn hold(&mut self, key: PartKey, until: Micros) {
        if let Some(before) = self.held.insert(key, until) {
            self.due.remove(&(before, key));
        }
        self.due.insert((until, key));
    }

    /// Turns what was read for a claim into a lease or a commit.
    pub fn grant(
        &mut self,
        state: &State,
        group: EngineGroup,
        token: u64,
        claim: &Claim,
        delivered: &Delivered,
        (now, delay_us, terms): (Micros, i64, LeaseTerms),
    ) -> Taken {
        let key = (claim.partition, group);
        let selection = self.selection(state, key);
        let is_for_others = match selection {
            Some(selection) => selection.result(delivered.first) != Some(true),
            None => self.before_addressed(state, key, delivered.first, 1) == 0,
        };
        let (Some(log_start), Some(part)) = (
            state.partition(claim.partition).map(|row| self.log_start(claim.partition, row)),
            self.parts.get_mut(&key).filter(|part| part.reserved == Some(token)),
        ) else {
            return Taken::Lost;
        };
        part.reserved = None;
        // A read from a time has no fixed end, so it may have reached messages that were appended after the claim.
        let is_unbounded =
            matches!(claim.from, ClaimFrom::Time(_)) && part.probe_window_us.is_none();
        if !delivered.hashes.is_empty()
            && (delivered.first < log_start || is_unbounded && is_interrupted(state, key.0))
        {
            // The partition changed while it was read: it is claimed anew.
            self.unload_if_idle(key);
            self.offer_rest(state, key);
            return Taken::Nothing;
        }
        pass_removed(part, log_start);
        if part.created == Micros(0) {
            part.created = now;
        }
        if let Some(window_us) = part.probe_window_us.take() {
            self.probed(state, key, delivered, window_us);
            return Taken::Nothing;
        }
        let count = delivered.hashes.len();
        let conflated = matches!(claim.from, ClaimFrom::Newest { .. });
        if conflated && count > 0 && is_for_others {
            if !self.claim_older_match(state, key, delivered.first) {
                // A newer message for this group exists, and becomes deliverable within the delay.
                self.hold(key, Micros(now.0 + delay_us.clamp(1, 1_000_000)));
            }
            self.unload_if_idle(key);
            return Taken::Nothing;
        }
        // The newest message says nothing about where the group starts.
        let sought = part.seed_time.is_some() && !conflated;
        if sought {
            // What was read does. If the lease comes to nothing, the group starts there again.
            part.start_at(delivered.first);
        }
        if sought || count > 0 {
            part.seed_time = None;
        }
        let Some(last) = count.checked_sub(1).map(|at| part.offset_at(delivered.first, at)) else {
            return self.nothing(key, delivered, (delay_us, sought));
        };
        let passed_over =
            if conflated { count_between(selection, part.committed, before(last)) } else { 0 };
        let taken = match terms {
            LeaseTerms::Commit => {
                if conflated {
                    part.note_passed(last, PassReason::Conflated);
                }
                let position = i64::try_from(last.0).unwrap_or(i64::MAX);
                part.consumed += count_between(selection, part.committed, position);
                part.committed = position;
                (part.retries, part.attempt_offset, part.attempts) = (0, None, 0);
                part.note_progress();
                Grant { attempt: 1, passed_over }
            }
            LeaseTerms::Lease { id, expires } => {
                let limit = max_deliveries(state, claim.partition);
                part.count_delivery((delivered.first, last), conflated, limit);
                part.lease =
                    Some(Lease { worker: id, batch_end: last, expires, acquired: now, conflated });
                part.lease_low = delivered.first;
                part.keys = Some(Arc::from(&*delivered.hashes));
                let attempt = part.attempts;
                self.note_lease(id, key);
                self.clear_final_if_shared(id);
                self.due.insert((super::over(expires), key));
                Grant { attempt, passed_over }
            }
        };
        self.count_delivered(key, count);
        self.mark_dirty(key);
        self.offer_rest(state, key);
        Taken::Granted(taken)
    }

    /// Nothing could be delivered: the partition waits for its delay, or for its next message.
    fn nothing(
        &mut self,
        key: PartKey,
        delivered: &Delivered,
        (delay_us, sought): (i64, bool),
    ) -> Taken {
        if let Some(part) = self.parts.get_mut(&key) {
            part.committed = part.committed.max(before(delivered.first));
        }
        if let Some(created) = delivered.too_young {
            self.hold(key, Micros(created.0 + delay_us));
        }
        if sought || delivered.too_young.is_none() {
            // Remember what the log said about where the group starts.
            self.mark_dirty(key);
        }
        self.unload_if_idle(key);
        Taken::Nothing
    }

    /// Gives a reservation back as if it had never been made.
    pub fn give_back(&mut self, state: &State, group: EngineGroup, token: u64, claim: &Claim) {
        let key = (claim.partition, group);
        if let Some(part) = self.parts.get_mut(&key)
            && part.reserved == Some(token)
        {
            part.reserved = None;
            self.unload_if_idle(key);
            self.offer_rest(state, key);
        }
    }

    /// Takes back a lease whose response was not delivered, without counting an attempt.
    pub fn revoke_lease(&mut self, state: &State, lease: Uuid) {
        for (partition, group) in self.leases.get(&lease).cloned().unwrap_or_default() {
            self.revoke_part(state, (partition, group), lease);
        }
    }

    pub(crate) fn revoke_part(&mut self, state: &State, key: PartKey, lease: Uuid) {
        let Some(part) = self.parts.get_mut(&key) else { return };
        if part.lease.is_none_or(|held| held.worker != lease) {
            return;
        }
        part.attempts = part.attempts.saturating_sub(1);
        part.retry.final_delivery = None;
        if part.attempts == 0 {
            part.attempt_offset = None;
        }
        self.end_lease(key);
        self.mark_dirty(key);
        self.offer_rest(state, key);
    }

    /// Puts a partition behind the others when the group has more to read in it.
    pub(super) fn offer_rest(&mut self, state: &State, key: PartKey) {
        let Some(row) = state.partition(key.0) else { return };
        let behind = match self.parts.get(&key) {
            Some(part) => part.committed < row.last_offset,
            None => true,
        };
        if behind && self.state_of(key.1).is_loaded() {
            self.offer(key);
        } else if behind {
            // The list is filled on its next use; a pop that waits for this partition by name does not look there.
            self.woken.push((key.1, key.0));
        }
    }
}

/// The cursor of a group that reads this offset next.
fn before(first: Offset) -> i64 {
    i64::try_from(first.0).unwrap_or(i64::MAX) - 1
}
