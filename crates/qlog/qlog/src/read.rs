//! Reading messages and times by partition and offset.
//!
//! A record's checksum is verified on each read, and so is a block of a side file. No lock is held while reading.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use queen_record::hash::checksum;
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId};
use queen_record::qidx::{QIDX_RECORD_LEN, QidxRecord};
use queen_record::record::{Record, decode};

use crate::allowance::Allowance;
use crate::error::{Fault, ReadError};
use crate::file::{FileIndex, LogFile};
use crate::names::{Ext, file_path};
use crate::scan::read_exact_at;
use crate::shared::{Qlog, Shared};
use crate::side::SideIndex;
use crate::stats::add;
use crate::view::View;

/// Records closer together than this are read by one call: a second call costs more than the bytes between.
const GAP_MAX: u64 = 16 * 1024;
/// What a read call counts against an [`Allowance`], beside its bytes.
const CALL_BYTES: u64 = 2048;
/// What is wrong with a block of a side file, and what helps: it holds nothing that its log file does not.
pub(crate) const SIDE_ROT: &str =
    "the block has changed since startup; the file is rebuilt at the next startup";
/// Index records looked up at once.
pub(crate) const LOOK_UP: usize = 128;

/// How much to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimit {
    /// No record is added once this many messages at or after the start are there.
    pub messages: u32,
    /// No record is added that would pass this many record bytes; the first one always is.
    pub bytes: u64,
}

/// Entries from `from` to `to`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeqRange {
    /// Lowest.
    pub from: EntryIndex,
    /// Highest.
    pub to: EntryIndex,
}

/// One message record, verified. The bytes are slices of one read buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// Offset of the first message.
    pub base: Offset,
    /// Messages.
    pub count: u32,
    /// Time of creation.
    pub created: Micros,
    /// Entry that wrote it.
    pub index: EntryIndex,
    /// Whether `payload` is a zstd frame.
    pub compressed: bool,
    /// 16 bytes per message.
    pub hashes: Bytes,
    /// The frames.
    pub payload: Bytes,
}

/// Whether a read may wait for the device.
#[derive(Clone, Copy)]
pub(crate) enum Wait<'a> {
    Yes,
    /// Also for this function, which gets the size of each buffer of records before it is allocated.
    Admitted(&'a dyn Fn(u64)),
    No(&'a Allowance),
}

/// What missing offsets between the records of a read mean.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holes {
    Damage,
    Allowed,
}

/// `None` when the answer is not in memory and the caller does not want to wait.
pub(crate) type Maybe<T> = Result<Option<T>, ReadError>;

macro_rules! ready {
    ($maybe:expr) => {
        match $maybe? {
            Some(value) => value,
            None => return Ok(None),
        }
    };
}

impl Qlog {
    /// Consecutive records of a partition from the one that holds `from`, or the first one after it.
    ///
    /// Shape: ascending, without a gap; empty when nothing at or after `from` is there.
    ///
    /// # Errors
    /// [`ReadError::Damage`]: the bytes are not what was written; nothing of them is returned.
    pub fn read(
        &self,
        log: LogId,
        partition: PartitionId,
        from: Offset,
        limit: ReadLimit,
    ) -> Result<Vec<StoredRecord>, ReadError> {
        let found = self.shared.read(log, partition, from, limit, (Wait::Yes, Holes::Damage))?;
        Ok(found.unwrap_or_default())
    }

    /// As `read`, but offsets may be missing between the records. The caller must check that compaction has removed them.
    ///
    /// # Errors
    /// As `read`.
    pub fn read_sparse(
        &self,
        log: LogId,
        partition: PartitionId,
        from: Offset,
        limit: ReadLimit,
    ) -> Result<Vec<StoredRecord>, ReadError> {
        let found = self.shared.read(log, partition, from, limit, (Wait::Yes, Holes::Allowed))?;
        Ok(found.unwrap_or_default())
    }

    /// As `read`, or `read_sparse`. Calls `admit` with the size of each buffer of records before it
    /// allocates that.
    ///
    /// # Errors
    /// As `read`.
    pub fn read_admitted(
        &self,
        (log, partition): (LogId, PartitionId),
        from: Offset,
        limit: ReadLimit,
        is_sparse: bool,
        admit: &dyn Fn(u64),
    ) -> Result<Vec<StoredRecord>, ReadError> {
        let how = (Wait::Admitted(admit), if is_sparse { Holes::Allowed } else { Holes::Damage });
        Ok(self.shared.read(log, partition, from, limit, how)?.unwrap_or_default())
    }

