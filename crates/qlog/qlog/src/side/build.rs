//! Making side files: one scan verifies the sealed file, then each side file is written in key order.
//!
//! The scan keeps a fingerprint, and the hashes of single messages. The order comes from the index in RAM, else from a list made
//! by a second scan; other hashes are read again. What is written must have the fingerprint of what was verified.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use queen_io::{Disk, DiskFile, OpenMode};
use queen_record::header::HEADER_LEN;
use queen_record::ids::EntryIndex;
use queen_record::qhsh::{self, QhshHead};
use queen_record::qidx::{self, QIDX_RECORD_LEN, QidxRecord};
use queen_record::record::{HASH_LEN, HEAD_LEN, Head, Kind, Record, decode};
use queen_record::side::{SIDE_HEADER_LEN, SideHeader};
use queen_space::Claim;

use super::seen::{Fingerprint, Seen, Singles, fingerprint};
use super::window::{PIECE, WINDOW, Window};
use super::{BLOCK_RECORDS, Blocks, Key, Ranges, SideIndex};
use crate::error::Fault;
use crate::file::{RamIndex, Slot};
use crate::names::{Ext, file_path, rewrite_path};
use crate::scan::{CHUNK_MERGE, FileScan, Step, read_exact_at};
use crate::writeback;

/// Records taken from the order at once. They must be whole blocks of the index.
const BATCH: usize = 3 * BLOCK_RECORDS;
/// Hashes with fewer bytes than this between them are read by one call.
const GAP_MAX: u64 = 4096;
/// Bytes of a transaction's id and its number of participants, and where the number is.
const TRANSACTION_HEAD: u64 = 18;
const PARTICIPANTS_AT: usize = 16;

/// Stands for the hash of a message that was damaged. No message has it, so that one may be pushed again.
const LOST_HASH: [u8; HASH_LEN] = [0; HASH_LEN];

/// What a scan of a sealed file found to be wrong.
pub(crate) struct Flaw {
    pub(crate) at: u64,
    pub(crate) reason: String,
}

/// Bytes of a sealed file that are no record any more, and why.
pub(crate) struct Hole {
    pub(crate) bytes: Range<u64>,
    pub(crate) reason: String,
}

/// Whether a record that was at `at` is lost. Holes ascend.
fn is_lost(holes: &[Hole], at: u64) -> bool {
    let next = holes.partition_point(|hole| hole.bytes.end <= at);
    holes.get(next).is_some_and(|hole| hole.bytes.contains(&at))
}

/// Why no side files were made.
pub(crate) enum BuildError {
    /// The operating system refused.
    Fault(Fault),
    /// The sealed file is damaged.
    Flaw(Flaw),
}

impl From<Fault> for BuildError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

fn flaw_at(at: u64, reason: impl Into<String>) -> BuildError {
    BuildError::Flaw(Flaw { at, reason: reason.into() })
}

/// A sealed file that needs side files.
pub(crate) struct SealedFile<'a> {
    pub(crate) disk: &'a dyn Disk,
    /// Directory of its log.
    pub(crate) dir: &'a Path,
    pub(crate) path: &'a Path,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) number: u64,
    pub(crate) len: u64,
    /// Lowest and highest seq its records may have.
    pub(crate) seqs: (EntryIndex, EntryIndex),
    pub(crate) place: SidePlace,
    /// Is told what has been written.
    pub(crate) claim: Option<&'a Claim>,
}

/// Where side files go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SidePlace {
    /// To their own names.
    Own,
    /// To the names under which a rewritten file waits.
    Waiting,
}

/// What is damaged of a file whose index is in RAM: a record that does not verify ends where the next one is known to start.
struct Holes<'a> {
    index: &'a RwLock<RamIndex>,
    /// Where message records start, ascending, once it is asked.
    starts: Option<Vec<u64>>,
    found: Vec<Hole>,
}

