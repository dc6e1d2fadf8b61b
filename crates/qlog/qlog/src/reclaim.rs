//! Giving space back: what may go, what is planned, and carrying it out once a written point says so.
//!
//! ```text
//! plan  ->  durable_point names it  ->  point_written  ->  carry_out  ->  the next point forgets it
//! ```
//!
//! - G1: nothing goes before a written point says that it may be gone; a crash at any place leaves either state, and the
//!   next start finishes it.
//! - G2: only files below the log's place in the last written point: all their entries are applied in what the store has;
//!   and of these only files that hold nothing above the floor, if one is set: others may still ask for its entries.
//! - G3: a name that went is synced before a point forgets it.
//! - G4: a log that is appended to before its directory went stays; behind that it starts anew.
//! - G5: a merged file goes only after the name of the file that has its records is durable.
//! - G6: a file is shortened only after its removal is durable, and only if nobody else has it (`release.rs`).

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use queen_io::OpenMode;
use queen_record::header::HEADER_LEN;
use queen_record::ids::{EntryIndex, LogId, Offset, PartitionId};
use queen_space::Claim;

use crate::durable::DurablePoint;
use crate::error::Fault;
use crate::file::{FileIndex, LogFile};
use crate::leftovers::Leftover;
use crate::log::{Fate, Log, Retiring, SealedLen, Tail};
use crate::names::{Ext, dead_dir, file_path, log_dir, rewrite_path};
use crate::open::remove_sides;
use crate::read::Wait;
use crate::release::Release;
use crate::shared::{Qlog, Shared};
use crate::side::{Ends, SideIndex};

type SpanEnds = Vec<(PartitionId, RangeInclusive<Offset>)>;

/// Beside the logs once anything was reclaimed: without a store they cannot be applied again.
pub(crate) const RECLAIMED: &str = "RECLAIMED";

/// A file that waits to take another one's place.
pub(crate) struct Replacement {
    pub(crate) index: SideIndex,
    pub(crate) len: u64,
    /// The numbers of the files that it replaces, ascending. It takes the first.
    pub(crate) numbers: Vec<u64>,
    /// Its space, until the files that it replaces are gone.
    pub(crate) claim: Claim,
}

/// A sealed file that reclaim may look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdFile {
    /// Its number.
    pub number: u64,
    /// Its bytes.
    pub len: u64,
}

/// What one call of [`Qlog::carry_out`] did.
#[derive(Debug, Default)]
pub struct Reclaimed {
    /// Files removed.
    pub files: u64,
    /// Files replaced by a rewrite or a merge.
    pub rewrites: u64,
    /// Logs removed.
    pub logs: u64,
    /// Bytes of log files given back.
    pub bytes: u64,
    /// A removal that the system refused, and that is tried again.
    pub failed: Option<Fault>,
}

impl Qlog {
    /// The logs from `from` on, ascending, at most `max`.
    pub fn logs_from(&self, from: LogId, max: usize) -> Vec<LogId> {
        self.shared.logs.read().range(from..).take(max).map(|(id, _)| *id).collect()
    }

    /// Sees to it that no entry above `index` is reclaimed from now on, even when a written point covers it.
    ///
    /// Shape: without a call only written points decide. A floor that rises lets entries go; one that falls does not bring
    /// back what went, or was planned to go, above it.
    pub fn set_floor(&self, index: EntryIndex) {
        self.shared.floor.store(index.0, Ordering::SeqCst);
    }

    /// Files of a log that hold nothing above the last written point and the floor, and of which nothing is planned;
    /// ascending.
    pub fn cold_files(&self, log: LogId) -> Vec<ColdFile> {
        self.cold_files_from(log, 0, usize::MAX)
    }

    /// The first `max` of those from the number `from` on.
    pub fn cold_files_from(&self, log: LogId, from: u64, max: usize) -> Vec<ColdFile> {
        let Some(log) = self.shared.log(log) else { return Vec::new() };
        let files = log.files();
        let tail = log.tail.lock();
        let floor = self.shared.cold_below(&files, &tail);
        let later = tail.sealed.iter().skip(tail.sealed.partition_point(|file| file.number < from));
        let cold = later.take_while(|file| file.number < floor);
        let idle = cold.filter(|file| file.fate == Fate::Stays && !file.bare).take(max);
        idle.map(|file| ColdFile { number: file.number, len: file.len }).collect()
    }

