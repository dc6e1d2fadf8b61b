//! The scrub: reads the files again, record by record, so that damage is found before a consumer needs what it hit. Of the
//! active file it reads what was there when its turn came; a start would refuse damage in it, so it is sealed when there is some.
//!
//! One file after the other, by log and number. A file that is replaced or removed while it is read is read to its end all
//! the same: the open handle keeps what it was.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use queen_io::{DiskFile, OpenMode};
use queen_record::header::{FileHeader, HEADER_LEN};
use queen_record::ids::LogId;

use crate::file::LogFile;
use crate::scan::{CHUNK_MERGE, FileScan, Step, read_exact_at};
use crate::shared::Qlog;
use crate::usage::SealedLogFile;

/// What a step of the scrub did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// So many bytes were read, and all of them are what was written.
    Sound(u64),
    /// A file is not what was written; the rest of it is left out of this round.
    Damaged {
        /// The file.
        file: PathBuf,
        /// Where the damage is.
        offset: u64,
        /// What it is.
        reason: String,
    },
    /// Every file that was there when its turn came has been read; the next step begins anew.
    Round,
}

/// A scrub of all logs, to be stepped.
pub struct Scrub {
    qlog: Qlog,
    /// The file that was read last.
    last: Option<(LogId, u64)>,
    open: Option<Open>,
    /// The remaining files of a scrub that is limited to a list.
    listed: Option<std::vec::IntoIter<SealedLogFile>>,
    keeps_cache: bool,
}

struct Open {
    of: Arc<LogFile>,
    /// The count of truncations when it was opened.
    truncations: u64,
    file: Arc<dyn DiskFile>,
    len: u64,
    is_active: bool,
    scan: FileScan,
}

impl Scrub {
    /// A scrub that begins with the first file.
    #[must_use]
    pub fn new(qlog: Qlog) -> Self {
        Self { qlog, last: None, open: None, listed: None, keeps_cache: false }
    }

    /// A scrub that reads these files once, in this order. Every later step returns [`Scrubbed::Round`].
    #[must_use]
    pub fn of_files(qlog: Qlog, files: Vec<SealedLogFile>) -> Self {
        Self { listed: Some(files.into_iter()), ..Self::new(qlog) }
    }

    /// Leaves the files in the page cache after reading them.
    #[must_use]
    pub fn keeping_cache(self) -> Self {
        Self { keeps_cache: true, ..self }
    }

    /// Reads about `bytes` of one file, at least one record. Waits for the disk.
    pub fn step(&mut self, bytes: u64) -> Scrubbed {
        if self.open.is_none() {
            let Some(next) = self.next_file() else {
                self.last = None;
                return Scrubbed::Round;
            };
            self.last = Some((next.log, next.number));
            let truncations = self.qlog.shared.truncations.load(Ordering::SeqCst);
            match self.open(&next, truncations) {
                Ok(open) => self.open = Some(open),
                Err((offset, reason)) if self.is_as_opened(&next, truncations) => {
                    return Scrubbed::Damaged { file: next.path.clone(), offset, reason };
                }
                Err(_) => return Scrubbed::Sound(0),
            }
        }
        let Some(open) = &mut self.open else { return Scrubbed::Sound(0) };
        let from = open.scan.at();
        let found = loop {
            let at = open.scan.at();
            if at - from >= bytes {
                return Scrubbed::Sound(at - from);
            }
            match open.scan.step() {
                Ok(Step::Record(..)) => {}
                Ok(Step::End) if at == open.len => break None,
                Ok(Step::End) => break Some((at, "records were replaced by zeros".to_owned())),
                Ok(Step::Bad(error)) => break Some((at, error.to_string())),
                Err(error) => break Some((at, format!("cannot be read: {error}"))),
            }
        };
        let Some(Open { of, truncations, file, len, is_active, scan }) = self.open.take() else {
            return Scrubbed::Sound(0);
        };
        // What was read only to be looked at must not push out what consumers read; that is in the active file above all.
        if !is_active && !self.keeps_cache {
            file.forget_range(0, len);
        }
        match found {
            Some((offset, reason)) if self.is_as_opened(&of, truncations) => {
                self.qlog.shared.note_damage(&of);
                Scrubbed::Damaged { file: of.path.clone(), offset, reason }
            }
            _ => Scrubbed::Sound(scan.at() - from),
        }
    }

    /// The file behind the last one that has records.
    fn next_file(&mut self) -> Option<Arc<LogFile>> {
        if let Some(listed) = &mut self.listed {
            return listed.next().map(|sealed| sealed.file);
        }
        let logs = self.qlog.shared.logs.read();
        let first_log = self.last.map_or(LogId(0), |(log, _)| log);
        logs.range(first_log..).find_map(|(id, log)| {
            let is_behind = |file: &&Arc<LogFile>| self.last.is_none_or(|l| (*id, file.number) > l);
            let files = log.files();
            files.get(files.partition_point(|file| !is_behind(&file))).cloned()
        })
    }

    /// Opens a file and checks its length and header.
    fn open(&self, file: &Arc<LogFile>, truncations: u64) -> Result<Open, (u64, String)> {
        let handle = self.qlog.shared.disk.open(&file.path, OpenMode::Read);
        let handle = handle.map_err(|error| (0, format!("cannot be opened: {error}")))?;
        let unreadable = |error: std::io::Error| (0, format!("cannot be read: {error}"));
        // The active file can grow between these two calls, so the log is asked first.
        let (known, is_active) = self.known_len(file).unwrap_or((0, false));
        let mut len = handle.len().map_err(unreadable)?;
        if len < known {
            return Err((len, format!("the file ends here, {known} bytes were written")));
        }
        if is_active {
            // Behind it there are zeros, and what is being written.
            len = known;
        }
        let mut head = [0; HEADER_LEN];
        read_exact_at(&*handle, &mut head, 0).map_err(unreadable)?;
        match FileHeader::decode(&head) {
            Ok(header) if header.number == file.number && header.first_seq == file.first_seq => {}
            Ok(_) => return Err((0, "the header belongs to another file".to_owned())),
            Err(error) => return Err((0, error.to_string())),
        }
        let scan = FileScan::new(handle.clone(), HEADER_LEN as u64, len, CHUNK_MERGE);
        Ok(Open { of: file.clone(), truncations, file: handle, len, is_active, scan })
    }

    /// How long the file was when it was sealed, or written anew, as the log knows; of the active one, as far as it is written.
    fn known_len(&self, file: &LogFile) -> Option<(u64, bool)> {
        let log = self.qlog.shared.log(file.log)?;
        let tail = log.tail.lock();
        if tail.number == file.number {
            return Some((tail.end, true));
        }
        let sealed = tail.sealed(file.number)?;
        // The view of a rewritten file changes before its length in the tail does.
        Some((file.rewritten.unwrap_or(sealed.len), false))
    }

    /// Whether what was read of a file is of the one that its log has now. One that was replaced, retired or cut meanwhile
    /// may look damaged, and is read in the next round if it is still there.
    fn is_as_opened(&self, file: &Arc<LogFile>, truncations: u64) -> bool {
        let shared = &self.qlog.shared;
        let Some(log) = shared.log(file.log) else { return false };
        // Whoever changes names has changed the view too when this is free.
        let _no_swap = log.swap.lock();
        let is_listed = log.file(file.number).is_some_and(|listed| Arc::ptr_eq(&listed, file));
        let is_there = {
            let tail = log.tail.lock();
            tail.number == file.number || tail.sealed(file.number).is_some()
        };
        is_listed && is_there && shared.truncations.load(Ordering::SeqCst) == truncations
    }
}
