//! One pass: what is recorded is carried out, then files are looked at from where the last pass stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use queen_io::Clock;
use queen_qlog::{ColdFile, Damage, Fault, Qlog, ReadError, Reclaimed};
use queen_record::ids::{EntryIndex, LogId, Micros};
use queen_record::layout::{SYSTEM_LOG, Shards};

use crate::liveness::{Liveness, Need, Partitions};
use crate::merge;
use crate::policy::{Options, Verdict};
use crate::seal::Sealer;
use crate::survey::Survey;
use crate::watch::Watch;

/// Files that a pass looks at.
const PASS_FILES: u64 = 256;
/// Partitions that a pass looks up, each once.
const PASS_LOOK_UPS: usize = 262_144;
/// How long a pass looks at files.
const PASS_US: i64 = 200_000;
/// While passes find work and leave some, files and time grow by this factor from pass to pass, up to the ceiling.
const GROWTH: u32 = 4;
const GROWTH_MAX: u32 = 64;
/// Logs, or files of a log, listed at once.
const LISTED: usize = 256;
/// Bytes that a pass may copy of small files, and of how many while work is left.
const COPY_BYTES_MIN: u64 = 4 << 20;
const COPY_BYTES_GROWN: u64 = 64 << 20;
/// Records of an active file looked at once.
pub(crate) const BATCH: usize = 256;
/// Time between two looks at a file whose index is damaged. Each visits all partitions of its log.
const DAMAGED_INDEX_LOOK_US: i64 = 10_000_000;

/// From this disk usage on, in percent, a rewrite does not wait for more messages to expire.
const SHORT_PCT: u32 = 75;

/// What a pass did.
#[derive(Debug, Default)]
pub struct Pass {
    /// What was carried out.
    pub reclaimed: Reclaimed,
    /// Files looked at.
    pub looked: u64,
    /// Files and logs planned to go, and files planned to be rewritten.
    pub planned: u64,
    /// Bytes of the files that rewrites made.
    pub rewritten_bytes: u64,
    /// Files sealed early.
    pub sealed: u64,
    /// Whether a ceiling ended it before everything was looked at.
    pub is_work_left: bool,
    /// Damage that a look met; the file stays as it is while anything in it is needed.
    pub damage: Option<Damage>,
}

/// The bytes that each log keeps only for deduplication, as of the last pass over it. Clones share the figures.
#[derive(Clone, Debug, Default)]
pub struct IdBytes(Arc<Mutex<BTreeMap<LogId, u64>>>);

impl IdBytes {
    /// The logs that have any.
    pub fn by_log(&self) -> BTreeMap<LogId, u64> {
        self.0.lock().clone()
    }

    fn set(&self, log: LogId, bytes: u64) {
        let mut all = self.0.lock();
        if bytes > 0 {
            all.insert(log, bytes);
        } else {
            all.remove(&log);
        }
    }
}

/// Looks at a node's log files, a few at a time.
pub struct Reclaimer {
    pub(crate) qlog: Qlog,
    pub(crate) liveness: Liveness,
    clock: Arc<dyn Clock>,
    pub(crate) options: Options,
    is_shared: bool,
    /// Whether the disk is filling up.
    pub(crate) is_short: bool,
    /// Where the next pass starts.
    place: (LogId, u64),
    scale: u32,
    pub(crate) watches: BTreeMap<(LogId, u64), Watch>,
    /// The adjacent small files that end at `place`, each with its live bytes.
    pub(crate) small: Vec<(u64, u64)>,
    /// Files that cannot be copied. They are deleted once nothing in them is needed.
    pub(crate) damaged: BTreeSet<(LogId, u64)>,
    /// Those whose index cannot be read either, each with the time of the next look.
    damaged_indexes: BTreeMap<(LogId, u64), Micros>,
    /// When a rewrite may next say that it has no room.
    pub(crate) next_warning: Micros,
    /// Logs without a live message that a queue writes to, and their last entry when that was seen.
    used: BTreeMap<LogId, EntryIndex>,
    pub(crate) sealer: Sealer,
    id_bytes: IdBytes,
    last_pass: Micros,
}

/// One pass under way.
pub(crate) struct Work {
    pub(crate) now: Micros,
    pub(crate) pass: Pass,
    files_max: u64,
    until_us: i64,
    /// Bytes that rewrites may still copy; the last one may pass it.
    pub(crate) copy_bytes: u64,
    pub(crate) has_surveyed: bool,
}

impl Reclaimer {
    /// A reclaimer that starts with the first log.
    pub fn new(
        qlog: Qlog,
        partitions: Box<dyn Partitions>,
        clock: Arc<dyn Clock>,
        options: Options,
    ) -> Self {
        let is_shared = qlog.layout().shards() != Shards::None;
        Self {
            qlog,
            liveness: Liveness::new(partitions),
            clock,
            options,
            is_shared,
            is_short: false,
            place: (LogId(0), 0),
            scale: 1,
            watches: BTreeMap::new(),
            small: Vec::new(),
            damaged: BTreeSet::new(),
            damaged_indexes: BTreeMap::new(),
            next_warning: Micros(0),
            used: BTreeMap::new(),
            sealer: Sealer::default(),
            id_bytes: IdBytes::default(),
            last_pass: Micros(0),
        }
    }