    /// As `read`, but only from memory. Returns `None` if it would have to wait for the device, or
    /// would exceed the allowance.
    ///
    /// # Errors
    /// As `read`.
    pub fn try_read_within(
        &self,
        log: LogId,
        partition: PartitionId,
        (from, limit): (Offset, ReadLimit),
        allowance: &Allowance,
    ) -> Result<Option<Vec<StoredRecord>>, ReadError> {
        self.shared.read(log, partition, from, limit, (Wait::No(allowance), Holes::Damage))
    }

    /// The first record of a partition made at or after `time`: its first offset and its time. Reads no record.
    ///
    /// # Errors
    /// As `read`.
    pub fn first_at_or_after(
        &self,
        log: LogId,
        partition: PartitionId,
        time: Micros,
    ) -> Result<Option<(Offset, Micros)>, ReadError> {
        let first =
            |view: &View<'_>| self.shared.first_at_or_after(view, partition, time).map(Some);
        Ok(self.shared.with_view(log, Wait::Yes, first)?.flatten())
    }

    /// The record that holds `offset`, even if it is [stripped](queen_record::stripped). The other reads pass those over.
    ///
    /// # Errors
    /// As `read`.
    pub fn record_at(
        &self,
        log: LogId,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<Option<StoredRecord>, ReadError> {
        let shared = &self.shared;
        let found = shared.with_view(log, Wait::Yes, |view| {
            let mut read = Vec::new();
            if let Some((file, record)) = shared.first_record(view, partition, offset)? {
                ready!(shared.read_records(file, &[record], Wait::Yes, &mut read));
            }
            Ok(Some(read.pop().filter(|record| record.base <= offset)))
        })?;
        Ok(found.flatten())
    }
}

/// Entries that records of the file at `place` may belong to.
pub(crate) fn seq_range(files: &[Arc<LogFile>], place: usize) -> SeqRange {
    let from = files.get(place).map_or(EntryIndex(0), |file| file.first_seq);
    let to = files.get(place + 1).map_or(u64::MAX, |next| next.first_seq.0.saturating_sub(1));
    SeqRange { from, to: EntryIndex(to) }
}

impl Shared {
    fn read(
        &self,
        log: LogId,
        partition: PartitionId,
        from: Offset,
        limit: ReadLimit,
        how: (Wait<'_>, Holes),
    ) -> Maybe<Vec<StoredRecord>> {
        self.with_view(log, how.0, |view| self.read_files(view, partition, from, limit, how))
    }

    fn read_files(
        &self,
        view: &View<'_>,
        partition: PartitionId,
        from: Offset,
        limit: ReadLimit,
        (wait, holes): (Wait<'_>, Holes),
    ) -> Maybe<Vec<StoredRecord>> {
        let mut holder = view.first(partition, from);
        let mut records = Vec::new();
        let mut next = from;
        let mut left = limit;
        let mut expected = None;
        while let Some((place, file)) = holder {
            let mut wanted = Vec::new();
            let mut full = false;
            while !full {
                // One more than is wanted: the last one may only tell that the limit is reached.
                let look_up = LOOK_UP.min(left.messages as usize + 1);
                let found = ready!(self.records(file, partition, next, look_up, wait));
                let Some(last) = found.last() else { break };
                next = last.end;
                for record in found {
                    let first = wanted.is_empty() && records.is_empty();
                    if first && record.is_stripped() {
                        continue;
                    }
                    full = !first && (left.messages == 0 || u64::from(record.len) > left.bytes);
                    full |= record.is_stripped();
                    if full {
                        break;
                    }
                    if holes == Holes::Damage && expected.is_some_and(|base| record.base != base) {
                        let what = "offsets before this record are missing";
                        return Err(damage(&file.path, record.at, what));
                    }
                    let counted = record.end.0 - record.base.0.max(from.0).min(record.end.0);
                    let counted = u32::try_from(counted).unwrap_or(u32::MAX);
                    left.messages = left.messages.saturating_sub(counted);
                    left.bytes = left.bytes.saturating_sub(u64::from(record.len));
                    expected = Some(record.end);
                    wanted.push(record);
                }
                full |= left.messages == 0 && !wanted.is_empty();
            }
            ready!(self.read_records(file, &wanted, wait, &mut records));
            holder = if full { None } else { view.next(partition, next, place + 1) };
        }
        Ok(Some(records))
    }

    /// The first record of the partition that ends after `from`, and its file.
    pub(crate) fn first_record<'a>(
        &self,
        view: &'a View<'_>,
        partition: PartitionId,
        from: Offset,
    ) -> Result<Option<(&'a LogFile, QidxRecord)>, ReadError> {
        let mut holder = view.first(partition, from);
        while let Some((place, file)) = holder {
            if let Some(record) =
                self.records(file, partition, from, 1, Wait::Yes)?.unwrap_or_default().pop()
            {
                return Ok(Some((file, record)));
            }
            holder = view.next(partition, from, place + 1);
        }
        Ok(None)
    }

    /// Up to `max` records of the partition that end after `from`.
    pub(crate) fn records(
        &self,
        file: &LogFile,
        partition: PartitionId,
        from: Offset,
        max: usize,
        wait: Wait<'_>,
    ) -> Maybe<Vec<QidxRecord>> {
        let side = match &file.index {
            FileIndex::Ram(index) => {
                return Ok(Some(index.read().records(partition, from, max)));
            }
            FileIndex::Side(side) => side,
        };
        let mut found = Vec::new();
        if partition < side.partitions.0 || partition > side.partitions.1 {
            return Ok(Some(found));
        }
        let mut block = side.index_block_of((partition, from));
        while side.index_key(block).is_some_and(|key| key.0 <= partition) {
            let bytes = ready!(self.recent_index_block(file, side, block, wait));
            let (records, _) = bytes.as_chunks::<QIDX_RECORD_LEN>();
            let record = |raw: &[u8; QIDX_RECORD_LEN]| QidxRecord::decode(raw);
            // A partition's records ascend without overlap, so their ends ascend too.
            let is_before = |raw: &[u8; QIDX_RECORD_LEN]| {
                record(raw)
                    .is_some_and(|record| (record.partition, record.end) <= (partition, from))
            };
            let first = records.partition_point(is_before);
            let behind = records.split_at(first).1.iter().filter_map(record);
            found.extend(behind.take_while(|record| record.partition == partition).take(max));
            if !found.is_empty() {
                break;
            }
            block += 1;
        }
        Ok(Some(found))
    }

    pub(crate) fn index_block(
        &self,
        file: &LogFile,
        side: &SideIndex,
        block: usize,
        wait: Wait<'_>,
    ) -> Maybe<Vec<QidxRecord>> {
        let Some(range) = side.index_range(block) else { return Ok(Some(Vec::new())) };
        let bytes = ready!(self.side_block(file, Ext::Index, range, wait));
        let (records, _) = bytes.as_chunks::<QIDX_RECORD_LEN>();
        Ok(Some(records.iter().filter_map(|raw| QidxRecord::decode(raw)).collect()))
    }

    /// The bytes of an index block that others may ask for next.
    pub(crate) fn recent_index_block(
        &self,
        file: &LogFile,
        side: &SideIndex,
        block: usize,
        wait: Wait<'_>,
    ) -> Maybe<Bytes> {
        let Some(range) = side.index_range(block) else { return Ok(Some(Bytes::new())) };
        let key = file.key(Ext::Index);
        if let Some(bytes) = self.recent.get(key, range) {
            return Ok(Some(bytes));
        }
        let bytes = Bytes::from(ready!(self.side_block(file, Ext::Index, range, wait)));
        self.recent.put(key, range, bytes.clone());
        Ok(Some(bytes))
    }

    /// A block of a side file, verified against the checksum taken at open.
    pub(crate) fn side_block(
        &self,
        file: &LogFile,
        ext: Ext,
        (from, until, sum): (u64, u64, u64),
        wait: Wait<'_>,
    ) -> Maybe<Vec<u8>> {
        let bytes = ready!(self.pread(file, ext, from, until.saturating_sub(from), wait));
        if checksum(&bytes) == sum {
            Ok(Some(bytes))
        } else {
            let path = file.path.with_extension(if ext == Ext::Index { "qidx" } else { "qhsh" });
            Err(damage(&path, from, SIDE_ROT))
        }
    }

    /// Reads `records` of one file, those close together by one call, and verifies each.
    pub(crate) fn read_records(
        &self,
        file: &LogFile,
        records: &[QidxRecord],
        wait: Wait<'_>,
        out: &mut Vec<StoredRecord>,
    ) -> Maybe<()> {
        for run in records.chunk_by(are_close) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            let len = last.at + u64::from(last.len) - first.at;
            if let Wait::Admitted(admit) = wait {
                admit(len);
            }
            let bytes = self.pread(file, Ext::Log, first.at, len, wait);
            let bytes = bytes.inspect_err(|_| {
                self.note_damage(file);
            });
            let bytes = Bytes::from(ready!(bytes));
            for wanted in run {
                let from = usize::try_from(wanted.at - first.at).unwrap_or(usize::MAX);
                let whole = bytes.slice(from..from + wanted.len as usize);
                let record = verify(file, wanted, &whole).inspect_err(|_| {
                    self.note_damage(file);
                })?;
                let hashes_len = record.hashes.len();
                let payload_at = whole.len() - record.payload.len();
                let head = record.head;
                out.push(StoredRecord {
                    base: head.base,
                    count: head.count,
                    created: head.created,
                    index: head.seq,
                    compressed: head.compressed,
                    hashes: whole.slice(payload_at - hashes_len..payload_at),
                    payload: whole.slice(payload_at..),
                });
            }
            add(&self.counters.records_read, run.len() as u64);
        }
        Ok(Some(()))
    }

