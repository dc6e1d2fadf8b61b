//! The invariants of the cursors and of the index of leases.

use std::collections::{BTreeMap, BTreeSet};

use queen_planner_ingest::consume::Start;
use queen_record::ids::{Micros, Offset};
use queen_state::State;

use super::leases::over;
use super::{CursorParts, Cursors};
use crate::consume::engine::check::{Checked, require, same};
use crate::consume::{Groups, PartKey, queue_of};

impl Cursors {
    /// `has_wait` says whether the ready list has a wait for a part.
    pub(crate) fn check(
        &self,
        state: &State,
        groups: &Groups,
        now: Micros,
        has_wait: impl Fn(PartKey) -> bool,
    ) -> Checked {
        for (key, slot) in &self.slots {
            let is_indexed = slot.parts.is_indexed(|end| has_wait((key.0, key.1, end)));
            require!(is_indexed, "the index of the spans of {key:?} is wrong");
        }
        self.check_slots(state, groups)?;
        self.check_index()?;
        self.check_stored_leases(state, groups, now)
    }

    /// E3 and E4: a cursor is loaded only while it is in use, and then continues its stored row.
    fn check_slots(&self, state: &State, groups: &Groups) -> Checked {
        let mut counts = BTreeMap::new();
        let mut in_flight = BTreeMap::new();
        for key in self.in_flight.iter().flat_map(|(_, keys)| keys) {
            *in_flight.entry(*key).or_insert(0) += 1;
        }
        let dirty: BTreeSet<_> = self.dirty.iter().collect();
        for (key, slot) in &self.slots {
            *counts.entry(key.1).or_insert(0) += 1;
            same("rows in flight", &slot.rows_in_flight, &in_flight.remove(key).unwrap_or(0))?;
            require!(!slot.is_dirty || dirty.contains(key), "{key:?} would never be written");
            let is_applied = self.is_applied(*key);
            require!(
                !slot.is_idle() || slot.parts.is_resident(),
                "{key:?} is idle, but still loaded"
            );
            let mut end = Offset(0);
            for part in slot.parts.iter() {
                require!(end <= part.wanted(), "the spans of {key:?} overlap at {end}");
                require!(part.wanted() <= part.end, "a span of {key:?} has passed its end");
                end = part.end;
            }
            if is_applied && slot.parts.head.is_written() {
                let outline = |parts: &CursorParts| -> Vec<_> {
                    parts.iter().map(|part| part.wanted()..part.end).collect()
                };
                let name = &groups.get(key.1).name;
                let read = |row| self.read(state, (*key, name), Start::Stored, row, |_| false);
                if let Some(stored) = state.partition(key.0).and_then(read) {
                    same("the spans of a cursor", &outline(&slot.parts), &outline(&stored))?;
                }
            }
        }
        require!(in_flight.is_empty(), "rows are in flight without a cursor: {in_flight:?}");
        let kept = self.counts.iter().filter(|(_, count)| **count > 0);
        same("the loaded cursors", &kept.map(|(group, count)| (group, *count)).collect(), &counts)
    }

    /// The index has exactly the leases of the loaded parts.
    fn check_index(&self) -> Checked {
        let (mut by_id, mut due, mut holders) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (key, slot) in &self.slots {
            for part in slot.parts.iter() {
                let Some(lease) = part.lease else { continue };
                by_id.insert((lease.worker, (key.0, key.1, part.end)));
                due.insert((over(lease.expires), (key.0, key.1, part.end)));
                holders.insert((key.1, lease.worker));
            }
        }
        let leases = &self.leases;
        let kept = leases.by_id.iter().flat_map(|(id, keys)| keys.iter().map(|key| (*id, *key)));
        let mut kept: Vec<_> = kept.collect();
        kept.sort_unstable();
        same("the leases by ID", &kept, &by_id.into_iter().collect())?;
        same("the deadlines of leases", &leases.due, &due)?;
        let kept = leases.holders.iter().flat_map(|(it, count)| std::iter::repeat_n(it, *count));
        let rebuilt = holders.into_iter().map(|(group, _)| group);
        same("the holders of each group", &kept.collect::<Vec<_>>(), &rebuilt.collect())
    }

    /// A live lease is loaded, or else it would never expire.
    fn check_stored_leases(&self, state: &State, groups: &Groups, now: Micros) -> Checked {
        for (id, number) in state.leased_cursors() {
            let Some(queue) = queue_of(state, id) else { continue };
            let Some(group) = queue.groups().find(|group| group.number == number) else { continue };
            let is_live = state.cursors_of(id, number).any(|it| it.live_lease(now).is_some());
            let known = groups.find(queue.tenant, &queue.name, &group.name);
            let is_loaded =
                known.is_some_and(|it| self.of((id, it)).is_some() || self.is_deleted((id, it)));
            require!(!is_live || is_loaded, "the lease of {} on {id:?} is not loaded", group.name);
        }
        Ok(())
    }
}
