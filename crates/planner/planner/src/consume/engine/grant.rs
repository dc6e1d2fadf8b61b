//! The second half of a pop: turns what was read for a claim into a lease or a commit.

use queen_model::Lease;
use queen_ops::consume::QuietStatus;
use queen_planner_ingest::consume::{Claim, ClaimFrom, Start};
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_scheduler::Ended;
use queen_state::{NO_END, State};

use super::Engine;
use crate::consume::claiming::{Read, Reading, quiet_start, reserved_for, start_probe};
use crate::consume::{Delivered, Ends, EngineGroup, Grant, LeaseTerms, Taken, View, head};

impl Engine {
    /// Turns what was read for a claim into a lease or a commit.
    pub fn grant(
        &mut self,
        state: &State,
        group: EngineGroup,
        token: u64,
        claim: &Claim,
        delivered: &Delivered,
        terms: (Micros, i64, LeaseTerms),
    ) -> Taken {
        self.grant_unless_expired(state, (group, token), claim, delivered, terms, Vec::new())
    }

    /// The same, but if the claim begins with `expired` jobs, it gives those up and grants nothing.
    #[inline]
    pub fn grant_unless_expired(
        &mut self,
        state: &State,
        pop: (EngineGroup, u64),
        claim: &Claim,
        delivered: &Delivered,
        terms: (Micros, i64, LeaseTerms),
        expired: Vec<Offset>,
    ) -> Taken {
        if claim.is_separate && claim.messages_max > 1 {
            self.grant_separately(state, pop, claim, delivered, terms, &expired)
        } else {
            self.grant_part(state, pop, claim, delivered, terms, expired)
        }
    }

    /// Grants the adjacent jobs of a claim one by one, up to the first that it has lost, and gives
    /// the others back.
    fn grant_separately(
        &mut self,
        state: &State,
        (group, token): (EngineGroup, u64),
        claim: &Claim,
        delivered: &Delivered,
        terms: (Micros, i64, LeaseTerms),
        expired: &[Offset],
    ) -> Taken {
        let (mut taken, mut one) = (Taken::Nothing, Delivered { hashes: Vec::new(), ..*delivered });
        let is_whole = claim.from == ClaimFrom::Offset(delivered.first);
        for (at, hash) in delivered.hashes.iter().enumerate().take_while(|_| is_whole) {
            one.first = Offset(delivered.first.0 + at as u64);
            one.hashes.splice(.., [*hash]);
            let job = Claim { from: ClaimFrom::Offset(one.first), messages_max: 1, ..*claim };
            let own = Vec::from_iter(expired.get(at).copied());
            if own.is_empty() && !expired.is_empty() {
                break;
            }
            match self.grant_part(state, (group, token), &job, &one, terms, own) {
                Taken::Granted(grant) => {
                    taken = Taken::Granted(Grant { messages: at + 1, ..grant });
                }
                _ if expired.is_empty() => break,
                _ => {}
            }
        }
        self.give_back(state, group, token, claim);
        taken
    }

    fn grant_part(
        &mut self,
        state: &State,
        (group, token): (EngineGroup, u64),
        claim: &Claim,
        delivered: &Delivered,
        (now, delay_us, terms): (Micros, i64, LeaseTerms),
        expired: Vec<Offset>,
    ) -> Taken {
        let (cursor, created) =
            ((claim.partition, group), self.log.created(claim.partition).cloned());
        let view = self.log.view(state, &self.groups, head(cursor), created.as_deref());
        let Some((mut view, parts)) = view.zip(self.cursors.of(cursor)) else { return Taken::Lost };
        let (end, has_spans) =
            (reserved_for(parts, token, claim).map(|it| it.end), parts.has_spans());
        view.key.2 = end.unwrap_or(NO_END);
        view.is_conflating_pop = matches!(claim.from, ClaimFrom::Newest { .. });
        let key = view.key;
        let Some((reservation, mut part)) = end.and_then(|_| self.cursors.unreserve(key)) else {
            self.offer_beside(state, cursor);
            return Taken::Lost;
        };
        let read = Read { claim, reservation, delivered, delay_us };
        if read.is_outdated(&view) {
            self.unload_if_idle(key);
            self.offer_rest(state, key);
            return Taken::Nothing;
        }
        let mut is_changed = part.cursor().since().is_some();
        if is_changed || part.wanted() < view.start {
            is_changed |= self.cursors.skip(&view, view.start, delivered.first);
            let Some(moved) = self.cursors.get(key) else { return Taken::Lost };
            part = moved;
        }
        match read.decide(&view, part, || self.readiness.finding(key)) {
            Reading::Deliver if !expired.is_empty() => self.await_expiry(&view, expired, now),
            Reading::Deliver => {
                let last = part.offset_at(delivered.first, delivered.hashes.len() - 1);
                let passed_over = if view.is_conflating_pop {
                    view.log(part).count(part.wanted()..last)
                } else {
                    0
                };
                reservation.window_end.inspect(|end| self.cursors.open_window(key, *end));
                let is_span = (has_spans || view.is_unordered()) && !view.is_conflating_pop;
                if is_span && terms != LeaseTerms::Commit {
                    self.split_claim(&mut view, Offset(last.0 + 1));
                }
                if reservation.is_trial {
                    self.cursors.mark_trial(view.key);
                    if !view.row.is_line() {
                        self.readiness.pause_trials(cursor, 0, now);
                    }
                }
                let attempt = self.deliver(&view, delivered, last, now, terms);
                return Taken::Granted(Grant {
                    attempt,
                    passed_over,
                    messages: delivered.hashes.len(),
                });
            }
            Reading::Found(finding) => self.readiness.claim_again(key, finding),
            Reading::Wait(until) => self.readiness.wait(&mut self.cursors, key, until),
            Reading::Removed => {}
        }
        if is_changed {
            self.mark_dirty(key);
        }
        self.close_settled(&view, [key.2]);
        if has_spans {
            self.offer_rest(state, key);
        }
        self.unload_if_idle(key);
        Taken::Nothing
    }