impl Holes<'_> {
    /// Notes that there is no record at `at`; where the scan of a file of `len` bytes goes on.
    fn add(&mut self, at: u64, len: u64, reason: String) -> u64 {
        let index = self.index;
        let starts = self.starts.get_or_insert_with(|| {
            let mut starts = Vec::new();
            let mut batch: Vec<QidxRecord> = Vec::with_capacity(BATCH);
            loop {
                let last = batch.last().map(QidxRecord::key);
                index.read().after(last, BATCH, &mut batch);
                if batch.is_empty() {
                    break;
                }
                starts.extend(batch.iter().map(|record| record.at));
            }
            starts.sort_unstable();
            starts
        });
        let next = starts.partition_point(|start| *start <= at);
        let until = starts.get(next).copied().unwrap_or(len).min(len);
        match self.found.last_mut() {
            Some(hole) if hole.bytes.end == at => hole.bytes.end = until,
            _ => self.found.push(Hole { bytes: at..until, reason }),
        }
        until
    }
}

/// The message records by key.
enum Order<'a> {
    Ram(&'a RwLock<RamIndex>),
    List(&'a [(Key, Slot)]),
}

impl Order<'_> {
    /// Hands over all records in batches. No lock is held meanwhile (Q6).
    fn batches(&self, f: &mut dyn FnMut(&[QidxRecord]) -> Result<(), Fault>) -> Result<(), Fault> {
        let mut batch = Vec::with_capacity(BATCH);
        match self {
            Self::Ram(index) => loop {
                let last = batch.last().map(QidxRecord::key);
                index.read().after(last, BATCH, &mut batch);
                if batch.is_empty() {
                    return Ok(());
                }
                f(&batch)?;
            },
            Self::List(list) => list.chunks(BATCH).try_for_each(|places| {
                batch.clear();
                batch.extend(places.iter().map(|(key, slot)| slot.record(*key)));
                f(&batch)
            }),
        }
    }
}

