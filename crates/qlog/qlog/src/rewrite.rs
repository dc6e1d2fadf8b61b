//! Copying the live messages of adjacent sealed files to one file that waits to take their place.
//!
//! Records are copied as they are, checksums and seqs included, unless they are split (`split.rs`) or stripped.
//! Entry records and stubs are left out: they lie below the last written point, so no recovery reads them, and not above the
//! floor, so nobody else does. No lock is held while copying.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use queen_io::{DiskFile, OpenMode};
use queen_record::compress::PayloadCompressor;
use queen_record::header::{FileHeader, HEADER_LEN};
use queen_record::ids::{EntryIndex, LogId, Offset};
use queen_record::qidx::QidxRecord;
use queen_space::{Claim, Purpose};

use crate::error::{Fault, ReadError};
use crate::file::LogFile;
use crate::log::{Fate, Log};
use crate::names::{Ext, rewrite_path};
use crate::read::{damage, seq_range, unreadable};
use crate::reclaim::Replacement;
use crate::scan::{CHUNK_WHOLE, FileScan, Step};
use crate::shared::{Qlog, Shared};
use crate::side::{BuildError, Flaw, SealedFile, SideIndex, SidePlace};
use crate::split::split;
use crate::writeback;

/// What a rewrite keeps of a message record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The messages outside these offsets, which ascend and lie within the record.
    Without(Vec<Range<Offset>>),
    /// The hashes and IDs, as a [stripped](queen_record::stripped) record. Needs cluster version 9.
    Ids,
    /// The same with the kinds of jobs. Needs cluster version 15.
    IdsAndKinds,
    /// Nothing.
    Nothing,
}

type Choose<'a> = &'a mut dyn FnMut(&QidxRecord) -> Keep;

/// What came of a rewrite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewrite {
    /// A file of this length waits for its place.
    Planned(u64),
    /// It would be as long as the file whose number it takes, or would hold nothing.
    Pointless,
    /// The disk is full.
    NoRoom,
}

/// A failure while copying.
enum Failure {
    Full,
    /// The copy is dropped, and the logs are as they were.
    Error(ReadError),
    /// The node must stop.
    Sync(Fault),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        if fault.is_full() { Self::Full } else { Self::Error(fault.into()) }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::Error(error)
    }
}

impl Qlog {
    /// Writes what `keep` chooses of adjacent cold files to one file beside them, and plans that it
    /// takes their place. More than one file needs cluster version 9.
    ///
    /// # Errors
    /// [`ReadError::Damage`]: a file's bytes are not what was written; it stays as it is.
    /// [`ReadError::Io`]: the node must stop.
    pub fn merge(
        &self,
        log: LogId,
        numbers: &[u64],
        keep: Choose<'_>,
    ) -> Result<Rewrite, ReadError> {
        let Ok(claim) = self.account().claim(Purpose::Required, 0) else {
            return Ok(Rewrite::NoRoom);
        };
        self.merge_within(claim, log, numbers, keep).map_err(|error| match error {
            ReadError::Io(fault) => ReadError::Io(self.shared.poisoned(fault)),
            other => other,
        })
    }

    /// [`Qlog::merge`] in the space of `claim`, which the copy keeps until it is in place.
    ///
    /// # Errors
    /// [`ReadError::Damage`]: a file's bytes are not what was written. [`ReadError::Io`]: the copy
    /// was dropped; the node must stop only if [`Qlog::is_poisoned`], as after a failed sync.
    pub fn merge_within(
        &self,
        claim: Claim,
        log: LogId,
        numbers: &[u64],
        keep: Choose<'_>,
    ) -> Result<Rewrite, ReadError> {
        let shared = &self.shared;
        shared.check_poison()?;
        let (Some(log), Some(&number)) = (shared.log(log), numbers.first()) else {
            return Ok(Rewrite::Pointless);
        };
        // Background work must not write side files for a source until its fate says so.
        let is_bare = log.tail.lock().sealed(number).is_some_and(|file| file.bare);
        let _sealing = is_bare.then(|| log.sealing.lock());
        let Some(sources) = shared.sources(&log, numbers) else { return Ok(Rewrite::Pointless) };
        let outcome = match shared.rewrite(&log, &sources, keep, &claim) {
            Ok(Some((index, len))) => {
                claim.finish();
                shared.plan(&log, Replacement { index, len, numbers: numbers.to_vec(), claim });
                return Ok(Rewrite::Planned(len));
            }
            Ok(None) => Ok(Rewrite::Pointless),
            Err(Failure::Full) => Ok(Rewrite::NoRoom),
            Err(Failure::Error(error)) => Err(error),
            Err(Failure::Sync(fault)) => Err(shared.poisoned(fault).into()),
        };
        shared.remove_waiting(&log, number);
        outcome
    }

