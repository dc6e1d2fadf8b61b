//! Checks the catalog's indexes, and its counts of partitions, cursors and spans.

use std::collections::{BTreeMap, BTreeSet};

use super::{Catalog, Queue};
use crate::GroupProgress;
use crate::check::{Checked, require, same};
use crate::partitions::Partitions;

impl Catalog {
    pub(crate) fn check(&self, partitions: &Partitions, progress: &GroupProgress) -> Checked {
        let (mut live, mut garbage, mut filtered) =
            (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let mut members = 0;
        for queue in self.slots_from(0).flatten() {
            queue
                .check(partitions, progress)
                .map_err(|it| format!("queue {}: {it}", queue.name))?;
            members += queue.partition_count();
            if queue.deleted {
                garbage.insert((queue.number, None));
                continue;
            }
            live.insert((queue.tenant, &queue.name), queue.number);
            for group in queue.groups.values() {
                garbage.extend(group.is_deleted().then_some((queue.number, Some(group.number))));
                filtered.extend(group.filter.is_some().then_some((queue.number, group.number)));
            }
        }
        let named = self.names.iter().flat_map(|(tenant, names)| {
            names.iter().map(|(name, number)| ((*tenant, name), *number))
        });
        same("the names of queues", &named.collect(), &live)?;
        same("the partitions of all queues", &members, &partitions.table().len())?;
        same("garbage", &self.garbage, &garbage)?;
        same("filtered groups", &self.filtered, &filtered)
    }
}

impl Queue {
    fn check(&self, partitions: &Partitions, progress: &GroupProgress) -> Checked {
        let (mut bytes, mut consuming, mut counts) = (0, 0, BTreeMap::<_, (u64, usize)>::new());
        let mut kinds = BTreeMap::new();
        for id in self.partitions() {
            let row = partitions.require(id)?;
            let is_found = self.names.find(&row.name, partitions.table()) == Some(id);
            require(is_found && row.queue == self.number, "a partition is not found by its name")?;
            bytes += row.retained_bytes;
            row.kind().into_iter().for_each(|kind| *kinds.entry(kind).or_insert(0) += 1);
            for cursor in row.cursors() {
                consuming += u64::from(cursor.consumed > 0);
                let (cursors, spans) = counts.entry(cursor.group).or_default();
                *cursors += 1;
                *spans += progress.spans(id, cursor.group).map_or(0, crate::Spans::count);
            }
        }
        same("the partitions of kinds", &self.kinds.counts(), &kinds)?;
        same("retained bytes", &self.retained_bytes, &bytes)?;
        same("consuming cursors", &self.consuming_cursors, &consuming)?;
        let kept = self.groups.iter().map(|(at, it)| (*at, (it.cursor_count, it.span_count)));
        same("cursors and spans", &kept.filter(|(_, it)| *it != (0, 0)).collect(), &counts)?;
        // The sweep of a deleted queue removes its groups, but not their names.
        if !self.deleted {
            let live = self.groups.values().filter(|group| !group.is_deleted());
            let names = live.map(|group| (group.name.clone(), group.number)).collect();
            same("the names of groups", &self.group_names, &names)?;
        }
        partitions
            .require_all("a dead letter", self.letters.all().map(|it| it.letter.partition))?;
        self.letters.check()
    }
}
