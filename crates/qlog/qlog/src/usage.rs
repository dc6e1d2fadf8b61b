//! Disk usage of the logs: their sealed files by age, and the free space on their volume.

use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use queen_io::Space;
use queen_record::header::HEADER_LEN;
use queen_record::ids::{EntryIndex, LogId};

use crate::file::{FileIndex, LogFile};
use crate::shared::Qlog;

/// A sealed log file, as it was when it was listed.
#[derive(Clone)]
pub struct SealedLogFile {
    pub(crate) file: Arc<LogFile>,
    bytes: u64,
    /// The file has no entry above this one.
    last: EntryIndex,
}

impl SealedLogFile {
    /// The file's path.
    pub fn path(&self) -> &Path {
        &self.file.path
    }

    /// The file's size.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Qlog {
    /// The sealed files of all logs, newest first.
    pub fn sealed_files(&self) -> Vec<SealedLogFile> {
        self.sealed_from(EntryIndex(0))
    }

    /// The entry to which the floor must rise so that it keeps at most `bytes` of sealed files from reclaim; 0 if the
    /// current floor is high enough.
    pub fn floor_within(&self, bytes: u64) -> EntryIndex {
        let floor = self.shared.floor.load(Ordering::SeqCst);
        let mut kept = 0;
        for file in self.sealed_from(EntryIndex(floor.saturating_add(1))) {
            kept += file.bytes;
            if kept > bytes {
                return file.last;
            }
        }
        EntryIndex(0)
    }

    /// The bytes of a log's files, and those of them that the floor keeps from reclaim.
    pub fn log_bytes(&self, log: LogId) -> (u64, u64) {
        let Some(log) = self.shared.log(log) else { return (0, 0) };
        let (files, tail) = (log.files(), log.tail.lock());
        if tail.last.0 <= self.shared.floor.load(Ordering::SeqCst) {
            return (tail.bytes(), 0);
        }
        let cold = self.shared.cold_below(&files, &tail);
        let free: u64 =
            tail.sealed.iter().take_while(|file| file.number < cold).map(|file| file.len).sum();
        (tail.bytes(), tail.bytes() - free)
    }

    /// Bytes of entry records and stubs in a log's active file. Approximate while the log is being written.
    pub fn active_entry_bytes(&self, log: LogId) -> u64 {
        let Some(log) = self.shared.log(log) else { return 0 };
        let Some(active) = log.active() else { return 0 };
        let FileIndex::Ram(index) = &active.index else { return 0 };
        let end = log.tail.lock().end;
        end.saturating_sub(HEADER_LEN as u64 + index.read().message_bytes)
    }

    /// The number of message records in a log's active file. Each takes memory until the file is
    /// sealed.
    pub fn active_record_count(&self, log: LogId) -> u64 {
        let Some(active) = self.shared.log(log).and_then(|log| log.active()) else { return 0 };
        let FileIndex::Ram(index) = &active.index else { return 0 };
        index.read().len() as u64
    }

    /// The usage of the logs' volume, without the temporary copies of background jobs; `None` if it
    /// cannot be determined.
    pub fn space(&self) -> Option<Space> {
        self.account().settled()
    }

    /// The sealed files that may contain `from` or later entries, newest first.
    fn sealed_from(&self, from: EntryIndex) -> Vec<SealedLogFile> {
        let mut found = Vec::new();
        for log in self.shared.all_logs() {
            let files = log.files();
            let tail = log.tail.lock();
            for (file, next) in files.iter().zip(files.iter().skip(1)).rev() {
                let last = EntryIndex(next.first_seq.0.saturating_sub(1));
                if last < from {
                    break;
                }
                if let Some(sealed) = tail.sealed(file.number) {
                    found.push(SealedLogFile { file: file.clone(), bytes: sealed.len, last });
                }
            }
        }
        found.sort_by_key(|sealed| (Reverse(sealed.last), sealed.file.log));
        found
    }
}
