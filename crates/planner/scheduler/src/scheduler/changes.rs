//! Changes of the limits. Buckets keep their contents, so that a change grants no extra burst.

use queen_model::{DeliveryLimits, KeyLimits, Priority};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, PartitionId};

use super::{Demand, KeyId, LANES, Scheduler, clock_of, priority, weight};
use crate::Table;
use crate::chains::Chain;
use crate::shrink;
use crate::usage::{IdleKeys, Load, Usage};

impl Scheduler {
    /// Sets or removes the settings of one named key. Returns whether that changes anything.
    pub(crate) fn set_key(&mut self, id: KeyId, own: Option<KeyLimits>, now: Micros) -> bool {
        let new = own.map(|own| own.inheriting(self.limits.per_key));
        let old = match new {
            Some(new) => self.named.insert(id, new),
            None => self.named.remove(&id),
        };
        if old == new {
            return false;
        }
        shrink(&mut self.named);
        self.gated += usize::from(new.is_some_and(|terms| super::is_gated(&terms.limit)));
        self.gated -= usize::from(old.is_some_and(|terms| super::is_gated(&terms.limit)));
        let [old, new] = [old, new].map(|terms| terms.unwrap_or(self.unnamed));
        self.priorities += usize::from(new.priority.is_some());
        self.priorities -= usize::from(old.priority.is_some());
        self.leave_clock(id, &old, now);
        if let Some(slot) = self.keys.find(id) {
            let gate = &mut self.keys[slot].gate;
            gate.refill(&old.limit, now);
            self.remembers_until = self.remembers_until.max(gate.refill_time(&new.limit));
            self.place(slot, now);
        }
        true
    }

    /// Whether the limits set nothing.
    pub(crate) fn is_unlimited(&self) -> bool {
        self.named.is_empty() && self.limits == DeliveryLimits::default()
    }

    /// Takes a key's earlier weight off the clock of its earlier priority, and converts its tag.
    fn leave_clock(&mut self, id: KeyId, old: &KeyLimits, now: Micros) {
        let new = self.terms(id);
        let clock = clock_of(&self.clocks, &new);
        // Each priority has its own clock. On the same one, a debt or a credit keeps its worth.
        let convert = |tag: i64| {
            let ahead = if priority(old) == priority(&new) { tag.saturating_sub(clock) } else { 0 };
            clock.saturating_add(ahead.saturating_mul(weight(old).into()) / i64::from(weight(&new)))
        };
        if let Some(slot) = self.keys.find(id) {
            let key = &mut self.keys[slot];
            if let Some(clock) = self.clocks.get_mut(&priority(old)) {
                clock.set_demand(key, weight(old), Demand::None, now);
            }
            key.tag = convert(key.tag);
        } else if let Some(idle) = self.idle.get_mut(id) {
            idle.tag = convert(idle.tag);
        }
    }

    /// Replaces the limits.
    ///
    /// With another separator, returns the queued partitions. The caller must queue them again, and
    /// count the leases again.
    pub(crate) fn set_limits(
        &mut self,
        mut limits: DeliveryLimits,
        now: Micros,
    ) -> Option<Vec<PartitionId>> {
        let named: Table<_, _> = std::mem::take(&mut limits.keys)
            .into_iter()
            .map(|(name, own)| (tx_hash(&name), own.inheriting(limits.per_key)))
            .collect();
        if limits == self.limits && named == self.named {
            return None;
        }
        let changes_share = limits.share != self.limits.share;
        let regroups = limits.separator != self.limits.separator;
        self.priorities = named.values().filter(|key| key.priority.is_some()).count();
        self.gated = named.values().filter(|key| super::is_gated(&key.limit)).count();
        let before = std::mem::replace(&mut self.named, named);
        // Until now, the buckets have refilled at the old rates.
        self.total.refill(&self.limits.total, now);
        self.remembers_until = self.remembers_until.max(self.total.refill_time(&limits.total));
        let mut changed = Vec::new();
        for key in self.keys.iter_mut() {
            let [old, new] = [&before, &self.named].map(|named| named.get(&key.id));
            key.gate.refill(&old.unwrap_or(&self.unnamed).limit, now);
            let refilled = key.gate.refill_time(new.map_or(&limits.per_key, |new| &new.limit));
            self.remembers_until = self.remembers_until.max(refilled);
            if changes_share || regroups || old != new || key.gate.in_flight > 0 {
                changed.push(key.id);
            }
        }
        self.unnamed = KeyLimits::new(limits.per_key, None, None);
        self.limits = limits;
        if self.keys.len() + self.idle.len() > 0 {
            let added = self.named.keys().filter(|id| !before.contains_key(*id));
            let ids = before.keys().chain(added).copied();
            let ids: Vec<_> = ids.filter(|id| before.get(id) != self.named.get(id)).collect();
            for id in ids {
                self.leave_clock(id, &before.get(&id).copied().unwrap_or_default(), now);
            }
        }
        if changes_share {
            // Tags have another unit now.
            self.clocks.clear();
            self.idle = IdleKeys::default();
            self.taken.values_mut().for_each(|taken| taken.charged = 0);
            for key in self.keys.iter_mut() {
                (key.tag, key.demand) = (0, Demand::None);
            }
        }
        let unsorted = regroups.then(|| self.take_partitions());
        if regroups {
            (self.taken, self.total.in_flight) = (Table::default(), 0);
            self.keyless = Table::default();
            (self.idle, self.load) = (IdleKeys::default(), Load::default());
            for key in self.keys.iter_mut() {
                key.gate.in_flight = 0;
                key.usage = Usage::default();
            }
        }
        changed.sort_unstable();
        for id in changed {
            if let Some(slot) = self.keys.find(id) {
                self.place(slot, now);
            }
        }
        // Their times were computed from the earlier limits.
        self.keys.wake_all(now);
        unsorted
    }

    /// Removes the queued partitions, oldest first. The places of the keys, and the counts of their
    /// kinds, are invalid afterwards.
    pub(crate) fn take_partitions(&mut self) -> Vec<PartitionId> {
        let chains = std::mem::take(&mut self.chains);
        let mut partitions: Vec<_> = std::mem::take(&mut self.overflow).iter().collect();
        if let Some(kinds) = self.kinds.take() {
            partitions.extend(kinds.queued());
            for key in self.keys.iter_mut() {
                for level in Priority::ALL {
                    key.set_has_lines(level, false);
                }
            }
        }
        for lane in LANES {
            for key in self.keys.iter_mut() {
                for (chain, level) in
                    key.chains(lane).into_iter().zip(Priority::ALL).filter(|it| !it.0.is_empty())
                {
                    *key.chain_mut(lane, level) = Chain::EMPTY;
                    partitions.extend(chains[lane].partitions(chain));
                }
            }
        }
        partitions.sort_unstable();
        partitions
    }
}
