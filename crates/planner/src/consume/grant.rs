//! What a claim becomes once its messages were read: a lease, a commit, or something learned about the log.

use std::sync::Arc;

use queen_model::Lease;
use queen_record::ids::{Micros, Offset, PartitionId, TxHash, Uuid};
use queen_state::{NO_END, State};

use super::group::Finding;
use super::throttle::Ended;
use super::view::View;
use super::{Claim, ClaimFrom, Engine, EngineGroup, PartKey, Start, cursor_key, head};
use crate::ack::{Reason, Step};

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

impl Engine {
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
        let created = self.log.created(claim.partition).cloned();
        let view = self.view_or(state, head((claim.partition, group)), created.as_deref());
        let (Some(mut view), Some(parts)) = (view, self.parts.of_mut((claim.partition, group)))
        else {
            return Taken::Lost;
        };
        view.key.2 = parts.reserved_by(token).map_or(NO_END, |part| part.end);
        let (key, has_spans) = (view.key, parts.has_spans());
        let Some(part) = parts.get_mut(key.2) else { return Taken::Lost };
        let Some(reservation) = part.reserved.take_if(|it| it.token == token) else {
            self.offer_beside(state, cursor_key(key));
            return Taken::Lost;
        };
        let (first, count) = (delivered.first, delivered.hashes.len());
        let conflated = matches!(claim.from, ClaimFrom::Newest { .. });
        view.is_conflating_pop = conflated;
        // A read from a time has no fixed end, so it may have reached messages that were appended after the claim.
        let is_unbounded =
            matches!(claim.from, ClaimFrom::Time(_)) && reservation.probe_us.is_none();
        if count > 0 && (first < view.start || is_unbounded && view.is_interrupted()) {
            // The partition changed while it was read: it is claimed anew.
            self.unload_if_idle(key);
            self.offer_rest(state, key);
            return Taken::Nothing;
        }
        let mut is_changed = part.step(&view, Step::Skip(view.start));
        if part.cursor().since().is_some() {
            part.step(&view, Step::Pass(first, Reason::BeforeStart));
            is_changed = true;
        }
        let is_replaced = conflated
            && first > part.wanted()
            && (count == 0 || view.log(part).skip(first).is_some());
        if let (1.., None, false) = (count, reservation.probe_us, is_replaced) {
            reservation.window_end.inspect(|end| part.open_window(*end));
            if (has_spans || view.is_unordered()) && !conflated && terms != LeaseTerms::Commit {
                let cut = Offset(part.offset_at(first, count - 1).0 + 1);
                self.split_claim(&mut view, cut, now);
            }
            return self.deliver(&view, delivered, now, terms);
        }
        let age_us = reservation.probe_us.unwrap_or(delay_us);
        let due = delivered.too_young.map(|created| Micros(state.real_time(created).0 + age_us));
        match due {
            _ if is_replaced => {
                self.claim_again(key, |found| found.newest_below = due.map(|until| (first, until)));
            }
            Some(due) => self.waits.insert(key, due),
            None if reservation.probe_us.is_some() => {
                self.claim_again(key, |found| {
                    found.appended_by = claim.deliver_until.map(|time| (first, time));
                });
            }
            // Its messages have been removed. That offers the partition again.
            None => {}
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

    /// Makes a partition the next that is claimed.
    fn claim_again(&mut self, key: PartKey, note: impl FnOnce(&mut Finding)) {
        let group = self.groups.get_mut(key.1);
        note(group.findings.entry(key.0).or_default());
        group.offer_first(key.0);
        self.groups.wake(cursor_key(key));
    }

    fn deliver(
        &mut self,
        view: &View<'_>,
        delivered: &Delivered,
        now: Micros,
        terms: LeaseTerms,
    ) -> Taken {
        let (key, conflated, count) = (view.key, view.is_conflating_pop, delivered.hashes.len());
        let Some(part) = self.parts.get_mut(key) else { return Taken::Lost };
        let last = part.offset_at(delivered.first, count.saturating_sub(1));
        let passed_over = if conflated { view.log(part).count(part.wanted()..last) } else { 0 };
        let attempt = match terms {
            LeaseTerms::Commit => {
                self.events.committed(view, part, delivered.first..Offset(last.0 + 1), now);
                if conflated {
                    part.step(view, Step::Pass(last, Reason::Conflated));
                }
                part.step(view, Step::Pass(Offset(last.0 + 1), Reason::Completed));
                (part.retry.not_before, part.offsets) = (None, None);
                1
            }
            LeaseTerms::Lease { id, expires } => {
                let attempt =
                    part.count_delivery((delivered.first, last), conflated, view.max_deliveries());
                let lease =
                    Lease { worker: id, batch_end: last, expires, acquired: now, conflated };
                (part.lease, part.lease_low) = (Some(lease), delivered.first);
                part.keys = Some(Arc::from(&*delivered.hashes));
                self.leases.insert(key, &lease);
                self.clear_final_if_shared(id);
                attempt
            }
        };
        self.groups.get_mut(key.1).forget_finding(key.0);
        self.throttles.count_delivered(key, count);
        if terms == LeaseTerms::Commit {
            self.throttles.release(key, Ended::WithoutLease);
            if let Some(parts) = self.parts.of_mut(cursor_key(key)) {
                parts.note_success(view, Offset(last.0 + 1), now);
            }
            self.close_settled(view, [key.2]);
        }
        let flow = self.flow_of(view);
        flow.delivered += count as u64;
        flow.completed += if terms == LeaseTerms::Commit { count as u64 } else { 0 };
        self.mark_dirty(key);
        self.offer_rest(view.state, key);
        Taken::Granted(Grant { attempt, passed_over })
    }

    /// Gives a reservation back as if it had never been made.
    pub fn give_back(&mut self, state: &State, group: EngineGroup, token: u64, claim: &Claim) {
        let reserved = self.parts.of((claim.partition, group)).and_then(|it| it.reserved_by(token));
        let Some(key) = reserved.map(|part| (claim.partition, group, part.end)) else { return };
        if let Some(part) = self.parts.get_mut(key) {
            part.reserved = None;
            self.unload_if_idle(key);
            self.offer_rest(state, key);
        }
    }

    /// A probe for the offset at which a group starts in a partition, if only the log can tell. It reserves nothing.
    pub fn probe_start(&mut self, state: &State, key: (PartitionId, EngineGroup)) -> Option<Claim> {
        let key = head(key);
        let view = self.view(state, key)?;
        let start = state.next_stored(key.0, view.start);
        let part = self.load_part(state, key, Start::Stored)?;
        let has_messages =
            |_: &Micros| view.log(part).first(part.wanted()) < view.row.next_offset();
        let (route, since) = (part.route, part.cursor().since().filter(has_messages));
        self.unload_if_idle(key);
        let from = ClaimFrom::Time(since?);
        // No message is that old, so none is returned.
        Some(Claim {
            partition: key.0,
            route,
            from,
            start,
            messages_max: 1,
            deliver_until: Some(Micros(0)),
        })
    }

    /// Takes the result of [`Engine::probe_start`], unless the group's start has changed since.
    pub fn start_found(&mut self, state: &State, group: EngineGroup, probe: &Claim, first: Offset) {
        let key = head((probe.partition, group));
        if let (Some(view), Some(part)) =
            (self.view(state, key), self.load_part(state, key, Start::Stored))
            && part.cursor().since().map(ClaimFrom::Time) == Some(probe.from)
        {
            part.reserved = None;
            part.step(&view, Step::Pass(first, Reason::BeforeStart));
            self.mark_dirty(key);
            self.offer_rest(state, key);
        }
        self.unload_if_idle(key);
    }
}