    /// Has the file sealed if it is active; whether that is new.
    pub(crate) fn note_damage(&self, file: &LogFile) -> bool {
        let Some(log) = self.log(file.log) else { return false };
        let mut tail = log.tail.lock();
        let is_known = tail.damaged.is_some_and(|(number, _)| number == file.number);
        let is_new = tail.number == file.number && !is_known;
        if is_new {
            tail.damaged = Some((file.number, 0));
        }
        is_new
    }

    fn first_at_or_after(
        &self,
        view: &View<'_>,
        partition: PartitionId,
        time: Micros,
    ) -> Result<Option<(Offset, Micros)>, ReadError> {
        // Times ascend with offsets, so offsets are bisected. Only a file that has times on both sides of `time` is read.
        let (mut low, mut high) = (0, view.located_end(partition).0);
        let mut last_read = None;
        while low < high {
            let middle = low.midpoint(high);
            let Some((place, file)) = view.next(partition, Offset(middle), 0) else { break };
            let is_older = match (&file.index, last_read) {
                (FileIndex::Ram(_), _) => false,
                (FileIndex::Side(side), _) if side.created.0 >= time => false,
                (_, Some((read, is_older))) if read == place => is_older,
                (FileIndex::Side(side), _) => {
                    last_read
                        .insert((place, self.first_in_side(file, side, partition, time)?.is_none()))
                        .1
                }
            };
            (low, high) = if is_older { (middle + 1, high) } else { (low, middle) };
        }
        let mut holder = view.next(partition, Offset(low), 0);
        while let Some((place, file)) = holder {
            let found = match &file.index {
                FileIndex::Ram(index) => index.read().first_at_or_after(partition, time),
                FileIndex::Side(side) => self.first_in_side(file, side, partition, time)?,
            };
            if found.is_some() {
                return Ok(found);
            }
            holder = view.next(partition, Offset(low), place + 1);
        }
        Ok(None)
    }

