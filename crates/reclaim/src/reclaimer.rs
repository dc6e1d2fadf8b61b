//! One pass: what is recorded is carried out, then files are looked at from where the last pass stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use queen_io::Clock;
use queen_qlog::{ColdFile, Damage, Fault, Qlog, ReadError, Reclaimed, Rewrite};
use queen_record::header::HEADER_LEN;
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId};
use queen_record::layout::{SYSTEM_LOG, Shards};
use queen_record::qidx::QidxRecord;

use crate::policy::{Fate, GAP_PCT, Options, SAMPLE, Tally, Verdict, dying, is_worth_a_look};
use crate::seal::Sealer;

/// Files that a pass looks at.
const PASS_FILES: u64 = 256;
/// Partitions that a pass looks up, each once.
const PASS_LOOK_UPS: usize = 262_144;
/// How long a pass looks at files.
const PASS_US: i64 = 200_000;
/// While work is left, files and time grow by this factor from pass to pass, up to the ceiling.
const GROWTH: u32 = 4;
const GROWTH_MAX: u32 = 64;
/// Logs listed at once.
const LOGS: usize = 256;
/// Bytes that a pass may copy of small files, and of how many while work is left.
const COPY_BYTES_MIN: u64 = 4 << 20;
const COPY_BYTES_GROWN: u64 = 64 << 20;
/// What a rewrite costs at least, as bytes copied: a file made, its sync, its rename.
const REWRITE_COST_BYTES: u64 = 256 * 1024;
/// Records of an active file looked at once.
pub(crate) const BATCH: usize = 256;
/// Free space that a rewrite leaves for appends and checkpoints.
const REWRITE_RESERVE_BYTES: u64 = 2 << 20;

/// What is known of partitions and queues.
pub trait Partitions: Send {
    /// What became of each, in order.
    fn fates(&self, ids: &[PartitionId]) -> Vec<Fate>;

    /// Those of `logs` that a live queue writes to.
    fn in_use(&self, logs: &BTreeSet<LogId>) -> BTreeSet<LogId>;

    /// Those of `ids` that have been compacted, each with the offset below which its gaps may be reclaimed.
    fn released(&self, _ids: &[PartitionId]) -> Vec<(PartitionId, Offset)> {
        Vec::new()
    }

    /// The gaps in a range, ascending, at most `max`.
    fn gaps(&self, _id: PartitionId, _offsets: Range<Offset>, _max: usize) -> Vec<Range<Offset>> {
        Vec::new()
    }
}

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

/// When a file was last looked at whole, and what its sample said.
#[derive(Clone, Copy)]
struct Look {
    at: Micros,
    dying: usize,
    /// For a small file, the sum of the `released` marks of the sampled partitions.
    released: u64,
    /// How long that stands.
    stands_us: i64,
}

/// Looks at a node's log files, a few at a time.
pub struct Reclaimer {
    pub(crate) qlog: Qlog,
    partitions: Box<dyn Partitions>,
    clock: Arc<dyn Clock>,
    pub(crate) options: Options,
    is_shared: bool,
    /// Where the next pass starts.
    place: (LogId, u64),
    scale: u32,
    /// Fates that this pass has looked up.
    known: BTreeMap<PartitionId, Fate>,
    /// The `released` marks of those that have one.
    released: BTreeMap<PartitionId, Offset>,
    /// The estimate of gap bytes at which a rewrite of a file saved nothing.
    futile: BTreeMap<(LogId, u64), u64>,
    looks: BTreeMap<(LogId, u64), Look>,
    /// Length and entry record bytes of cold files, so that each index is summed once.
    entry_bytes: BTreeMap<(LogId, u64), (u64, u64)>,
    damaged: BTreeSet<(LogId, u64)>,
    /// Logs without a live message that a queue writes to, and their last entry when that was seen.
    used: BTreeMap<LogId, EntryIndex>,
    pub(crate) sealer: Sealer,
}

