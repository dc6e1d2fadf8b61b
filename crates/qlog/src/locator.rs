//! Which sealed files of a log hold a partition, so that a read opens no other file.
//!
//! A *span* stands for the records of one partition in one file. A partition's spans ascend by offset and by file. They are stored
//! as differences, one or two bytes each, and are rebuilt from the side files at startup.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use queen_record::ids::{Offset, PartitionId};
use queen_record::le::{Reader, put_varint};

/// A chunk takes no further span once it has this many bytes.
const CHUNK_BYTES: usize = 56;
/// The low bits of a span's first number hold its count of offsets, less one. This value says that the rest follows.
const COUNT_FOLLOWS: u64 = 3;
const COUNT_BITS: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    /// The end of the partition's last record in the file.
    pub(crate) end: Offset,
    /// The file's number.
    pub(crate) file: u64,
}

/// Consecutive spans of a partition. Its key has the end of the first.
struct Chunk {
    first_file: u64,
    rest: Box<[u8]>,
}

impl Chunk {
    fn spans(&self, first_end: Offset) -> impl Iterator<Item = Span> {
        let mut reader = Reader::new(&self.rest);
        std::iter::successors(Some(Span { end: first_end, file: self.first_file }), move |last| {
            let head = reader.varint()?;
            let count = head & COUNT_FOLLOWS;
            let more = if count == COUNT_FOLLOWS { reader.varint()? } else { 0 };
            let end = Offset(last.end.0 + 1 + count + more);
            Some(Span { end, file: last.file + (head >> COUNT_BITS) })
        })
    }
}

/// Encodes `span` after `last`, unless the chunk is full or `span` does not follow it.
fn append(rest: &mut Vec<u8>, last: Span, span: Span) -> bool {
    let follows = rest.len() < CHUNK_BYTES && span.end > last.end && span.file >= last.file;
    if follows {
        let count = span.end.0 - last.end.0 - 1;
        put_varint(rest, (span.file - last.file) << COUNT_BITS | count.min(COUNT_FOLLOWS));
        if count >= COUNT_FOLLOWS {
            put_varint(rest, count - COUNT_FOLLOWS);
        }
    }
    follows
}

#[derive(Default)]
pub(crate) struct Locator(BTreeMap<(PartitionId, Offset), Chunk>);

impl Locator {
    /// Adds a span, usually the newest of its partition.
    pub(crate) fn add(&mut self, partition: PartitionId, span: Span) {
        let before = self.0.range_mut(..=(partition, span.end)).next_back();
        if let Some((key, chunk)) = before.filter(|(key, _)| key.0 == partition)
            && let Some(last) = chunk.spans(key.1).last()
        {
            if last.end >= span.end {
                return self.replace(partition, &(span.end..=span.end), Some(span));
            }
            let mut rest = std::mem::take(&mut chunk.rest).into_vec();
            rest.reserve_exact(2);
            let is_added = append(&mut rest, last, span);
            chunk.rest = rest.into();
            if is_added {
                return;
            }
        }
        self.0.insert((partition, span.end), Chunk { first_file: span.file, rest: Box::default() });
    }

    /// Replaces the spans that end in `ends` by `new`, which does not end above them.
    pub(crate) fn replace(
        &mut self,
        partition: PartitionId,
        ends: &RangeInclusive<Offset>,
        new: Option<Span>,
    ) {
        let low = new.map_or(*ends.start(), |new| new.end.min(*ends.start()));
        let keys = (partition, self.chunk_at(partition, low))..=(partition, *ends.end());
        let mut spans = Vec::new();
        for (key, chunk) in self.0.extract_if(keys, |_, _| true) {
            spans.extend(chunk.spans(key.1).filter(|span| !ends.contains(&span.end)));
        }
        if let Some(new) = new {
            spans.insert(spans.partition_point(|span| span.end < new.end), new);
        }
        self.insert_all(partition, &spans);
    }

