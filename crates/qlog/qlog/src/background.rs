//! Work off the write path: side files of sealed files, the next file ahead of its roll, the page cache.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use queen_io::OpenMode;
use queen_record::header::FIRST_SEQ_UNUSED;
use queen_record::ids::EntryIndex;
use queen_space::Purpose;

use crate::error::{Damage, Fault, ReadError};
use crate::file::{FileIndex, LogFile};
use crate::log::{Log, NextFile};
use crate::names::{Ext, file_path, parse_log_dir};
use crate::open::remove_sides;
use crate::read::{damage, seq_range};
use crate::shared::{Qlog, Shared};
use crate::side::{BuildError, Flaw, Hole, SealedFile, SidePlace};

/// Rounds without a next file after the disk was full: about a second of a node's rounds.
const AHEAD_WAIT: u32 = 50;

impl Qlog {
    /// Does one step of background work; `false` when there was nothing to do.
    ///
    /// A step makes the side files of one sealed file, or the next file of one log, or gives pages of one log back.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop. Of damaged records [`Qlog::damage_met`] tells.
    pub fn background(&self) -> Result<bool, Fault> {
        let shared = &self.shared;
        if !shared.recovered.load(Ordering::SeqCst) {
            return Ok(false);
        }
        shared.check_poison()?;
        for log in shared.all_logs() {
            let did = shared.step(&log).map_err(|fault| shared.poisoned(fault))?;
            if did {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Damage that background work and reads of entries met since this was asked last.
    pub fn damage_met(&self) -> Vec<Damage> {
        std::mem::take(&mut *self.shared.damage.lock())
    }

    /// Seals the active files in which damage was met, as background work does in a moment. For a node that stops: the next
    /// start reads an active file whole, and refuses damage in it.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop.
    pub fn seal_damaged(&self) -> Result<(), Fault> {
        let shared = &self.shared;
        shared.check_poison()?;
        for log in shared.all_logs() {
            let number = log.tail.lock().damaged.map(|(number, _)| number);
            if let Some(number) = number {
                let sealed = shared.seal_whole(&log, number);
                sealed.map_err(|fault| shared.poisoned(fault))?;
            }
        }
        Ok(())
    }

    /// Whether a path is that of a record file which is there, or of a side file of one.
    pub fn has_file(&self, path: &Path) -> bool {
        self.shared.file_at(path).is_some()
    }
}

impl Shared {
    /// The file of records that a path names, or a side file of it.
    fn file_at(&self, path: &Path) -> Option<Arc<LogFile>> {
        let dir = path.parent().and_then(Path::file_name).and_then(OsStr::to_str);
        let log = dir.and_then(parse_log_dir).and_then(|log| self.log(log))?;
        let stem = path.with_extension("");
        log.files().iter().find(|file| file.path.with_extension("") == stem).cloned()
    }

    /// Keeps damage for [`Qlog::damage_met`], and has its file sealed if it is active.
    pub(crate) fn tell_damage(&self, error: &ReadError) {
        if let ReadError::Damage { file, .. } = error {
            if let Some(file) = self.file_at(file) {
                self.note_damage(&file);
            }
            self.damage.lock().push(error.into());
        }
    }

    fn step(&self, log: &Log) -> Result<bool, Fault> {
        Ok(self.seal_one(log)?
            || self.seal_damaged(log)?
            || self.make_ahead(log)?
            || self.drop_behind(log)?)
    }

    /// Seals the active file of a log when a read met damage in it. A start reads an active file whole and refuses it then;
    /// of a sealed one only the damaged record is lost.
    fn seal_damaged(&self, log: &Log) -> Result<bool, Fault> {
        let (number, due) = {
            let mut tail = log.tail.lock();
            let Some((number, wait)) = tail.damaged else { return Ok(false) };
            if number != tail.number || log.is_gone() {
                tail.damaged = None;
                return Ok(false);
            }
            tail.damaged = Some((number, wait.checked_sub(1).unwrap_or(AHEAD_WAIT)));
            (number, wait == 0)
        };
        Ok(due && self.seal_over_damage(log, number)?)
    }

    /// The same at once, with the side files: a start makes none of a damaged file.
    fn seal_whole(&self, log: &Log, number: u64) -> Result<(), Fault> {
        self.seal_over_damage(log, number)?;
        while self.seal_one(log)? {}
        Ok(())
    }

    fn seal_over_damage(&self, log: &Log, number: u64) -> Result<bool, Fault> {
        // A start refuses a damaged file without side files, so these may use the reserves.
        let claim = log.file(number).and_then(|it| self.claim_sides(&it, Purpose::Checkpoint).ok());
        let is_sealed = self.seal_early(log, number, claim)?;
        // Until a written point leaves the file behind, a start reads it as the active one.
        self.unrecorded.fetch_or(is_sealed, Ordering::SeqCst);
        Ok(is_sealed)
    }

    /// Writes the side files of one sealed file and moves its index out of RAM.
    fn seal_one(&self, log: &Log) -> Result<bool, Fault> {
        let _sealing = log.sealing.lock();
        if log.is_gone() {
            return Ok(false);
        }
        let (bare, unused_claim) = {
            let mut tail = log.tail.lock();
            let (bare, active) = (tail.oldest_bare(), tail.number);
            // Its file got side files under another claim, or was cut.
            (bare, tail.side_room.claim.take_if(|(number, _)| bare.is_none() && *number != active))
        };
        drop(unused_claim);
        let Some(sealed) = bare else { return Ok(false) };
        let files = log.files();
        let place = files.iter().position(|file| file.number == sealed.number);
        let Some((place, file)) = place.and_then(|place| Some((place, files.get(place)?))) else {
            return Ok(false);
        };
        let Some(claim) = self.room_for_sides(log, file) else { return Ok(false) };
        let unfinished = file.path.with_extension("tmp");
        self.reuse_name(unfinished.clone());
        let handle = self
            .handles
            .open(&*self.disk, file.key(Ext::Log), &file.path)
            .map_err(Fault::io(&file.path, "open"))?;
        let seqs = seq_range(&files, place);
        let job = SealedFile {
            disk: &*self.disk,
            dir: &log.dir,
            path: &file.path,
            file: handle,
            number: sealed.number,
            len: sealed.len,
            seqs: (seqs.from, seqs.to),
            place: SidePlace::Own,
            claim: Some(&claim),
        };
        let built = match &file.index {
            FileIndex::Ram(index) => job.build_indexed(index),
            FileIndex::Side(_) => job.build().map(|index| (index, Vec::new())),
        };
        if let Err(BuildError::Fault(fault)) = &built
            && fault.is_full()
        {
            tracing::warn!(%fault, "cannot write the side files of a log file, will retry");
            self.discard_file(unfinished);
            remove_sides(&*self.disk, &log.dir, sealed.number)?;
            log.tail.lock().side_room.back_off();
            return Ok(false);
        }
        let (mut index, holes) = built.map_err(|error| match error {
            BuildError::Fault(fault) => fault,
            BuildError::Flaw(Flaw { at, reason }) => {
                Fault::Damage { file: file.path.clone(), offset: at, reason }
            }
        })?;
        if !holes.is_empty() {
            // Nobody can make them again.
            for ext in [Ext::Index, Ext::Hashes] {
                let path = file_path(&log.dir, sealed.number, ext);
                let side = self.disk.open(&path, OpenMode::Write);
                self.sync_file(&*side.map_err(Fault::io(&path, "open"))?, &path)?;
            }
            self.sync_dir(&log.dir)?;
        }
        for Hole { bytes, reason } in holes {
            let reason = format!("{reason}; {} bytes are lost", bytes.end - bytes.start);
            self.damage.lock().push(damage(&file.path, bytes.start, reason).into());
        }
        // A reader that met this file when it was longer, before a truncation, may have left handles of what it had then.
        for ext in [Ext::Index, Ext::Hashes] {
            self.handles.forget(file.key(ext));
        }
        log.locate(file.number, &std::mem::take(&mut index.ends));
        let index = FileIndex::Side(index);
        let (number, first_seq) = (file.number, file.first_seq);
        let done = LogFile::new(log.id, number, first_seq, file.path.clone(), index, file.epoch);
        log.replace(&done, number);
        if let Some(entry) = log.tail.lock().sealed_mut(number) {
            entry.bare = false;
        }
        Ok(true)
    }

    /// Makes the next file once the active one is half full.
    fn make_ahead(&self, log: &Log) -> Result<bool, Fault> {
        let half_full = |log: &Log| {
            let tail = log.tail.lock();
            let due = tail.number > 0
                && !log.is_gone()
                && tail.end.saturating_mul(2) >= self.options.segment_bytes;
            due.then_some(tail.number)
        };
        if !self.options.precreate || half_full(log).is_none() {
            return Ok(false);
        }
        let mut next = log.next.lock();
        // Looked at again: a roll may have come in between.
        let Some(number) = half_full(log) else { return Ok(false) };
        if next.number.is_some() {
            return Ok(false);
        }
        if next.wait > 0 {
            next.wait -= 1;
            return Ok(false);
        }
        self.create_next(log, &mut next, number + 1)
    }

    /// Sees to it that the file after the active one, `number`, is there; `false` when it cannot be, or `number` is no longer
    /// active.
    pub(crate) fn next_file_for(&self, log: &Log, number: u64) -> Result<bool, Fault> {
        let mut next = log.next.lock();
        if log.is_gone() || log.tail.lock().number != number {
            return Ok(false);
        }
        Ok(next.number.is_some() || self.create_next(log, &mut next, number + 1)?)
    }

    fn create_next(&self, log: &Log, next: &mut NextFile, number: u64) -> Result<bool, Fault> {
        match self.create_file(log, number, FIRST_SEQ_UNUSED) {
            Ok(()) => {
                next.number = Some(number);
                Ok(true)
            }
            Err(fault) if fault.is_full() => {
                tracing::warn!(%fault, "cannot create the next log file in advance");
                next.wait = AHEAD_WAIT;
                self.remove_ahead(log, number)?;
                Ok(false)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Removes what is there of a file that could not be made. A power cut may bring its name back: a file without
    /// a seq counts as unused.
    fn remove_ahead(&self, log: &Log, number: u64) -> Result<(), Fault> {
        let path = file_path(&log.dir, number, Ext::Log);
        if self.disk.exists(&path).map_err(Fault::io(&path, "check for"))? {
            self.disk.remove_file(&path).map_err(Fault::io(&path, "remove"))?;
        }
        Ok(())
    }

    /// Gives back the pages that lie further behind the log's end than the settings allow.
    fn drop_behind(&self, log: &Log) -> Result<bool, Fault> {
        let keep = self.options.drop_behind_bytes;
        if keep == 0 {
            return Ok(false);
        }
        let job = {
            let mut tail = log.tail.lock();
            let mut behind = if tail.number == 0 { 0 } else { tail.end };
            let active = behind.saturating_sub(keep);
            if active > tail.dropped + keep / 4 {
                let from = tail.dropped;
                tail.dropped = active;
                Some((tail.number, from, active - from))
            } else {
                let mut found = None;
                // Older files were dropped when they fell behind.
                for sealed in tail.sealed.iter_mut().rev().take_while(|it| !it.dropped) {
                    behind += sealed.len;
                    if behind - sealed.len >= keep && !sealed.bare {
                        found = Some(sealed);
                    }
                }
                found.map(|oldest| {
                    oldest.dropped = true;
                    (oldest.number, 0, oldest.len)
                })
            }
        };
        let Some((number, from, len)) = job else { return Ok(false) };
        // Reclaim may have taken the file away in the meantime; while this is held it does not.
        let _swap = log.swap.lock();
        let Some(file) = log.file(number).filter(|_| !log.is_gone()) else { return Ok(true) };
        let handle = self
            .handles
            .open(&*self.disk, file.key(Ext::Log), &file.path)
            .map_err(Fault::io(&file.path, "open"))?;
        handle.forget_range(from, len);
        Ok(true)
    }
}

/// Lowest and highest seq a sealed file may hold, from its own and the next file's header.
pub(crate) fn sealed_seqs(first: EntryIndex, next_first: EntryIndex) -> (EntryIndex, EntryIndex) {
    (first, EntryIndex(next_first.0.saturating_sub(1)))
}
