//! Reading a few small records of each of many partitions.
//!
//! Partitions that are consumed together were often pushed together, so their records are neighbors and one call reads many.

use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;
use queen_record::ids::{LogId, Offset, PartitionId};
use queen_record::qidx::{QIDX_RECORD_LEN, QidxRecord};

use crate::allowance::Allowance;
use crate::error::ReadError;
use crate::file::{FileIndex, LogFile};
use crate::read::{Maybe, StoredRecord, Wait};
use crate::shared::{Qlog, Shared};
use crate::side::SideIndex;
use crate::view::View;

/// The most that is read of one partition here.
const MESSAGES_MAX: u64 = 16;
const BYTES_MAX: u64 = 8 * 1024;
/// The bytes between two records of one call. They stay in memory as long as the records do.
const GAP_MAX: u64 = 4 * 1024;

/// The search for the records of one partition, from the newest to the oldest.
struct Search {
    partition: PartitionId,
    /// The offsets that no record has been found for yet.
    missing: Range<Offset>,
    records: usize,
    bytes: u64,
    is_abandoned: bool,
}

impl Search {
    fn new((partition, offsets): &(PartitionId, Range<Offset>)) -> Self {
        let is_abandoned = offsets.end.0.saturating_sub(offsets.start.0) > MESSAGES_MAX;
        Self { partition: *partition, missing: offsets.clone(), records: 0, bytes: 0, is_abandoned }
    }

    fn is_open(&self) -> bool {
        !self.is_abandoned && !self.missing.is_empty()
    }

    fn is_complete(&self) -> bool {
        !self.is_abandoned && self.missing.is_empty()
    }

    /// Takes the next older record, unless it is of another partition.
    fn take(&mut self, record: &QidxRecord) -> bool {
        if record.partition != self.partition {
            return false;
        }
        // Only the newest record may extend beyond the range.
        let end = self.missing.end;
        let is_adjacent = record.end == end || self.records == 0 && record.end > end;
        self.missing.end = record.base;
        self.records += 1;
        self.bytes += u64::from(record.len);
        self.is_abandoned = !is_adjacent || record.is_stripped() || self.bytes > BYTES_MAX;
        true
    }
}

/// A verified block of a sealed file's index.
struct OpenBlock {
    number: usize,
    bytes: Bytes,
    /// The length of the last result. The next one is often one record longer.
    end: usize,
}

impl OpenBlock {
    /// The records up to and including the key `last`.
    fn up_to(&mut self, last: (PartitionId, Offset)) -> &[[u8; QIDX_RECORD_LEN]] {
        let (records, _) = self.bytes.as_chunks();
        self.end = match records.get(self.end..) {
            Some([next, after, ..]) if key_of(next) <= last && key_of(after) > last => self.end + 1,
            _ => records.partition_point(|raw| key_of(raw) <= last),
        };
        records.split_at(self.end).0
    }
}

/// The key of an index record, which is its first two fields.
fn key_of(raw: &[u8; QIDX_RECORD_LEN]) -> (PartitionId, Offset) {
    let field = |at: usize| raw.as_chunks().0.get(at).copied().map_or(0, u64::from_le_bytes);
    (PartitionId(field(0)), Offset(field(1)))
}

impl Qlog {
    /// For each partition, the consecutive records that hold the offsets of its range.
    ///
    /// A list is empty if the range is long or large, or is not all there. Use [`Qlog::read`] for those.
    ///
    /// # Errors
    /// As [`Qlog::read`], for any of the partitions.
    pub fn read_together(
        &self,
        log: LogId,
        wanted: &[(PartitionId, Range<Offset>)],
    ) -> Result<Vec<Vec<StoredRecord>>, ReadError> {
        self.shared.read_together(log, wanted, Wait::Yes)
    }

    /// As [`Qlog::read_together`], but every list is empty unless the records are in memory and within the allowance.
    ///
    /// # Errors
    /// As [`Qlog::read_together`].
    pub fn try_read_together(
        &self,
        log: LogId,
        wanted: &[(PartitionId, Range<Offset>)],
        allowance: &Allowance,
    ) -> Result<Vec<Vec<StoredRecord>>, ReadError> {
        self.shared.read_together(log, wanted, Wait::No(allowance))
    }
}

impl Shared {
    fn read_together(
        &self,
        log: LogId,
        wanted: &[(PartitionId, Range<Offset>)],
        wait: Wait<'_>,
    ) -> Result<Vec<Vec<StoredRecord>>, ReadError> {
        let read = self.with_view(log, wait, |view| self.read_neighbors(view, wanted, wait))?;
        let mut read = read.unwrap_or_default();
        read.resize_with(wanted.len(), Vec::new);
        Ok(read)
    }

