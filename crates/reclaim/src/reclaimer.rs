//! One pass: what is recorded is carried out, then files are looked at from where the last pass stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use queen_io::Clock;
use queen_qlog::{ColdFile, Damage, Fault, Keep, Qlog, ReadError, Reclaimed, Rewrite};
use queen_record::ids::{EntryIndex, LogId, Micros};
use queen_record::layout::{SYSTEM_LOG, Shards};
use queen_record::qidx::QidxRecord;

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
/// What a rewrite costs at least, as bytes copied: a file made, its sync, its rename.
const REWRITE_COST_BYTES: u64 = 256 * 1024;
/// Records of an active file looked at once.
pub(crate) const BATCH: usize = 256;
/// Free space that a rewrite leaves for appends and checkpoints.
const REWRITE_RESERVE_BYTES: u64 = 2 << 20;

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
    /// Damage that a look met; the file stays as it is.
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
    watches: BTreeMap<(LogId, u64), Watch>,
    /// The adjacent small files that end at `place`, each with its live bytes.
    small: Vec<(u64, u64)>,
    pub(crate) damaged: BTreeSet<(LogId, u64)>,
    /// Logs without a live message that a queue writes to, and their last entry when that was seen.
    used: BTreeMap<LogId, EntryIndex>,
    pub(crate) sealer: Sealer,
    id_bytes: IdBytes,
}

