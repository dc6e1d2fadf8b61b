//! The order in which the outcome of a transaction stores the verdicts on its pushes.
//!
//! A transaction has one part for each partition. From cluster version 16 on its unordered jobs go
//! into lines, so a repetition can have other parts than the first attempt. An outcome therefore
//! always has the parts that the former partitions of the jobs give.

use std::borrow::Cow;

use queen_cycle_core::Table;
use queen_ops::enqueue::{Home, JobTerms};
use queen_planner_ingest::push::{PushPart, PushVerdict};

/// Where an outcome has the verdict on one item.
#[derive(Clone, Copy, Debug)]
struct Slot {
    part: usize,
    item: usize,
    /// The partition in which the item was placed.
    home: Home,
}

/// The slot of each item, by its part. It is empty if every job is in its former partition.
#[derive(Debug, Default)]
pub struct FormerParts(Vec<Vec<Slot>>);

impl FormerParts {
    /// `places` has the part and the item of each push, in the order of the request.
    pub(super) fn new(parts: &[PushPart], places: &[(u32, u32)]) -> Self {
        let mut jobs = parts.iter().flat_map(|part| part.jobs.iter().flatten());
        if jobs.all(|job| job.home() == Home::Former) {
            return Self::default();
        }
        let mut slots = vec![Vec::new(); parts.len()];
        // The number of each former part, and of its items so far.
        let mut former: Table<(&str, &str), (usize, usize)> = Table::default();
        for (at, item) in places.iter().map(|(at, item)| (*at as usize, *item as usize)) {
            let Some((part, slots)) = parts.get(at).zip(slots.get_mut(at)) else {
                unreachable!("each place names a part")
            };
            let job = part.job(item);
            let name = job.map_or(&*part.partition, |job| job.former_partition(&part.partition));
            let next = former.len();
            let (number, count) = former.entry((&part.queue, name)).or_insert((next, 0));
            let home = job.map_or(Home::Former, JobTerms::home);
            slots.push(Slot { part: *number, item: *count, home });
            *count += 1;
        }
        Self(slots)
    }

    /// The verdicts on the transaction's parts, as its outcome stores them.
    pub(crate) fn store<'v>(&self, parts: &'v [Vec<PushVerdict>]) -> Cow<'v, [Vec<PushVerdict>]> {
        if self.0.is_empty() {
            return parts.into();
        }
        let mut all: Vec<_> = self.0.iter().flatten().zip(parts.iter().flatten()).collect();
        all.sort_unstable_by_key(|(slot, _)| (slot.part, slot.item));
        let stored = |(slot, verdict): &(&Slot, &PushVerdict)| {
            (*verdict).clone().moved(slot.home, Home::Former)
        };
        let parts = all.chunk_by(|(one, _), (next, _)| one.part == next.part);
        parts.map(|part| part.iter().map(stored).collect()).collect()
    }

    /// The reverse of [`FormerParts::store`]. `None` if the outcome lacks a verdict.
    pub(crate) fn load(&self, stored: Vec<Vec<PushVerdict>>) -> Option<Vec<Vec<PushVerdict>>> {
        if self.0.is_empty() {
            return Some(stored);
        }
        let own = |slot: &Slot| {
            Some(stored.get(slot.part)?.get(slot.item)?.clone().moved(Home::Former, slot.home))
        };
        self.0.iter().map(|slots| slots.iter().map(own).collect()).collect()
    }
}