    /// Whether every file of a log up to this number is sealed and has its side files, and none is being removed or replaced.
    pub fn is_settled_through(&self, log: LogId, number: u64) -> bool {
        let Some(log) = self.shared.log(log) else { return true };
        let tail = log.tail.lock();
        let mut sealed = tail.sealed.iter().take_while(|file| file.number <= number);
        tail.number > number
            && tail.leaving.is_empty()
            && sealed.all(|file| file.fate == Fate::Stays && !file.bare)
    }

    /// Whether every file of a log up to this number holds nothing above the last written point and the floor.
    pub fn is_cold_through(&self, log: LogId, number: u64) -> bool {
        let Some(log) = self.shared.log(log) else { return true };
        let files = log.files();
        let tail = log.tail.lock();
        self.shared.cold_below(&files, &tail) > number
    }

    /// Plans the removal of cold files; how many of `numbers` were.
    pub fn plan_unlink(&self, log: LogId, numbers: &[u64]) -> u64 {
        let Some(log) = self.shared.log(log) else { return 0 };
        let files = log.files();
        let mut tail = log.tail.lock();
        let floor = self.shared.cold_below(&files, &tail);
        // Nobody is writing side files while there is no room for them.
        let is_refused = tail.side_room.refused.is_some();
        let mut planned = 0;
        for number in numbers.iter().filter(|number| **number < floor) {
            if let Some(file) = tail
                .sealed_mut(*number)
                .filter(|it| it.fate == Fate::Stays && (!it.bare || is_refused))
            {
                file.fate = Fate::Doomed;
                planned += 1;
            }
        }
        if planned > 0 {
            self.shared.unrecorded.store(true, Ordering::SeqCst);
        }
        planned
    }

    /// Plans the removal of a log whose last entry is `last`, which the last written point covers and which is not above the
    /// floor.
    ///
    /// `false` when it has sealed files, or was appended to.
    pub fn plan_retire(&self, log: LogId, last: EntryIndex) -> bool {
        let Some(log) = self.shared.log(log) else { return false };
        let mut tail = log.tail.lock();
        let marked = tail.marks.back().is_some_and(|mark| mark.index == last);
        let fits = tail.last == last && last <= self.shared.reclaimable() && marked;
        if !fits || !tail.sealed.is_empty() || !tail.leaving.is_empty() || tail.retiring.is_some() {
            return false;
        }
        tail.retiring = Some(Retiring { last, recorded: false });
        self.shared.unrecorded.store(true, Ordering::SeqCst);
        true
    }

    /// Whether a point should be written although no entry was applied: it would say what is planned.
    pub fn wants_point(&self) -> bool {
        self.shared.unrecorded.load(Ordering::SeqCst)
    }

    /// The store has this point, durably: what it says may be carried out.
    pub fn point_written(&self, point: &DurablePoint) {
        let shared = &self.shared;
        shared.written.fetch_max(point.index.0, Ordering::SeqCst);
        shared.terms.lock().forget_below(point.index);
        shared.inventory.lock().keep(&*shared.disk, &shared.options.dir, point);
        for said in &point.logs {
            if said.doomed.is_empty() && said.rewriting.is_empty() && !said.retired {
                continue;
            }
            let Some(log) = self.shared.log(said.log) else { continue };
            let mut tail = log.tail.lock();
            for file in &mut tail.sealed {
                let rewritten = |len| said.rewriting.iter().any(|new| (new.number, new.len) == len);
                file.recorded |= match file.fate {
                    Fate::Stays | Fate::Merging => false,
                    Fate::Doomed => {
                        said.doomed.binary_search(&file.number).is_ok()
                            && said.file(file.number).is_none()
                    }
                    Fate::Rewriting(len) => rewritten((file.number, len)),
                };
            }
            if let Some(retiring) = &mut tail.retiring {
                retiring.recorded |= said.retired && retiring.last == said.tail_index;
            }
        }
    }

