//! The pauses of a queue. They are kept by name, so they also cover groups and partitions that are created later.
//!
//! They are stored in the queue's row, and only if there are any or the row continues after them.

use std::collections::BTreeMap;

use queen_model::PauseScope;
use queen_record::ids::Micros;

use crate::rows::{PutRow, RowError, TakeRow};

/// Stands for every group or every partition.
const ALL: &str = "";

/// When each paused scope of a queue was paused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pauses {
    /// By group and partition. No inner map is empty.
    scopes: BTreeMap<String, BTreeMap<String, Micros>>,
}

impl Pauses {
    /// Whether nothing is paused.
    pub fn is_empty(&self) -> bool {
        self.scopes.is_empty()
    }

    /// The number of paused scopes.
    pub fn len(&self) -> usize {
        self.scopes.values().map(BTreeMap::len).sum()
    }

    /// The widest pause that covers a group in one partition, or in all of them.
    pub fn covering(&self, group: &str, partition: Option<&str>) -> Option<(PauseScope, Micros)> {
        let ((group, partition), since) = self.find(group, partition)?;
        Some((scope(group, partition), since))
    }

    /// Whether [`Pauses::covering`] finds one.
    pub fn covers(&self, group: &str, partition: Option<&str>) -> bool {
        !self.is_empty() && self.find(group, partition).is_some()
    }

    /// Whether exactly this scope is paused.
    pub fn contains(&self, scope: &PauseScope) -> bool {
        let (group, partition) = key(scope);
        self.since(group, partition).is_some()
    }

    /// Every pause, by group and partition, wider scopes first.
    pub fn all(&self) -> impl Iterator<Item = (PauseScope, Micros)> {
        self.rows().map(|(group, partition, since)| (scope(group, partition), since))
    }

    pub(crate) fn set(&mut self, scope: &PauseScope, since: Option<Micros>) {
        let (group, partition) = key(scope);
        let partitions = self.scopes.entry(group.to_owned()).or_default();
        if let Some(since) = since {
            partitions.entry(partition.to_owned()).or_insert(since);
        } else {
            partitions.remove(partition);
        }
        if partitions.is_empty() {
            self.scopes.remove(group);
        }
    }

    pub(crate) fn put(&self, is_followed: bool, row: &mut Vec<u8>) {
        if self.is_empty() && !is_followed {
            return;
        }
        row.put_number(self.len() as u64);
        for (group, partition, since) in self.rows() {
            row.put_text(group);
            row.put_text(partition);
            row.put_signed(since.0);
        }
    }

    pub(crate) fn take(take: &mut TakeRow<'_>) -> Result<Self, RowError> {
        let mut pauses = Self::default();
        for _ in 0..if take.is_empty() { 0 } else { take.number()? } {
            pauses.set(&scope(take.text()?, take.text()?), Some(Micros(take.signed()?)));
        }
        Ok(pauses)
    }

    fn find<'n>(
        &self,
        group: &'n str,
        partition: Option<&'n str>,
    ) -> Option<((&'n str, &'n str), Micros)> {
        let partition = partition.unwrap_or(ALL);
        [(ALL, ALL), (group, ALL), (ALL, partition), (group, partition)]
            .into_iter()
            .find_map(|names| Some((names, self.since(names.0, names.1)?)))
    }

    fn since(&self, group: &str, partition: &str) -> Option<Micros> {
        self.scopes.get(group)?.get(partition).copied()
    }

    fn rows(&self) -> impl Iterator<Item = (&str, &str, Micros)> {
        self.scopes.iter().flat_map(|(group, partitions)| {
            partitions.iter().map(move |(partition, since)| (&**group, &**partition, *since))
        })
    }
}

fn key(scope: &PauseScope) -> (&str, &str) {
    (scope.group.as_deref().unwrap_or(ALL), scope.partition.as_deref().unwrap_or(ALL))
}

fn scope(group: &str, partition: &str) -> PauseScope {
    let name = |name: &str| (name != ALL).then(|| name.to_owned());
    PauseScope::new(name(group), name(partition))
}
