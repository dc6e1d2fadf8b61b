//! Sealing active files early, so that old messages of a slow log, and large files that are mostly dead, can be reclaimed.
//! Sealing also moves a file's index from memory to disk.

use queen_qlog::{ActiveFile, Fault};
use queen_record::ids::{LogId, Micros, Offset, PartitionId};
use queen_record::layout::SYSTEM_LOG;

use crate::liveness::Need;
use crate::policy::{ActiveIndex, OldFile, is_old};
use crate::reclaimer::{BATCH, Pass, Reclaimer};

/// Time between two looks.
const EVERY_US: i64 = 5_000_000;
/// Logs that a look takes.
const LOGS: usize = 64;
/// Partitions of a file that a look takes; the next one goes on behind them.
const PARTITIONS: usize = 256;
/// An active file of this size is sealed at any age if no more than one byte in [`LIVE_SHARE`] belongs to a live message.
const MOSTLY_DEAD_BYTES_MIN: u64 = 8 << 20;
const LIVE_SHARE: u64 = 8;
/// The same while the disk is filling up.
const LIVE_SHARE_SHORT: u64 = 2;

/// Where the looks go on.
#[derive(Default)]
pub(crate) struct Sealer {
    next_look: Option<Micros>,
    next_log: LogId,
    /// The partition behind which the next look goes on, in files that have more than a look takes.
    behind: std::collections::BTreeMap<LogId, PartitionId>,
}

impl Reclaimer {
    /// Looks at some active files and seals those that are due.
    pub(crate) fn seal_old(&mut self, now: Micros, pass: &mut Pass) -> Result<(), Fault> {
        if self.sealer.next_look.is_some_and(|due| now < due) {
            return Ok(());
        }
        self.sealer.next_look = Some(Micros(now.0.saturating_add(EVERY_US)));
        let logs = self.qlog.logs_from(self.sealer.next_log, LOGS);
        let last = logs.last().copied().filter(|_| logs.len() == LOGS);
        self.sealer.next_log = last.map_or(LogId(0), |last| LogId(last.0.saturating_add(1)));
        for log in logs {
            let Some(active) = self.qlog.active_file(log) else { continue };
            let is_due = is_old(active.oldest, now, &self.options)
                && (log == SYSTEM_LOG
                    || self.has_costly_index(log, active, now)
                    || self.is_due(log, active));
            if (is_due || self.is_mostly_dead(log, active))
                && self.qlog.seal_early(log, active.number)?
            {
                self.sealer.behind.remove(&log);
                pass.sealed += 1;
            }
        }
        Ok(())
    }

    fn has_costly_index(&self, log: LogId, active: ActiveFile, now: Micros) -> bool {
        let index = ActiveIndex {
            records: self.qlog.active_record_count(log),
            age_us: active.oldest.map_or(0, |oldest| now.0.saturating_sub(oldest.0)),
        };
        index.is_worth_sealing(self.liveness.may_reshape, &self.options)
    }

    fn is_due(&mut self, log: LogId, active: ActiveFile) -> bool {
        let first = self.qlog.active_records(log, None, 1);
        let mut old = OldFile { len: active.len, has_messages: !first.is_empty(), has_dead: false };
        if !old.is_sealed_early(&self.options) {
            old.has_dead = self.has_dead(log);
        }
        old.is_sealed_early(&self.options)
    }

    /// Whether a large active file consists mostly of entry records and dead messages.
    fn is_mostly_dead(&mut self, log: LogId, active: ActiveFile) -> bool {
        // A small volume has small files, and many of them can fill it.
        let least = if self.is_short { self.options.segment_bytes / 8 } else { u64::MAX };
        if active.len < MOSTLY_DEAD_BYTES_MIN.min(least) {
            return false;
        }
        let live_max = active.len / if self.is_short { LIVE_SHARE_SHORT } else { LIVE_SHARE };
        if active.len.saturating_sub(self.qlog.active_entry_bytes(log)) <= active.len / LIVE_SHARE {
            return true;
        }
        if !self.has_dead(log) {
            return false;
        }
        let (mut live, mut key) = (0, None);
        while live <= live_max {
            let records = self.qlog.active_records(log, key, BATCH);
            let Some(last) = records.last() else { return true };
            key = Some(last.key());
            self.liveness.look_up(records.iter().map(|record| record.partition));
            let kept = |record| {
                self.liveness
                    .kept_bytes(log, record)
                    .saturating_sub(self.liveness.gap_bytes(record))
            };
            live += records.iter().map(kept).sum::<u64>();
        }
        false
    }

    /// Whether the oldest message of one of the next partitions is dead, or compaction has released a later one.
    fn has_dead(&mut self, log: LogId) -> bool {
        let behind = |partition: PartitionId| (partition, Offset(u64::MAX));
        let mut last = self.sealer.behind.get(&log).copied();
        let mut oldest = Vec::new();
        while oldest.len() < PARTITIONS {
            let Some(record) = self.qlog.active_records(log, last.map(behind), 1).first().copied()
            else {
                break;
            };
            last = Some(record.partition);
            oldest.push(record);
        }
        match last.filter(|_| oldest.len() == PARTITIONS) {
            Some(last) => self.sealer.behind.insert(log, last),
            // The next look starts over.
            None => self.sealer.behind.remove(&log),
        };
        self.liveness.look_up(oldest.iter().map(|record| record.partition));
        oldest.iter().any(|record| {
            self.liveness.need_of(log, record) < Need::Payload
                || !self
                    .liveness
                    .released_gaps(record.partition, record.base..Offset(u64::MAX), 1)
                    .is_empty()
        })
    }
}
