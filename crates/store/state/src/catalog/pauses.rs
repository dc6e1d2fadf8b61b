//! The pauses of a queue. They are kept by name, so they also cover groups and partitions that are created later.
//!
//! They are stored in the queue's row, and only if there are any or the row continues after them.
//! Those with a prefix are a second list at the end of the row.

use std::collections::BTreeMap;
use std::ops::Bound;

use queen_model::{Partitions, PauseScope};
use queen_record::ids::Micros;

use crate::rows::{PutRow, RowError, TakeRow};

/// Stands for every group, and for a missing partition or prefix.
const NONE: &str = "";

/// When each paused scope of a queue was paused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pauses {
    /// By group. None is empty.
    groups: BTreeMap<String, GroupPauses>,
    len: usize,
}

/// Times by two names. No inner map is empty.
type Index = BTreeMap<String, BTreeMap<String, Micros>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct GroupPauses {
    /// Every pause, by partition and prefix.
    by_partition: Index,
    /// Those with a prefix, by prefix and partition.
    by_prefix: Index,
}

/// One pause. Its names may be [`NONE`].
#[derive(Clone, Copy)]
struct Row<'a> {
    group: &'a str,
    partition: &'a str,
    prefix: &'a str,
    since: Micros,
}

impl Pauses {
    /// Whether nothing is paused.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of paused scopes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The widest pause that covers a group in one partition, or in all of them.
    pub fn covering(&self, group: &str, partition: Option<&str>) -> Option<(PauseScope, Micros)> {
        self.find(group, partition).map(Row::to_pause)
    }

    /// Whether [`Pauses::covering`] finds one.
    pub fn covers(&self, group: &str, partition: Option<&str>) -> bool {
        !self.is_empty() && self.find(group, partition).is_some()
    }

    /// Whether exactly this scope is paused.
    pub fn contains(&self, scope: &PauseScope) -> bool {
        let [group, partition, prefix] = names(scope);
        let prefixes = self.groups.get(group).and_then(|it| it.by_partition.get(partition));
        prefixes.is_some_and(|it| it.contains_key(prefix))
    }

    /// Every pause, by group and partition, wider scopes first.
    pub fn all(&self) -> impl Iterator<Item = (PauseScope, Micros)> {
        self.rows().map(Row::to_pause)
    }

