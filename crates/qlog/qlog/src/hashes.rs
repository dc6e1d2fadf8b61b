//! Finding transactionId hashes: for one possible duplicate, and all of them to fill the filters at a start.
//!
//! Sealed files answer from their `.qhsh`, the others from verified records.

use std::ops::Range;
use std::sync::atomic::Ordering;

use queen_record::hash::checksum;
use queen_record::header::HEADER_LEN;
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId, TxHash};
use queen_record::qhsh::QhshRecord;
use queen_record::qidx::QidxRecord;
use queen_record::record::{HASH_LEN, Record};

use crate::error::ReadError;
use crate::file::{FileIndex, LogFile};
use crate::log::Log;
use crate::names::Ext;
use crate::read::{
    LOOK_UP, SIDE_ROT, SeqRange, Wait, are_close, damage, seq_range, unreadable, verify,
};
use crate::scan::{CHUNK_MERGE, FileScan, Step};
use crate::shared::{Qlog, Shared};
use crate::side::{SideIndex, WINDOW};
use crate::view::View;

/// If the entries of a search lie in so few files, the locator is not asked: it would list every file of a long partition.
const FEW_FILES: usize = 4;

/// Only records up to this size are read together, which bounds the buffer.
const SMALL_RECORD_BYTES: u32 = 16 * 1024;

/// A message whose transactionId has the hash that was looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundHash {
    /// The hash.
    pub hash: TxHash,
    /// The message.
    pub offset: Offset,
    /// Its record's time of creation.
    pub created: Micros,
}

/// Takes the hashes of one message record: its log, the entries it may belong to, its partition, one hash per message,
/// and its time of creation.
pub type HashSink<'a> = dyn FnMut(LogId, SeqRange, PartitionId, &[TxHash], Micros) + 'a;

impl Qlog {
    /// Messages of a partition with this hash, ascending.
    ///
    /// Shape: `offsets` is exact. `within` passes files by; in the active file it is exact, of a sealed file all records
    /// count once the ranges touch.
    ///
    /// # Errors
    /// As `read`.
    pub fn find_hash(
        &self,
        log: LogId,
        partition: PartitionId,
        hash: TxHash,
        within: SeqRange,
        offsets: Range<Offset>,
    ) -> Result<Vec<FoundHash>, ReadError> {
        self.find_hashes(log, partition, |stored| *stored == hash, &[within], offsets)
    }

    /// The same of all hashes that are wanted, in one pass over the files that any of the ranges touches.
    ///
    /// # Errors
    /// As `read`.
    pub fn find_hashes(
        &self,
        log: LogId,
        partition: PartitionId,
        is_wanted: impl Fn(&TxHash) -> bool,
        within: &[SeqRange],
        offsets: Range<Offset>,
    ) -> Result<Vec<FoundHash>, ReadError> {
        let (is_wanted, within) = (&is_wanted, &Runs::new(within));
        let found = self.shared.with_view(log, Wait::Yes, |view| {
            let truncations = self.shared.truncations.load(Ordering::SeqCst);
            let mut found = Vec::new();
            for file in within.files(view, partition, &offsets) {
                let found = &mut found;
                match &file.index {
                    FileIndex::Side(side) => {
                        let of = (partition, &offsets);
                        self.shared.hashes_in_side(file, side, of, is_wanted, found)?;
                    }
                    FileIndex::Ram(_) => {
                        let of = (partition, within, &offsets);
                        let from = self.shared.place_before(file, within.first());
                        let until = (from, truncations);
                        self.shared.hashes_in_ram(file, of, is_wanted, until, found)?;
                    }
                }
            }
            Ok(Some(found))
        })?;
        Ok(found.unwrap_or_default())
    }

    /// Hands over the hashes of every message record made at or after `since`, to fill the duplicate filters.
    ///
    /// Shape: by log, file by file; within a file by partition and offset when it is sealed, else in the order
    /// written. The range says which entries the record may belong to. Nothing may be reclaimed meanwhile.
    ///
    /// # Errors
    /// As `read`.
    pub fn hashes_since(&self, since: Micros, f: &mut HashSink<'_>) -> Result<(), ReadError> {
        self.recent_hashes(&|_| since, f)
    }

    /// Like [`Qlog::hashes_since`], with a time for each log.
    ///
    /// # Errors
    /// As `read`.
    pub fn recent_hashes(
        &self,
        since: &dyn Fn(LogId) -> Micros,
        f: &mut HashSink<'_>,
    ) -> Result<(), ReadError> {
        let mut hashes = Vec::new();
        for log in self.shared.all_logs() {
            let (files, since) = (log.files(), since(log.id));
            for (place, file) in files.iter().enumerate() {
                match &file.index {
                    FileIndex::Side(side) if side.created.1 < since => {}
                    FileIndex::Side(side) => {
                        let range = seq_range(&files, place);
                        self.shared.side_hashes(file, side, &mut |record| {
                            if record.head.created >= since {
                                hashes.clear();
                                hashes.extend(record.tx_hashes());
                                let head = record.head;
                                f(log.id, range, head.partition, &hashes, head.created);
                            }
                        })?;
                    }
                    FileIndex::Ram(_) => self.shared.scan_hashes(&log, file, &mut |record| {
                        if record.head.created >= since {
                            hashes.clear();
                            hashes.extend(record.tx_hashes());
                            let head = record.head;
                            let range = SeqRange { from: head.seq, to: head.seq };
                            f(log.id, range, head.partition, &hashes, head.created);
                        }
                    })?,
                }
            }
        }
        Ok(())
    }
}

