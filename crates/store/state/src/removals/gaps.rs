//! Offsets that have no message although they are retained: they were cancelled, their transaction was aborted, or compaction removed them.
//!
//! They are kept as one compressed bitmap for each 65,536 offsets of a partition, so they take at most one bit each. Each bitmap has
//! a row in the `cursors` table under `partition u64 | 0 u32 | its first offset u64 | 2`. The value lists runs, each as the distance
//! from the end of the last one and its length. Unlike the bitmap's own format, that does not depend on the order of insertions.

use std::ops::Range;

use queen_record::ids::{Offset, PartitionId};
use roaring::RoaringBitmap;

use super::Removals;
use crate::addressed;
use crate::cut::{Changes, RowKey};
use crate::partition::Partition;
use crate::rows::{PutRow, RowError, TakeRow, VERSION};

pub(crate) const KEY_SUFFIX: u8 = 2;
pub(crate) const BLOCK: u32 = 1 << 16;

/// The first offset of the bitmap that covers `offset`.
pub(crate) fn block_of(offset: Offset) -> Offset {
    Offset(offset.0 - offset.0 % u64::from(BLOCK))
}

/// The part of a range that lies in a block, relative to the block.
pub(crate) fn within(block: Offset, offsets: &Range<Offset>) -> Range<u32> {
    let relative = |offset: Offset| {
        u32::try_from(offset.0.saturating_sub(block.0)).unwrap_or(BLOCK).min(BLOCK)
    };
    let start = relative(offsets.start);
    start..relative(offsets.end).max(start)
}

pub(crate) fn absolute(block: Offset, run: &std::ops::RangeInclusive<u32>) -> Range<Offset> {
    Offset(block.0 + u64::from(*run.start()))..Offset(block.0 + u64::from(*run.end()) + 1)
}

pub(crate) fn row(bitmap: &RoaringBitmap) -> Vec<u8> {
    let mut row = vec![VERSION];
    put_runs(bitmap, &mut row);
    row
}

pub(crate) fn put_runs(bitmap: &RoaringBitmap, row: &mut Vec<u8>) {
    let (mut runs, mut end) = (bitmap.iter(), 0);
    while let Some(run) = runs.next_range() {
        row.put_number((run.start() - end).into());
        end = run.end() + 1;
        row.put_number((end - run.start()).into());
    }
}

pub(crate) fn from_row(
    key: &[u8],
    row: &[u8],
) -> Result<((PartitionId, Offset), RoaringBitmap), RowError> {
    Ok((addressed::split_key(key)?, take_runs(TakeRow::versioned(row)?)?))
}

pub(crate) fn take_runs(mut take: TakeRow<'_>) -> Result<RoaringBitmap, RowError> {
    let (mut bitmap, mut end) = (RoaringBitmap::new(), 0_u32);
    while !take.is_empty() {
        let start = end.saturating_add(take.narrow("a distance")?);
        end = start.saturating_add(take.narrow("a length")?);
        if end > BLOCK {
            return Err(RowError("a run of offsets reaches beyond its block".to_owned()));
        }
        bitmap.insert_range(start..end);
    }
    bitmap.optimize();
    Ok(bitmap)
}