impl SealedFile<'_> {
    /// Verifies the whole file and writes its side files.
    ///
    /// Every record's seq must lie in `seqs`, both ends included, and none may be lower than the one before it.
    pub(crate) fn build(&self) -> Result<SideIndex, BuildError> {
        let (seen, singles) = self.verify(None)?;
        let list = self.list(&seen)?;
        self.write(&Order::List(&list), &seen, &singles, &[])?
            .ok_or_else(|| flaw_at(HEADER_LEN as u64, "the file changed while it was read"))
    }

    /// The same with the index that the file had while it was written; where both differ, the file decides.
    ///
    /// A record that was damaged since keeps its place in the index: whoever reads it learns of it, and nobody takes its
    /// offsets for free ones. The holes say where.
    pub(crate) fn build_indexed(
        &self,
        ram: &RwLock<RamIndex>,
    ) -> Result<(SideIndex, Vec<Hole>), BuildError> {
        let mut holes = Holes { index: ram, starts: None, found: Vec::new() };
        let ((seen, holes), singles) = match self.verify(Some(&mut holes)) {
            Ok((seen, singles)) => ((seen, holes.found), singles),
            Err(error) => (self.known_places(ram, Some(error)), Singles::default()),
        };
        if let Some(side) = self.write_known(ram, seen, &singles, &holes)? {
            return Ok((side, holes));
        }
        let flaw = match holes.is_empty().then(|| self.build()) {
            Some(Ok(side)) => return Ok((side, holes)),
            Some(Err(BuildError::Fault(fault))) => return Err(fault.into()),
            Some(Err(flaw)) => Some(flaw),
            None => None,
        };
        let (seen, holes) = self.known_places(ram, flaw);
        let side = self.write_known(ram, seen, &Singles::default(), &holes)?;
        let changed = || flaw_at(HEADER_LEN as u64, "the file changed while it was read");
        Ok((side.ok_or_else(changed)?, holes))
    }

    /// Looks for each record where the index has it. A damaged file cannot always be walked: bytes of another place may
    /// verify and hide what stood there, and a disk may not give all of them. `error` is what the walk ended with.
    fn known_places(&self, ram: &RwLock<RamIndex>, error: Option<BuildError>) -> (Seen, Vec<Hole>) {
        let mut places = Vec::new();
        let mut batch: Vec<QidxRecord> = Vec::with_capacity(BATCH);
        loop {
            let last = batch.last().map(QidxRecord::key);
            ram.read().after(last, BATCH, &mut batch);
            if batch.is_empty() {
                break;
            }
            places.extend(batch.iter().map(|record| (record.key(), Slot::of(record))));
        }
        places.sort_unstable_by_key(|(_, slot)| slot.at);
        let (mut seen, mut holes) = (Seen::default(), Vec::new());
        let mut bytes = Vec::new();
        for wanted in places.iter().map(|(key, slot)| slot.record(*key)) {
            bytes.resize(wanted.len as usize, 0);
            let read = read_exact_at(&*self.file, &mut bytes, wanted.at);
            let found = read.map_err(|error| format!("cannot be read: {error}"));
            let found = found.and_then(|()| decode(&bytes).map_err(|error| error.to_string()));
            match found {
                Ok(record) if QidxRecord::of(wanted.at, &record) == Some(wanted) => {
                    let mut print = fingerprint(&wanted);
                    seen.place(&print);
                    print.update(record.hashes);
                    seen.hashes(&print, &wanted);
                }
                found => {
                    let reason = found.err().unwrap_or_else(|| "a misplaced record".into());
                    let end = wanted.at + u64::from(wanted.len);
                    holes.push(Hole { bytes: wanted.at..end, reason });
                }
            }
        }
        if let Some(error) = error.filter(|_| holes.is_empty()) {
            // All messages are there; what else is wrong is told all the same.
            let (at, reason) = match error {
                BuildError::Flaw(Flaw { at, reason }) => (at, reason),
                BuildError::Fault(fault) => (0, fault.to_string()),
            };
            holes.push(Hole { bytes: at..at, reason });
        }
        (seen, holes)
    }

    /// Writes the side files in the index's order, with the places of what the holes took.
    fn write_known(
        &self,
        ram: &RwLock<RamIndex>,
        mut seen: Seen,
        singles: &Singles,
        holes: &[Hole],
    ) -> Result<Option<SideIndex>, Fault> {
        let order = Order::Ram(ram);
        if !holes.is_empty() {
            order.batches(&mut |batch| {
                for record in batch.iter().filter(|record| is_lost(holes, record.at)) {
                    let mut print = fingerprint(record);
                    seen.place(&print);
                    (0..record.hash_count()).for_each(|_| print.update(&LOST_HASH));
                    seen.hashes(&print, record);
                }
                Ok(())
            })?;
        }
        self.write(&order, &seen, singles, holes)
    }

    fn verify(&self, holes: Option<&mut Holes<'_>>) -> Result<(Seen, Singles), BuildError> {
        let (mut seen, mut singles) = (Seen::default(), Singles::default());
        self.scan(holes, &mut |entry, record| {
            let mut print = fingerprint(&entry);
            seen.place(&print);
            print.update(record.hashes);
            seen.hashes(&print, &entry);
            singles.offer(entry.at, record.hashes);
        })?;
        Ok((seen, singles))
    }

    /// The places of the `seen` records, sorted; no two may be of the same offset.
    fn list(&self, seen: &Seen) -> Result<Vec<(Key, Slot)>, BuildError> {
        let mut list = Vec::with_capacity(seen.records);
        self.scan(None, &mut |entry, _| list.push((entry.key(), Slot::of(&entry))))?;
        list.sort_unstable_by_key(|(key, slot)| (*key, slot.at));
        let twice = list.windows(2).find_map(|pair| match pair {
            [a, b] if a.0 == b.0 => Some(b.1.at),
            _ => None,
        });
        match twice {
            Some(at) => Err(flaw_at(at, "a duplicate record for the same offset")),
            None => Ok(list),
        }
    }

    /// Reads and verifies every record; `f` gets those with messages. What is damaged is noted in `holes`, or ends it.
    fn scan(
        &self,
        mut holes: Option<&mut Holes<'_>>,
        f: &mut dyn FnMut(QidxRecord, &Record<'_>),
    ) -> Result<(), BuildError> {
        let scan_from = |at| FileScan::new(self.file.clone(), at, self.len, CHUNK_MERGE);
        let mut scan = scan_from(HEADER_LEN as u64);
        let mut last = self.seqs.0;
        loop {
            let here = scan.at();
            let reason = match scan.step().map_err(Fault::io(self.path, "read"))? {
                Step::Record(at, record) => {
                    let seq = record.head.seq;
                    if seq < last || seq > self.seqs.1 {
                        return Err(flaw_at(at, format!("seq {seq} does not belong here")));
                    }
                    last = seq;
                    if let Some(entry) = QidxRecord::of(at, &record) {
                        f(entry, &record);
                    }
                    continue;
                }
                Step::End if here == self.len => return Ok(()),
                Step::End => "zeros inside a sealed file".to_owned(),
                Step::Bad(error) => error.to_string(),
            };
            let Some(holes) = &mut holes else { return Err(flaw_at(here, reason)) };
            scan = scan_from(holes.add(here, self.len, reason));
        }
    }

    /// Writes both side files; `None` when the records are not the `seen` ones. Unsynced: what a crash leaves of them
    /// is checked and made again.
    fn write(
        &self,
        order: &Order<'_>,
        seen: &Seen,
        singles: &Singles,
        holes: &[Hole],
    ) -> Result<Option<SideIndex>, Fault> {
        let mut found = Seen::default();
        let mut ranges = Ranges::nothing();
        let mut scratch = Vec::with_capacity(BLOCK_RECORDS * QIDX_RECORD_LEN);
        let body = (seen.records * QIDX_RECORD_LEN) as u64;
        let mut index = Output::new(self, Ext::Index, Blocks::of_index(body))?;
        order.batches(&mut |batch| {
            for block in batch.chunks(BLOCK_RECORDS) {
                scratch.clear();
                for record in block {
                    found.place(&fingerprint(record));
                    ranges.add(record);
                    index.blocks.begin(record.key());
                    record.encode(&mut scratch);
                }
                index.put(&scratch)?;
                index.blocks.end();
            }
            Ok(())
        })?;
        if (found.records, found.places) != (seen.records, seen.places) {
            return Ok(None);
        }
        let index = index.finish(self, qidx::encode_header)?;
        let body = seen.hash_bytes + (seen.records * qhsh::QHSH_HEAD_LEN) as u64;
        let mut hashes = Output::new(self, Ext::Hashes, Blocks::of_hashes(body))?;
        let mut window = Window::new(&*self.file, self.len);
        order.batches(&mut |batch| {
            // What lies between two records is read with them, and may be what the disk does not give.
            for run in batch.chunk_by(|a, b| holes.is_empty() && close(a, b)) {
                let until = run.last().map_or(0, hashes_end);
                for record in run {
                    let mut print = fingerprint(record);
                    if is_lost(holes, record.at) {
                        repeat_hash(record, &LOST_HASH, &mut hashes, &mut print)?;
                    } else if let Some(hash) = singles.get(record.at) {
                        single_hash(record, hash, &mut hashes, &mut print)?;
                    } else {
                        self.copy_hashes(&mut window, record, until, &mut hashes, &mut print)?;
                    }
                    found.hashes(&print, record);
                }
            }
            Ok(())
        })?;
        if found != *seen {
            return Ok(None);
        }
        let hashes = hashes.finish(self, qhsh::encode_header)?;
        Ok(Some(ranges.index(index, hashes)))
    }

    /// Copies one record's hashes and adds them to its fingerprint; a record that is not there has none.
    fn copy_hashes(
        &self,
        window: &mut Window<'_>,
        record: &QidxRecord,
        until: u64,
        out: &mut Output<'_>,
        print: &mut Fingerprint,
    ) -> Result<(), Fault> {
        let wrong = |error| Fault::io(self.path, "read")(error);
        out.blocks.begin(record.key());
        out.put(&hashes_head(record))?;
        let from = hashes_start(window, record.at, until).map_err(wrong)?;
        let mut at = from.unwrap_or(u64::MAX);
        let end = at.saturating_add(HASH_LEN as u64 * u64::from(record.hash_count()));
        while at < end {
            let len = (end - at).min(PIECE);
            let Some(bytes) = window.get(at, len, until.max(end)).map_err(wrong)? else { break };
            print.update(bytes);
            out.put(bytes)?;
            at += len;
        }
        out.blocks.end();
        Ok(())
    }
}