    /// Removes the spans of these files. It visits every span.
    pub(crate) fn forget_files(&mut self, files: &RangeInclusive<u64>) {
        let is_gone = |span: &Span| files.contains(&span.file);
        let changed = self.0.extract_if(.., |key, chunk| chunk.spans(key.1).any(|it| is_gone(&it)));
        for (key, chunk) in changed.collect::<Vec<_>>() {
            let spans: Vec<Span> = chunk.spans(key.1).filter(|it| !is_gone(it)).collect();
            self.insert_all(key.0, &spans);
        }
    }

    fn insert_all(&mut self, partition: PartitionId, mut spans: &[Span]) {
        while let Some((first, others)) = spans.split_first() {
            let mut rest = Vec::with_capacity(2 * others.len().min(CHUNK_BYTES));
            let pairs = spans.iter().zip(others);
            let count = pairs.take_while(|(last, span)| append(&mut rest, **last, **span)).count();
            self.0.insert(
                (partition, first.end),
                Chunk { first_file: first.file, rest: rest.into() },
            );
            spans = others.split_at(count).1;
        }
    }

    /// The key of the last chunk that begins at or below `offset`, or else `offset`.
    fn chunk_at(&self, partition: PartitionId, offset: Offset) -> Offset {
        let key = self.0.range(..=(partition, offset)).next_back().map(|(key, _)| *key);
        key.filter(|key| key.0 == partition).map_or(offset, |key| key.1)
    }

    /// The partitions that have a span in `file`, each with its end.
    pub(crate) fn ends_in(&self, file: u64) -> Vec<(PartitionId, Offset)> {
        let spans = self.0.iter().flat_map(|(key, chunk)| chunk.spans(key.1).map(|it| (key.0, it)));
        spans.filter(|(_, span)| span.file == file).map(|(id, span)| (id, span.end)).collect()
    }

    /// The spans that end after `from`, ascending.
    pub(crate) fn after(&self, partition: PartitionId, from: Offset) -> impl Iterator<Item = Span> {
        let first = Bound::Included((partition, self.chunk_at(partition, from)));
        let chunks =
            self.0.range((first, Bound::Unbounded)).take_while(move |it| it.0.0 == partition);
        chunks.flat_map(|(key, chunk)| chunk.spans(key.1)).filter(move |span| span.end > from)
    }

    /// The spans that may have records below `end`, descending.
    pub(crate) fn before(&self, partition: PartitionId, end: Offset) -> impl Iterator<Item = Span> {
        let top = self.after(partition, Offset(end.0.saturating_sub(1))).next();
        let top = top.map_or(end, |span| span.end);
        let chunks = self.0.range((partition, Offset(0))..=(partition, top)).rev();
        let spans = chunks
            .flat_map(|(key, chunk)| chunk.spans(key.1).collect::<Vec<_>>().into_iter().rev());
        spans.filter(move |span| span.end <= top)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(72), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn spans_are_found_as_in_a_list(
            steps in prop::collection::vec((0..2_u64, 1..300_u64, 1..70_u64), 1..300),
            merges in prop::collection::vec((0..2_u64, 0..300_usize, 1..40_usize, any::<bool>()), 0..20),
        ) {
            let (mut locator, mut lists) = (Locator::default(), [Vec::<Span>::new(), Vec::new()]);
            for (id, count, files) in steps {
                let list = &mut lists[usize::try_from(id).unwrap()];
                let last = list.last().copied().unwrap_or(Span { end: Offset(0), file: 0 });
                list.push(Span { end: Offset(last.end.0 + count), file: last.file + files });
                locator.add(PartitionId(id), *list.last().unwrap());
            }
            for (id, at, count, is_kept) in merges {
                let list = &mut lists[usize::try_from(id).unwrap()];
                let Some(&[first, .., last]) = list.get(at..at + count) else { continue };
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