impl Shared {
    fn hashes_in_side(
        &self,
        file: &LogFile,
        side: &SideIndex,
        (partition, offsets): (PartitionId, &Range<Offset>),
        is_wanted: impl Fn(&TxHash) -> bool + Copy,
        found: &mut Vec<FoundHash>,
    ) -> Result<(), ReadError> {
        if partition < side.partitions.0 || partition > side.partitions.1 {
            return Ok(());
        }
        let mut block = side.hash_block_of((partition, offsets.start));
        while side.hash_key(block).is_some_and(|key| key < (partition, offsets.end)) {
            let Some(range) = side.hash_range(block) else { break };
            let bytes = self.side_block(file, Ext::Hashes, range, Wait::Yes)?.unwrap_or_default();
            let mut rest = bytes.as_slice();
            while let Some(record) = QhshRecord::decode(rest) {
                rest = rest.get(record.total_len()..).unwrap_or_default();
                if record.head.partition == partition {
                    let head = record.head;
                    collect(record.hashes, (head.base, head.created), is_wanted, offsets, found);
                }
            }
            block += 1;
        }
        Ok(())
    }

    /// A place in a file before everything that belongs to an entry, not far before it in the active one.
    fn place_before(&self, file: &LogFile, index: EntryIndex) -> u64 {
        let Some(log) = self.log(file.log) else { return 0 };
        let tail = log.tail.lock();
        if tail.number == file.number { tail.points.before(index) } else { 0 }
    }

    /// Of the records behind the place `from`.
    ///
    /// A damaged record has no hash any more, as in the side files that are made of such a file; its messages may be pushed
    /// once more. While entries are truncated, what looks damaged may only be going.
    fn hashes_in_ram(
        &self,
        file: &LogFile,
        (partition, within, offsets): (PartitionId, &Runs, &Range<Offset>),
        is_wanted: impl Fn(&TxHash) -> bool + Copy,
        (from, truncations): (u64, u64),
        found: &mut Vec<FoundHash>,
    ) -> Result<(), ReadError> {
        let mut next = offsets.start;
        while next < offsets.end {
            let mut records =
                self.records(file, partition, next, LOOK_UP, Wait::Yes)?.unwrap_or_default();
            let Some(last) = records.last() else { break };
            next = last.end;
            records.retain(|record| record.base < offsets.end && record.at >= from);
            let is_small = |record: &QidxRecord| record.len <= SMALL_RECORD_BYTES;
            for run in records.chunk_by(|a, b| are_close(a, b) && is_small(a) && is_small(b)) {
                self.read_sound(file, run, truncations, &mut |Record { head, hashes, .. }| {
                    if within.has(head.seq) {
                        collect(hashes, (head.base, head.created), is_wanted, offsets, found);
                    }
                })?;
            }
        }
        Ok(())
    }

    /// Reads neighboring records with one call, and passes on those that are not damaged.
    fn read_sound(
        &self,
        file: &LogFile,
        run: &[QidxRecord],
        truncations: u64,
        take: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), ReadError> {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { return Ok(()) };
        let report = |error: ReadError| {
            let now = self.truncations.load(Ordering::SeqCst);
            if now != truncations || now % 2 == 1 {
                return Err(error);
            }
            if self.note_damage(file) {
                self.damage.lock().push(error.into());
            }
            Ok(())
        };
        let len = last.at + u64::from(last.len) - first.at;
        let bytes = match self.pread(file, Ext::Log, first.at, len, Wait::Yes) {
            Ok(bytes) => bytes.unwrap_or_default(),
            Err(error) if run.len() == 1 => return report(error),
            // A bad sector must not hide its neighbors.
            Err(_) => {
                return run
                    .chunks(1)
                    .try_for_each(|one| self.read_sound(file, one, truncations, take));
            }
        };
        for wanted in run {
            let from = usize::try_from(wanted.at - first.at).unwrap_or(usize::MAX);
            let bytes = bytes.get(from..from + wanted.len as usize).unwrap_or_default();
            verify(file, wanted, bytes).map(&mut *take).or_else(report)?;
        }
        Ok(())
    }