    fn read_neighbors(
        &self,
        view: &View<'_>,
        wanted: &[(PartitionId, Range<Offset>)],
        wait: Wait<'_>,
    ) -> Maybe<Vec<Vec<StoredRecord>>> {
        let mut searches: Vec<Search> = wanted.iter().map(Search::new).collect();
        let mut places = Vec::with_capacity(2 * wanted.len());
        let mut search_file =
            |position: usize, owner: usize, search: &mut Search, block: &mut _| {
                let Some(file) = view.files.get(position).filter(|_| search.is_open()) else {
                    return Ok(());
                };
                let last = (search.partition, Offset(search.missing.end.0 - 1));
                let mut visit = |record: QidxRecord| {
                    let is_taken = search.take(&record);
                    places.extend(is_taken.then_some((position, record, owner)));
                    is_taken && search.is_open()
                };
                match &file.index {
                    FileIndex::Ram(index) => index.read().walk_back(last, visit),
                    FileIndex::Side(side) => {
                        let is_read =
                            self.walk_back((file, side), block, last, wait, &mut visit)?;
                        search.is_abandoned |= !is_read;
                    }
                }
                Ok::<(), ReadError>(())
            };
        let mut located = Vec::new();
        for (owner, search) in searches.iter_mut().enumerate() {
            for position in (view.located..view.files.len()).rev() {
                search_file(position, owner, search, &mut None)?;
            }
            if search.is_open() {
                view.each_located(search.partition, &search.missing, |at| {
                    located.push((Reverse(at), owner));
                });
            }
        }
        located.sort_unstable();
        for in_file in located.chunk_by(|a, b| a.0 == b.0) {
            let mut block = None;
            for &(Reverse(position), owner) in in_file {
                if let Some(search) = searches.get_mut(owner) {
                    search_file(position, owner, search, &mut block)?;
                }
            }
        }
        places.retain(|(.., owner)| searches.get(*owner).is_some_and(Search::is_complete));
        let mut read: Vec<_> =
            searches.iter().map(|search| Vec::with_capacity(search.records)).collect();
        // A partition's records keep their order, because a log is written in it.
        places.sort_unstable_by_key(|(file, record, _)| (*file, record.at));
        let (mut run, mut found) = (Vec::new(), Vec::new());
        for near in places.chunk_by(|(file, a, _), (next_file, b, _)| {
            file == next_file && b.at <= a.at + u64::from(a.len) + GAP_MAX
        }) {
            let Some(file) = near.first().and_then(|(file, ..)| view.files.get(*file)) else {
                continue;
            };
            run.clear();
            run.extend(near.iter().map(|(_, record, _)| *record));
            if self.read_records(file, &run, wait, &mut found)?.is_none() {
                return Ok(None);
            }
            for ((.., owner), record) in near.iter().zip(found.drain(..)) {
                if let Some(records) = read.get_mut(*owner) {
                    records.push(record);
                }
            }
        }
        Ok(Some(read))
    }

    /// Visits a sealed file's index records from `last` downwards, until `visit` returns false. `open` keeps the block that
    /// was used last, because the next partition is often in it too. Returns false if a block was not at hand.
    fn walk_back(
        &self,
        (file, side): (&LogFile, &SideIndex),
        open: &mut Option<OpenBlock>,
        last: (PartitionId, Offset),
        wait: Wait<'_>,
        visit: &mut impl FnMut(QidxRecord) -> bool,
    ) -> Result<bool, ReadError> {
        if last.0 < side.partitions.0 || last.0 > side.partitions.1 {
            return Ok(true);
        }
        let starts_by = |block| side.index_key(block).is_some_and(|key| key <= last);
        let known = open.as_ref().map(|open| open.number);
        let known = known.filter(|block| starts_by(*block) && !starts_by(block + 1));
        for number in (0..=known.unwrap_or_else(|| side.index_block_of(last))).rev() {
            if open.as_ref().is_none_or(|open| open.number != number) {
                let Some(bytes) = self.recent_index_block(file, side, number, wait)? else {
                    return Ok(false);
                };
                *open = Some(OpenBlock { number, bytes, end: 0 });
            }
            let records = open.as_mut().map(|open| open.up_to(last)).unwrap_or_default();
            if !records.iter().rev().filter_map(|raw| QidxRecord::decode(raw)).all(&mut *visit) {
                break;
            }
        }
        Ok(true)
    }
}