    /// Removes the copies that no written point names, to make room for the next point. Their
    /// sources are cold files again. No point may be between its making and its writing.
    pub fn drop_unrecorded_copies(&self) {
        for log in self.shared.all_logs() {
            let unrecorded: Vec<u64> = {
                let tail = log.tail.lock();
                let copied = tail.sealed.iter().filter(|it| matches!(it.fate, Fate::Rewriting(_)));
                copied.filter(|file| !file.recorded).map(|file| file.number).collect()
            };
            for number in unrecorded {
                let Some(copy) = log.replacements.lock().remove(&number) else { continue };
                // First the names, so that no new copy of the same file loses its own.
                self.shared.remove_waiting(&log, number);
                let mut tail = log.tail.lock();
                for source in &copy.numbers {
                    if let Some(file) = tail.sealed_mut(*source) {
                        file.fate = Fate::Stays;
                    }
                }
            }
        }
    }
}

/// Adjacent cold files of which nothing is planned, each with its length.
struct Sources {
    files: Vec<(Arc<LogFile>, u64)>,
    seqs: (EntryIndex, EntryIndex),
}

impl Shared {
    fn sources(&self, log: &Log, numbers: &[u64]) -> Option<Sources> {
        let files = log.files();
        let first = files.binary_search_by_key(numbers.first()?, |file| file.number).ok()?;
        let last = first + numbers.len() - 1;
        let tail = log.tail.lock();
        let floor = self.cold_below(&files, &tail);
        // The files without side files must stay the newest, so only the oldest may get some.
        let unindexed = tail.side_room.refused.and(tail.oldest_bare()).map(|file| [file.number]);
        let is_unindexed = unindexed.is_some_and(|it| it == numbers);
        let source = |(file, number): (&Arc<LogFile>, &u64)| {
            let sealed = tail.sealed(*number);
            let sealed =
                sealed.filter(|it| it.fate == Fate::Stays && (!it.bare || is_unindexed))?;
            (file.number == *number && *number < floor).then(|| (file.clone(), sealed.len))
        };
        Some(Sources {
            files: files
                .get(first..=last)?
                .iter()
                .zip(numbers)
                .map(source)
                .collect::<Option<_>>()?,
            seqs: (seq_range(&files, first).from, seq_range(&files, last).to),
        })
    }

    /// Returns the index and the length of the copy, or `None` if it is pointless.
    fn rewrite(
        &self,
        log: &Log,
        sources: &Sources,
        keep: Choose<'_>,
        claim: &Claim,
    ) -> Result<Option<(SideIndex, u64)>, Failure> {
        let Some((first, first_len)) = sources.files.first() else { return Ok(None) };
        let number = first.number;
        for ext in [Ext::Log, Ext::Index, Ext::Hashes] {
            self.reuse_name(rewrite_path(&log.dir, number, ext));
        }
        let path = rewrite_path(&log.dir, number, Ext::Log);
        let out = self.disk.open(&path, OpenMode::Truncate).map_err(Fault::io(&path, "create"))?;
        // Not a copy of the old one, which may be damaged.
        let header = FileHeader { number, first_seq: first.first_seq }.encode();
        out.write_all_at(&header, 0).map_err(Fault::io(&first.path, "rewrite"))?;
        let mut len = HEADER_LEN as u64;
        for (file, file_len) in &sources.files {
            let copy = Copy { file, out: &*out, claim, waiting: Vec::new(), at: len };
            len = self.copy_kept(copy, *file_len, keep)?;
        }
        // After a crash, the length tells which of the two files has the name.
        if len == *first_len || len == HEADER_LEN as u64 {
            return Ok(None);
        }
        {
            let _site = queen_io::site("rewrite");
            self.sync_file(&*out, &path).map_err(|fault| {
                if fault.is_full() { Failure::Full } else { Failure::Sync(fault) }
            })?;
        }
        let index = self.waiting_sides(log, number, (out.clone(), len), sources.seqs, claim)?;
        if self.options.drop_behind_bytes > 0 {
            out.forget_range(0, len);
        }
        Ok(Some((index, len)))
    }