    /// Those that share a group and a partition with a scope, in the order of [`Pauses::all`].
    /// It does not visit the pauses of other partitions.
    pub fn overlapping<'a>(
        &'a self,
        scope: &'a PauseScope,
    ) -> impl Iterator<Item = (PauseScope, Micros)> + 'a {
        let is_selected = move |group: &str| {
            group == NONE || scope.group.as_deref().is_none_or(|name| name == group)
        };
        let partitions = scope.partitions();
        let all = (partitions == Partitions::All).then(|| self.rows());
        let all = all.into_iter().flatten().filter(move |row| is_selected(row.group));
        let groups = self.groups.iter().filter(move |(group, _)| is_selected(group));
        let some = groups.flat_map(move |(group, pauses)| pauses.overlapping(group, &partitions));
        all.chain(some).map(Row::to_pause)
    }

    pub(super) fn set(&mut self, scope: &PauseScope, since: Option<Micros>) {
        if self.contains(scope) == since.is_some() {
            return;
        }
        self.len = if since.is_some() { self.len + 1 } else { self.len - 1 };
        let [group, partition, prefix] = names(scope);
        let pauses = self.groups.entry(group.to_owned()).or_default();
        set_in(&mut pauses.by_partition, partition, prefix, since);
        if prefix != NONE {
            set_in(&mut pauses.by_prefix, prefix, partition, since);
        }
        if pauses.by_partition.is_empty() {
            self.groups.remove(group);
        }
    }

    pub(super) fn has_prefixes(&self) -> bool {
        self.groups.values().any(|group| !group.by_prefix.is_empty())
    }

    /// Appends the list of those with a prefix, or of the others.
    pub(super) fn put(&self, with_prefix: bool, row: &mut Vec<u8>) {
        let listed = || self.rows().filter(|it| (it.prefix != NONE) == with_prefix);
        row.put_number(listed().count() as u64);
        for Row { group, partition, prefix, since } in listed() {
            row.put_text(group);
            row.put_text(partition);
            if with_prefix {
                row.put_text(prefix);
            }
            row.put_signed(since.0);
        }
    }

    /// Adds what [`Pauses::put`] wrote, unless the row has ended.
    pub(super) fn take(
        &mut self,
        with_prefix: bool,
        take: &mut TakeRow<'_>,
    ) -> Result<(), RowError> {
        for _ in 0..if take.is_empty() { 0 } else { take.number()? } {
            let group = take.text()?;
            let partition = take.text()?;
            let prefix = if with_prefix { take.text()? } else { NONE };
            let row = Row { group, partition, prefix, since: Micros(take.signed()?) };
            self.set(&row.to_pause().0, Some(row.since));
        }
        Ok(())
    }

    fn find(&self, group: &str, partition: Option<&str>) -> Option<Row<'_>> {
        let groups = [NONE, group].map(|name| self.groups.get_key_value(name));
        let mut groups = groups.into_iter().flatten();
        let whole = groups.clone().find_map(|(group, pauses)| {
            let since = *pauses.by_partition.get(NONE)?.get(NONE)?;
            Some(Row { group, partition: NONE, prefix: NONE, since })
        });
        let (None, Some(name)) = (whole, partition.filter(|name| *name != NONE)) else {
            return whole;
        };
        let by_prefix = groups.clone().find_map(|(group, pauses)| pauses.by_prefix_of(group, name));
        by_prefix.or_else(|| {
            groups.find_map(|(group, pauses)| {
                let (partition, prefixes) = pauses.by_partition.get_key_value(name)?;
                let (prefix, since) = prefixes.last_key_value()?;
                Some(Row { group, partition, prefix, since: *since })
            })
        })
    }

    fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.groups.iter().flat_map(|(group, pauses)| {
            pauses.by_partition.iter().flat_map(move |(partition, prefixes)| {
                let row = move |(prefix, since)| Row { group, partition, prefix, since };
                prefixes.iter().map(|(prefix, since)| (prefix.as_str(), *since)).map(row)
            })
        })
    }
}

impl GroupPauses {
    /// The pauses that overlap the name or the prefix of a scope. Empty if it has neither.
    fn overlapping<'a>(&'a self, group: &'a str, scope: &Partitions) -> Vec<Row<'a>> {
        let (name, prefix) = scope.fields();
        let mut named = Vec::from_iter(name.and_then(|it| self.by_partition.get_key_value(it)));
        let mut prefixed = Vec::new();
        if let Some(prefix) = prefix {
            for (index, found) in
                [(&self.by_partition, &mut named), (&self.by_prefix, &mut prefixed)]
            {
                let from = index.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
                found.extend(from.take_while(|(it, _)| it.starts_with(prefix)));
            }
        }
        let mut found = BTreeMap::new();
        for text in name.into_iter().chain(prefix) {
            let starts = (1..=text.len()).filter_map(|end| text.get(..end));
            prefixed.extend(starts.filter_map(|start| self.by_prefix.get_key_value(start)));
            let whole = self.by_partition.get(NONE).and_then(|it| it.get(NONE));
            found.extend(whole.map(|since| ((NONE, NONE), *since)));
        }
        for (partition, times) in named {
            found.extend(times.iter().map(|(it, since)| ((&**partition, &**it), *since)));
        }
        for (prefix, times) in prefixed {
            found.extend(times.iter().map(|(it, since)| ((&**it, &**prefix), *since)));
        }
        let row = |((partition, prefix), since)| Row { group, partition, prefix, since };
        found.into_iter().map(row).collect()
    }