    fn first_in_side(
        &self,
        file: &LogFile,
        side: &SideIndex,
        partition: PartitionId,
        time: Micros,
    ) -> Result<Option<(Offset, Micros)>, ReadError> {
        let outside = partition < side.partitions.0 || partition > side.partitions.1;
        if outside || side.created.1 < time {
            return Ok(None);
        }
        // Blocks that may hold the partition; times ascend within it, so they can be bisected.
        let mut low = side.index_block_of((partition, Offset(0)));
        let mut high = side.index_block_of((partition, Offset(u64::MAX)));
        let last_block = high.min(side.index_block_count().saturating_sub(1));
        let ours = |block: usize| -> Result<Vec<QidxRecord>, ReadError> {
            // A walk over a queue asks for neighbouring partitions, which share a block.
            let bytes = self.recent_index_block(file, side, block, Wait::Yes)?.unwrap_or_default();
            let (all, _) = bytes.as_chunks::<QIDX_RECORD_LEN>();
            let first = all.partition_point(|raw| {
                QidxRecord::decode(raw).is_some_and(|record| record.partition < partition)
            });
            let records = all.iter().skip(first).filter_map(|raw| QidxRecord::decode(raw));
            Ok(records.take_while(|record| record.partition == partition).collect())
        };
        while low < high {
            let middle = low.midpoint(high);
            if ours(middle)?.last().is_some_and(|record| record.created >= time) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        for block in low..=last_block {
            if let Some(record) = ours(block)?.iter().find(|record| record.created >= time) {
                return Ok(Some((record.base, record.created)));
            }
        }
        Ok(None)
    }

    pub(crate) fn open_read(
        &self,
        file: &LogFile,
        ext: Ext,
    ) -> Result<Arc<dyn queen_io::DiskFile>, ReadError> {
        let path = side_path(file, ext);
        let opened = self.handles.open(&*self.disk, file.key(ext), &path);
        if file.gone.load(Ordering::SeqCst) {
            // Nobody else closes it: an open file holds its space.
            self.handles.forget(file.key(ext));
        }
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => damage(&path, 0, "the file is missing"),
            _ => Fault::io(&path, "open")(error).into(),
        })
    }

