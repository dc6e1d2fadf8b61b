//! Partitions that are kept out of their group's ready list until a time.
//!
//! A wait only caches an outcome of the delivery rule. Whatever could change that outcome ends the wait, and the rule is asked again.

use std::collections::BTreeSet;
use std::sync::Arc;

use queen_model::Partitions;
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::consume::{Cursors, EngineGroup, GroupSet, PartKey, Table};

#[derive(Default)]
pub(super) struct Waits {
    pub(super) ends: Table<PartKey, Micros>,
    pub(super) due: BTreeSet<(Micros, PartKey)>,
    /// Those that wait for a resume, by name, so that a resume visits only its own.
    pub(super) paused: BTreeSet<(EngineGroup, Arc<str>, PartitionId, Offset)>,
    pub(super) paused_names: Table<PartKey, Arc<str>>,
}

impl Waits {
    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub(super) fn end_of(&self, key: PartKey) -> Option<Micros> {
        self.ends.get(&key).copied()
    }

    /// Whether a part belongs in its group's ready list when it has messages.
    pub(super) fn is_free(&self, cursors: &Cursors, key: PartKey) -> bool {
        self.end_of(key).is_none() && !cursors.is_taken(key)
    }

    /// The wait that ends first.
    pub(super) fn first(&self) -> Option<(Micros, PartKey)> {
        self.due.first().copied()
    }

    pub(super) fn insert(&mut self, cursors: &mut Cursors, key: PartKey, until: Micros) {
        cursors.set_waiting(key, true);
        self.set_end(key, until);
    }

    /// The same for a key that no part has.
    pub(super) fn set_end(&mut self, key: PartKey, until: Micros) {
        if let Some(before) = self.ends.insert(key, until) {
            self.due.remove(&(before, key));
        }
        self.due.insert((until, key));
    }

    /// Records that the wait of a partition with this name is for a resume.
    pub(super) fn mark_paused(&mut self, key: PartKey, name: &str) {
        let name = self.paused_names.entry(key).or_insert_with(|| name.into());
        self.paused.insert((key.1, name.clone(), key.0, key.2));
    }

    fn unmark_paused(&mut self, key: PartKey) {
        if let Some(name) = self.paused_names.remove(&key) {
            self.paused.remove(&(key.1, name, key.0, key.2));
        }
    }

    /// The partitions of a scope that wait for a resume.
    pub(super) fn paused_in(&self, group: EngineGroup, scope: &Partitions) -> BTreeSet<PartKey> {
        let (name, prefix) = scope.fields();
        let starts = [name, prefix, (*scope == Partitions::All).then_some("")];
        let rows = starts.into_iter().flatten().flat_map(|start| {
            let from = self.paused.range((group, Arc::from(start), PartitionId(0), Offset(0))..);
            from.take_while(|(of, name, ..)| *of == group && scope.covers(name))
        });
        rows.map(|(.., id, end)| (*id, group, *end)).collect()
    }

    /// Returns whether there was one.
    pub(super) fn remove(&mut self, cursors: &mut Cursors, key: PartKey) -> bool {
        self.unmark_paused(key);
        let had_wait = !self.is_empty()
            && self.ends.remove(&key).is_some_and(|until| self.due.remove(&(until, key)));
        if had_wait {
            cursors.set_waiting(key, false);
        }
        had_wait
    }

    /// Ends the waits of these groups, and returns them in order. The caller tells their cursors.
    pub(super) fn remove_groups(&mut self, groups: &GroupSet) -> Vec<PartKey> {
        let mut ended = Vec::new();
        for (key, until) in self.ends.extract_if(|key, _| groups.contains(&key.1)) {
            self.due.remove(&(until, key));
            ended.push(key);
        }
        for key in &ended {
            self.unmark_paused(*key);
        }
        ended.sort_unstable();
        ended
    }
}
