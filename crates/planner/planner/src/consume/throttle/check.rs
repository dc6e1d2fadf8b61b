//! The invariants of the limits.

use std::collections::BTreeSet;

use queen_record::ids::{Micros, PartitionId};

use super::{Scheduler, Throttles};
use crate::consume::engine::check::{Checked, require, same};
use crate::consume::{Cursors, EngineGroup};

impl Throttles {
    pub(crate) fn now(&self) -> Micros {
        self.now
    }

    /// The ready partitions that a group's scheduler has taken from its ready list.
    pub(crate) fn queued(&self, group: EngineGroup) -> BTreeSet<PartitionId> {
        self.scheduler(group).map(Scheduler::queued).unwrap_or_default()
    }

    /// A limited group has one slot for each part that is leased, or reserved for a delivery.
    pub(crate) fn check(&self, cursors: &Cursors) -> Checked {
        let timers = self.groups.iter().filter_map(|(group, it)| Some((it.due?, group)));
        same("the timers of the limits", &self.due, &timers.collect())?;
        same("the count of keys", &self.keys, &self.groups.iter().map(|(_, it)| it.keys).sum())?;
        for (group, throttle) in self.groups.iter() {
            let Some(scheduler) = &throttle.scheduler else { continue };
            scheduler.check()?;
            let mut slots = scheduler.slots();
            for key in cursors.taken(group) {
                // A row keeps its expired lease, which is in memory again whenever it is loaded.
                let needs_slot = cursors.get(key).is_some_and(|part| {
                    part.live_lease(self.now).is_some()
                        || part.reserved.is_some_and(|it| it.probe_us.is_none())
                });
                require!(slots.remove(&(key.0, key.2)) || !needs_slot, "{key:?} has no slot");
            }
            require!(slots.is_empty(), "{group:?} has leaked the slots of {slots:?}");
            let wake = scheduler.next_due(self.now);
            require!(
                throttle.is_changed || wake.is_none() || throttle.due.is_some(),
                "{group:?} has no timer for {wake:?}"
            );
        }
        Ok(())
    }
}
