//! Which sealed files of a log hold a partition, so that a read opens no other file.
//!
//! A *span* stands for the records of one partition in one file. A partition's spans ascend by offset and by file. They are stored
//! as differences, one or two bytes each, and are rebuilt from the side files at startup.
//!
//! Neighboring partitions share a chunk, because an entry of the map costs as much as dozens of
//! spans.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use queen_record::ids::{Offset, PartitionId};
use queen_record::le::{Reader, put_varint};

/// A chunk takes no further span once it has this many bytes.
const CHUNK_BYTES: usize = 56;
/// The low bits of a span's first number hold its count of offsets, less one. This value says that the rest follows.
const COUNT_FOLLOWS: u64 = 3;
const COUNT_BITS: u32 = 2;
/// This first number says that the difference of the partitions, the end and the file follow.
const IN_FULL: u64 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    /// The end of the partition's last record in the file.
    pub(crate) end: Offset,
    /// The file's number.
    pub(crate) file: u64,
}

type Key = (PartitionId, Offset);

/// A span with its partition.
#[derive(Clone, Copy)]
struct Item {
    partition: PartitionId,
    span: Span,
}

impl Item {
    fn key(self) -> Key {
        (self.partition, self.span.end)
    }

    /// Whether its key is at most `key`. This is faster than a comparison of the tuples.
    fn is_at_most(self, (partition, end): Key) -> bool {
        let wide = |high: u64, low: u64| u128::from(high) << 64 | u128::from(low);
        wide(self.partition.0, self.span.end.0) <= wide(partition.0, end.0)
    }

    /// Encodes `next`, whose key is not below this one's.
    fn encode_next(self, next: Self, out: &mut Vec<u8>) {
        let (last, span) = (self.span, next.span);
        if next.partition == self.partition && span.end > last.end && span.file > last.file {
            let count = span.end.0 - last.end.0 - 1;
            put_varint(out, (span.file - last.file) << COUNT_BITS | count.min(COUNT_FOLLOWS));
            if count >= COUNT_FOLLOWS {
                put_varint(out, count - COUNT_FOLLOWS);
            }
        } else {
            for number in [IN_FULL, next.partition.0 - self.partition.0, span.end.0, span.file] {
                put_varint(out, number);
            }
        }
    }

    #[expect(clippy::inline_always, reason = "a call for each span doubles the time of a search")]
    #[inline(always)]
    fn decode_next(self, reader: &mut Reader<'_>) -> Option<Self> {
        let head = reader.varint()?;
        if head == IN_FULL {
            let partition = PartitionId(self.partition.0 + reader.varint()?);
            let span = Span { end: Offset(reader.varint()?), file: reader.varint()? };
            return Some(Self { partition, span });
        }
        let count = head & COUNT_FOLLOWS;
        let more = if count == COUNT_FOLLOWS { reader.varint()? } else { 0 };
        let end = Offset(self.span.end.0 + 1 + count + more);
        Some(Self { span: Span { end, file: self.span.file + (head >> COUNT_BITS) }, ..self })
    }
}

/// Consecutive spans, of one partition or of several. Its key is that of the first.
struct Chunk {
    first_file: u64,
    rest: Box<[u8]>,
}

impl Chunk {
    fn first(&self, (partition, end): Key) -> Item {
        Item { partition, span: Span { end, file: self.first_file } }
    }

    fn items(&self, key: Key) -> Items<'_> {
        Items { next: Some(self.first(key)), reader: Reader::new(&self.rest) }
    }

    /// Inserts an item whose key is not below the chunk's.
    fn insert(&mut self, key: Key, item: Item) -> Insertion {
        let mut reader = Reader::new(&self.rest);
        let mut last = self.first(key);
        let (at, next) = loop {
            let at = self.rest.len() - reader.rest().len();
            match last.decode_next(&mut reader) {
                Some(next) if next.is_at_most(item.key()) => last = next,
                next => break (at, next),
            }
        };
        if last.key() == item.key() {
            return Insertion::Exists;
        }
        if self.rest.len() >= CHUNK_BYTES {
            return if next.is_some() { Insertion::FullAround } else { Insertion::FullBefore };
        }
        let mut rest = Vec::with_capacity(2 * CHUNK_BYTES);
        rest.extend_from_slice(self.rest.split_at(at).0);
        last.encode_next(item, &mut rest);
        if let Some(next) = next {
            item.encode_next(next, &mut rest);
            rest.extend_from_slice(reader.rest());
        }
        self.rest = rest.as_slice().into();
        Insertion::Done
    }
}

/// The items of a chunk, ascending.
struct Items<'a> {
    next: Option<Item>,
    reader: Reader<'a>,
}