    /// Publishes what it finds for a usage report.
    #[must_use]
    pub fn reporting_to(self, id_bytes: IdBytes) -> Self {
        Self { id_bytes, ..self }
    }

    /// One pass at `now`, the time that entries go by.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop.
    pub fn pass(&mut self, now: Micros) -> Result<Pass, Fault> {
        if now.plus_seconds(1) < std::mem::replace(&mut self.last_pass, now) {
            // The node's clock was wrong, and so is every time that was planned by it.
            self.watches.clear();
            self.small.clear();
            self.damaged_indexes.values_mut().for_each(|due| *due = now);
            self.next_warning = now;
            self.sealer = Sealer::default();
        }
        let mut work = Work {
            now,
            pass: Pass { reclaimed: self.qlog.carry_out()?, ..Pass::default() },
            files_max: PASS_FILES * u64::from(self.scale),
            until_us: self.clock.monotonic_us() + PASS_US * i64::from(self.scale),
            copy_bytes: self.copy_bytes(),
            has_surveyed: false,
        };
        self.liveness.begin_pass();
        let is_short = self.qlog.space().is_some_and(|space| space.used_percent() >= SHORT_PCT);
        if !std::mem::replace(&mut self.is_short, is_short) && is_short {
            self.watches.values_mut().for_each(|watch| watch.end_waiting(now));
        }
        let mut idle = BTreeMap::new();
        self.look_at_logs(&mut work, &mut idle)?;
        let Work { mut pass, has_surveyed, .. } = work;
        self.retire(&idle, &mut pass);
        self.scale = if pass.is_work_left && has_surveyed {
            (self.scale * GROWTH).min(GROWTH_MAX)
        } else {
            1
        };
        self.seal_old(now, &mut pass)?;
        Ok(pass)
    }

    /// Bytes that a pass may copy: a file, or the same of small ones, of which more and more while work is left.
    fn copy_bytes(&self) -> u64 {
        let grown = COPY_BYTES_MIN.saturating_mul(self.scale.into());
        grown.min(COPY_BYTES_GROWN).max(self.options.segment_bytes)
    }

