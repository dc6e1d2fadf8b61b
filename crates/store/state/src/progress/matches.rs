//! Which messages of a partition have been evaluated for a filtered group, and which of them match.
//!
//! Both are compressed bitmaps, in blocks of 65,536 offsets. A block has a row in the `cursors` table under
//! `partition u64 | group u32 | its first offset u64 | 6`: the length of the evaluated runs in bytes, those runs, and then the
//! runs of matches, both as in `gaps.rs`.
//!
//! The matches are exactly what the group receives: no gap and no replay for another group is one, and a replay for this group is.
//! A superseded copy is a match of a conflating group only if it was one before it was marked.

use std::num::NonZeroU32;
use std::ops::Range;

use queen_model::Evaluated;
use queen_record::ids::{Offset, PartitionId};
use roaring::RoaringBitmap;

use super::GroupProgress;
use crate::cursor::GroupNumber;
use crate::cut::{Changes, RowKey};
use crate::gaps::{BLOCK, absolute, block_of, put_runs, take_runs, within};
use crate::rows::{self, PutRow, RowError, TakeRow, VERSION};
use crate::{Group, Partition, Removals};

const KEY_SUFFIX: u8 = 6;
const END: Offset = Offset(u64::MAX);

pub(crate) type BlockKey = (PartitionId, GroupNumber, Offset);

#[derive(Debug, Default)]
pub(crate) struct Block {
    pub(crate) evaluated: RoaringBitmap,
    pub(crate) matches: RoaringBitmap,
}

#[expect(clippy::big_endian_bytes, reason = "keys must sort as their numbers do")]
pub(crate) fn key((id, group, first): BlockKey) -> Vec<u8> {
    let rest = [&group.0.get().to_be_bytes()[..], &first.0.to_be_bytes(), &[KEY_SUFFIX]];
    rows::key_partition(id, &rest.concat())
}

/// Whether a key of the `cursors` table belongs to a block.
pub(crate) fn is_key(key: &[u8]) -> bool {
    key.get(20..) == Some(&[KEY_SUFFIX]) && key.get(8..12) != Some(&[0; 4])
}

pub(crate) fn row(block: &Block) -> Vec<u8> {
    let (mut row, mut evaluated) = (vec![VERSION], Vec::new());
    put_runs(&block.evaluated, &mut evaluated);
    row.put_number(evaluated.len() as u64);
    row.extend(evaluated);
    put_runs(&block.matches, &mut row);
    row
}

pub(crate) fn from_row(key: &[u8], row: &[u8]) -> Result<(BlockKey, Block), RowError> {
    let (id, first) = crate::addressed::split_key(key)?;
    let group = NonZeroU32::new(rows::split_u32(rows::split_partition(key)?.1)?.0);
    let group = group.ok_or_else(|| RowError("a row of matches has no group".to_owned()))?;
    let mut take = TakeRow::versioned(row)?;
    let len = take.narrow("a length")?;
    let evaluated = take_runs(TakeRow(take.bytes(len)?))?;
    Ok(((id, GroupNumber(group), first), Block { evaluated, matches: take_runs(take)? }))
}

/// What a filtered group receives of one partition.
#[derive(Clone, Copy)]
pub struct Selection<'s> {
    progress: &'s GroupProgress,
    id: PartitionId,
    group: GroupNumber,
}

impl<'s> Selection<'s> {
    fn blocks(
        self,
        offsets: &Range<Offset>,
    ) -> impl DoubleEndedIterator<Item = (Offset, &'s Block)> + use<'s> {
        let (key, first) = (|block| (self.id, self.group, block), block_of(offsets.start));
        let blocks = self.progress.matches.range(key(first)..key(offsets.end.max(first)));
        blocks.map(|((.., first), block)| (*first, block))
    }

    /// The matches in a range, ascending.
    pub fn matches(self, offsets: Range<Offset>) -> impl DoubleEndedIterator<Item = Offset> {
        self.blocks(&offsets).flat_map(move |(first, block)| {
            let found = block.matches.range(within(first, &offsets));
            found.map(move |at| Offset(first.0 + u64::from(at)))
        })
    }

    /// The number of matches in a range.
    pub fn count(self, offsets: Range<Offset>) -> u64 {
        let blocks = self.blocks(&offsets);
        blocks.map(|(first, block)| block.matches.range_cardinality(within(first, &offsets))).sum()
    }

    /// Whether a message matches; `None` if it has not been evaluated.
    pub fn result(self, offset: Offset) -> Option<bool> {
        let first = block_of(offset);
        let block = self.progress.matches.get(&(self.id, self.group, first))?;
        let at = within(first, &(offset..offset)).start;
        block.evaluated.contains(at).then(|| block.matches.contains(at))
    }

    fn evaluated(self, offsets: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        self.blocks(&offsets).flat_map(move |(first, block)| {
            let mut runs = block.evaluated.range(within(first, &offsets));
            std::iter::from_fn(move || Some(absolute(first, &runs.next_range()?)))
        })
    }

    /// The first run of a range that has not been evaluated. If there is none, it is empty and starts at the range's end.
    pub fn unevaluated(self, offsets: Range<Offset>) -> Range<Offset> {
        let Range { mut start, end } = offsets;
        for run in self.evaluated(offsets) {
            if run.start > start {
                return start..run.start;
            }
            start = run.end;
        }
        start..end.max(start)
    }

    /// The first offset from `from` on that matches or has not been evaluated.
    pub fn next(self, from: Offset) -> Offset {
        self.unevaluated(from..self.matches(from..END).next().unwrap_or(END)).start
    }

    /// Up to `max` matches from the start of a range, as far as every message before them has been evaluated.
    pub fn batch(self, offsets: Range<Offset>, max: u32) -> Vec<Offset> {
        let start = offsets.start;
        let mut batch: Vec<Offset> = self.matches(offsets).take(max as usize).collect();
        let known = self.unevaluated(start..batch.last().copied().unwrap_or(start)).start;
        batch.truncate(batch.partition_point(|offset| *offset <= known));
        batch
    }
}

impl GroupProgress {
    /// `None` if the group has no filter.
    pub(crate) fn selection(&self, id: PartitionId, group: &Group) -> Option<Selection<'_>> {
        group.filter().map(|_| Selection { progress: self, id, group: group.number })
    }