impl Removals {
    /// The blocks that overlap a range.
    fn gap_blocks(
        &self,
        id: PartitionId,
        offsets: &Range<Offset>,
    ) -> impl DoubleEndedIterator<Item = (Offset, &RoaringBitmap)> + use<'_> {
        let first = block_of(offsets.start);
        let blocks = self.gaps.range((id, first)..(id, offsets.end.max(first)));
        blocks.map(|((_, block), bitmap)| (*block, bitmap))
    }

    /// The gaps in a range, ascending. Two of them may be adjacent.
    pub fn gaps_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = Range<Offset>> {
        self.gap_blocks(id, &offsets).flat_map(move |(block, bitmap)| {
            let mut runs = bitmap.range(within(block, &offsets));
            std::iter::from_fn(move || Some(absolute(block, &runs.next_range()?)))
        })
    }

    /// How many offsets of a range are in gaps.
    pub fn gap_count(&self, id: PartitionId, offsets: Range<Offset>) -> u64 {
        let blocks = self.gap_blocks(id, &offsets);
        blocks.map(|(block, bitmap)| bitmap.range_cardinality(within(block, &offsets))).sum()
    }

    /// Whether a retained offset has no message.
    pub fn is_gap(&self, id: PartitionId, offset: Offset) -> bool {
        self.gap_count(id, offset..Offset(offset.0.saturating_add(1))) > 0
    }

    /// The first offset from `from` on that is not in a gap.
    pub fn skip_gap(&self, id: PartitionId, from: Offset) -> Offset {
        let mut next = from;
        for gap in self.gaps_in(id, from..Offset(u64::MAX)) {
            if gap.start > next {
                break;
            }
            next = gap.end;
        }
        next
    }

    /// `end`, or the start of the gap that reaches up to it.
    pub fn skip_gap_back(&self, id: PartitionId, end: Offset) -> Offset {
        let (all, mut next) = (Offset(0)..end, end);
        for (block, bitmap) in self.gap_blocks(id, &all).rev() {
            match bitmap.range(within(block, &all)).next_range_back() {
                Some(run) if absolute(block, &run).end == next => {
                    next = absolute(block, &run).start;
                }
                _ => break,
            }
        }
        next
    }

    /// The retained messages of a partition, uncommitted ones included.
    pub fn message_count(&self, id: PartitionId, row: &Partition) -> u64 {
        row.retained_count() - self.gap_count(id, row.log_start()..row.next_offset())
    }

    pub(super) fn gap_rows(&self, id: PartitionId) -> impl Iterator<Item = RowKey> {
        let blocks = self.gap_blocks(id, &(Offset(0)..Offset(u64::MAX)));
        blocks.map(move |(block, _)| RowKey::Gaps(id, block))
    }

    /// Whether any partition has a gap.
    #[inline]
    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// The offsets must be retained, and there must be at least one.
    pub(crate) fn add_gap(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        offsets: Range<Offset>,
    ) {
        for block in (block_of(offsets.start).0..offsets.end.0).step_by(BLOCK as usize).map(Offset)
        {
            changes.touch(&RowKey::Gaps(id, block), self);
            let bitmap = self.gaps.entry((id, block)).or_default();
            let added = bitmap.insert_range(within(block, &offsets));
            // The cost is that of the whole block, so it is spread over the insertions.
            if bitmap.len() % 1024 < added {
                bitmap.optimize();
            }
        }
    }

    pub(crate) fn drop_gaps_below(&mut self, changes: &mut Changes, id: PartitionId, end: Offset) {
        let dropped = Offset(0)..end;
        let blocks: Vec<_> = self.gap_blocks(id, &dropped).map(|(block, _)| block).collect();
        for block in blocks {
            changes.touch(&RowKey::Gaps(id, block), self);
            let Some(bitmap) = self.gaps.get_mut(&(id, block)) else { continue };
            bitmap.remove_range(within(block, &dropped));
            if bitmap.is_empty() {
                self.gaps.remove(&(id, block));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_record::ids::{Micros, Uuid};

    use super::*;
    use crate::{State, fixtures};

    const ID: PartitionId = PartitionId(1);
    const END: u64 = 200_000;

    fn partition() -> State {
        let effects = vec![
            fixtures::queue(Uuid([2; 16]), Micros(1)),
            fixtures::partition(ID, Uuid([3; 16]), "q", "p", Micros(1)),
        ];
        let mut state = State::new();
        state.apply(state.applied().next(), 1, &fixtures::first_entry(Micros(1), effects)).unwrap();
        state.partitions.change(&mut state.changes, ID).unwrap().last_offset =
            END.cast_signed() - 1;
        state
    }

    #[test]
    fn gaps_agree_with_a_plain_list_across_blocks() {
        let ranges = [3..5, 5..9, 11..12, 65_530..65_540, 70_000..140_000, 199_990..250_000];
        let (mut state, mut reversed) = (partition(), partition());
        for (range, other) in ranges.iter().zip(ranges.iter().rev()) {
            state.add_gap(ID, Offset(range.start)..Offset(range.end));
            reversed.add_gap(ID, Offset(other.start)..Offset(other.end));
        }
        assert_eq!(state.digest(), reversed.digest());
        state.removals.drop_gaps_below(&mut state.changes, ID, Offset(4));
        let state = state.removals();
        let is_gap = |at: &u64| (4..END).contains(at) && ranges.iter().any(|it| it.contains(at));
        let edges =
            ranges.iter().flat_map(|it| [it.start, it.end.min(END)]).chain([65_536, 131_072]);
        for at in edges.flat_map(|edge| edge - 1..=edge + 1) {
            assert_eq!(state.is_gap(ID, Offset(at)), is_gap(&at), "{at}");
            assert_eq!(
                state.skip_gap(ID, Offset(at)).0,
                (at..=END + 1).find(|it| !is_gap(it)).unwrap()
            );
            let back = (0..at).rev().find(|it| !is_gap(it)).unwrap() + 1;
            assert_eq!(state.skip_gap_back(ID, Offset(at)).0, back, "{at}");
            let count = (0..at).filter(is_gap).count() as u64;
            assert_eq!(state.gap_count(ID, Offset(0)..Offset(at)), count);
            let listed = state.gaps_in(ID, Offset(0)..Offset(at));
            assert_eq!(listed.map(|gap| gap.end.0 - gap.start.0).sum::<u64>(), count);
        }
        for (at, bitmap) in &state.gaps {
            let key = addressed::key_with(at.0, at.1, KEY_SUFFIX);
            assert_eq!(from_row(&key, &row(bitmap)), Ok((*at, bitmap.clone())));
        }
    }
}