    /// Does what is planned and recorded.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop. A removal that failed is no fault: it stands in the result and is tried again by
    /// the next call.
    pub fn carry_out(&self) -> Result<Reclaimed, Fault> {
        let shared = &self.shared;
        shared.check_poison()?;
        let mut done = Reclaimed { failed: shared.retry_leftovers(), ..Reclaimed::default() };
        for log in shared.all_logs() {
            shared.carry_out_log(&log, &mut done).map_err(|fault| shared.poisoned(fault))?;
        }
        Ok(done)
    }
}

impl Tail {
    /// A file of this length has taken the place of these, durably.
    fn settle(&mut self, numbers: &[u64], len: u64, done: &mut Reclaimed) {
        let Some((first, merged)) = numbers.split_first() else { return };
        let before: u64 = numbers.iter().filter_map(|it| self.sealed(*it)).map(|it| it.len).sum();
        done.bytes += before.saturating_sub(len);
        done.rewrites += 1;
        done.files += merged.len() as u64;
        self.sealed.retain(|file| !merged.contains(&file.number));
        self.leaving.extend(merged);
        if let Some(file) = self.sealed_mut(*first) {
            (file.len, file.fate, file.recorded) = (len, Fate::Stays, false);
            file.bare = false;
        }
    }
}

impl Shared {
    /// The index of the last point that the store has.
    pub(crate) fn written_index(&self) -> EntryIndex {
        EntryIndex(self.written.load(Ordering::SeqCst))
    }

    /// Entries above this one are kept.
    pub(crate) fn reclaimable(&self) -> EntryIndex {
        let floor = EntryIndex(self.floor.load(Ordering::SeqCst));
        self.written_index().min(floor)
    }

    /// Files of a log below this number hold nothing above the last written point and the floor.
    pub(crate) fn cold_below(&self, files: &[Arc<LogFile>], tail: &Tail) -> u64 {
        let floor = EntryIndex(self.floor.load(Ordering::SeqCst));
        let covered = tail.floor(self.written_index());
        if floor >= self.written_index() {
            return covered;
        }
        // No record is as high as the first seq of the next file.
        let next = files.partition_point(|file| file.first_seq <= floor.next());
        let kept = next.checked_sub(1).and_then(|place| files.get(place));
        covered.min(kept.map_or(0, |file| file.number))
    }

    fn carry_out_log(&self, log: &Arc<Log>, done: &mut Reclaimed) -> Result<(), Fault> {
        let (removals, rewrites, retired) = {
            let tail = log.tail.lock();
            let due = tail.sealed.iter().filter(|file| file.recorded);
            let (doomed, rewritten): (Vec<&SealedLen>, Vec<&SealedLen>) =
                due.partition(|file| file.fate == Fate::Doomed);
            let removals = !doomed.is_empty() || !tail.leaving.is_empty();
            let rewrites: Vec<u64> = rewritten.iter().map(|file| file.number).collect();
            (removals, rewrites, tail.retiring.is_some_and(|retiring| retiring.recorded))
        };
        if !removals && rewrites.is_empty() && !retired {
            return Ok(());
        }
        self.mark_reclaimed()?;
        // One sync for all names of the log: a push that syncs meanwhile waits for each of them.
        let mut release = Release::new(self, log);
        let left = if removals { self.unlink_doomed(log, &mut release, done)? } else { Vec::new() };
        let mut swapped = Vec::with_capacity(rewrites.len());
        // They end with this call, when the replaced files are gone.
        let mut claims = Vec::new();
        for number in rewrites {
            release.hold(number);
            swapped.extend(self.swap_rewritten(log, number, &mut claims)?);
        }
        if removals || !swapped.is_empty() {
            let _site = queen_io::site("reclaim");
            self.sync_dir(&log.dir)?;
        }
        {
            let mut tail = log.tail.lock();
            tail.leaving = left;
            for (numbers, len) in &swapped {
                tail.settle(numbers, *len, done);
            }
        }
        release.free();
        if swapped.iter().any(|(numbers, _)| numbers.len() > 1) {
            let left = self.unlink_doomed(log, &mut release, done)?;
            let _site = queen_io::site("reclaim");
            self.sync_dir(&log.dir)?;
            log.tail.lock().leaving = left;
        }
        release.free();
        if retired {
            self.retire(log, done)?;
        }
        Ok(())
    }