/// The ceilings of one pass.
struct Budget {
    files: u64,
    until_us: i64,
    /// Bytes that rewrites may still copy; the last one may pass it.
    copy_bytes: u64,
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
            partitions,
            clock,
            options,
            is_shared,
            place: (LogId(0), 0),
            scale: 1,
            known: BTreeMap::new(),
            released: BTreeMap::new(),
            futile: BTreeMap::new(),
            looks: BTreeMap::new(),
            entry_bytes: BTreeMap::new(),
            damaged: BTreeSet::new(),
            used: BTreeMap::new(),
            sealer: Sealer::default(),
        }
    }

    /// One pass at `now`, the time that entries go by.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop.
    pub fn pass(&mut self, now: Micros) -> Result<Pass, Fault> {
        let mut pass = Pass { reclaimed: self.qlog.carry_out()?, ..Pass::default() };
        self.known.clear();
        self.released.clear();
        let mut budget = Budget {
            files: PASS_FILES * u64::from(self.scale),
            until_us: self.clock.monotonic_us() + PASS_US * i64::from(self.scale),
            copy_bytes: self.copy_bytes(),
        };
        self.look_at_logs(now, &mut budget, &mut pass)?;
        self.scale = if pass.is_work_left { (self.scale * GROWTH).min(GROWTH_MAX) } else { 1 };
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
        now: Micros,
        budget: &mut Budget,
        pass: &mut Pass,
    ) -> Result<(), Fault> {
        let mut idle = BTreeMap::new();
        loop {
            let logs = self.qlog.logs_from(self.place.0, LOGS);
            let Some(last) = logs.last().copied() else { break };
            for log in logs {
                let from = if log == self.place.0 { self.place.1 } else { 0 };
                if self.is_spent(budget, pass) {
                    self.place = (log, from);
                    self.retire(&idle, pass);
                    return Ok(());
                }
                let cold = self.qlog.cold_files(log);
                for file in cold.iter().filter(|file| file.number >= from) {
                    if self.is_spent(budget, pass) {
                        self.place = (log, file.number);
                        self.retire(&idle, pass);
                        return Ok(());
                    }
                    pass.looked += 1;
                    self.look(log, *file, now, budget, pass)?;
                }
                if cold.is_empty() {
                    idle.extend(self.last_of_dead_log(log));
                }
            }
            let Some(next) = last.0.checked_add(1) else { break };
            self.place = (LogId(next), 0);
        }
        self.place = (LogId(0), 0);
        self.retire(&idle, pass);
        Ok(())
    }

    fn is_spent(&self, budget: &Budget, pass: &mut Pass) -> bool {
        let spent = pass.looked >= budget.files
            || self.known.len() >= PASS_LOOK_UPS
            || self.clock.monotonic_us() > budget.until_us;
        pass.is_work_left |= spent;
        spent
    }

    fn look(
        &mut self,
        log: LogId,
        file: ColdFile,
        now: Micros,
        budget: &mut Budget,
        pass: &mut Pass,
    ) -> Result<(), Fault> {
        let name = (log, file.number);
        if self.damaged.contains(&name) {
            return Ok(());
        }
        match self.judge(log, file, now, budget, pass) {
            Ok(()) => Ok(()),
            Err(ReadError::Io(fault)) => Err(fault),
            Err(damage) => {
                self.damaged.insert(name);
                pass.damage.get_or_insert(damage.into());
                Ok(())
            }
        }
    }

    fn judge(
        &mut self,
        log: LogId,
        file: ColdFile,
        now: Micros,
        budget: &mut Budget,
        pass: &mut Pass,
    ) -> Result<(), ReadError> {
        let name = (log, file.number);
        let dead_pct = self.options.dead_pct(self.is_shared && log != SYSTEM_LOG);
        let (sample, is_small) = self.qlog.sample(log, file.number, SAMPLE);
        self.look_up(sample.iter().map(|(partition, _)| *partition));
        let starts_in_gap = |(id, base): &&(PartitionId, Offset)| {
            !self.released_gaps(*id, *base..Offset(base.0 + 1), 1).is_empty()
        };
        let gaps = sample.iter().filter(starts_in_gap).count();
        let dying =
            (dying(&sample, log, |partition| self.fate(partition)) + gaps).min(sample.len());
        // The sample of a small file may be a single message, which does not show new gaps beside it.
        let marks = sample.iter().filter(|_| is_small).filter_map(|(id, _)| self.released.get(id));
        let released = marks.fold(0, |sum: u64, mark| sum.wrapping_add(mark.0));
        let stands = self.looks.get(&name).is_some_and(|look| {
            (look.dying, look.released) == (dying, released)
                && now.0.saturating_sub(look.at.0) < look.stands_us
        });
        // The sample of a small file says little: it may be all dead by now, and looking costs little too.
        let is_free = is_small && dying == sample.len();
        let entry_bytes = self.entry_bytes(log, file)?;
        let estimate = (file.len - entry_bytes) / sample.len().max(1) as u64 * dying as u64;
        let is_promising = is_worth_a_look(dying, sample.len(), dead_pct)
            || self.options.is_wasteful(file.len, entry_bytes, 2 * estimate);
        let is_due = !stands && (is_small || is_promising);
        if !is_due && !is_free {
            return Ok(());
        }
        let mut stands_us = self.options.look_again_us;
        let (tally, gap_bytes) = self.tally(log, file.number)?;
        let free_bytes = tally.dead_bytes + gap_bytes;
        let has_gaps = gap_bytes > self.futile.get(&name).copied().unwrap_or(0)
            && free_bytes * 100 >= tally.bytes * u64::from(dead_pct.max(GAP_PCT));
        let is_wasteful = self.options.is_wasteful(file.len, entry_bytes, tally.dead_bytes);
        let verdict = match tally.verdict(dead_pct) {
            _ if free_bytes == tally.bytes => Verdict::Unlink,
            Verdict::Keep if is_wasteful || has_gaps => Verdict::Rewrite,
            verdict => verdict,
        };
        match verdict {
            Verdict::Keep | Verdict::Rewrite if stands => return Ok(()),
            Verdict::Unlink => {
                pass.planned += self.qlog.plan_unlink(log, &[file.number]);
                self.looks.remove(&name);
                self.entry_bytes.remove(&name);
                self.futile.remove(&name);
                return Ok(());
            }
            Verdict::Rewrite if budget.copy_bytes == 0 => {
                pass.is_work_left = true;
                return Ok(());
            }
            Verdict::Rewrite => {
                // What has little left is cheap: a log of small files would otherwise fill faster than it is emptied.
                let copied = (tally.bytes - tally.dead_bytes).max(REWRITE_COST_BYTES);
                budget.copy_bytes = budget.copy_bytes.saturating_sub(copied);
                let mut removed = |record: &QidxRecord| {
                    let (id, all) = (record.partition, record.base..record.end);
                    if self.known.get(&id).is_some_and(|fate| fate.is_dead(log, record.end)) {
                        return vec![all];
                    }
                    self.released_gaps(id, all, usize::MAX)
                };
                // A copy that fills the volume would make a concurrent append fail, which stops the node.
                let needed = copied + REWRITE_RESERVE_BYTES;
                let outcome = if self.qlog.space().is_some_and(|space| space.available < needed) {
                    Rewrite::NoRoom
                } else {
                    self.qlog.rewrite_without(log, file.number, &mut removed)?
                };
                match outcome {
                    Rewrite::Planned(bytes) => {
                        pass.planned += 1;
                        pass.rewritten_bytes += bytes;
                        self.futile.remove(&name);
                        // Marks creep: the same file is not copied again for each message that dies.
                        stands_us = stands_us.max(self.options.seal_age_us);
                    }
                    Rewrite::Pointless => {
                        self.futile.extend((gap_bytes > 0).then_some((name, gap_bytes)));
                    }
                    Rewrite::NoRoom => {
                        tracing::warn!(
                            log = log.0,
                            file = file.number,
                            "the disk is too full to rewrite a log file"
                        );
                    }
                }
            }
            Verdict::Keep => {}
        }
        self.looks.insert(name, Look { at: now, dying, released, stands_us });
        Ok(())
    }

    /// Bytes of entry records and stubs in a cold file. Neither recovery nor replication needs them any more.
    fn entry_bytes(&mut self, log: LogId, file: ColdFile) -> Result<u64, ReadError> {
        let name = (log, file.number);
        if let Some((_, bytes)) = self.entry_bytes.get(&name).filter(|(len, _)| *len == file.len) {
            return Ok(*bytes);
        }
        let mut bytes = file.len.saturating_sub(HEADER_LEN as u64);
        self.qlog.walk_index(log, file.number, &mut |records| {
            bytes = bytes.saturating_sub(records.iter().map(|record| u64::from(record.len)).sum());
            ControlFlow::Continue(())
        })?;
        self.entry_bytes.insert(name, (file.len, bytes));
        Ok(bytes)
    }

    /// The message bytes of a file, the dead ones told apart; and the gap bytes of the others.
    fn tally(&mut self, log: LogId, number: u64) -> Result<(Tally, u64), ReadError> {
        let (mut tally, mut gap_bytes) = (Tally::default(), 0);
        let qlog = self.qlog.clone();
        qlog.walk_index(log, number, &mut |records| {
            self.look_up(records.iter().map(|record| record.partition));
            for record in records {
                let is_dead = self.fate(record.partition).is_dead(log, record.end);
                tally.add(record, is_dead);
                gap_bytes += if is_dead { 0 } else { self.gap_bytes(record) };
            }
            ControlFlow::Continue(())
        })?;
        Ok((tally, gap_bytes))
    }

    /// The gaps in a range whose bytes may be reclaimed, at most `max`. The partition must have been looked up.
    pub(crate) fn released_gaps(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        max: usize,
    ) -> Vec<Range<Offset>> {
        match self.released.get(&id) {
            Some(end) if offsets.start < *end => {
                self.partitions.gaps(id, offsets.start..offsets.end.min(*end), max)
            }
            _ => Vec::new(),
        }
    }

    /// The share of a record's bytes that such gaps have by their number. It is all of them only if no message remains.
    pub(crate) fn gap_bytes(&self, record: &QidxRecord) -> u64 {
        let gaps = self.released_gaps(record.partition, record.base..record.end, usize::MAX);
        let count: u64 = gaps.iter().map(|gap| gap.end.0 - gap.start.0).sum();
        u64::from(record.len) * count / u64::from(record.count.max(1))
    }

    /// Learns the fates of partitions that this pass does not know yet.
    pub(crate) fn look_up(&mut self, ids: impl Iterator<Item = PartitionId>) {
        let mut unknown: Vec<PartitionId> = ids.filter(|id| !self.known.contains_key(id)).collect();
        unknown.sort_unstable();
        unknown.dedup();
        let fates = self.partitions.fates(&unknown);
        self.released.extend(self.partitions.released(&unknown));
        self.known.extend(unknown.into_iter().zip(fates));
    }

    /// The fate of a partition that was looked up.
    pub(crate) fn fate(&self, partition: PartitionId) -> Fate {
        let known = self.known.get(&partition).copied();
        // Nothing is dead that was not asked for.
        known.unwrap_or(Fate::Lives { log: LogId(u64::MAX), from: Offset(0) })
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
            self.look_up(records.iter().map(|record| record.partition));
            let is_dead =
                |record: &QidxRecord| self.fate(record.partition).is_dead(log, record.end);
            if !records.iter().all(is_dead) {
                return None;
            }
        }
    }

    /// Plans the removal of logs without a live message that no queue writes to.
    fn retire(&mut self, idle: &BTreeMap<LogId, EntryIndex>, pass: &mut Pass) {
        if idle.is_empty() {
            return;
        }
        let used = self.partitions.in_use(&idle.keys().copied().collect());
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
