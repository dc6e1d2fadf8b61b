//! The index of leases by id: which parts each holds, and how it is extended and ended.

use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::State;

use super::{Engine, PartKey, over};

impl Engine {
    /// Moves the expiry of the live parts under a lease id whose queue, partition and group names `is_allowed` accepts. Returns how
    /// many there are, and the new expiry.
    pub fn extend_where(
        &mut self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        (now, seconds): (Micros, i64),
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> (u32, Option<Micros>) {
        let keys = self.leases.get(&lease).cloned().unwrap_or_default();
        let expires = now.plus_seconds(seconds.max(1));
        let mut renewed = 0;
        for key in keys {
            let (group, Some(row)) = (self.state_of(key.1), state.partition(key.0)) else {
                continue;
            };
            let partition = state.partition_name(row);
            if group.tenant != tenant || !is_allowed(&group.queue, partition, &group.name) {
                continue;
            }
            let Some(part) = self.parts.get_mut(&key) else { continue };
            let Some(held) = part.lease.as_mut().filter(|held| held.expires >= now) else {
                continue;
            };
            let before = std::mem::replace(&mut held.expires, expires);
            renewed += 1;
            self.due.remove(&(over(before), key));
            self.due.insert((over(expires), key));
            self.mark_dirty(key);
        }
        (renewed, (renewed > 0).then_some(expires))
    }

    /// Takes the lease off a part, if it has one.
    pub(super) fn end_lease(&mut self, key: PartKey) {
        if let Some(part) = self.parts.get_mut(&key)
            && let Some(lease) = part.lease.take()
        {
            (part.keys, part.offsets, part.holder) = (None, None, None);
            self.due.remove(&(over(lease.expires), key));
            self.forget_lease(lease.worker, key);
        }
    }

    /// Notes that a lease holds a part.
    pub(super) fn note_lease(&mut self, lease: Uuid, key: PartKey) {
        let keys = self.leases.entry(lease).or_default();
        let is_first = keys.iter().all(|held| held.1 != key.1);
        keys.push(key);
        if is_first {
            self.state_of_mut(key.1).holders += 1;
        }
    }

    pub(super) fn forget_lease(&mut self, lease: Uuid, key: PartKey) {
        if let Some(keys) = self.leases.get_mut(&lease) {
            let removed = keys.iter().position(|held| *held == key).map(|at| keys.remove(at));
            let was_last = removed.is_some() && keys.iter().all(|held| held.1 != key.1);
            if was_last && let Some(group) = self.groups.get_mut(key.1.0 as usize) {
                group.holders -= 1;
            }
            if keys.is_empty() {
                self.leases.remove(&lease);
            }
        }
        if self.leases.capacity() > 4096 && self.leases.len() < self.leases.capacity() / 8 {
            self.leases.shrink_to_fit();
        }
    }
}