    /// Says in the directory that its logs are no longer whole.
    fn mark_reclaimed(&self) -> Result<(), Fault> {
        let path = self.options.dir.join(RECLAIMED);
        if self.disk.exists(&path).map_err(Fault::io(&path, "check for"))? {
            return Ok(());
        }
        self.inventory.lock().end(&*self.disk, &self.options.dir);
        // Its name is all it says.
        self.disk.open(&path, OpenMode::Truncate).map_err(Fault::io(&path, "create"))?;
        self.sync_dir(&self.options.dir)
    }

    /// Removes the files whose end is recorded; returns those that the system did not let go. Their directory is yet to be
    /// synced.
    fn unlink_doomed(
        &self,
        log: &Log,
        release: &mut Release<'_>,
        done: &mut Reclaimed,
    ) -> Result<Vec<u64>, Fault> {
        let leaving = {
            let mut tail = log.tail.lock();
            let doomed = |fate, recorded| recorded && fate == Fate::Doomed;
            let going = tail.sealed.iter().filter(|file| doomed(file.fate, file.recorded));
            let going: Vec<(u64, u64)> = going.map(|file| (file.number, file.len)).collect();
            tail.sealed.retain(|file| !doomed(file.fate, file.recorded));
            tail.leaving.extend(going.iter().map(|(number, _)| *number));
            done.bytes += going.iter().map(|(_, len)| len).sum::<u64>();
            done.files += going.len() as u64;
            tail.leaving.sort_unstable();
            tail.leaving.clone()
        };
        // A reader that meets a missing file sees another view from now on.
        let removed = {
            let _swap = log.swap.lock();
            log.remove(&leaving)
        };
        for file in removed {
            let old = self.span_ends(std::slice::from_ref(&file));
            relocate(log, old, &(file.number..=file.number), &Ends::default());
            self.let_go(&file);
        }
        let mut left = Vec::new();
        for number in leaving {
            if release.is_full() {
                let _site = queen_io::site("reclaim");
                self.sync_dir(&log.dir)?;
                release.free();
            }
            release.hold(number);
            if let Err(fault) = self.unlink(&log.dir, number) {
                left.push(number);
                done.failed.get_or_insert(fault);
            }
        }
        Ok(left)
    }

    fn unlink(&self, dir: &Path, number: u64) -> Result<(), Fault> {
        remove_sides(&*self.disk, dir, number)?;
        let path = file_path(dir, number, Ext::Log);
        if self.disk.exists(&path).map_err(Fault::io(&path, "check for"))? {
            self.disk.remove_file(&path).map_err(Fault::io(&path, "remove"))?;
        }
        Ok(())
    }

    /// The lowest and highest end of each partition's spans in these files; `None` if an index cannot be read.
    fn span_ends(&self, files: &[Arc<LogFile>]) -> Option<SpanEnds> {
        let mut ends = Vec::new();
        for file in files {
            let FileIndex::Side(side) = &file.index else { continue };
            let mut own = Ends::default();
            for block in 0..side.index_block_count() {
                let records = self.index_block(file, side, block, Wait::Yes).ok()??;
                for record in &records {
                    own.add(record);
                }
            }
            ends.append(&mut own.0);
        }
        ends.sort();
        let partitions = ends.chunk_by(|a, b| a.0 == b.0);
        partitions.map(|all| Some((all.first()?.0, all.first()?.1..=all.last()?.1))).collect()
    }

    /// The file's name goes: nobody else closes its handles, and an open file holds its space.
    fn let_go(&self, file: &LogFile) {
        file.gone.store(true, Ordering::SeqCst);
        for ext in [Ext::Log, Ext::Index, Ext::Hashes] {
            self.handles.forget(file.key(ext));
        }
    }