fn hashes_head(record: &QidxRecord) -> [u8; qhsh::QHSH_HEAD_LEN] {
    let QidxRecord { partition, base, created, .. } = *record;
    QhshHead { partition, base, created, count: record.hash_count() }.encode()
}

/// Writes a record of one message, in one piece.
fn single_hash(
    record: &QidxRecord,
    hash: &[u8; HASH_LEN],
    out: &mut Output<'_>,
    print: &mut Fingerprint,
) -> Result<(), Fault> {
    let mut bytes = [0; qhsh::QHSH_HEAD_LEN + HASH_LEN];
    let (head, rest) = bytes.split_at_mut(qhsh::QHSH_HEAD_LEN);
    head.copy_from_slice(&hashes_head(record));
    rest.copy_from_slice(hash);
    print.update(hash);
    out.blocks.begin(record.key());
    out.put(&bytes)?;
    out.blocks.end();
    Ok(())
}

/// Writes a record whose messages all have this hash.
fn repeat_hash(
    record: &QidxRecord,
    hash: &[u8; HASH_LEN],
    out: &mut Output<'_>,
    print: &mut Fingerprint,
) -> Result<(), Fault> {
    out.blocks.begin(record.key());
    out.put(&hashes_head(record))?;
    for _ in 0..record.hash_count() {
        print.update(hash);
        out.put(hash)?;
    }
    out.blocks.end();
    Ok(())
}

