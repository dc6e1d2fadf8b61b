//! Partitions that are kept out of their group's ready list until a time.
//!
//! A wait only caches an outcome of the delivery rule. Whatever could change that outcome ends the wait, and the rule is asked again.

use std::collections::BTreeSet;

use queen_record::ids::Micros;

use super::groups::GroupSet;
use super::{PartKey, Table};

#[derive(Default)]
pub(super) struct Waits {
    ends: Table<PartKey, Micros>,
    due: BTreeSet<(Micros, PartKey)>,
}

impl Waits {
    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub(super) fn end_of(&self, key: PartKey) -> Option<Micros> {
        self.ends.get(&key).copied()
    }

    /// The wait that ends first.
    pub(super) fn first(&self) -> Option<(Micros, PartKey)> {
        self.due.first().copied()
    }

    pub(super) fn insert(&mut self, key: PartKey, until: Micros) {
        if let Some(before) = self.ends.insert(key, until) {
            self.due.remove(&(before, key));
        }
        self.due.insert((until, key));
    }

    /// Returns whether there was one.
    pub(super) fn remove(&mut self, key: PartKey) -> bool {
        !self.is_empty()
            && self.ends.remove(&key).is_some_and(|until| self.due.remove(&(until, key)))
    }

    /// Ends the waits of these groups, and returns them in order.
    pub(super) fn remove_groups(&mut self, groups: &GroupSet) -> Vec<PartKey> {
        let mut ended = Vec::new();
        for (key, until) in self.ends.extract_if(|key, _| groups.contains(&key.1)) {
            self.due.remove(&(until, key));
            ended.push(key);
        }
        ended.sort_unstable();
        ended
    }
}