    fn look_at_logs(
        &mut self,
        work: &mut Work,
        idle: &mut BTreeMap<LogId, EntryIndex>,
    ) -> Result<(), Fault> {
        loop {
            let logs = self.qlog.logs_from(self.place.0, LISTED);
            for &log in &logs {
                if log != self.place.0 {
                    self.small.clear();
                    self.place = (log, 0);
                }
                if self.is_spent(work) || !self.look_at_files(log, work)? {
                    return Ok(());
                }
                if self.place.1 == 0 {
                    idle.extend(self.last_of_dead_log(log));
                }
            }
            let next = logs.last().and_then(|last| last.0.checked_add(1));
            self.place = (LogId(next.unwrap_or(0)), 0);
            if next.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns whether it has reached the last cold file of the log.
    fn look_at_files(&mut self, log: LogId, work: &mut Work) -> Result<bool, Fault> {
        loop {
            let files = self.qlog.cold_files_from(log, self.place.1, LISTED);
            for &file in &files {
                if self.is_spent(work) {
                    return Ok(false);
                }
                work.pass.looked += 1;
                self.place.1 = file.number + 1;
                let small = self.look_at_file(log, file, work)?;
                self.small.extend(small.map(|bytes| (file.number, bytes)));
                if small.is_none() || self.small.len() == merge::FILES_MAX {
                    self.merge_small(log, work)?;
                }
            }
            if files.len() < LISTED {
                if let Some((file, _)) = self.qlog.unindexed_file(log)
                    && self.qlog.is_cold_through(log, file.number)
                {
                    // It takes part in no merge.
                    self.look_at_file(log, file, work)?;
                }
                let watches = self.watches.range((log, 0)..=(log, u64::MAX));
                self.id_bytes.set(log, watches.map(|(_, watch)| watch.survey.id_bytes).sum());
                return self.merge_small(log, work).map(|()| true);
            }
        }
    }

    fn is_spent(&self, work: &mut Work) -> bool {
        let spent = work.pass.looked >= work.files_max
            || self.liveness.len() >= PASS_LOOK_UPS
            || self.clock.monotonic_us() > work.until_us;
        work.pass.is_work_left |= spent;
        spent
    }

    /// Plans what is due for a file. Returns its live bytes if it is a candidate for a merge.
    fn look_at_file(
        &mut self,
        log: LogId,
        file: ColdFile,
        work: &mut Work,
    ) -> Result<Option<u64>, Fault> {
        let name = (log, file.number);
        self.review(log, file, work)?;
        let Some(watch) = self.watches.get(&name).filter(|_| !self.damaged.contains(&name)) else {
            return Ok(None);
        };
        if watch.is_rewrite_due {
            return self.rewrite(name, work).map(|()| None);
        }
        let kept = watch.survey.kept_bytes();
        let is_small = kept < merge::small_bytes(self.options.segment_bytes);
        Ok((is_small && self.liveness.may_reshape && !watch.ends_soon(work.now)).then_some(kept))
    }

    /// Brings a file's watch up to date, or plans the file's removal. A file that is to be removed,
    /// or cannot be surveyed, has no watch afterwards.
    fn review(&mut self, log: LogId, file: ColdFile, work: &mut Work) -> Result<(), Fault> {
        let (name, now) = ((log, file.number), work.now);
        if self.damaged_indexes.contains_key(&name) {
            self.review_without_index(name, work);
            return Ok(());
        }
        let is_current = self.watches.get(&name).is_some_and(|watch| {
            watch.survey.len == file.len
                && !watch.is_due(&watch.survey.signs(&mut self.liveness, log), now, &self.options)
        });
        if is_current {
            return Ok(());
        }
        work.has_surveyed = true;
        let before = self.watches.remove(&name);
        let survey = match Survey::take(&self.qlog, &mut self.liveness, log, file) {
            Ok(survey) => survey,
            Err(error) => {
                if let Some(damage) = self.note_failure(name, error)? {
                    work.pass.damage.get_or_insert(damage);
                    self.damaged_indexes.insert(name, now);
                }
                return Ok(());
            }
        };
        let mut watch = Watch::new(survey, before.as_ref(), now, &self.options);
        match watch.verdict(self.options.dead_pct_min, self.is_short, now) {
            Verdict::Unlink => work.pass.planned += self.unlink(name),
            verdict => {
                let is_eager =
                    self.is_shared && self.is_short && self.options.dead_pct_min.is_none();
                watch.is_rewrite_due =
                    verdict == Verdict::Rewrite || is_eager && watch.has_stranded_space();
                self.watches.insert(name, watch);
            }
        }
        Ok(())
    }

    /// Where each partition ends in a file tells whether all of the file is dead.
    fn review_without_index(&mut self, name: (LogId, u64), work: &mut Work) {
        let Some(due) = self.damaged_indexes.get_mut(&name).filter(|due| **due <= work.now) else {
            return;
        };
        *due = Micros(work.now.0.saturating_add(DAMAGED_INDEX_LOOK_US));
        let Some(ends) = self.qlog.partition_ends(name.0, name.1) else { return };
        self.liveness.look_up(ends.iter().map(|(partition, _)| *partition));
        if ends.iter().all(|(id, end)| self.liveness.need(name.0, *id, *end) == Need::Nothing) {
            work.pass.planned += self.unlink(name);
        }
    }

    /// Plans a file's removal and forgets it, since a later log may have a file of the same name.
    pub(crate) fn unlink(&mut self, name: (LogId, u64)) -> u64 {
        self.watches.remove(&name);
        self.damaged.remove(&name);
        self.damaged_indexes.remove(&name);
        self.qlog.plan_unlink(name.0, &[name.1])
    }

    /// Handles a failed survey or copy, and returns the damage if that was the cause.
    pub(crate) fn note_failure(
        &mut self,
        name: (LogId, u64),
        error: ReadError,
    ) -> Result<Option<Damage>, Fault> {
        match error {
            ReadError::Io(fault) if self.qlog.is_poisoned() => Err(fault),
            ReadError::Io(fault) => {
                tracing::error!("cannot survey or copy a log file, will retry: {fault}");
                Ok(None)
            }
            damage => {
                self.damaged.insert(name);
                Ok(Some(damage.into()))
            }
        }
    }

    /// The last entry of a log of one queue's own that has a single file without a live message.
    fn last_of_dead_log(&mut self, log: LogId) -> Option<(LogId, EntryIndex)> {
        if self.is_shared || log == SYSTEM_LOG {
            return None;
        }
        let active = self.qlog.active_file(log)?;
        let is_known = self.used.get(&log) == Some(&active.last);
        if active.has_sealed || is_known || !self.qlog.is_covered(log) {
            return None;
        }
        let mut key = None;
        loop {
            let records = self.qlog.active_records(log, key, BATCH);
            let Some(last) = records.last() else { return Some((log, active.last)) };
            key = Some(last.key());
            self.liveness.look_up(records.iter().map(|record| record.partition));
            if records.iter().any(|record| self.liveness.need_of(log, record) > Need::Nothing) {
                return None;
            }
        }
    }

    /// Plans the removal of logs without a live message that no queue writes to.
    fn retire(&mut self, idle: &BTreeMap<LogId, EntryIndex>, pass: &mut Pass) {
        if idle.is_empty() {
            return;
        }
        let used = self.liveness.partitions.in_use(&idle.keys().copied().collect());
        for (log, last) in idle {
            if used.contains(log) {
                self.used.insert(*log, *last);
            } else {
                self.used.remove(log);
                pass.planned += u64::from(self.qlog.plan_retire(*log, *last));
            }
        }
    }
}
