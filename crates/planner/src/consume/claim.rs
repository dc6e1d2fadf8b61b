//! Which partitions a pop claims, and what it reads of them.
//!
//! A claim has two steps, because its payload must have been read before it may be committed. *Claim* reserves
//! partitions and says what to read; *grant* (`grant.rs`) turns what was read into a lease, or gives the reservation back.
//! A *probe* is a claim that delivers nothing: it reads the next message to learn its time or offset, which only the log knows.

use std::sync::Arc;

use queen_model::Feature;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Next, State, Terms, Verdict};

use super::groups::ANY;
use super::part::Reservation;
use super::view::View;
use super::{Claim, ClaimFrom, Engine, EngineGroup, PartKey, QUEUE_MODE, Start};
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

/// What the rule allows a pop to read.
struct Readable {
    from: ClaimFrom,
    /// Only messages below this offset.
    end: Offset,
    probe_us: Option<i64>,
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
        let known = self.groups.get_mut(group);
        known.is_cut_short = false;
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
                visited += 1;
                if visited == VISITED_MAX {
                    self.cut_short(group);
                    break;
                }
                continue;
            };
            if self.is_isolated(state, key) {
                if claims.is_empty() {
                    return vec![claim];
                }
                // The next pop takes it alone.
                self.return_ready(state, key);
                self.give_back(state, group, request.token, &claim);
                break;
            }
            left -= claim.messages_max.min(left);
            claims.push(claim);
        }
        claims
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
    /// The group must have passed all earlier messages, or start after them.
    pub fn claim_appended(
        &mut self,
        state: &State,
        overlay: &Overlay,
        key: (PartitionId, EngineGroup),
        (first, count): (Offset, u64),
        request: &ClaimRequest,
    ) -> Option<Claim> {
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
        let part = self.load_part_or(state, key, start, created.as_deref())?;
        let is_next = (part.is_written() || has_started)
            && part.wanted() == first
            && !part.is_taken()
            && matches!(
                view.log(part).next(&part.progress(), &terms).next,
                Next::Deliver { is_due: true, .. }
            );
        let wanted = u32::try_from(count).unwrap_or(u32::MAX).min(request.messages_max);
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
    pub fn claimed_offsets(&self, key: (PartitionId, EngineGroup)) -> Option<Arc<[Offset]>> {
        self.parts.get(key)?.offsets.clone()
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
        key: PartKey,
        request: &ClaimRequest,
        (start, left): ((Start, bool), u32),
    ) -> Option<Claim> {
        let mut view = self.view(state, key).filter(|_| !overlay.is_partition_gone(key.0))?;
        view.is_conflating_pop = request.conflates;
        let claim = self
            .readable(&view, request, start)
            .and_then(|it| self.take(&view, request, &it, left));
        if claim.is_none() {
            self.unload_if_idle(key);
        }
        claim
    }

    /// Reserves as much of what is readable as the pop and the limits allow.
    fn take(
        &mut self,
        view: &View<'_>,
        request: &ClaimRequest,
        readable: &Readable,
        left: u32,
    ) -> Option<Claim> {
        let (state, key, &Readable { from, end, probe_us }) = (view.state, view.key, readable);
        let is_single = probe_us.is_some() || request.conflates || self.is_isolated(state, key);
        let part = self.parts.get(key)?;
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
            && first >= part.cursor().window_end()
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
    fn start(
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

    /// Asks the delivery rule. If nothing may be read, arranges for the partition to be offered again when that changes.
    fn readable(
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
        let part =
            self.load_current(view.state, key, start, now).filter(|part| !part.is_taken())?;
        let Verdict { first, next, .. } = view.log(part).next(&part.progress(), &terms);
        if let Next::NeedsStart(time) = next {
            // One read can find the start and deliver from it, unless the end of the batch depends on its start.
            let (log, mut progress) = (view.log(part), part.progress());
            progress.since = None;
            let is_one_read =
                !(is_limited || request.conflates || terms.window_us > 0 || view.is_interrupted())
                    && log.selection().is_none()
                    && matches!(log.next(&progress, &terms).next, Next::Deliver { .. });
            let (from, end) = (ClaimFrom::Time(time), view.row.next_offset());
            return Some(Readable { from, end, probe_us: (!is_one_read).then_some(0) });
        }
        // Whatever keeps a pinned group from taking something now: the next time it must not begin later.
        let mut is_changed = is_own && start != Start::All && !part.is_written();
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
            Next::Deliver { end, .. } => {
                from = if request.conflates { newest(end) } else { from };
                Some(Readable { from, end, probe_us: None })
            }
            Next::NeedsTime => Some(Readable { from, end: first, probe_us: Some(terms.window_us) }),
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
        if readable.is_none() {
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