    /// The pause with the shortest prefix of a name. It does not look at every prefix.
    fn by_prefix_of<'a>(&'a self, group: &'a str, name: &str) -> Option<Row<'a>> {
        let (mut rest, mut found) = (name, None);
        // A prefix of `rest` that sorts before its nearest entry is a prefix of that entry too.
        while let Some((prefix, partitions)) =
            self.by_prefix.range::<str, _>((Bound::Unbounded, Bound::Included(rest))).next_back()
        {
            let mut shared = prefix.bytes().zip(rest.bytes()).take_while(|(a, b)| a == b).count();
            if shared == prefix.len() {
                let (partition, since) = partitions.last_key_value()?;
                found = Some(Row { group, partition, prefix, since: *since });
                shared -= 1;
            }
            rest = rest.split_at(rest.floor_char_boundary(shared)).0;
        }
        found
    }
}

impl Row<'_> {
    fn to_pause(self) -> (PauseScope, Micros) {
        let name = |name: &str| (name != NONE).then(|| name.to_owned());
        let mut scope = PauseScope::new(name(self.group), name(self.partition));
        scope.prefix = name(self.prefix);
        (scope, self.since)
    }
}

fn names(scope: &PauseScope) -> [&str; 3] {
    [&scope.group, &scope.partition, &scope.prefix].map(|name| name.as_deref().unwrap_or(NONE))
}

fn set_in(index: &mut Index, outer: &str, inner: &str, since: Option<Micros>) {
    let times = index.entry(outer.to_owned()).or_default();
    match since {
        Some(since) => times.insert(inner.to_owned(), since),
        None => times.remove(inner),
    };
    if times.is_empty() {
        index.remove(outer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_set_of_pauses_covers_the_names_of_its_scopes_and_is_read_back() {
        let prefixes = ["a", "a/", "a/1", "aé", "aè", "b/"].map(|it| Partitions::Prefix(it.into()));
        let keys = ["a", "b"].map(|key| Partitions::of_key(key, Some("/")).unwrap());
        let scopes = [&prefixes[..], &keys, &[Partitions::One("b".into())]].concat();
        for chosen in 0..1_usize << scopes.len() {
            let paused = || scopes.iter().enumerate().filter(|(at, _)| chosen >> at & 1 == 1);
            let mut pauses = Pauses::default();
            for scope in &scopes {
                pauses.set(&PauseScope::of(None, scope), Some(Micros(1)));
            }
            for (at, scope) in scopes.iter().enumerate() {
                let since = (chosen >> at & 1 == 1).then_some(Micros(2));
                pauses.set(&PauseScope::of(None, scope), since);
            }
            for name in ["a", "a/", "a/12", "a/2", "a0", "aé1", "aê", "b", "b/1", "b2", "c"] {
                let is_covered = paused().any(|(_, scope)| scope.covers(name));
                assert_eq!(pauses.covers("g", Some(name)), is_covered, "{name} {pauses:?}");
            }
            let mut wider = pauses.clone();
            for group in ["g", "h"] {
                wider.set(&PauseScope::new(Some(group.into()), None), Some(Micros(3)));
            }
            for scope in scopes.iter().chain([&Partitions::All]) {
                let scope = PauseScope::of(Some("g".into()), scope);
                let expected = wider.all().filter(|(it, _)| it.overlaps(&scope));
                assert!(wider.overlapping(&scope).eq(expected), "{scope:?} {wider:?}");
            }
            assert_eq!((pauses.len(), pauses.covers("g", None)), (paused().count(), false));
            let (mut row, mut read) = (Vec::new(), Pauses::default());
            pauses.put(false, &mut row);
            pauses.put(true, &mut row);
            let mut take = TakeRow(&row);
            read.take(false, &mut take).and_then(|()| read.take(true, &mut take)).unwrap();
            assert_eq!(read, pauses);
        }
    }
}