    /// `len` bytes at `at`; a file that ends earlier is damaged.
    pub(crate) fn pread(
        &self,
        file: &LogFile,
        ext: Ext,
        at: u64,
        len: u64,
        wait: Wait<'_>,
    ) -> Maybe<Vec<u8>> {
        // Its name is made only when something is to be said about it.
        let path = || side_path(file, ext);
        let size = usize::try_from(len).map_err(|_| damage(&path(), at, "too long to read"))?;
        if let Wait::No(allowance) = wait {
            let cached = self.handles.cached(file.key(ext));
            let cached = cached.filter(|_| allowance.take(len.saturating_add(CALL_BYTES)));
            let Some(handle) = cached else { return Ok(None) };
            let mut bytes = vec![0; size];
            return match handle.read_at_nowait(&mut bytes, at) {
                Ok(Some(count)) if count == size => Ok(Some(bytes)),
                Ok(_) => Ok(None),
                Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(None),
                Err(error) => Err(Fault::io(&path(), "read")(error).into()),
            };
        }
        let handle = self.open_read(file, ext)?;
        let mut bytes = vec![0; size];
        match read_exact_at(&*handle, &mut bytes, at) {
            Ok(()) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(damage(&path(), at, "the file ends before the record does"))
            }
            Err(error) => Err(unreadable(&path(), at, &error)),
        }
    }
}

/// Whether `b` follows `a` closely enough for one read.
pub(crate) fn are_close(a: &QidxRecord, b: &QidxRecord) -> bool {
    let end = a.at + u64::from(a.len);
    b.at >= end && b.at - end <= GAP_MAX
}

fn side_path(file: &LogFile, ext: Ext) -> PathBuf {
    match (ext, file.path.parent()) {
        (Ext::Log, _) | (_, None) => file.path.clone(),
        (_, Some(dir)) => file_path(dir, file.number, ext),
    }
}

pub(crate) fn damage(path: &Path, offset: u64, reason: impl Into<String>) -> ReadError {
    ReadError::Damage { file: path.to_path_buf(), offset, reason: reason.into() }
}

/// What the disk does not give back is damaged like what it gives back wrong.
pub(crate) fn unreadable(path: &Path, offset: u64, error: &io::Error) -> ReadError {
    damage(path, offset, format!("cannot be read: {error}"))
}

/// The record at the start of `bytes`, which must be the one the index names.
pub(crate) fn verify<'a>(
    file: &LogFile,
    wanted: &QidxRecord,
    bytes: &'a [u8],
) -> Result<Record<'a>, ReadError> {
    let record = decode(bytes).map_err(|error| damage(&file.path, wanted.at, error.to_string()))?;
    let head = record.head;
    let same = head.kind.is_message()
        && (head.partition, head.base, head.count)
            == (wanted.partition, wanted.base, wanted.hash_count())
        && record.total_len() == bytes.len();
    if same {
        Ok(record)
    } else {
        Err(damage(&file.path, wanted.at, "the record does not match its index"))
    }
}