/// Where the hashes of the message record at `at` start.
fn hashes_start(window: &mut Window<'_>, at: u64, until: u64) -> io::Result<Option<u64>> {
    let start = at + HEAD_LEN as u64;
    let Some(head) = window.get(at, HEAD_LEN as u64, until)? else { return Ok(None) };
    if !Head::decode(head).is_ok_and(|head| head.kind == Kind::Transaction) {
        return Ok(Some(start));
    }
    let Some(bytes) = window.get(start, TRANSACTION_HEAD, until)? else { return Ok(None) };
    let participants = bytes.get(PARTICIPANTS_AT..).and_then(|rest| rest.first_chunk::<2>());
    let count = participants.map_or(0, |raw| u64::from(u16::from_le_bytes(*raw)));
    Ok(Some(start + TRANSACTION_HEAD + 8 * count))
}

/// Where a record's hashes end, unless it is part of a transaction.
fn hashes_end(record: &QidxRecord) -> u64 {
    record.at + HEAD_LEN as u64 + HASH_LEN as u64 * u64::from(record.hash_count())
}

fn close(a: &QidxRecord, b: &QidxRecord) -> bool {
    let end = hashes_end(a);
    b.at >= end && b.at - end <= GAP_MAX
}

/// A side file that is being written, its header last.
struct Output<'a> {
    claim: Option<&'a Claim>,
    ext: Ext,
    tmp: PathBuf,
    file: Arc<dyn DiskFile>,
    buf: Vec<u8>,
    /// Where the buffer goes.
    at: u64,
    blocks: Blocks,
}

impl<'a> Output<'a> {
    fn new(sealed: &SealedFile<'a>, ext: Ext, blocks: Blocks) -> Result<Self, Fault> {
        let tmp = match sealed.place {
            SidePlace::Own => file_path(sealed.dir, sealed.number, ext).with_extension("tmp"),
            SidePlace::Waiting => rewrite_path(sealed.dir, sealed.number, ext),
        };
        let file = sealed.disk.open(&tmp, OpenMode::Truncate).map_err(Fault::io(&tmp, "create"))?;
        let buf = Vec::with_capacity(WINDOW);
        Ok(Self { claim: sealed.claim, ext, tmp, file, buf, at: SIDE_HEADER_LEN as u64, blocks })
    }

    /// Adds bytes of a record, at most [`WINDOW`].
    fn put(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.blocks.add(bytes);
        if self.buf.len() + bytes.len() > WINDOW {
            self.flush()?;
        }
        self.buf.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Fault> {
        if !self.buf.is_empty() {
            writeback::append(&*self.file, &self.buf, self.at)
                .map_err(Fault::io(&self.tmp, "write"))?;
            self.at += self.buf.len() as u64;
            if let Some(claim) = self.claim {
                claim.wrote(self.buf.len() as u64);
            }
            self.buf.clear();
        }
        Ok(())
    }

    /// Writes what is left and the header, and gives the file its name.
    fn finish(
        mut self,
        sealed: &SealedFile<'_>,
        encode: impl Fn(&SideHeader) -> [u8; SIDE_HEADER_LEN],
    ) -> Result<Blocks, Fault> {
        self.flush()?;
        let header = encode(&SideHeader {
            number: sealed.number,
            records: self.blocks.records,
            log_len: sealed.len,
            body_checksum: self.blocks.total.value(),
        });
        self.file.write_all_at(&header, 0).map_err(Fault::io(&self.tmp, "write"))?;
        if sealed.place == SidePlace::Waiting {
            return Ok(self.blocks);
        }
        let path = file_path(sealed.dir, sealed.number, self.ext);
        sealed.disk.rename(&self.tmp, &path).map_err(Fault::io(&path, "rename to"))?;
        Ok(self.blocks)
    }
}
