//! Extends and releases leases, and ends those that have expired.

use std::collections::BTreeSet;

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

/// What a release gives back of a lease.
#[derive(Clone, Copy, Debug)]
pub struct Release<'a> {
    /// If set, the lease keeps all but these partitions, and these jobs of lines.
    pub partitions: Option<&'a BTreeSet<PartitionId>>,
    /// The jobs that are released besides `partitions`. One that shares its span stays.
    pub jobs: &'a BTreeSet<(PartitionId, Offset)>,
    /// The last message of each part whose handler was interrupted.
    pub started: &'a BTreeSet<(PartitionId, Offset)>,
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

    /// Releases the parts of a lease that `release` selects, and whose queue, partition and group names
    /// `is_allowed` accepts. Their delivery is not counted. Returns how many there were.
    ///
    /// Partitions that are released by name keep their place before the others, because a worker
    /// returns its spare jobs in that way. A whole lease goes to the end, so that a consumer which
    /// releases what it cannot process does not get the same again.
    ///
    /// The delivery of a message that had started counts if `maxDeliveries` is 1, because that limit asks for no second run.
    pub fn release_partitions(
        &mut self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        Release { partitions, jobs, started }: Release<'_>,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> u32 {
        let mut keys = self.holders(state).leased_where(tenant, lease, is_allowed);
        keys.retain(|key| {
            let job = || self.cursors.get(*key)?.only_job();
            partitions.is_none_or(|partitions| partitions.contains(&key.0))
                || job().is_some_and(|job| jobs.contains(&(key.0, job)))
        });
        let released = u32::try_from(keys.len()).unwrap_or(u32::MAX);
        keys.retain(|key| {
            let last = started.range((key.0, Offset(0))..(key.0, key.2)).next_back();
            !last.is_some_and(|(_, last)| self.end_only_delivery(state, *key, *last))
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
        let is_line = self.cursors.of(cursor_key(key)).is_some_and(CursorParts::is_line);
        if let Some(part) = self.cursors.count_expiry(key) {
            self.events.lease_expired(key.0, &self.groups.get(key.1).name, part);
            self.throttles.release(key, ended_by_expiry(part));
            if let Some(lease) = part.lease.filter(|_| part.retry.trial.is_some() && !is_line) {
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
        self.cursors.of(key).is_some_and(|it| it.taken().any(|part| part.live_lease(now).is_some()))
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
        let own = self.cursors.leased_by(lease).iter().filter(|it| cursor_key(**it) == key);
        let parts = own.filter_map(|key| self.cursors.get(*key));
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
    /// A line is listed once for each job that has a span of its own, with the job's offset.
    pub fn held_under(
        &self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        now: Micros,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> Vec<(PartitionId, Option<Offset>)> {
        let keys = self.holders(state).leased_where(tenant, lease, is_allowed).into_iter();
        let held = |key: PartKey| {
            let parts = self.cursors.of(cursor_key(key))?;
            let part = parts.get(key.2).filter(|part| part.live_lease(now).is_some())?;
            Some((key.0, part.only_job().filter(|_| parts.is_line())))
        };
        keys.filter_map(held).collect()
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
