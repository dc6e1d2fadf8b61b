//! Frees the blocks of removed log files in small steps.
//!
//! The last close of a removed file frees all its blocks in one call, and the sync of any log on that volume waits for it.

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use queen_io::{DiskFile, OpenMode};

use crate::file::LogFile;
use crate::log::Log;
use crate::names::{Ext, file_path};
use crate::shared::Shared;

const STEP_BYTES: u64 = 1 << 20;
/// Each takes a file descriptor.
const FILES_MAX: usize = 32;

/// Files of one log that are kept open while their names are removed. Dropping it just closes them.
pub(crate) struct Release<'a> {
    shared: &'a Shared,
    dir: &'a Path,
    /// The files as readers see them, by ascending number. A reader that has one may be about to open it.
    seen: Vec<(u64, Weak<LogFile>)>,
    held: Vec<(u64, Arc<dyn DiskFile>)>,
    step: u64,
}

impl<'a> Release<'a> {
    pub(crate) fn new(shared: &'a Shared, log: &'a Log) -> Self {
        let seen = log.files().iter().map(|file| (file.number, Arc::downgrade(file))).collect();
        let step = STEP_BYTES.min(shared.options.segment_bytes / 2).max(1);
        Self { shared, dir: &log.dir, seen, held: Vec::new(), step }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.held.len() >= FILES_MAX
    }

    /// Call this before the file's name is removed. A file that cannot be opened is freed by that removal.
    pub(crate) fn hold(&mut self, number: u64) {
        if !self.is_full()
            && let Ok(file) =
                self.shared.disk.open(&file_path(self.dir, number, Ext::Log), OpenMode::Write)
            && file.len().is_ok_and(|len| len > self.step)
        {
            self.held.push((number, file));
        }
    }

    /// Call this only after the directory sync that makes the removals durable: a crash must not bring back a shortened file.
    pub(crate) fn free(&mut self) {
        for (number, file) in std::mem::take(&mut self.held) {
            let place = self.seen.binary_search_by_key(&number, |(number, _)| *number);
            let seen = place.ok().and_then(|place| self.seen.get(place));
            if seen.is_none_or(|(_, file)| file.strong_count() == 0) {
                // After a failure, closing the file frees the rest.
                drop(self.shorten(&*file));
            }
        }
    }

    /// Leaves a file alone that a backup or a snapshot has linked or opened.
    fn shorten(&self, file: &dyn DiskFile) -> io::Result<()> {
        let mut len = if file.is_last_handle()? { file.len()? } else { 0 };
        while len > self.step {
            len -= self.step;
            file.set_len(len)?;
        }
        Ok(())
    }
}
