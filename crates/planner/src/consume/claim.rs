//! Which partitions a pop claims, and what it reads of them.
//!
//! A claim has two steps, because its payload must have been read before it may be committed. *Claim* reserves
//! partitions and says what to read; *grant* (`grant.rs`) turns what was read into a lease, or gives the reservation back.
//! A *probe* is a claim that delivers nothing: it reads the next message to learn its time or offset, which only the log knows.

use std::sync::Arc;

use queen_model::Feature;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{NO_END, Next, State, Terms, Verdict};

use super::groups::ANY;
use super::part::Reservation;
use super::spans::CursorParts;
use super::unordered::messages_max;
use super::view::View;
use super::{Claim, ClaimFrom, CursorKey, Engine, EngineGroup, PartKey, QUEUE_MODE, Start, head};
use crate::ack::{Reason, Step};
use crate::overlay::{Overlay, QueueView};

/// A paused or held partition waits like a delayed one. Whatever ends its stop also ends the wait.
const STOPPED_RECHECK_SECONDS: i64 = 3600;
/// How long a partition rests before another attempt, if its exhausted message could not be dead-lettered.
const EXHAUSTED_RECHECK_SECONDS: i64 = 1;
/// Partitions without a deliverable message that one claim visits.
const VISITED_MAX: usize = 1 << 14;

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

/// A [`ClaimRequest`] with its optional parts.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Claimant<'r> {
    request: &'r ClaimRequest,
    shares_partitions: bool,
}

impl ClaimRequest {
    /// Says whether the pop may take an unordered partition that other leases hold.
    pub fn sharing_partitions(&self, shares: bool) -> Claimant<'_> {
        Claimant { request: self, shares_partitions: shares && !self.conflates }
    }
}

impl<'r> From<&'r ClaimRequest> for Claimant<'r> {
    fn from(request: &'r ClaimRequest) -> Self {
        request.sharing_partitions(false)
    }
}

impl std::ops::Deref for Claimant<'_> {
    type Target = ClaimRequest;

    fn deref(&self) -> &ClaimRequest {
        self.request
    }
}

impl Claimant<'_> {
    /// A lease has at most one span of a partition.
    pub(super) fn may_take(&self, parts: &CursorParts) -> bool {
        if self.shares_partitions {
            parts.reserved_by(self.token).is_none()
        } else {
            !parts.is_taken()
        }
    }
}

/// What the rule allows a pop to read.
pub(super) struct Readable {
    from: ClaimFrom,
    /// Only messages below this offset.
    end: Offset,
    probe_us: Option<i64>,
    /// Whether the first message is known to be old enough.
    is_due: bool,
}