    /// Every record of a sealed file's hashes, several blocks per read, each verified.
    fn side_hashes(
        &self,
        file: &LogFile,
        side: &SideIndex,
        f: &mut dyn FnMut(&QhshRecord<'_>),
    ) -> Result<(), ReadError> {
        let path = file.path.with_extension("qhsh");
        let mut block = 0;
        while let Some((from, mut until, _)) = side.hash_range(block) {
            let mut ranges = vec![];
            while let Some(range) = side.hash_range(block) {
                if !ranges.is_empty() && range.1 - from > WINDOW as u64 {
                    break;
                }
                until = range.1;
                ranges.push(range);
                block += 1;
            }
            let bytes =
                self.pread(file, Ext::Hashes, from, until.saturating_sub(from), Wait::Yes)?;
            let mut rest = bytes.as_deref().unwrap_or_default();
            for (from, until, sum) in ranges {
                let len = usize::try_from(until.saturating_sub(from)).unwrap_or(usize::MAX);
                let (mut block, behind) = rest.split_at_checked(len).unwrap_or_default();
                if checksum(block) != sum {
                    return Err(damage(&path, from, SIDE_ROT));
                }
                while let Some(record) = QhshRecord::decode(block) {
                    block = block.get(record.total_len()..).unwrap_or_default();
                    f(&record);
                }
                rest = behind;
            }
        }
        Ok(())
    }

    /// Every message record of a file without side files.
    fn scan_hashes(
        &self,
        log: &Log,
        file: &LogFile,
        f: &mut dyn FnMut(&Record<'_>),
    ) -> Result<(), ReadError> {
        let end = {
            let tail = log.tail.lock();
            tail.sealed(file.number).map_or(tail.end, |sealed| sealed.len)
        };
        let handle = self.open_read(file, Ext::Log)?;
        let mut scan = FileScan::new(handle, HEADER_LEN as u64, end, CHUNK_MERGE);
        loop {
            let at = scan.at();
            match scan.step().map_err(|error| unreadable(&file.path, at, &error))? {
                Step::Record(_, record) if record.head.kind.is_message() => f(&record),
                Step::Record(..) => {}
                Step::End => return Ok(()),
                Step::Bad(error) => return Err(damage(&file.path, at, error.to_string())),
            }
        }
    }
}

/// Runs of entries, ascending, none of which touches another.
struct Runs(Vec<SeqRange>);

impl Runs {
    fn new(ranges: &[SeqRange]) -> Self {
        let mut sorted = ranges.to_vec();
        sorted.sort_unstable_by_key(|range| range.from);
        let mut runs: Vec<SeqRange> = Vec::new();
        for range in sorted {
            match runs.last_mut() {
                Some(last) if range.from <= last.to => last.to = last.to.max(range.to),
                _ => runs.push(range),
            }
        }
        Self(runs)
    }

    /// The files that may have records of these entries, for these offsets of a partition.
    fn files<'a>(
        &self,
        view: &'a View<'_>,
        partition: PartitionId,
        offsets: &Range<Offset>,
    ) -> impl Iterator<Item = &'a LogFile> {
        let place_of = |index| view.files.partition_point(|file| file.first_seq <= index);
        let touched =
            self.0.iter().flat_map(|run| place_of(run.from).saturating_sub(1)..place_of(run.to));
        let mut places: Vec<usize> = touched.take(FEW_FILES + 1).collect();
        if places.len() > FEW_FILES {
            places.clear();
            view.each_located(partition, offsets, |place| places.push(place));
            places.extend(view.located..view.files.len());
            places.retain(|place| self.touch(seq_range(view.files, *place)));
        }
        places.dedup();
        places.into_iter().filter_map(|place| view.files.get(place).map(|file| &**file))
    }

    /// The first entry of all.
    fn first(&self) -> EntryIndex {
        self.0.first().map_or(EntryIndex(0), |run| run.from)
    }

    fn touch(&self, range: SeqRange) -> bool {
        let at = self.0.partition_point(|run| run.to < range.from);
        self.0.get(at).is_some_and(|run| run.from <= range.to)
    }

    fn has(&self, index: EntryIndex) -> bool {
        self.touch(SeqRange { from: index, to: index })
    }
}

fn collect(
    hashes: &[u8],
    (base, created): (Offset, Micros),
    is_wanted: impl Fn(&TxHash) -> bool,
    offsets: &Range<Offset>,
    found: &mut Vec<FoundHash>,
) {
    let (hashes, _) = hashes.as_chunks::<HASH_LEN>();
    for (offset, stored) in (base.0..).zip(hashes) {
        let (offset, hash) = (Offset(offset), TxHash(*stored));
        if is_wanted(&hash) && offsets.contains(&offset) {
            found.push(FoundHash { hash, offset, created });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_apart_and_have_what_their_ranges_have() {
        let range = |(from, to)| SeqRange { from: EntryIndex(from), to: EntryIndex(to) };
        let ranges = [(7, 7), (20, 30), (2, 4), (4, 6), (25, 27), (7, 7)];
        let runs = Runs::new(&ranges.map(range));
        assert_eq!(runs.0, [(2, 6), (7, 7), (20, 30)].map(range));
        assert_eq!(runs.first(), EntryIndex(2));
        for index in 0..40 {
            let has = ranges.iter().any(|(from, to)| (*from..=*to).contains(&index));
            assert_eq!(runs.has(EntryIndex(index)), has, "{index}");
        }
        assert!(runs.touch(range((8, 20))) && !runs.touch(range((8, 19))));
        assert!(!Runs::new(&[]).has(EntryIndex(0)));
    }
}
