//! Reading a few small records of each of many partitions.
//!
//! Partitions that are consumed together were often pushed together, so their records are neighbors and one call reads many.

use std::ops::Range;
use std::sync::Arc;

use queen_record::ids::{LogId, Offset, PartitionId};
use queen_record::qidx::QidxRecord;

use crate::error::ReadError;
use crate::file::LogFile;
use crate::read::{Maybe, StoredRecord, Wait};
use crate::shared::{Qlog, Shared};

/// The most that is read of one partition here.
const MESSAGES_MAX: u64 = 16;
const BYTES_MAX: u64 = 8 * 1024;
/// The bytes between two records of one call. They stay in memory as long as the records do.
const GAP_MAX: u64 = 4 * 1024;

/// A record, and the position of its file in the log's list.
type Located = (usize, QidxRecord);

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
        let shared = &self.shared;
        let read =
            shared.with_files(log, Wait::Yes, |files| shared.read_together(files, wanted))?;
        let mut read = read.unwrap_or_default();
        read.resize_with(wanted.len(), Vec::new);
        Ok(read)
    }
}

impl Shared {
    fn read_together(
        &self,
        files: &[Arc<LogFile>],
        wanted: &[(PartitionId, Range<Offset>)],
    ) -> Maybe<Vec<Vec<StoredRecord>>> {
        let (mut places, mut own) = (Vec::with_capacity(wanted.len()), Vec::new());
        let mut read = Vec::with_capacity(wanted.len());
        for (owner, (partition, offsets)) in wanted.iter().enumerate() {
            self.locate(files, *partition, offsets, &mut own)?;
            read.push(Vec::with_capacity(own.len()));
            places.extend(own.drain(..).map(|(file, record)| (file, record, owner)));
        }
        // A partition's records keep their order, because a log is written in it.
        places.sort_unstable_by_key(|(file, record, _)| (*file, record.at));
        let (mut run, mut found) = (Vec::new(), Vec::new());
        for near in places.chunk_by(|(file, a, _), (next_file, b, _)| {
            file == next_file && b.at <= a.at + u64::from(a.len) + GAP_MAX
        }) {
            let Some(file) = near.first().and_then(|(file, ..)| files.get(*file)) else { continue };
            run.clear();
            run.extend(near.iter().map(|(_, record, _)| *record));
            if self.read_records(file, &run, Wait::Yes, &mut found)?.is_none() {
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

    /// Fills the empty `found` with the records that hold `offsets`, or leaves it empty.
    fn locate(
        &self,
        files: &[Arc<LogFile>],
        partition: PartitionId,
        offsets: &Range<Offset>,
        found: &mut Vec<Located>,
    ) -> Result<(), ReadError> {
        let count = offsets.end.0.saturating_sub(offsets.start.0);
        let Some(count) = usize::try_from(count).ok().filter(|_| count <= MESSAGES_MAX) else {
            return Ok(());
        };
        for (position, file) in files.iter().enumerate().rev() {
            let records = self.records(file, partition, offsets.start, count, Wait::Yes)?;
            let (records, holds_start) = records.unwrap_or_default();
            let records = records.into_iter().take_while(|record| record.base < offsets.end);
            found.splice(..0, records.map(|record| (position, record)));
            if holds_start {
                break;
            }
        }
        let is_whole = found.first().is_some_and(|(_, first)| first.base <= offsets.start)
            && found.last().is_some_and(|(_, last)| last.end >= offsets.end)
            && found.is_sorted_by(|(_, a), (_, b)| a.end == b.base);
        let bytes: u64 = found.iter().map(|(_, record)| u64::from(record.len)).sum();
        if !is_whole || bytes > BYTES_MAX {
            found.clear();
        }
        Ok(())
    }
}
