//! What a claim takes of its key's tokens and share, and what its end gives back.
//!
//! With shared time, a claim is charged the key's estimate, and its end corrects that.

use queen_record::ids::{Micros, Offset, PartitionId};

use super::{KeyId, LANES, Offer, Scheduler, priority, stride, weight};
use crate::kinds::Kind;
use crate::time_share::{CHARGE_MIN_US, Lease, Mark, cost};
use crate::{Ended, shrink};

/// A partition, and the end of one of its parts.
pub(super) type PartId = (PartitionId, Offset);

/// A part that is leased or reserved.
pub(super) struct Taken {
    pub(super) key: KeyId,
    pub(super) kind: Kind,
    /// Tokens that were taken for messages that have not been granted yet.
    advance: u32,
    /// The messages that were granted.
    messages: u32,
    /// With shared time, the ticks of the estimate that the key was charged.
    pub(super) charged: i64,
    /// What each message cost at the claim, if the group lacked its rate then.
    message_us: Option<f32>,
    pub(super) start: Mark,
}

#[expect(clippy::cast_precision_loss, reason = "seven digits are enough")]
fn times(message_us: f32, messages: u32) -> f32 {
    message_us * messages as f32
}

impl Scheduler {
    /// Counts a part as in flight, and takes the tokens for the messages that it may deliver.
    pub(crate) fn charge(&mut self, (offer, end): (Offer, Offset), messages: u32, now: Micros) {
        let Offer { key: id, partition, kind, .. } = offer;
        let part = (partition, end);
        self.release(part, Ended::Unmeasured, now);
        if kind.is_line || self.kinds.is_some() {
            self.kinds_mut().count(id, kind, partition, 1);
        }
        let (terms, shares_time) = (self.terms(id), self.shares_time());
        let message_us = self.message_us();
        let (mut served, mut charged, mut refilled) = (0, 0, Micros(0));
        self.load.update(self.total.in_flight, now);
        self.total.in_flight += 1;
        self.durations.count_leases(self.total.in_flight, now);
        self.total.spend(&self.limits.total, now, messages.into());
        let slot = self.change(id, now, |key| {
            key.usage.load.update(key.gate.in_flight, now);
            key.gate.in_flight += 1;
            key.gate.spend(&terms.limit, now, messages.into());
            (served, refilled) = (key.tag, key.gate.refill_time(&terms.limit));
            if shares_time {
                key.skips_estimate = false;
                charged = cost(message_us.map_or(key.usage.lease_us, |it| times(it, messages)), 1);
                key.add_ticks(charged, weight(&terms));
            } else {
                key.tag = served.saturating_add(stride(&terms) * i64::from(messages));
            }
        });
        let clock = self.clocks.entry(priority(&terms)).or_default();
        let start = clock.mark(&self.keys[slot], now);
        let taken =
            Taken { key: id, kind, advance: messages, messages: 0, charged, message_us, start };
        self.taken.insert(part, taken);
        if messages > 0 {
            let counts_time = shares_time && message_us.is_none();
            let lag = if counts_time { self.durations.lag_max(weight(&terms)) } else { 0 };
            clock.tag = served.saturating_sub(lag).max(clock.tag);
        }
        let total = self.total.refill_time(&self.limits.total);
        self.remembers_until = self.remembers_until.max(refilled).max(total);
    }

    /// The claim of a part has become the span that ends at `end`.
    pub(crate) fn move_claim(&mut self, part: PartId, end: Offset) {
        if let Some(taken) = self.taken.remove(&part) {
            self.taken.insert((part.0, end), taken);
        }
    }

    /// A reserved part has delivered so many messages. The other tokens are returned.
    pub(crate) fn delivered(&mut self, part: PartId, messages: u32, now: Micros) {
        let Some(taken) = self.taken.get_mut(&part) else { return };
        taken.messages = taken.messages.max(messages);
        let (id, unused) = (taken.key, std::mem::take(&mut taken.advance).saturating_sub(messages));
        if unused > 0 {
            let due = taken.message_us.map(|it| cost(times(it, messages), 1));
            let excess = due.map_or(0, |due| (taken.charged - due).max(0));
            taken.charged -= excess;
            let (terms, tokens) = (self.terms(id), -f64::from(unused));
            let refund = if self.shares_time() { 0 } else { stride(&terms) * i64::from(unused) };
            self.total.spend(&self.limits.total, now, tokens);
            self.change(id, now, |key| {
                key.gate.spend(&terms.limit, now, tokens);
                key.tag = key.tag.saturating_sub(refund);
                key.add_ticks(-excess, weight(&terms));
            });
        }
    }

    /// Counts a leased part as if it had delivered only so many messages.
    pub(crate) fn refund(&mut self, part: PartId, started: u32, now: Micros) {
        let Some(taken) = self.taken.get_mut(&part) else { return };
        taken.advance = std::mem::take(&mut taken.messages);
        let started = started.min(taken.advance);
        self.delivered(part, started, now);
    }

    /// A part is no longer in flight. Returns whether it was.
    pub(crate) fn release(&mut self, part: PartId, ended: Ended, now: Micros) -> bool {
        self.delivered(part, 0, now);
        let Some(taken) = self.taken.remove(&part) else { return false };
        shrink(&mut self.taken);
        if let Some(kinds) = &mut self.kinds {
            kinds.count(taken.key, taken.kind, part.0, -1);
        }
        let message_us = self.message_us();
        self.load.update(self.total.in_flight, now);
        self.total.in_flight -= 1;
        let (terms, shares_time) = (self.terms(taken.key), self.shares_time());
        let Some(slot) = self.keys.find(taken.key) else {
            unreachable!("a key stays while it has a part in flight")
        };
        let first_turn = (LANES.iter().filter_map(|lane| self.keys.first_turn(*lane)))
            .find(|first| first.slot != slot && first.order.priority.0 == priority(&terms))
            .map(|first| first.order.tag);
        let key = &mut self.keys[slot];
        key.usage.load.update(key.gate.in_flight, now);
        key.gate.in_flight -= 1;
        let used_us = (taken.messages > 0).then(|| match ended {
            Ended::Unmeasured => key.usage.lease_us,
            Ended::WithoutLease => CHARGE_MIN_US,
            // The leases of a crashed worker were all granted before the first of them expired.
            Ended::Expired { lease_us } if now.0 - lease_us < key.rare().first_expiry.0 => {
                key.rare_mut().first_expiry = key.rare().first_expiry.min(now);
                key.usage.lease_us
            }
            Ended::After { lease_us } | Ended::Expired { lease_us } => {
                if matches!(ended, Ended::After { .. }) {
                    key.forget_expiry();
                }
                #[expect(clippy::cast_precision_loss, reason = "seven digits are enough")]
                let lease_us = lease_us.max(0) as f32;
                self.durations.add(lease_us, key.usage.job_us().is_none(), now);
                key.usage.learn(lease_us, taken.messages);
                lease_us
            }
        });
        if shares_time {
            key.add_ticks(-taken.charged, weight(&terms));
            let rate_us =
                taken.message_us.or(message_us).map_or(0.0, |it| times(it, taken.messages));
            if used_us.is_some() && message_us.is_some() {
                key.add_ticks(cost(rate_us, 1), weight(&terms));
            } else if let Some(used_us) = used_us {
                let used_us = self.shortage.chargeable_us(used_us, now).max(rate_us);
                let clock = self.clocks.entry(priority(&terms)).or_default();
                let lease = Lease { start: taken.start, used_us, first_turn };
                clock.settle(key, weight(&terms), lease, now);
            }
        }
        self.place(slot, now);
        true
    }
}
