//! Extends and releases leases, and ends those that have expired.

use std::collections::{BTreeMap, BTreeSet};

use queen_model::Failure;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};
use queen_state::{NO_END, State};

use super::Engine;
use crate::consume::limiter::ended_by_expiry;
use crate::consume::{CursorParts, EngineGroup, PartKey, cursor_key, holds};

/// Whether a lease holds a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// It does.
    Live,
    /// It does, but the job has been cancelled.
    Cancelled,
    /// The lease has ended, or does not have the job.
    Lost,
}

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
        let expires = now.plus_seconds(seconds.max(1));
        let mut renewed = 0;
        for key in self.holders(state).leased_where(tenant, lease, is_allowed) {
            if self.cursors.extend(key, now, expires) {
                renewed += 1;
                self.mark_dirty(key);
            }
        }
        (renewed, (renewed > 0).then_some(expires))
    }

    /// Releases the parts of a lease that are in `partitions`, if that is given, and whose queue, partition and group names
    /// `is_allowed` accepts. Their delivery is not counted. Returns how many there were.
    ///
    /// Partitions that are released by name keep their place before the others, because a worker
    /// returns its spare jobs in that way. A whole lease goes to the end, so that a consumer which
    /// releases what it cannot process does not get the same again.
    ///
    /// `started` has the last message of a partition whose handler was interrupted. Its delivery
    /// counts if `maxDeliveries` is 1, because that limit asks for no second run.
    pub fn release_partitions(
        &mut self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        partitions: Option<&BTreeSet<PartitionId>>,
        started: &BTreeMap<PartitionId, Offset>,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> u32 {
        let mut keys = self.holders(state).leased_where(tenant, lease, is_allowed);
        keys.retain(|key| partitions.is_none_or(|partitions| partitions.contains(&key.0)));
        let released = u32::try_from(keys.len()).unwrap_or(u32::MAX);
        keys.retain(|key| {
            !started.get(&key.0).is_some_and(|last| self.end_only_delivery(state, *key, *last))
        });
        if partitions.is_some() {
            for key in keys.iter().rev() {
                self.limiter(state).keep_place(cursor_key(*key));
            }
        }
        self.revoke_parts(state, keys.iter().copied(), lease);
        released
    }

    /// Ends the lease of a part whose messages up to `last` had started, and counts their delivery.
    /// Returns false and changes nothing if they may have another, or if `last` is not open.
    fn end_only_delivery(&mut self, state: &State, key: PartKey, last: Offset) -> bool {
        let view = self.view(state, key).filter(|view| view.max_deliveries() == Some(1));
        let Some(view) = view.filter(|view| self.cursors.interrupt(view, last)) else {
            return false;
        };
        self.mark_dirty(key);
        let mut interrupted = key;
        let cut = Offset(last.0 + 1);
        if key.2 != NO_END && cut < key.2 {
            // The unordered jobs that have not started must not wait for those that have.
            self.split(&view, &[cut]);
            self.close_settled(&view, [key.2]);
            interrupted.2 = cut;
            self.mark_dirty(interrupted);
        }
        self.queue_if_final(interrupted);
        self.offer_rest(state, key);
        true
    }

    /// The group that holds a partition under a lease.
    pub fn group_holding(&self, lease: Uuid, partition: PartitionId) -> Option<EngineGroup> {
        self.cursors.leased_by(lease).iter().find(|key| key.0 == partition).map(|key| key.1)
    }

    /// Takes back a lease whose response was not delivered, without counting an attempt.
    pub fn revoke_lease(&mut self, state: &State, lease: Uuid) {
        self.revoke_parts(state, self.cursors.leased_by(lease).to_vec(), lease);
    }

    fn revoke_parts(
        &mut self,
        state: &State,
        keys: impl IntoIterator<Item = PartKey>,
        lease: Uuid,
    ) {
        for key in keys {
            if self.cursors.revoke(key, lease) {
                self.mark_dirty(key);
                self.offer_rest(state, key);
            }
        }
    }

    /// Names the consumer that was granted a lease in this plan.
    pub fn name_holder(&mut self, lease: Uuid, holder: &std::sync::Arc<str>) {
        self.cursors.name_holder(lease, holder);
    }

    /// The stored row keeps an expired lease, so loading it again leads to the same part.
    pub(super) fn expire_lease(&mut self, key: PartKey) {
        if let Some(part) = self.cursors.count_expiry(key) {
            self.events.lease_expired(key.0, &self.groups.get(key.1).name, part);
            self.throttles.release(key, ended_by_expiry(part));
            if let Some(lease) = part.lease.filter(|_| part.retry.trial.is_some()) {
                let took_us = lease.expires.0 - lease.acquired.0;
                self.readiness.pause_trials((key.0, key.1), took_us, lease.expires);
            }
        }
        self.cursors.end_lease(key);
        self.queue_if_final(key);
    }

    /// Whether any partition is held under this lease.
    pub fn has_lease(&self, lease: Uuid) -> bool {
        !self.cursors.leased_by(lease).is_empty()
    }

    /// Whether a group has a live lease on a partition.
    pub fn is_leased(&self, key: (PartitionId, EngineGroup), now: Micros) -> bool {
        self.cursors.of(key).and_then(|it| it.find(|part| part.live_lease(now).is_some())).is_some()
    }

    /// Whether a lease still holds the job at an offset.
    pub fn hold_of(
        &self,
        state: &State,
        key: (PartitionId, EngineGroup),
        offset: Offset,
        (lease, now): (Uuid, Micros),
    ) -> Hold {
        let view = || {
            let part = self.cursors.of(key)?.at(offset);
            let held = part.live_lease(now).filter(|it| it.worker == lease)?;
            let view = self.view(state, (key.0, key.1, part.end))?;
            (part.wanted()..=held.batch_end).contains(&offset).then_some(view)
        };
        match view() {
            Some(view) if view.is_cancelled(offset) => Hold::Cancelled,
            Some(_) => Hold::Live,
            None => Hold::Lost,
        }
    }

    /// The ID hashes of a lease's messages in a partition whose last failure is selected. It finds
    /// none for a lease that an earlier leader has granted.
    pub fn failed_under(
        &self,
        key: (PartitionId, EngineGroup),
        lease: Uuid,
        is_selected: impl Fn(&Failure) -> bool,
    ) -> Vec<TxHash> {
        let parts = self.cursors.of(key).into_iter().flat_map(CursorParts::iter);
        let failed = parts.filter_map(|part| {
            let held = part.lease.filter(|it| it.worker == lease)?;
            let failure = part.last_failure().filter(|it| is_selected(it))?;
            let first = if held.conflated { held.batch_end } else { part.lease_low };
            let mut leased = part.keys.as_ref()?.iter().enumerate();
            leased
                .find(|(at, _)| part.offset_at(first, *at) == failure.offset)
                .map(|(_, hash)| *hash)
        });
        failed.collect()
    }

    /// The name of another group that holds a partition: under `lease`, or under any lease if that is `None`.
    pub fn other_holder(
        &self,
        (partition, group): (PartitionId, EngineGroup),
        lease: Option<Uuid>,
    ) -> Option<&str> {
        holds::other_holder(&self.groups, &self.cursors, (partition, group), lease)
    }

    /// How many leases on a leased message have expired since its cursor last moved.
    pub fn expired_leases_at(&self, key: (PartitionId, EngineGroup), offset: Offset) -> u32 {
        self.cursors.of(key).map_or(0, |parts| parts.at(offset).retry.expired_leases)
    }

    /// The partitions on which a lease is live, among those whose queue, partition and group names `is_allowed` accepts.
    pub fn held_under(
        &self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        now: Micros,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> Vec<PartitionId> {
        let keys = self.holders(state).leased_where(tenant, lease, is_allowed).into_iter();
        keys.filter_map(|key| self.cursors.get(key)?.live_lease(now).map(|_| key.0)).collect()
    }

    /// The cancelled messages that the holder of a tenant's lease has not acknowledged.
    pub fn cancelled_under(
        &self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        now: Micros,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> Vec<(PartitionId, Offset)> {
        let mut found = Vec::new();
        for key in self.holders(state).leased_where(tenant, lease, is_allowed) {
            let Some(part) = self.cursors.get(key) else { continue };
            let Some(lease) = part.live_lease(now) else { continue };
            let open = part.wanted()..Offset(lease.batch_end.0 + 1);
            found.extend(
                state.removals().cancellations_in(key.0, open).map(|offset| (key.0, offset)),
            );
        }
        found
    }
}