    /// Leases or commits the messages up to `last`, and returns their attempt.
    fn deliver(
        &mut self,
        view: &View<'_>,
        delivered: &Delivered,
        last: Offset,
        now: Micros,
        terms: LeaseTerms,
    ) -> u32 {
        let (key, conflated, count) = (view.key, view.is_conflating_pop, delivered.hashes.len());
        self.readiness.forget_finding(key);
        self.throttles.count_delivered(key, count);
        let attempt = if let LeaseTerms::Lease { id, expires } = terms {
            self.flows.count(view, count as u64, 0);
            let lease = Lease { worker: id, batch_end: last, expires, acquired: now, conflated };
            self.cursors.lease(view, lease, delivered)
        } else {
            self.flows.count(view, count as u64, count as u64);
            if let Some(part) = self.cursors.get(key) {
                self.events.committed(view, part, delivered.first..Offset(last.0 + 1), now);
            }
            self.cursors.commit(view, last);
            self.throttles.release(key, Ended::WithoutLease);
            self.close_settled(view, [key.2]);
            1
        };
        self.mark_dirty(key);
        self.offer_rest(view.state, key);
        attempt
    }

    /// Gives a reservation back as if it had never been made.
    pub fn give_back(&mut self, state: &State, group: EngineGroup, token: u64, claim: &Claim) {
        let Some(parts) = self.cursors.of((claim.partition, group)) else { return };
        let ends: Ends = match claim.from {
            ClaimFrom::Offset(first) if claim.is_separate => {
                let end = Offset(first.0 + u64::from(claim.messages_max));
                let next = |after| parts.reserved_by(token, after).filter(|it| it.wanted() < end);
                let all = std::iter::successors(next(first), |it| {
                    (it.end < end).then(|| next(it.end))?
                });
                all.map(|part| part.end).collect()
            }
            _ => reserved_for(parts, token, claim).iter().map(|part| part.end).collect(),
        };
        for key in ends.into_iter().map(|end| (claim.partition, group, end)) {
            self.cursors.unreserve(key);
            self.unload_if_idle(key);
            self.offer_rest(state, key);
        }
    }

    /// A probe for the offset at which a group starts in a partition, if only the log can tell. It reserves nothing.
    pub fn probe_start(&mut self, state: &State, key: (PartitionId, EngineGroup)) -> Option<Claim> {
        let view = self.view(state, head(key))?;
        let probe = start_probe(&view, &self.load_cursor(state, key, Start::Stored)?.head);
        self.unload_if_idle(view.key);
        probe
    }

    /// Takes the result of [`Engine::probe_start`], unless the group's start has changed since.
    pub fn start_found(&mut self, state: &State, group: EngineGroup, probe: &Claim, first: Offset) {
        let key = (probe.partition, group);
        let parts = self.load_cursor(state, key, Start::Stored);
        let since = parts.and_then(|parts| parts.head.cursor().since());
        if let Some(view) = self.view(state, head(key))
            && since.map(ClaimFrom::Time) == Some(probe.from)
        {
            self.cursors.unreserve(view.key);
            self.cursors.skip(&view, Offset(0), first);
            self.mark_dirty(view.key);
            self.offer_rest(state, view.key);
        }
        self.unload_if_idle(head(key));
    }

    /// Leases a partition until `expires` if the group has read all of it. A stream processor does
    /// that to close the windows of a partition that receives no messages.
    ///
    /// The batch ends at the cursor, so settling it moves nothing, and its expiry is no failure.
    pub fn claim_quiet(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        lease: Uuid,
        (now, expires): (Micros, Micros),
    ) -> QuietStatus {
        if self.has_spans(state, key) {
            return QuietStatus::Backlog;
        }
        let status = self.view(state, head(key)).and_then(|view| {
            let batch_end = Offset(view.row.next_offset().0.checked_sub(1)?);
            if view.is_paused() {
                return Some(QuietStatus::Busy);
            }
            let part = &self.load_current(state, key, Start::Stored, now)?.head;
            let first = match quiet_start(&view, part, lease, now) {
                Ok(first) => first,
                Err(status) => return Some(status),
            };
            if self.limiter(state).admit(view.key, 0).is_none() {
                return Some(QuietStatus::Busy);
            }
            let lease =
                Lease { worker: lease, batch_end, expires, acquired: now, conflated: false };
            self.cursors.lease_quietly(&view, first, lease);
            self.mark_dirty(view.key);
            Some(QuietStatus::Claimed)
        });
        self.unload_if_idle(head(key));
        status.unwrap_or(QuietStatus::Missing)
    }
}