    /// `known` is the filtered group of the result, and `row` its partition.
    pub(crate) fn add_evaluated(
        &mut self,
        changes: &mut Changes,
        result: &Evaluated,
        row: &Partition,
        known: &Group,
        removals: &Removals,
    ) {
        let (id, group, conflates) = (result.id, known.number, known.conflates_in(row));
        let all =
            result.offsets.start.max(row.log_start())..result.offsets.end.min(row.next_offset());
        if all.is_empty() {
            return;
        }
        for first in (block_of(all.start).0..all.end.0).step_by(BLOCK as usize).map(Offset) {
            let offsets = all.start.max(first)..all.end.min(Offset(first.0 + u64::from(BLOCK)));
            let clip = |run: &Range<Offset>| {
                within(first, &(run.start.max(offsets.start)..run.end.min(offsets.end)))
            };
            changes.touch(&RowKey::Matches((id, group, first)), self);
            let mut block = self.matches.remove(&(id, group, first)).unwrap_or_default();
            block.evaluated.insert_range(clip(&offsets));
            block.evaluated.optimize();
            let copies = self.superseded.range((id, offsets.start)..(id, offsets.end));
            let copies =
                copies.filter(|_| conflates).map(|(_, at)| within(first, &(*at..*at)).start);
            let skipped: RoaringBitmap = copies.filter(|at| !block.matches.contains(*at)).collect();
            let runs = result.matches.iter().skip_while(|run| run.end <= offsets.start);
            let runs = runs.take_while(|run| run.start < offsets.end);
            let added: u64 = runs.map(|run| block.matches.insert_range(clip(run))).sum();
            block.matches -= skipped;
            let addressed = self.addressed_from(id, offsets.start);
            for (offset, to) in addressed.take_while(|(offset, _)| *offset < offsets.end) {
                let at = within(first, &(offset..offset)).start;
                if *to == *known.name {
                    block.matches.insert(at);
                } else {
                    block.matches.remove(at);
                }
            }
            for gap in removals.gaps_in(id, offsets.clone()) {
                block.matches.remove_range(clip(&gap));
            }
            // The cost is that of the whole block, so it is spread over the insertions.
            if block.matches.len() % 1024 < added {
                block.matches.optimize();
            }
            self.matches.insert((id, group, first), block);
        }
    }

    /// The blocks of all groups that overlap a range.
    pub(crate) fn match_blocks(&self, id: PartitionId, offsets: &Range<Offset>) -> Vec<BlockKey> {
        let (mut keys, mut next) = (Vec::new(), Some(NonZeroU32::MIN));
        while let Some(from) = next
            && let Some((&(of, group, _), _)) =
                self.matches.range((id, GroupNumber(from), Offset(0))..).next()
            && of == id
        {
            let blocks = Selection { progress: self, id, group }.blocks(offsets);
            keys.extend(blocks.map(|(first, _)| (id, group, first)));
            next = group.0.checked_add(1);
        }
        keys
    }

    /// These offsets have become gaps.
    pub(crate) fn remove_matches(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        offsets: &Range<Offset>,
    ) {
        for key in self.match_blocks(id, offsets) {
            changes.touch(&RowKey::Matches(key), self);
            if let Some(block) = self.matches.get_mut(&key) {
                block.matches.remove_range(within(key.2, offsets));
            }
        }
    }

    pub(crate) fn drop_matches_below(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        end: Offset,
    ) {
        self.drop_results(changes, self.match_blocks(id, &(Offset(0)..end)), &(Offset(0)..end));
    }

    pub(crate) fn drop_matches_from(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
        from: Offset,
    ) {
        let blocks = Selection { progress: self, id, group }.blocks(&(from..END));
        self.drop_results(
            changes,
            blocks.map(|(first, _)| (id, group, first)).collect(),
            &(from..END),
        );
    }

    fn drop_results(
        &mut self,
        changes: &mut Changes,
        blocks: Vec<BlockKey>,
        dropped: &Range<Offset>,
    ) {
        for key in blocks {
            changes.touch(&RowKey::Matches(key), self);
            let Some(block) = self.matches.get_mut(&key) else { continue };
            block.evaluated.remove_range(within(key.2, dropped));
            block.matches.remove_range(within(key.2, dropped));
            if block.evaluated.is_empty() {
                self.matches.remove(&key);
            }
        }
    }

    pub(crate) fn drop_matches_of(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
    ) {
        while let Some((&key, _)) =
            self.matches.range((id, group, Offset(0))..(id, group, END)).next()
        {
            changes.touch(&RowKey::Matches(key), self);
            self.matches.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests;
