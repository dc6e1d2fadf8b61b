//! Partitions by number. Numbers are never reused, so under churn few of a range survive, and the table pays only for those.

use queen_record::ids::PartitionId;

use crate::partition::Partition;

const CHUNK: usize = 128;
/// Chunks in a page.
const PAGE: usize = 256;
const ABSENT: u8 = u8::MAX;

/// The partitions of 128 consecutive numbers.
struct Chunk {
    /// For each number, its place in `rows`, or `ABSENT`.
    places: [u8; CHUNK],
    rows: Vec<Partition>,
}

type Page = [Option<Box<Chunk>>; PAGE];

#[derive(Default)]
pub(crate) struct PartitionTable {
    pages: Vec<Option<Box<Page>>>,
    live: u64,
}

impl Chunk {
    fn get(&self, at: usize) -> Option<&Partition> {
        self.rows.get(usize::from(*self.places.get(at)?))
    }

    fn remove(&mut self, at: usize) -> Option<Partition> {
        let place = std::mem::replace(self.places.get_mut(at)?, ABSENT);
        let row = (place != ABSENT).then(|| self.rows.swap_remove(place.into()))?;
        let last = self.rows.len();
        if let Some(moved) = self.places.iter_mut().find(|it| usize::from(**it) == last) {
            *moved = place;
        }
        if last <= self.rows.capacity() / 2 {
            self.rows.shrink_to_fit();
        }
        Some(row)
    }
}

impl PartitionTable {
    pub(crate) fn insert(&mut self, id: PartitionId, row: Partition) {
        let (page, chunk, at) = place(id);
        if self.pages.len() <= page {
            self.pages.resize_with(page + 1, || None);
        }
        let Some(page) = self.pages.get_mut(page) else { return };
        let page = page.get_or_insert_with(|| Box::new([const { None }; PAGE]));
        let Some(chunk) = page.get_mut(chunk) else { return };
        let chunk = chunk
            .get_or_insert_with(|| Box::new(Chunk { places: [ABSENT; CHUNK], rows: Vec::new() }));
        let Some(place) = chunk.places.get_mut(at) else { return };
        assert!(*place == ABSENT, "partition {id} is created twice");
        let len = chunk.rows.len();
        *place = u8::try_from(len).unwrap_or(ABSENT);
        if len == chunk.rows.capacity() {
            // Numbers arrive in order. A chunk that has no hole so far is likely to fill.
            let more = if len > 2 && len == at { CHUNK } else { len.max(1) };
            chunk.rows.reserve_exact(more.min(CHUNK - len));
        }
        chunk.rows.push(row);
        self.live += 1;
    }

    pub(crate) fn remove(&mut self, id: PartitionId) -> Option<Partition> {
        let (page, chunk, at) = place(id);
        let page_slot = self.pages.get_mut(page)?;
        let page = page_slot.as_mut()?;
        let chunk_slot = page.get_mut(chunk)?;
        let chunk = chunk_slot.as_mut()?;
        let row = chunk.remove(at)?;
        self.live -= 1;
        if chunk.rows.is_empty() {
            *chunk_slot = None;
            if page.iter().all(Option::is_none) {
                *page_slot = None;
            }
        }
        Some(row)
    }

    pub(crate) fn get(&self, id: PartitionId) -> Option<&Partition> {
        let (page, chunk, at) = place(id);
        self.pages.get(page)?.as_ref()?.get(chunk)?.as_ref()?.get(at)
    }

    pub(crate) fn get_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        let (page, chunk, at) = place(id);
        let chunk = self.pages.get_mut(page)?.as_mut()?.get_mut(chunk)?.as_mut()?;
        chunk.rows.get_mut(usize::from(*chunk.places.get(at)?))
    }

    pub(crate) fn len(&self) -> u64 {
        self.live
    }

    pub(crate) fn iter_from(
        &self,
        from: PartitionId,
    ) -> impl Iterator<Item = (PartitionId, &Partition)> {
        let from = usize::try_from(from.0).unwrap_or(usize::MAX);
        let pages = self.pages.iter().enumerate().skip(from / (PAGE * CHUNK));
        let pages = pages.filter_map(|(number, page)| Some((number * PAGE, page.as_deref()?)));
        let chunks = pages.flat_map(move |(first, page)| {
            let chunks = page.iter().enumerate().skip((from / CHUNK).saturating_sub(first));
            chunks.filter_map(move |(number, chunk)| {
                Some(((first + number) * CHUNK, chunk.as_deref()?))
            })
        });
        chunks.flat_map(move |(first, chunk)| {
            (from.saturating_sub(first)..CHUNK)
                .filter_map(move |at| Some((PartitionId((first + at) as u64), chunk.get(at)?)))
        })
    }
}

/// The page, the chunk in it, and the number in that.
fn place(id: PartitionId) -> (usize, usize, usize) {
    let id = usize::try_from(id.0).unwrap_or(usize::MAX);
    (id / (PAGE * CHUNK), id / CHUNK % PAGE, id % CHUNK)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use queen_record::ids::{Micros, Uuid};

    use super::*;
    use crate::partition::QueueNumber;

    pub(crate) fn row(name: &str) -> Partition {
        Partition {
            queue: QueueNumber(std::num::NonZeroU32::MIN),
            name: name.into(),
            uuid: Uuid([0; 16]),
            last_offset: -1,
            created: Micros(0),
            last_created: Micros(0),
            retained_bytes: 0,
            traits_and_kind: 0,
            marks: None,
            cursor: None,
            other_cursors: Box::default(),
        }
    }

    #[test]
    fn a_survivor_in_a_hundred_takes_less_than_half_a_kilobyte() {
        let mut table = PartitionTable::default();
        (0..100_000).for_each(|id| table.insert(PartitionId(id), row("order")));
        (0..100_000).filter(|id| id % 100 != 0).for_each(|id| drop(table.remove(PartitionId(id))));
        let chunks = table.pages.iter().flatten().flat_map(|page| page.iter().flatten());
        let bytes: usize =
            chunks.map(|it| size_of::<Chunk>() + it.rows.capacity() * size_of::<Partition>()).sum();
        assert!(bytes + table.pages.len() * size_of::<Page>() < 1000 * 500, "{bytes}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(50) })]

        #[test]
        fn it_agrees_with_a_set(toggled in prop::collection::vec((0..3_u64, 0..300_u64), 0..2000), from in 0..70_000_u64) {
            let (mut table, mut ids) = (PartitionTable::default(), BTreeSet::new());
            for id in toggled.into_iter().map(|(page, at)| page * 32_700 + at) {
                if ids.insert(id) {
                    table.insert(PartitionId(id), row(&id.to_string()));
                } else {
                    ids.remove(&id);
                    prop_assert_eq!(table.remove(PartitionId(id)).unwrap().name, id.to_string());
                    prop_assert!(table.remove(PartitionId(id)).is_none());
                }
            }
            for from in [0, from % 300, from] {
                let found: Vec<_> = table.iter_from(PartitionId(from)).map(|(id, row)| (id.0, row.name.to_string())).collect();
                prop_assert_eq!(found, ids.range(from..).map(|id| (*id, id.to_string())).collect::<Vec<_>>());
            }
            for id in ids {
                table.remove(PartitionId(id));
            }
            prop_assert!(table.len() == 0 && table.pages.iter().all(Option::is_none));
        }
    }
}
