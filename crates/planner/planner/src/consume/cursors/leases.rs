//! The index of leases by ID and by expiry, and how a lease is extended, moved and ended.

use std::collections::BTreeSet;
use std::sync::Arc;

use queen_model::Lease;
use queen_record::ids::{Micros, Offset, Uuid};
use smallvec::SmallVec;

use super::{Cursors, Part};
use crate::consume::{EngineGroup, PartKey, PerGroup, Table, View, cursor_key};

/// The first moment at which a lease is no longer live.
pub(super) fn over(expires: Micros) -> Micros {
    Micros(expires.0 + 1)
}

/// The leases that were live at one moment, with their expiries.
#[derive(Debug, Default)]
pub struct LeaseSet(pub(crate) Vec<(PartKey, Micros)>);

/// The leases of all parts.
#[derive(Default)]
pub(super) struct Leases {
    pub(super) by_id: Table<Uuid, SmallVec<[PartKey; 1]>>,
    pub(super) due: BTreeSet<(Micros, PartKey)>,
    /// The leases that hold a part of each group.
    pub(super) holders: PerGroup<usize>,
}

impl Leases {
    pub(super) fn insert(&mut self, key: PartKey, lease: &Lease) {
        let keys = self.by_id.entry(lease.worker).or_default();
        *self.holders.get_mut(key.1) += usize::from(keys.iter().all(|held| held.1 != key.1));
        keys.push(key);
        let is_new = self.due.insert((over(lease.expires), key));
        debug_assert!(is_new, "the lease of {key:?} is indexed once");
    }

    fn set_expiry(&mut self, key: PartKey, lease: &mut Lease, expires: Micros) {
        let before = std::mem::replace(&mut lease.expires, expires);
        let was_indexed = self.due.remove(&(over(before), key));
        debug_assert!(was_indexed, "the lease of {key:?} is in the index");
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

impl Cursors {
    pub(crate) fn lease_count(&self) -> usize {
        self.leases.by_id.len()
    }

    /// The number of leases that hold a part of a group.
    pub(crate) fn holders(&self, group: EngineGroup) -> usize {
        self.leases.holders.get(group).copied().unwrap_or(0)
    }

    pub(crate) fn leased_by(&self, lease: Uuid) -> &[PartKey] {
        self.leases.by_id.get(&lease).map_or(&[], |keys| keys)
    }

    pub(crate) fn leased_parts(&self) -> impl Iterator<Item = PartKey> {
        self.leases.due.iter().map(|(_, key)| *key)
    }

    /// The part whose lease is over first, and when.
    pub(crate) fn first_expiry(&self) -> Option<(Micros, PartKey)> {
        self.leases.due.first().copied()
    }

    pub(crate) fn live_leases(&self, now: Micros) -> LeaseSet {
        let expiry = |key: PartKey| Some((key, self.get(key)?.live_lease(now)?.expires));
        LeaseSet(self.leases.due.iter().filter_map(|(_, key)| expiry(*key)).collect())
    }

    /// Sets the expiry of a part's lease. Returns false unless that is live.
    pub(crate) fn extend(&mut self, key: PartKey, now: Micros, expires: Micros) -> bool {
        self.change_expiry(key, |lease| (lease.expires >= now).then_some(expires))
    }

    /// Moves a lease in time. Returns false if it no longer has this expiry.
    pub(crate) fn shift_lease(&mut self, key: PartKey, expires: Micros, by_us: i64) -> bool {
        self.change_expiry(key, |lease| {
            (lease.expires == expires).then(|| {
                lease.acquired.0 += by_us;
                Micros(expires.0 + by_us)
            })
        })
    }

    fn change_expiry(
        &mut self,
        key: PartKey,
        change: impl Fn(&mut Lease) -> Option<Micros>,
    ) -> bool {
        let Some(slot) = self.slots.get_mut(&cursor_key(key)) else { return false };
        let changed = slot.parts.change(key.2, |part| {
            let lease = part.lease.as_mut()?;
            change(lease).map(|expires| self.leases.set_expiry(key, lease, expires))
        });
        changed.flatten().is_some()
    }

    pub(crate) fn name_holder(&mut self, lease: Uuid, holder: &Arc<str>) {
        for key in self.leases.by_id.get(&lease).into_iter().flatten() {
            if let Some(slot) = self.slots.get_mut(&cursor_key(*key)) {
                slot.parts.change(key.2, |part| part.holder = Some(holder.clone()));
            }
        }
    }

    /// Takes the lease off a part, if it has one.
    pub(crate) fn end_lease(&mut self, key: PartKey) {
        let ended = self.change(key, |part| {
            let lease = part.lease.take()?;
            (part.keys, part.offsets, part.holder) = (None, None, None);
            Some(lease)
        });
        if let Some(lease) = ended.flatten() {
            self.leases.remove(key, &lease);
        }
    }

    /// Ends a lease on a part without counting its delivery. Returns false if the part lacks it.
    pub(crate) fn revoke(&mut self, key: PartKey, lease: Uuid) -> bool {
        let is_held =
            self.get(key).and_then(|part| part.lease).is_some_and(|it| it.worker == lease);
        if is_held {
            self.change(key, |part| {
                part.uncount_delivery();
                part.allow_trial()
            });
            self.end_lease(key);
        }
        is_held
    }

    /// Ends the lease of a part whose messages up to `last` had started. If that is one message,
    /// this was its final delivery, and the others have had none. Several count as an incomplete
    /// batch (D1). Returns false if `last` is not an open message of the lease.
    pub(crate) fn interrupt(&mut self, view: &View<'_>, last: Offset) -> bool {
        let Some(part) = self.get(view.key) else { return false };
        let Some(lease) = part.lease else { return false };
        let first =
            if lease.conflated { lease.batch_end } else { view.log(part).first(part.wanted()) };
        if !(first..=lease.batch_end).contains(&last) || view.log(part).skip(last).is_some() {
            return false;
        }
        self.change(view.key, |part| {
            if last == first {
                part.retry.redeliver_until = part.retry.redeliver_until.max(Some(last));
                part.retry.final_delivery = Some(last);
                part.attempt_offset = part.attempt_offset.or(Some(part.wanted()));
                part.attempts = part.attempts.max(1);
            } else {
                part.note_incomplete_batch();
            }
        });
        self.end_lease(view.key);
        true
    }

    /// Counts the expiry of a lease that leaves messages, and returns its part, which still has it.
    pub(crate) fn count_expiry(&mut self, key: PartKey) -> Option<&Part> {
        self.change(key, Part::count_expiry)?.then(|| self.get(key))?
    }
}