/// One pass under way.
struct Work {
    now: Micros,
    pass: Pass,
    files_max: u64,
    until_us: i64,
    /// Bytes that rewrites may still copy; the last one may pass it.
    copy_bytes: u64,
    has_surveyed: bool,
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
            used: BTreeMap::new(),
            sealer: Sealer::default(),
            id_bytes: IdBytes::default(),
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
                let is_damaged = self.damaged.contains(&(log, file.number));
                let judged = if is_damaged { Ok(None) } else { self.judge(log, file, work) };
                let small = self.unless_damaged((log, file.number), judged, work)?;
                self.small.extend(small.map(|bytes| (file.number, bytes)));
                if small.is_none() || self.small.len() == merge::FILES_MAX {
                    self.merge_small(log, work)?;
                }
            }
            if files.len() < LISTED {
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

    /// A damaged file stays as it is, and is not looked at again.
    fn unless_damaged<T: Default>(
        &mut self,
        name: (LogId, u64),
        result: Result<T, ReadError>,
        work: &mut Work,
    ) -> Result<T, Fault> {
        result.or_else(|error| {
            if let ReadError::Io(fault) = error {
                return Err(fault);
            }
            self.damaged.insert(name);
            work.pass.damage.get_or_insert(error.into());
            Ok(T::default())
        })
    }

    /// Plans what is due for a file. Returns its live bytes if it is a candidate for a merge.
    fn judge(
        &mut self,
        log: LogId,
        file: ColdFile,
        work: &mut Work,
    ) -> Result<Option<u64>, ReadError> {
        let (name, now) = ((log, file.number), work.now);
        let before = self.watches.get(&name);
        let is_current = before.is_some_and(|watch| {
            watch.survey.len == file.len
                && !watch.is_due(&watch.survey.signs(&mut self.liveness, log), now, &self.options)
        });
        if !is_current {
            work.has_surveyed = true;
            let survey = Survey::take(&self.qlog, &mut self.liveness, log, file)?;
            let mut watch = Watch::new(survey, before, now, &self.options);
            let is_planned = match watch.verdict(self.options.dead_pct_min, self.is_short, now) {
                Verdict::Keep => false,
                Verdict::Unlink => {
                    work.pass.planned += self.qlog.plan_unlink(log, &[file.number]);
                    self.watches.remove(&name);
                    return Ok(None);
                }
                Verdict::Rewrite => {
                    match self.copy(log, &[file.number], watch.survey.kept_bytes(), work)? {
                        Some(Rewrite::Planned(_)) => {}
                        Some(Rewrite::Pointless) => watch.note_futile_rewrite(),
                        Some(Rewrite::NoRoom) => {
                            watch.survey_by(Micros(now.0 + self.options.look_again_us));
                        }
                        None => watch.survey_by(now),
                    }
                    true
                }
            };
            self.watches.insert(name, watch);
            if is_planned {
                return Ok(None);
            }
        }
        let watch =
            self.watches.get(&name).filter(|it| self.liveness.may_reshape && !it.ends_soon(now));
        Ok(watch
            .map(|it| it.survey.kept_bytes())
            .filter(|bytes| *bytes < merge::small_bytes(self.options.segment_bytes)))
    }

    fn merge_small(&mut self, log: LogId, work: &mut Work) -> Result<(), Fault> {
        let (numbers, sizes): (Vec<u64>, Vec<u64>) = self.small.drain(..).unzip();
        for run in merge::runs(&sizes, self.options.segment_bytes) {
            let (Some(numbers @ [first, merged @ ..]), Some(sizes)) =
                (numbers.get(run.clone()), sizes.get(run))
            else {
                continue;
            };
            match self.copy(log, numbers, sizes.iter().sum(), work) {
                Ok(Some(Rewrite::Planned(_))) => {
                    for number in merged {
                        self.watches.remove(&(log, *number));
                    }
                }
                Ok(_) => {}
                Err(error) => {
                    // The error names the damaged file, which the others must not wait for.
                    let is_named = |number: &&u64| matches!(&error, ReadError::Damage { file, .. } if file.file_stem().is_some_and(|stem| *stem == *format!("r{number:08}")));
                    let damaged = *numbers.iter().find(is_named).unwrap_or(first);
                    self.unless_damaged::<()>((log, damaged), Err(error), work)?;
                }
            }
        }
        Ok(())
    }

    /// Copies what is needed of adjacent files, about `bytes`, to one file. `None` if this pass has copied enough.
    fn copy(
        &mut self,
        log: LogId,
        numbers: &[u64],
        bytes: u64,
        work: &mut Work,
    ) -> Result<Option<Rewrite>, ReadError> {
        if work.copy_bytes == 0 {
            work.pass.is_work_left = true;
            return Ok(None);
        }
        // What has little left is cheap: a log of small files would otherwise fill faster than it is emptied.
        let cost = bytes.max(REWRITE_COST_BYTES);
        work.copy_bytes = work.copy_bytes.saturating_sub(cost);
        let outcome = self.copy_now(log, numbers, cost)?;
        match outcome {
            Rewrite::Planned(bytes) => {
                work.pass.planned += 1;
                work.pass.rewritten_bytes += bytes;
            }
            Rewrite::NoRoom if numbers.len() == 1 => tracing::warn!(
                log = log.0,
                file = numbers.first(),
                "the disk is too full to rewrite a log file"
            ),
            Rewrite::NoRoom | Rewrite::Pointless => {}
        }
        Ok(Some(outcome))
    }

    /// The same without the limit of a pass.
    pub(crate) fn copy_now(
        &mut self,
        log: LogId,
        numbers: &[u64],
        bytes: u64,
    ) -> Result<Rewrite, ReadError> {
        let liveness = &mut self.liveness;
        let mut keep = |record: &QidxRecord| {
            liveness.look_up(std::iter::once(record.partition));
            match liveness.need_of(log, record) {
                Need::Nothing => Keep::Nothing,
                Need::Ids if !record.is_stripped() => Keep::Ids,
                Need::Ids => Keep::Without(Vec::new()),
                Need::Payload => Keep::Without(liveness.released_gaps(
                    record.partition,
                    record.base..record.end,
                    usize::MAX,
                )),
            }
        };
        // A copy that fills the volume would make a concurrent append fail, which stops the node.
        let has_room =
            self.qlog.space().is_none_or(|space| space.available >= bytes + REWRITE_RESERVE_BYTES);
        if has_room { self.qlog.merge(log, numbers, &mut keep) } else { Ok(Rewrite::NoRoom) }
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