    /// Plans that a copy takes the place of its sources.
    fn plan(&self, log: &Log, copy: Replacement) {
        let (len, numbers) = (copy.len, copy.numbers.clone());
        let Some(&number) = numbers.first() else { unreachable!("a copy has a source") };
        log.replacements.lock().insert(number, copy);
        let mut tail = log.tail.lock();
        for source in numbers {
            if let Some(sealed) = tail.sealed_mut(source) {
                sealed.fate = if source == number { Fate::Rewriting(len) } else { Fate::Merging };
            }
        }
        self.unrecorded.store(true, Ordering::SeqCst);
    }

    /// Copies the kept records of a file of `len` bytes, and returns where they end in the copy.
    fn copy_kept(&self, mut copy: Copy<'_>, len: u64, keep: Choose<'_>) -> Result<u64, Failure> {
        let file = copy.file;
        let input = self.open_read(file, Ext::Log)?;
        let step_bytes = CHUNK_WHOLE.min(copy.claim.step_bytes());
        let mut scan = FileScan::new(input, HEADER_LEN as u64, len, CHUNK_WHOLE);
        let mut compressor = None;
        loop {
            let here = scan.at();
            match scan.step().map_err(|error| unreadable(&file.path, here, &error))? {
                Step::Record(at, record) => {
                    let Some(entry) = QidxRecord::of(at, &record) else { continue };
                    let changed = match keep(&entry) {
                        Keep::Nothing => continue,
                        Keep::Ids => record.stripped(false),
                        Keep::IdsAndKinds => record.stripped(true),
                        Keep::Without(removed) if removed.is_empty() => None,
                        Keep::Without(removed) => {
                            let count: u64 =
                                removed.iter().map(|run| run.end.0 - run.start.0).sum();
                            if count == u64::from(entry.hash_count()) {
                                continue;
                            }
                            if compressor.is_none() {
                                compressor = PayloadCompressor::new(1).ok();
                            }
                            compressor.as_mut().and_then(|it| split(&record, &removed, it))
                        }
                    };
                    match changed {
                        Some(bytes) => copy.waiting.extend_from_slice(&bytes),
                        None => record.encode(&mut copy.waiting),
                    }
                }
                Step::End if here == len => break,
                Step::End => return Err(damage(&file.path, here, "zeros inside").into()),
                Step::Bad(error) => {
                    return Err(damage(&file.path, here, error.to_string()).into());
                }
            }
            if copy.waiting.len() >= step_bytes {
                copy.flush()?;
            }
        }
        copy.flush()?;
        Ok(copy.at)
    }

    /// Verifies the copy and writes its side files, which wait beside it.
    fn waiting_sides(
        &self,
        log: &Log,
        number: u64,
        (file, len): (Arc<dyn DiskFile>, u64),
        seqs: (EntryIndex, EntryIndex),
        claim: &Claim,
    ) -> Result<SideIndex, Failure> {
        let path = rewrite_path(&log.dir, number, Ext::Log);
        let place = SidePlace::Waiting;
        let dir = &log.dir;
        let job = SealedFile {
            disk: &*self.disk,
            dir,
            path: &path,
            file,
            number,
            len,
            seqs,
            place,
            claim: Some(claim),
        };
        job.build().map_err(|error| match error {
            BuildError::Fault(fault) => fault.into(),
            // The record was verified when it was copied: the copy is wrong.
            BuildError::Flaw(Flaw { at, reason }) => {
                Failure::Error(Fault::Damage { file: path.clone(), offset: at, reason }.into())
            }
        })
    }

    /// Removes what was written of a file that will not take a place.
    fn remove_waiting(&self, log: &Log, number: u64) {
        for ext in [Ext::Log, Ext::Index, Ext::Hashes] {
            self.discard_file(rewrite_path(&log.dir, number, ext));
        }
    }
}

/// Records on their way to the new file.
struct Copy<'a> {
    file: &'a LogFile,
    out: &'a dyn DiskFile,
    claim: &'a Claim,
    waiting: Vec<u8>,
    /// Where they go.
    at: u64,
}

impl Copy<'_> {
    fn flush(&mut self) -> Result<(), Failure> {
        if !self.waiting.is_empty() {
            self.claim.cover(self.waiting.len() as u64).map_err(|_| Failure::Full)?;
            writeback::append(self.out, &self.waiting, self.at)
                .map_err(Fault::io(&self.file.path, "rewrite"))?;
            self.at += self.waiting.len() as u64;
            self.claim.wrote(self.waiting.len() as u64);
            self.waiting.clear();
        }
        Ok(())
    }
}
