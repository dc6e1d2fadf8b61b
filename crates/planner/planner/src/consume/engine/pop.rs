//! The first half of a pop: claims partitions, and says what to read of them.

use std::sync::Arc;

use queen_model::RetryState;
use queen_planner_ingest::consume::{Claim, ClaimFrom};
use queen_planner_ingest::overlay::Overlay;
use queen_record::hash::checksum;
use queen_record::ids::{Offset, PartitionId};
use queen_state::{NO_END, Next, State, Stop};

use super::Engine;
use crate::consume::claiming::{Circumstances, GroupStart, Pop, Readable, reserved_for};
use crate::consume::readiness::Walk;
use crate::consume::{
    Claimant, CursorKey, CursorParts, EngineGroup, Free, Isolation, View, cursor_key, head,
    queue_of,
};

/// Partitions without a deliverable message that one claim visits.
const VISITED_MAX: usize = 1 << 14;

impl Engine {
    /// Reserves partitions of a queue for a pop, those that have waited longest first, with up to
    /// `per_partition` messages of each. The caller reads them, and then calls [`Engine::grant`].
    pub fn claim_any<'r>(
        &mut self,
        state: &State,
        overlay: &Overlay,
        group: EngineGroup,
        request: impl Into<Claimant<'r>>,
        per_partition: u32,
    ) -> Vec<Claim> {
        let (request, mut claims) = (request.into(), Vec::new());
        // 1. Bring the group's limits and its ready list up to date.
        if !self.limiter(state).try_load(group) {
            self.readiness.cut_short(group);
            return claims;
        }
        self.update_list(state, overlay, group);
        self.readiness.begin_claim(group, request.shares_partitions());
        let known = self.groups.get(group);
        if known.queue_in(state).is_some_and(|queue| queue.pauses.covers(&known.name, None)) {
            return claims;
        }
        let start = GroupStart::of(state, overlay, known, request.pinned_start);
        let (mut left, mut slots, mut visited) = (request.messages_max, request.partitions_max, 0);
        // 2. Take the next partition from the list, or from the scheduler of a limited group.
        while left > 0
            && slots > 0
            && let Some(partition) = self.limiter(state).take_ready(group)
        {
            // 3. Ask the delivery rule and the limits, and reserve what they allow.
            let key = (partition, group);
            let pop =
                Pop { request, start, messages_max: left.min(per_partition), is_trial: false };
            let Some(claim) = self.claim_partition(state, overlay, key, &pop) else {
                if !request.shares_partitions() {
                    self.readiness.set_aside_if_shared(&self.cursors, key);
                }
                visited += 1;
                if visited == VISITED_MAX {
                    self.readiness.cut_short(group);
                    break;
                }
                continue;
            };
            // 4. A message that may crash its worker, or be given up, is alone in its pop (D1).
            let is_isolated = self.is_claim_isolated(state, group, request.token, &claim);
            if is_isolated && !claims.is_empty() {
                self.limiter(state).put_back(key);
                self.give_back(state, group, request.token, &claim);
                break;
            }
            left = if is_isolated { 0 } else { left.saturating_sub(claim.messages_max) };
            slots -= 1;
            if claim.is_separate {
                // 5. A line can have the next turn too.
                self.add_separate(state, (group, request.token), claim, &mut claims);
            } else {
                claims.push(claim);
            }
        }
        claims
    }

    /// Adds the claim of one job of a line, and offers the line again. A job that follows the pop's
    /// last one in its line joins that claim, so that they share a read, unless either has been
    /// delivered before. All jobs of a claim then have the same attempt.
    fn add_separate(
        &mut self,
        state: &State,
        (group, token): (EngineGroup, u64),
        claim: Claim,
        claims: &mut Vec<Claim>,
    ) {
        let key = (claim.partition, group);
        let (Some(parts), Some(row), ClaimFrom::Offset(job)) =
            (self.cursors.of(key), state.partition(key.0), claim.from)
        else {
            return claims.push(claim);
        };
        // Until the read has shown that the job is due, its claim holds the jobs behind it too. No
        // later job may start before those.
        if parts.at(job).end.0 > job.0 + 1 {
            return claims.push(claim);
        }
        let is_new = |job: Offset| {
            let span = parts.at(job);
            let has_history =
                span.attempts > 0 || span.retry != RetryState::default() || span.failures.is_some();
            (span.wanted(), span.end.0) == (job, job.0 + 1)
                && span.reserved.is_some_and(|it| it.token == token)
                && span.offsets.is_none()
                && !has_history
        };
        let joins = job.0 > 0 && is_new(job) && is_new(Offset(job.0 - 1));
        let ends_before = |it: &&mut Claim| {
            let first = job.0.checked_sub(it.messages_max.into()).map(Offset);
            it.partition == key.0 && Some(it.from) == first.map(ClaimFrom::Offset)
        };
        match joins.then(|| claims.iter_mut().rfind(ends_before)).flatten() {
            Some(earlier) => earlier.messages_max += 1,
            None => claims.push(claim),
        }
        self.readiness.offer_again(&self.cursors, key, row.next_offset());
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
        let request = request.into();
        self.update_list(state, overlay, group);
        if request.shares_partitions() {
            self.readiness.note_sharing_pop(group);
        }
        let pop = self.pinned_pop(state, overlay, (partition, group), request);
        self.claim_partition(state, overlay, (partition, group), &pop)
    }

    /// Lets other pops take the rest of a claim's partition while the claim is being read.
    pub fn offer_beside(&mut self, state: &State, key: (PartitionId, EngineGroup)) {
        if self.cursors.of(key).is_some_and(CursorParts::has_spans) {
            self.offer_rest(state, head(key));
        }
    }

    /// Whether the last [`Engine::claim_any`] of a group stopped early to bound its time. Its pop should continue in the next plan.
    pub fn was_cut_short(&self, group: EngineGroup) -> bool {
        self.readiness.was_cut_short(group)
    }

    /// The offsets of a reserved claim, if they are not a plain run. They replace [`Claim::from`].
    pub fn offsets_claimed_by(
        &self,
        group: EngineGroup,
        token: u64,
        claim: &Claim,
    ) -> Option<Arc<[Offset]>> {
        reserved_for(self.cursors.of((claim.partition, group))?, token, claim)?.offsets.clone()
    }

    /// Whether a claim must be the only one of its pop (D1). That also holds for a job of a line that
    /// may be delivered only once, because a lease with other jobs is no final delivery (D2).
    pub fn is_claim_isolated(
        &self,
        state: &State,
        group: EngineGroup,
        token: u64,
        claim: &Claim,
    ) -> bool {
        let (id, name) = (claim.partition, &self.groups.get(group).name);
        let Some(parts) = self.cursors.of((id, group)) else { return false };
        let runs_once =
            || queue_of(state, id).is_some_and(|it| it.options.delivery_limit(name) == Some(1));
        reserved_for(parts, token, claim).is_some_and(|part| {
            part.isolation(state, id, name) == Isolation::InPop || parts.is_line() && runs_once()
        })
    }

    /// Brings a group's ready list up to date. Filling it from the state may take several plans.
    pub(super) fn update_list(&mut self, state: &State, overlay: &Overlay, group: EngineGroup) {
        self.limiter(state).load(group);
        self.readiness.catch_up(state, &self.groups, &self.cursors, group);
        if self.readiness.is_filling(group) {
            let (name, is_limited) = (self.groups.get(group), self.throttles.is_limited(group));
            let walk = Walk { state, overlay, cursors: &self.cursors, name, is_limited };
            self.readiness.fill(group, &walk, &mut self.pace);
        }
    }

    /// A pop that asks for this partition.
    pub(super) fn pinned_pop<'r>(
        &mut self,
        state: &State,
        overlay: &Overlay,
        key: CursorKey,
        request: Claimant<'r>,
    ) -> Pop<'r> {
        let start = GroupStart::of(state, overlay, self.groups.get(key.1), request.pinned_start);
        if start.is_unregistered {
            self.polls.note(key.0);
        }
        Pop { request, start, messages_max: request.messages_max, is_trial: false }
    }

    fn claim_partition(
        &mut self,
        state: &State,
        overlay: &Overlay,
        key: CursorKey,
        pop: &Pop<'_>,
    ) -> Option<Claim> {
        let mut view = self.view(state, head(key)).filter(|_| !overlay.is_partition_gone(key.0))?;
        view.is_conflating_pop = pop.request.conflates || view.row.traits().conflates;
        let claim = if self.load_converted(&view, pop.start.at, pop.request.now)?.uses_spans(&view)
        {
            self.claim_among_parts(&mut view, pop)
        } else {
            self.examine(&view, pop).and_then(|readable| self.reserve(&mut view, pop, &readable))
        };
        if claim.is_none() {
            self.unload_if_idle(view.key);
        }
        claim
    }

    /// Claims one part of an unordered partition, to which `view` then refers.
    fn claim_among_parts(&mut self, view: &mut View<'_>, pop: &Pop<'_>) -> Option<Claim> {
        let (key, now) = (cursor_key(view.key), pop.request.now);
        let parts = self.cursors.of(key).filter(|parts| pop.request.may_take(view, parts))?;
        self.close_settled(view, parts.unchecked());
        let parts = self.cursors.of(key)?;
        let intake = parts.intake(view);
        let stop = intake.stop(view.is_unordered());
        let mut is_trial = false;
        if stop == Some(Stop::GroupFull) {
            self.readiness.wait_for_span(key, now);
        } else if stop == Some(Stop::Failing)
            && view.is_unordered()
            && intake.room_for_trials() > 0
            && !self.readiness.awaits_recheck(key, now)
        {
            let has_new_jobs = parts.head.wanted() < view.row.next_offset()
                || parts.next_free(Free::Returned, Offset(0)).is_some();
            is_trial = view.queue().is_some_and(|it| intake.makes_trials(it));
            if !is_trial && has_new_jobs {
                self.readiness.wait_for_trials(key, now);
            }
        }
        let retry = Pop { messages_max: pop.jobs_max(view, &intake), ..*pop };
        let (start, stop) = (Pop { is_trial, ..retry }, stop.filter(|_| !is_trial));
        let waiting = view.row.next_offset().0.saturating_sub(parts.head.wanted().0);
        let share = pop.request.share_of(parts, waiting);
        let new = Pop { messages_max: start.messages_max.min(share), ..start };
        // Jobs of unknown kinds go first in half of the pops, so that neither they nor new jobs starve.
        let goes_first = checksum(&pop.request.token.to_le_bytes()).is_multiple_of(2);
        // `None` stands for the head.
        let order = [
            (Some(Free::Retry), true, &retry),
            (Some(Free::Unknown), goes_first, &retry),
            (Some(Free::Returned), stop != Some(Stop::Failing), &start),
            (None, stop.is_none(), &new),
            (Some(Free::Unknown), !goes_first, &retry),
        ];
        for (free, _, pop) in order.into_iter().filter(|(_, is_allowed, _)| *is_allowed) {
            let mut after = Offset(0);
            while let Some(end) = self.next_candidate(view, free, after) {
                (view.key.2, after) = (end, end);
                if let Some(readable) = self.examine(view, pop) {
                    return self.reserve(view, pop, &readable);
                }
                // One span waits for the resume in place of all.
                if self.readiness.awaits_resume(view.key) {
                    return None;
                }
            }
        }
        None
    }

    /// The end of the first such span above an offset that has a job, or else that of the head.
    fn next_candidate(
        &mut self,
        view: &View<'_>,
        free: Option<Free>,
        after: Offset,
    ) -> Option<Offset> {
        let key = cursor_key(view.key);
        let Some(free) = free else { return (after != NO_END).then_some(NO_END) };
        loop {
            let end = self.cursors.of(key)?.next_free(free, after)?;
            self.close_settled(view, [end]);
            if self.cursors.get((key.0, key.1, end)).is_some() {
                return Some(end);
            }
        }
    }

    /// Asks the delivery rule about a part. If nothing may be read, arranges for the partition to be
    /// offered again when that changes.
    fn examine(&mut self, view: &View<'_>, pop: &Pop<'_>) -> Option<Readable> {
        let (key, now) = (view.key, pop.request.now);
        let known = Circumstances {
            is_waiting: self.readiness.is_waiting(key, now),
            is_limited: self.throttles.is_limited(key.1),
            finding: self.readiness.finding(key),
            removing: self.log.removing(key.0),
        };
        let part = self.cursors.get(key).filter(|part| !part.is_taken())?;
        let (verdict, readable) = pop.examine(view, part, &known);
        if let Next::NeedsStart(_) = verdict.next {
            return readable;
        }
        let fixes_start = pop.fixes_start(part);
        let skips = part.wanted() < verdict.first || part.cursor().since().is_some();
        let has_moved = skips && self.cursors.skip(view, verdict.first, verdict.first);
        if has_moved || fixes_start {
            self.mark_dirty(key);
        }
        if verdict.next == Next::Exhausted {
            self.queue_if_final(key);
        }
        if readable.is_none() && key.2 == NO_END {
            self.readiness.forget_finding(key);
        }
        if !known.is_waiting {
            self.readiness.wait_for(&mut self.cursors, view, verdict.next, now);
        }
        readable
    }

    /// Reserves as much of what is readable as the pop and the limits allow.
    fn reserve(
        &mut self,
        view: &mut View<'_>,
        pop: &Pop<'_>,
        readable: &Readable,
    ) -> Option<Claim> {
        let (state, key) = (view.state, view.key);
        let batch = pop.batch(view, self.cursors.get(key)?, readable);
        // A probe delivers nothing, so no limit applies.
        let probe = readable.probe_us.map(|_| 1);
        let Some(messages) = probe.or_else(|| self.limiter(state).admit(key, batch.messages))
        else {
            self.throttles.await_turn(state, key);
            return None;
        };
        let part = self.cursors.reserve(key, batch.reservation, batch.offsets(messages))?;
        if batch.is_span {
            let last = part.offset_at(part.wanted(), (messages as usize).saturating_sub(1));
            self.split_claim(view, Offset(last.0 + 1));
        }
        Some(pop.claim(view, readable, messages))
    }
}