    /// Gives a replacement its name, and returns the numbers of the files that it replaces and its length. The side files come
    /// first: on their own they do not match and are made again. The directory is yet to be synced.
    fn swap_rewritten(
        &self,
        log: &Log,
        number: u64,
        claims: &mut Vec<Claim>,
    ) -> Result<Option<(Vec<u64>, u64)>, Fault> {
        let Some(mut new) = log.replacements.lock().remove(&number) else { return Ok(None) };
        claims.push(new.claim);
        let old: Vec<_> = new.numbers.iter().filter_map(|number| log.file(*number)).collect();
        let (Some(first), Some(last)) = (old.first(), old.last()) else { return Ok(None) };
        let (old_ends, new_ends) = (self.span_ends(&old), std::mem::take(&mut new.index.ends));
        {
            let _swap = log.swap.lock();
            // Whoever opens the name from here on may meet the other file.
            first.gone.store(true, Ordering::SeqCst);
            for ext in [Ext::Index, Ext::Hashes, Ext::Log] {
                let path = file_path(&log.dir, number, ext);
                let from = rewrite_path(&log.dir, number, ext);
                self.disk.rename(&from, &path).map_err(Fault::io(&path, "rename to"))?;
            }
            if matches!(first.index, FileIndex::Ram(_)) {
                // A file without side files has no spans to replace.
                log.locate(number, &new_ends);
            }
            let index = FileIndex::Side(new.index);
            log.replace(&first.replaced(index, self.next_epoch(), new.len), last.number);
        }
        relocate(log, old_ends, &(number..=last.number), &new_ends);
        for file in &old {
            self.let_go(file);
        }
        Ok(Some((new.numbers, new.len)))
    }

    /// Takes a log's directory away, unless it was appended to.
    fn retire(&self, log: &Arc<Log>, done: &mut Reclaimed) -> Result<(), Fault> {
        let _writer = log.writer.lock();
        // Whoever makes side files in the directory ends first.
        let _sealing = log.sealing.lock();
        let _next = log.next.lock();
        let bytes = {
            let mut tail = log.tail.lock();
            let still = tail.retiring.is_some_and(|retiring| retiring.last == tail.last)
                && tail.sealed.is_empty()
                && tail.leaving.is_empty();
            if !still || self.dirty.lock().contains_key(&log.id) {
                tail.retiring = None;
                return Ok(());
            }
            tail.bytes()
        };
        let dead = self.unused_dead_dir(log.id)?;
        {
            let _swap = log.swap.lock();
            if let Err(error) = self.disk.rename(&log.dir, &dead) {
                done.failed.get_or_insert(Fault::io(&log.dir, "rename")(error));
                return Ok(());
            }
            {
                // A removal must not outlive the name that says that it is one.
                let _site = queen_io::site("retire");
                self.sync_dir(&self.options.dir)?;
            }
            for file in log.files().iter() {
                self.let_go(file);
            }
            self.handles.forget(log.key(log.tail.lock().number + 1));
            log.set_gone();
            self.logs.write().remove(&log.id);
        }
        done.logs += 1;
        done.files += 1;
        done.bytes += bytes.saturating_sub(HEADER_LEN as u64);
        if let Err(fault) = self.discard(Leftover::Directory(dead)) {
            done.failed.get_or_insert(fault);
        }
        Ok(())
    }

    /// A name for a retired log that no earlier removal has left behind.
    fn unused_dead_dir(&self, log: LogId) -> Result<std::path::PathBuf, Fault> {
        let first = dead_dir(&self.options.dir, log);
        let mut path = first.clone();
        let mut count = 1;
        while self.disk.exists(&path).map_err(Fault::io(&path, "check for"))? {
            count += 1;
            path = first.with_extension(format!("dead.{count}"));
        }
        debug_assert!(path != log_dir(&self.options.dir, log), "a dead name is another name");
        Ok(path)
    }
}

/// Replaces the spans of `files` by `new`, which are of the first of them.
fn relocate(log: &Log, old: Option<SpanEnds>, files: &RangeInclusive<u64>, new: &Ends) {
    match old {
        Some(old) => log.relocate(&old, *files.start(), new),
        None => log.relocate_blindly(files, new),
    }
}