impl Items<'_> {
    /// Skips the items up to `key`. Reads spend their time here, and this loop is faster than
    /// `find`.
    fn first_above(&mut self, key: Key) -> Option<Item> {
        let mut item = self.next.take()?;
        let mut reader = self.reader;
        while item.is_at_most(key) {
            item = item.decode_next(&mut reader)?;
        }
        self.reader = reader;
        Some(*self.next.insert(item))
    }
}

impl Iterator for Items<'_> {
    type Item = Item;

    fn next(&mut self) -> Option<Item> {
        let item = self.next?;
        self.next = item.decode_next(&mut self.reader);
        Some(item)
    }
}

/// The result of [`Chunk::insert`].
enum Insertion {
    Done,
    /// The chunk has an item with that key.
    Exists,
    /// The chunk is full, and the item belongs behind it.
    FullBefore,
    /// The chunk is full, and the item belongs inside it.
    FullAround,
}

#[derive(Default)]
pub(crate) struct Locator(BTreeMap<Key, Chunk>);

impl Locator {
    /// Adds a span, usually the newest of its partition.
    pub(crate) fn add(&mut self, partition: PartitionId, span: Span) {
        let item = Item { partition, span };
        let Some((&key, chunk)) = self.0.range_mut(..=item.key()).next_back() else {
            return self.insert_all(&[item]);
        };
        match chunk.insert(key, item) {
            Insertion::Done => {}
            Insertion::Exists => self.replace(partition, &(span.end..=span.end), Some(span)),
            Insertion::FullBefore => self.insert_all(&[item]),
            Insertion::FullAround => {
                let mut items: Vec<Item> = chunk.items(key).collect();
                items.insert(items.partition_point(|it| it.key() < item.key()), item);
                // A partition grows only at its end, so a chunk that ends inside one stays as it
                // is.
                let starts = items.iter().zip(items.iter().skip(1)).zip(1_usize..);
                let starts = starts.filter(|((a, b), _)| a.partition != b.partition);
                let middle = items.len() / 2;
                let at = starts.map(|(_, at)| at).min_by_key(|at| at.abs_diff(middle));
                let (low, high) = items.split_at(at.unwrap_or(middle));
                self.insert_all(low);
                self.insert_all(high);
            }
        }
    }

    /// Replaces the spans that end in `ends` by `new`, which does not end above them.
    pub(crate) fn replace(
        &mut self,
        partition: PartitionId,
        ends: &RangeInclusive<Offset>,
        new: Option<Span>,
    ) {
        let low = new.map_or(*ends.start(), |new| new.end.min(*ends.start()));
        let keys = self.chunk_at((partition, low))..=(partition, *ends.end());
        let stays = |item: &Item| item.partition != partition || !ends.contains(&item.span.end);
        let mut items = Vec::with_capacity(CHUNK_BYTES);
        for (key, chunk) in self.0.extract_if(keys, |_, _| true) {
            items.extend(chunk.items(key).filter(stays));
        }
        if let Some(new) = new.map(|span| Item { partition, span }) {
            items.insert(items.partition_point(|item| item.key() < new.key()), new);
        }
        self.insert_all(&items);
    }

    /// Removes the spans of these files. It visits every span.
    pub(crate) fn forget_files(&mut self, files: &RangeInclusive<u64>) {
        let is_gone = |item: &Item| files.contains(&item.span.file);
        let changed = self.0.extract_if(.., |key, chunk| chunk.items(*key).any(|it| is_gone(&it)));
        for (key, chunk) in changed.collect::<Vec<_>>() {
            let items: Vec<Item> = chunk.items(key).filter(|it| !is_gone(it)).collect();
            self.insert_all(&items);
        }
    }

    /// Stores ascending items in new chunks.
    fn insert_all(&mut self, items: &[Item]) {
        let mut items = items.iter().copied();
        let mut rest = Vec::with_capacity(2 * CHUNK_BYTES);
        while let Some(first) = items.next() {
            let mut last = first;
            rest.clear();
            while rest.len() < CHUNK_BYTES
                && let Some(next) = items.next()
            {
                last.encode_next(next, &mut rest);
                last = next;
            }
            let chunk = Chunk { first_file: first.span.file, rest: rest.as_slice().into() };
            self.0.insert(first.key(), chunk);
        }
    }

    /// The key of the last chunk that begins at or below `key`, or else `key`.
    fn chunk_at(&self, key: Key) -> Key {
        self.0.range(..=key).next_back().map_or(key, |(key, _)| *key)
    }

    /// The partitions that have a span in `file`, each with its end.
    pub(crate) fn ends_in(&self, file: u64) -> Vec<(PartitionId, Offset)> {
        let items = self.0.iter().flat_map(|(key, chunk)| chunk.items(*key));
        items.filter(|item| item.span.file == file).map(Item::key).collect()
    }

