//! The invariants of the limits.

use std::collections::BTreeSet;

use queen_record::ids::{Micros, PartitionId};

use super::{PartKey, Throttles};
use crate::scheduler::same;
use crate::{EngineGroup, Scheduler};

impl Throttles {
    /// The time of the current plan.
    pub fn now(&self) -> Micros {
        self.now
    }

    /// The ready partitions that a group's scheduler has taken from its ready list.
    pub fn queued(&self, group: EngineGroup) -> BTreeSet<PartitionId> {
        self.scheduler(group).map(Scheduler::queued).unwrap_or_default()
    }

    /// A limited group has one slot for each part that is leased, or reserved for a delivery.
    /// `taken` lists a group's parts that may have a slot, each with whether it must.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check(&self, taken: impl Fn(EngineGroup) -> Vec<(PartKey, bool)>) -> Result<(), String> {
        let timers = self.groups.iter().filter_map(|(group, it)| Some((it.due?, group)));
        same("the timers of the limits", &self.due, &timers.collect())?;
        same("the count of keys", &self.keys, &self.groups.iter().map(|(_, it)| it.keys).sum())?;
        for (group, throttle) in self.groups.iter() {
            let Some(scheduler) = &throttle.scheduler else { continue };
            scheduler.check()?;
            let mut slots = scheduler.slots();
            for (key, needs_slot) in taken(group) {
                if !slots.remove(&(key.0, key.2)) && needs_slot {
                    return Err(format!("{key:?} has no slot"));
                }
            }
            if !slots.is_empty() {
                return Err(format!("{group:?} has leaked the slots of {slots:?}"));
            }
            let wake = scheduler.next_due(self.now);
            if wake.is_some() && throttle.due.is_none() && !throttle.is_changed {
                return Err(format!("{group:?} has no timer for {wake:?}"));
            }
        }
        Ok(())
    }
}
