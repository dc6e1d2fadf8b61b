//! Gives each consumer group on a queue a number, by which the other modules know it.

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use queen_planner_ingest::names::{Name, Names};
use queen_record::ids::Tenant;
use queen_scheduler::EngineGroup;
use queen_state::{Queue, State};

use super::Table;

pub(crate) type GroupSet = HashSet<EngineGroup, FixedState>;

pub(crate) struct GroupName {
    pub(super) tenant: Tenant,
    pub(super) queue: Arc<str>,
    pub(super) name: Arc<str>,
}

impl GroupName {
    pub(super) fn queue_in<'s>(&self, state: &'s State) -> Option<&'s Queue> {
        state.queue(self.tenant, &self.queue)
    }
}

struct Entry {
    name: GroupName,
    /// Whether it was asked for since the last collection.
    is_used: bool,
    /// Whether its number is free.
    is_collected: bool,
}

#[derive(Default)]
pub(crate) struct Groups {
    entries: Vec<Entry>,
    /// The numbers of collected groups, which are used again.
    free: Vec<EngineGroup>,
    index: Table<(Tenant, Arc<str>, Arc<str>), EngineGroup>,
    by_queue: Table<(Tenant, Arc<str>), Vec<EngineGroup>>,
}

impl Groups {
    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    pub(super) fn get(&self, group: EngineGroup) -> &GroupName {
        match self.entries.get(group.index()) {
            Some(entry) => &entry.name,
            None => unreachable!("a group number comes from this engine"),
        }
    }

    pub(super) fn find(&self, tenant: Tenant, queue: &str, name: &str) -> Option<EngineGroup> {
        self.index.get(&Names(tenant, queue, name)).copied()
    }

    #[expect(clippy::indexing_slicing, reason = "each number that was given out has an entry")]
    pub(super) fn find_or_add(&mut self, tenant: Tenant, queue: &str, name: &str) -> EngineGroup {
        if let Some(group) = self.find(tenant, queue, name) {
            self.entries[group.index()].is_used = true;
            return group;
        }
        let key = (tenant, Arc::<str>::from(queue), Arc::<str>::from(name));
        let name = GroupName { tenant, queue: key.1.clone(), name: key.2.clone() };
        let entry = Entry { name, is_used: true, is_collected: false };
        let group = if let Some(group) = self.free.pop() {
            self.entries[group.index()] = entry;
            group
        } else {
            self.entries.push(entry);
            EngineGroup::new(u32::try_from(self.entries.len() - 1).unwrap_or(u32::MAX))
        };
        self.by_queue.entry((tenant, key.1.clone())).or_default().push(group);
        self.index.insert(key, group);
        group
    }

    pub(super) fn of_queue(&self, tenant: Tenant, queue: &str) -> &[EngineGroup] {
        self.by_queue.get(&Name(tenant, queue)).map_or(&[], |groups| groups)
    }

    pub(super) fn on(&self, queue: &Queue) -> impl Iterator<Item = EngineGroup> + '_ {
        self.of_queue(queue.tenant, &queue.name).iter().copied()
    }

    /// Forgets and returns the groups that were not used since the last call, unless `is_needed`.
    pub(super) fn collect(&mut self, is_needed: impl Fn(EngineGroup) -> bool) -> GroupSet {
        let mut gone = GroupSet::default();
        for (entry, group) in self.entries.iter_mut().zip((0..).map(EngineGroup::new)) {
            if std::mem::take(&mut entry.is_used) || entry.is_collected || is_needed(group) {
                continue;
            }
            entry.is_collected = true;
            self.index.remove(&Names(entry.name.tenant, &entry.name.queue, &entry.name.name));
            self.free.push(group);
            gone.insert(group);
        }
        if !gone.is_empty() {
            self.by_queue.retain(|_, groups| {
                groups.retain(|group| !gone.contains(group));
                !groups.is_empty()
            });
        }
        gone
    }
}