    /// The spans that end after `from`, ascending.
    pub(crate) fn after(&self, partition: PartitionId, from: Offset) -> impl Iterator<Item = Span> {
        let mut key = (partition, from);
        let mut items = self.0.range(..=key).next_back().map(|(key, chunk)| chunk.items(*key));
        // Most callers take one span, which the first chunk usually has.
        let mut later = None;
        std::iter::from_fn(move || {
            loop {
                if let Some(item) = items.as_mut().and_then(|items| items.first_above(key)) {
                    key = item.key();
                    return (item.partition == partition).then_some(item.span);
                }
                let above = (Bound::Excluded(key), Bound::Unbounded);
                let (key, chunk) = later.get_or_insert_with(|| self.0.range(above)).next()?;
                items = Some(chunk.items(*key));
            }
        })
    }

    /// The spans that may have records below `end`, descending.
    pub(crate) fn before(&self, partition: PartitionId, end: Offset) -> impl Iterator<Item = Span> {
        let top = self.after(partition, Offset(end.0.saturating_sub(1))).next();
        let top = (partition, top.map_or(end, |span| span.end));
        let mut chunks = Some(self.0.range(..=top));
        let mut spans = Vec::new();
        std::iter::from_fn(move || {
            while spans.is_empty() {
                let (key, chunk) = chunks.as_mut()?.next_back()?;
                if key.0 < partition {
                    chunks = None;
                }
                spans.reserve(chunk.rest.len() + 1);
                for item in chunk.items(*key).take_while(|item| item.is_at_most(top)) {
                    if item.partition == partition {
                        spans.push(item.span);
                    }
                }
            }
            spans.pop()
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn partitions_with_one_span_share_chunks() {
        let mut locator = Locator::default();
        for file in 1..=4 {
            for partition in (file..10_000).step_by(4) {
                locator.add(PartitionId(partition), Span { end: Offset(1), file });
            }
        }
        assert!(locator.0.len() < 10_000 / 6, "{} chunks", locator.0.len());
    }

    #[test]
    fn partitions_with_many_spans_fill_their_chunks() {
        let mut locator = Locator::default();
        for file in 1..=500 {
            for partition in 0..20 {
                locator.add(PartitionId(partition), Span { end: Offset(file), file });
            }
        }
        assert!(locator.0.len() <= 10_000 / 50, "{} chunks", locator.0.len());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(72), cases: 128, ..ProptestConfig::default() })]

        #[test]
        fn spans_are_found_as_in_a_list(
            partitions in prop::sample::select(vec![2, 7, 60_u64]),
            steps in prop::collection::vec((0..60_u64, 1..300_u64, 0..70_u64), 1..300),
            merges in prop::collection::vec((0..60_u64, 0..300_usize, 0..40_usize, any::<bool>()), 0..40),
        ) {
            let (mut locator, mut lists) = (Locator::default(), vec![Vec::<Span>::new(); 60]);
            for (id, count, files) in steps {
                let id = id % partitions;
                let list = &mut lists[usize::try_from(id).unwrap()];
                let last = list.last().copied().unwrap_or(Span { end: Offset(0), file: 0 });
                list.push(Span { end: Offset(last.end.0 + count), file: last.file + files });
                // A second span with the same end replaces the first.
                if count % 8 == 0 {
                    locator.add(PartitionId(id), Span { file: 1, ..*list.last().unwrap() });
                }
                locator.add(PartitionId(id), *list.last().unwrap());
            }
            for (id, at, count, is_kept) in merges {
                let id = id % partitions;
                let list = &mut lists[usize::try_from(id).unwrap()];
                let at = at % list.len().max(1);
                let count = 1 + count % (list.len() - at).max(1);
                let (Some(&first), Some(&last)) = (list.get(at), list.get(at + count - 1)) else { continue };
                let new = is_kept.then_some(Span { file: first.file, ..last });
                locator.replace(PartitionId(id), &(first.end..=last.end), new);
                list.splice(at..at + count, new);
            }
            locator.forget_files(&(900..=1200));
            for (id, mut list) in (0..).map(PartitionId).zip(lists) {
                list.retain(|span| !(900..=1200).contains(&span.file));
                for (at, span) in list.iter().enumerate() {
                    prop_assert_eq!(&locator.after(id, span.end).collect::<Vec<_>>(), &list[at + 1..]);
                    let mut before = locator.before(id, span.end).collect::<Vec<_>>();
                    before.reverse();
                    prop_assert_eq!(&before, &list[..=at]);
                }
                prop_assert_eq!(locator.after(id, Offset(0)).collect::<Vec<_>>(), list);
            }
        }
    }
}
