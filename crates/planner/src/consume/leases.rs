//! The index of leases by id and by expiry, and how a lease is extended and ended.

use std::collections::BTreeSet;

use queen_model::Lease;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_state::State;
use smallvec::SmallVec;

use super::groups::PerGroup;
use super::throttle::Ended;
use super::{CursorKey, Engine, EngineGroup, PartKey, Table};

/// The first moment at which a lease is not live any more.
pub(super) fn over(expires: Micros) -> Micros {
    Micros(expires.0 + 1)
}

/// The leases of all parts.
#[derive(Default)]
pub(super) struct Leases {
    pub(super) by_id: Table<Uuid, SmallVec<[PartKey; 1]>>,
    pub(super) due: BTreeSet<(Micros, PartKey)>,
    /// The leases that hold a part of each group.
    pub(super) holders: PerGroup<usize>,
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn holders(&self, group: EngineGroup) -> usize {
        self.holders.get(group).copied().unwrap_or(0)
    }

    pub(super) fn parts(&self, id: Uuid) -> &[PartKey] {
        self.by_id.get(&id).map_or(&[], |keys| keys)
    }

    /// The leased parts, each with the time at which its lease is over, earliest first.
    pub(super) fn by_expiry(&self) -> impl Iterator<Item = (Micros, PartKey)> {
        self.due.iter().copied()
    }

    pub(super) fn insert(&mut self, key: PartKey, lease: &Lease) {
        let keys = self.by_id.entry(lease.worker).or_default();
        *self.holders.get_mut(key.1) += usize::from(keys.iter().all(|held| held.1 != key.1));
        keys.push(key);
        self.due.insert((over(lease.expires), key));
    }

    pub(super) fn set_expiry(&mut self, key: PartKey, lease: &mut Lease, expires: Micros) {
        self.due.remove(&(over(std::mem::replace(&mut lease.expires, expires)), key));
        self.due.insert((over(expires), key));
    }

    pub(super) fn remove(&mut self, key: PartKey, lease: &Lease) {
        self.due.remove(&(over(lease.expires), key));
        if let Some(keys) = self.by_id.get_mut(&lease.worker) {
            let removed = keys.iter().position(|held| *held == key).map(|at| keys.remove(at));
            let was_last = removed.is_some() && keys.iter().all(|held| held.1 != key.1);
            *self.holders.get_mut(key.1) -= usize::from(was_last);
            if keys.is_empty() {
                self.by_id.remove(&lease.worker);
            }
        }
        if self.by_id.capacity() > 4096 && self.by_id.len() < self.by_id.capacity() / 8 {
            self.by_id.shrink_to_fit();
        }
    }
}

impl Engine {
    /// The parts under a tenant's lease whose queue, partition and group names `is_allowed` accepts.
    pub(super) fn leased_where(
        &self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> SmallVec<[PartKey; 1]> {
        let is_selected = |key: &PartKey| {
            let (group, row) = (self.groups.get(key.1), state.partition(key.0));
            group.tenant == tenant
                && row.is_some_and(|row| {
                    is_allowed(&group.queue, state.partition_name(row), &group.name)
                })
        };
        self.leases.parts(lease).iter().copied().filter(is_selected).collect()
    }

    /// Moves the expiry of the live parts under a lease id whose queue, partition and group names `is_allowed` accepts. Returns how
    /// many there are, and the new expiry.
    pub fn extend_where(
        &mut self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        (now, seconds): (Micros, i64),
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> (u32, Option<Micros>) {
        let expires = now.plus_seconds(seconds.max(1));
        let mut renewed = 0;
        for key in self.leased_where(state, (tenant, lease), is_allowed) {
            let held = self.parts.get_mut(key).and_then(|part| part.lease.as_mut());
            if let Some(held) = held.filter(|held| held.expires >= now) {
                renewed += 1;
                self.leases.set_expiry(key, held, expires);
                self.mark_dirty(key);
            }
        }
        (renewed, (renewed > 0).then_some(expires))
    }

    /// Releases the parts of a lease that are in `partitions`, if that is given, and whose queue, partition and group names
    /// `is_allowed` accepts. Their delivery is not counted. Returns how many there were.
    pub fn release_partitions(
        &mut self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        partitions: Option<&BTreeSet<PartitionId>>,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> u32 {
        let mut keys = self.leased_where(state, (tenant, lease), is_allowed);
        keys.retain(|key| partitions.is_none_or(|partitions| partitions.contains(&key.0)));
        for key in &keys {
            self.revoke_part(state, *key, lease);
        }
        u32::try_from(keys.len()).unwrap_or(u32::MAX)
    }

    /// Whether any partition is held under this lease.
    pub fn has_lease(&self, lease: Uuid) -> bool {
        !self.leases.parts(lease).is_empty()
    }

    /// Takes back a lease whose response was not delivered, without counting an attempt.
    pub fn revoke_lease(&mut self, state: &State, lease: Uuid) {
        for key in self.leases.parts(lease).to_vec() {
            self.revoke_part(state, key, lease);
        }
    }

    /// The same for one partition.
    pub(crate) fn revoke_cursor(&mut self, state: &State, key: CursorKey, lease: Uuid) {
        for key in self.parts.keys_of(key) {
            self.revoke_part(state, key, lease);
        }
    }

    fn revoke_part(&mut self, state: &State, key: PartKey, lease: Uuid) {
        let is_held = |part: &&mut super::Part| part.lease.is_some_and(|held| held.worker == lease);
        let Some(part) = self.parts.get_mut(key).filter(is_held) else { return };
        part.uncount_delivery();
        self.end_lease(key);
        self.mark_dirty(key);
        self.offer_rest(state, key);
    }

    /// Names the consumer that was granted a lease in this plan.
    pub fn name_holder(&mut self, lease: Uuid, holder: &std::sync::Arc<str>) {
        for key in self.leases.parts(lease) {
            if let Some(part) = self.parts.get_mut(*key) {
                part.holder = Some(holder.clone());
            }
        }
    }

    /// Takes the lease off a part, if it has one.
    pub(super) fn end_lease(&mut self, key: PartKey) {
        if let Some(part) = self.parts.get_mut(key)
            && let Some(lease) = part.lease.take()
        {
            (part.keys, part.offsets, part.holder) = (None, None, None);
            self.leases.remove(key, &lease);
        }
    }

    /// Ends a lease that has expired. The stored row keeps the lease, so loading it again leads to the same part.
    pub(super) fn expire_lease(&mut self, key: PartKey) {
        if let Some(part) = self.parts.get_mut(key)
            && part.note_incomplete_batch()
        {
            part.retry.expired_leases = part.retry.expired_leases.saturating_add(1);
            self.events.lease_expired(key.0, &self.groups.get(key.1).name, part);
            if let Some(lease) = part.lease {
                let lease_us = lease.expires.0 - lease.acquired.0;
                let ended = match part.retry.expired_leases {
                    1 => Ended::Expired { lease_us },
                    _ => Ended::After { lease_us },
                };
                self.throttles.release(key, ended);
            }
        }
        self.end_lease(key);
        self.queue_if_final(key);
    }
}
