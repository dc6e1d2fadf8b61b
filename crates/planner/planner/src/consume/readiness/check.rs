//! The invariants of the ready lists and the waits.

use std::collections::BTreeSet;

use queen_planner_ingest::names::Name;
use queen_record::ids::PartitionId;

use super::Readiness;
use crate::consume::engine::check::{Checked, same};
use crate::consume::{EngineGroup, GroupName};

impl Readiness {
    pub(crate) fn check(&self) -> Checked {
        for (_, list) in self.lists.iter() {
            let listed: BTreeSet<_> = list.ready.iter().collect();
            same("the length of a ready list", &list.ready.iter().len(), &listed.len())?;
        }
        let waits = &self.waits;
        let due = waits.ends.iter().map(|(key, until)| (*until, *key));
        same("the deadlines of waits", &waits.due, &due.collect())?;
        let paused =
            waits.paused_names.iter().map(|(key, name)| (key.1, name.clone(), key.0, key.2));
        same("the paused partitions", &waits.paused, &paused.collect())
    }

    /// The groups whose lists are complete.
    pub(crate) fn filled_groups(&self) -> impl Iterator<Item = EngineGroup> {
        let filled = self.lists.iter().filter(|(_, it)| it.seen.is_some() && it.filling.is_none());
        filled.map(|(group, _)| group)
    }

    /// The partitions that a group's next claims will visit.
    pub(crate) fn offered(&self, group: EngineGroup, name: &GroupName) -> Vec<PartitionId> {
        let Some(list) = self.lists.get(group) else { return Vec::new() };
        let queue = self.queues.get(&Name(name.tenant, &name.queue));
        let arrivals = queue.into_iter().flat_map(|queue| &queue.arrivals.log);
        let unseen = arrivals.filter(|(at, _)| Some(*at) >= list.seen).map(|(_, id)| *id);
        list.ready.iter().chain(list.shared.iter().copied()).chain(unseen).collect()
    }
}