impl Engine {
    /// Reserves partitions of a queue for a pop, those that waited longest first, with up to `per_partition` messages of each.
    pub fn claim_any<'r>(
        &mut self,
        state: &State,
        overlay: &Overlay,
        group: EngineGroup,
        request: impl Into<Claimant<'r>>,
        per_partition: u32,
    ) -> Vec<Claim> {
        let request = &request.into();
        if !self.try_load_throttle(state, group) {
            self.cut_short(group);
            return Vec::new();
        }
        self.load_group(state, overlay, group);
        let mut claims = Vec::new();
        let known = self.groups.get_mut(group);
        known.is_cut_short = false;
        if request.shares_partitions {
            known.offer_shared();
        }
        if state
            .queue(known.tenant, &known.queue)
            .is_some_and(|it| it.pauses.covers(&known.name, None))
        {
            return claims;
        }
        let start = self.start(state, overlay, group, request.pinned_start);
        let (mut left, mut visited) = (request.messages_max, 0);
        while left > 0
            && claims.len() < request.partitions_max as usize
            && let Some(partition) = self.take_ready(state, group)
        {
            let (key, wanted) = ((partition, group), (start, left.min(per_partition)));
            let Some(claim) = self.reserve(state, overlay, key, request, wanted) else {
                if !request.shares_partitions {
                    self.set_aside_if_shared(key);
                }
                visited += 1;
                if visited == VISITED_MAX {
                    self.cut_short(group);
                    break;
                }
                continue;
            };
            if self.is_claim_isolated(state, key, request.token) {
                if claims.is_empty() {
                    claims.push(claim);
                    break;
                }
                // The next pop takes it alone.
                self.return_ready(state, head(key));
                self.give_back(state, group, request.token, &claim);
                break;
            }
            left -= claim.messages_max.min(left);
            claims.push(claim);
        }
        claims
    }

    /// Lets other pops take the rest of a claim's partition while the claim is being read.
    pub fn offer_beside(&mut self, state: &State, key: (PartitionId, EngineGroup)) {
        if self.parts.of(key).is_some_and(CursorParts::has_spans) {
            self.offer_rest(state, head(key));
        }
    }

    pub(super) fn cut_short(&mut self, group: EngineGroup) {
        self.groups.get_mut(group).is_cut_short = true;
        self.groups.wake((ANY, group));
    }

    /// Whether the last [`Engine::claim_any`] of a group stopped early to bound its time. Its pop should continue in the next plan.
    pub fn was_cut_short(&self, group: EngineGroup) -> bool {
        self.groups.get(group).is_cut_short
    }

    /// Reserves one named partition for a pop.
    pub fn claim_pinned<'r>(
        &mut self,
        state: &State,
        overlay: &Overlay,
        group: EngineGroup,
        partition: PartitionId,
        request: impl Into<Claimant<'r>>,
    ) -> Option<Claim> {
        let request = &request.into();
        self.load_group(state, overlay, group);
        self.groups.get_mut(group).has_sharing_pops |= request.shares_partitions;
        let start @ (_, is_unregistered) = self.start(state, overlay, group, request.pinned_start);
        if is_unregistered {
            self.polls.note(partition);
        }
        self.reserve(state, overlay, (partition, group), request, (start, request.messages_max))
    }

    /// Reserves messages that this same plan appends behind everything that is applied, for a pop that waits for them.
    ///
    /// The group must have passed all earlier messages, or start after them.
    pub fn claim_appended<'r>(
        &mut self,
        state: &State,
        overlay: &Overlay,
        key: (PartitionId, EngineGroup),
        (first, count): (Offset, u64),
        request: impl Into<Claimant<'r>>,
    ) -> Option<Claim> {
        let request = &request.into();
        let key = head(key);
        let created = self.log.created(key.0).cloned();
        let view = self.view_or(state, key, created.as_deref())?;
        self.load_throttle(state, key.1);
        if view.row.next_offset() != first
            || overlay.is_partition_gone(key.0)
            || request.conflates
            || self.log.is_withheld(key.0)
            || !self.throttles.allows_overtaking(key.1)
        {
            return None;
        }
        let mut terms = self.terms(key, request);
        terms.appending = count;
        let (start, is_unregistered) = self.start(state, overlay, key.1, request.pinned_start);
        if is_unregistered {
            self.polls.note(key.0);
        }
        // No message of this plan is older than the plan.
        let has_started = match start {
            Start::All => true,
            Start::From(time) => time <= request.now,
            Start::Stored | Start::End => false,
        };
        let parts = self.load_parts(state, (key.0, key.1), start, created.as_deref())?;
        let mut wanted = u32::try_from(count).unwrap_or(u32::MAX).min(request.messages_max);
        let mut may_start = true;
        if parts.uses_spans(&view) {
            let intake = parts.intake(&view, request.now);
            may_start = request.may_take(parts) && intake.stop(view.is_unordered()).is_none();
            wanted = messages_max(&intake, wanted);
        }
        let part = &parts.head;
        let is_next = may_start
            && (part.is_written() || has_started)
            && part.wanted() == first
            && !part.is_taken()
            && matches!(
                view.log(part).next(&part.progress(), &terms).next,
                Next::Deliver { is_due: true, .. }
            );
        let Some(messages_max) = is_next.then(|| self.admit(state, key, wanted)).flatten() else {
            self.unload_if_idle(key);
            return None;
        };
        let reservation = Reservation { token: request.token, probe_us: None, window_end: None };
        self.parts.get_mut(key)?.reserved = Some(reservation);
        Some(Claim {
            partition: key.0,
            route: request.queue.route,
            from: ClaimFrom::Offset(first),
            start: view.row.log_start(),
            messages_max,
            deliver_until: None,
        })
    }

    /// The offsets of a reserved claim, if they are not a plain run. They replace [`Claim::from`].
    pub fn offsets_claimed_by(
        &self,
        key: (PartitionId, EngineGroup),
        token: u64,
    ) -> Option<Arc<[Offset]>> {
        self.parts.of(key)?.reserved_by(token)?.offsets.clone()
    }

    fn terms(&self, key: PartKey, request: &ClaimRequest) -> Terms {
        let mut terms = Terms::new(request.now, request.queue.delay_us, request.queue.window_us);
        terms.removing = self.log.removing(key.0);
        terms
    }

    fn reserve(
        &mut self,
        state: &State,
        overlay: &Overlay,
        key: CursorKey,
        request: &Claimant<'_>,
        (start, left): ((Start, bool), u32),
    ) -> Option<Claim> {
        let mut view = self.view(state, head(key)).filter(|_| !overlay.is_partition_gone(key.0))?;
        view.is_conflating_pop = request.conflates;
        let claim = if self.load_converted(&view, start.0, request.now)?.uses_spans(&view) {
            self.reserve_among_parts(&mut view, request, (start, left))
        } else {
            self.readable(&view, request, start)
                .and_then(|it| self.take(&mut view, request, &it, left))
        };
        if claim.is_none() {
            self.unload_if_idle(view.key);
        }
        claim
    }

    /// Reserves as much of what is readable as the pop and the limits allow.
    pub(super) fn take(
        &mut self,
        view: &mut View<'_>,
        request: &ClaimRequest,
        readable: &Readable,
        left: u32,
    ) -> Option<Claim> {
        let (state, key, &Readable { from, end, probe_us, is_due }) =
            (view.state, view.key, readable);
        let part = self.parts.get(key)?;
        let is_single = probe_us.is_some() || request.conflates || part.is_isolated(state, key.0);
        let (first, log) = (part.wanted(), view.log(part));
        let mut offsets = None;
        let available = if is_single {
            1
        } else {
            let end = part.before_exhausted(view, &request.queue, end);
            match log.selection() {
                Some(matches) => offsets
                    .insert(matches.batch(first..log.batch_end(first..end), left))
                    .len() as u64,
                None => {
                    log.batch_end(first..end.min(Offset(first.0 + u64::from(left)))).0 - first.0
                }
            }
        };
        if is_single && probe_us.is_none() && !request.conflates && log.selection().is_some() {
            offsets = Some(vec![first]);
        }
        let opens_window = request.queue.window_us > 0
            && first >= part.window_end()
            && self.features.has(Feature::Lookahead);
        let wanted = u32::try_from(available).unwrap_or(u32::MAX);
        let Some(messages_max) = probe_us.map(|_| 1).or_else(|| self.admit(state, key, wanted))
        else {
            self.throttles.await_turn(state, key);
            return None;
        };
        let part = self.parts.get_mut(key)?;
        let window_end = opens_window.then_some(view.row.next_offset());
        part.reserved = Some(Reservation { token: request.token, probe_us, window_end });
        part.offsets =
            offsets.map(|offsets| offsets.into_iter().take(messages_max as usize).collect());
        // Where the read decides what is delivered, the grant splits.
        if is_due && !opens_window && !request.conflates && (key.2 != NO_END || view.is_unordered())
        {
            let last = part.offset_at(first, (messages_max as usize).saturating_sub(1));
            self.split_claim(view, Offset(last.0 + 1), request.now);
        }
        let age_us = probe_us.unwrap_or(request.queue.delay_us);
        Some(Claim {
            partition: key.0,
            route: request.queue.route,
            from,
            start: state.next_stored(key.0, view.start),
            messages_max,
            deliver_until: (age_us > 0).then(|| state.timestamp_at(Micros(request.now.0 - age_us))),
        })
    }

    /// Where the group starts in a partition that it has no cursor in; and whether only this pop says so, which must
    /// then be stored: the next pop would say something later.
    pub(super) fn start(
        &self,
        state: &State,
        overlay: &Overlay,
        group: EngineGroup,
        pinned_start: Start,
    ) -> (Start, bool) {
        let known = self.groups.get(group);
        if &*known.name == QUEUE_MODE {
            return (Start::All, false);
        }
        match overlay.subscription(state, known.tenant, &known.queue, &known.name) {
            Some(subscription) => (subscription.into(), false),
            None => (pinned_start, true),
        }
    }

    /// Asks the delivery rule for a loaded part. If nothing may be read, arranges for the partition to be offered again when that changes.
    pub(super) fn readable(
        &mut self,
        view: &View<'_>,
        request: &ClaimRequest,
        (start, is_own): (Start, bool),
    ) -> Option<Readable> {
        let (key, now) = (view.key, request.now);
        let (mut terms, is_limited) = (self.terms(key, request), self.is_limited(key.1));
        let is_waiting = self.waits.end_of(key).is_some_and(|until| until > now);
        let finding = self.groups.get(key.1).findings.get(&key.0).copied().unwrap_or_default();
        terms.appended = finding.appended_by.map(|(offset, time)| (offset, Micros(0)..=time));
        let part = self.parts.get_mut(key).filter(|part| !part.is_taken())?;
        let Verdict { first, next, .. } = view.log(part).next(&part.progress(), &terms);
        if let Next::NeedsStart(time) = next {
            // One read can find the start and deliver from it, unless the end of the batch depends on its start.
            let (log, mut progress) = (view.log(part), part.progress());
            progress.since = None;
            let is_one_read = !(is_limited
                || request.conflates
                || terms.window_us > 0
                || view.is_interrupted()
                || view.is_unordered())
                && log.selection().is_none()
                && matches!(log.next(&progress, &terms).next, Next::Deliver { .. });
            let (from, end) = (ClaimFrom::Time(time), view.row.next_offset());
            return Some(Readable {
                from,
                end,
                probe_us: (!is_one_read).then_some(0),
                is_due: false,
            });
        }
        // Whatever keeps a pinned group from taking something now: the next time it must not begin later.
        let mut is_changed = is_own && start != Start::All && key.2 == NO_END && !part.is_written();
        is_changed |= part.step(view, Step::Skip(first));
        if part.cursor().since().is_some() {
            part.step(view, Step::Pass(first, Reason::BeforeStart));
        }
        let newest = |end: Offset| {
            let end = finding
                .newest_below
                .filter(|(_, until)| now < *until)
                .map_or(end, |(below, _)| end.min(below));
            let last = view.log(part).newest(first..end).unwrap_or(first);
            ClaimFrom::Newest { wanted: first, last, since: None }
        };
        let (mut from, mut wait) = (ClaimFrom::Offset(first), None);
        let readable = match next {
            _ if is_waiting => None,
            Next::Deliver { end, is_due } => {
                from = if request.conflates { newest(end) } else { from };
                Some(Readable { from, end, probe_us: None, is_due })
            }
            Next::NeedsTime => {
                Some(Readable { from, end: first, probe_us: Some(terms.window_us), is_due: false })
            }
            _ => {
                wait = wait_for(next, now);
                None
            }
        };
        if is_changed {
            self.mark_dirty(key);
        }
        if next == Next::Exhausted {
            self.queue_if_final(key);
        }
        if readable.is_none() && key.2 == NO_END {
            self.groups.get_mut(key.1).forget_finding(key.0);
        }
        if let Some(until) = wait {
            self.waits.insert(key, until);
            if next == Next::Paused {
                self.waits.mark_paused(key, view.state.partition_name(view.row));
            }
        }
        readable
    }
}

/// How long a partition stays out of the ready list. `None` if it is offered again by an event: an append, the end of a lease or
/// of a transaction, or a step of a filter or of compaction.
fn wait_for(next: Next, now: Micros) -> Option<Micros> {
    match next {
        Next::Backoff(until) | Next::Delayed(until) => Some(until),
        Next::Held | Next::Paused => Some(now.plus_seconds(STOPPED_RECHECK_SECONDS)),
        Next::Exhausted => Some(now.plus_seconds(EXHAUSTED_RECHECK_SECONDS)),
        _ => None,
    }
}
