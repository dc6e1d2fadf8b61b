//! Removes every dead byte that the log files held at one moment, for an erasure.
//!
//! Any entry record may have a name or a payload, so each file that has one is sealed and rewritten, whatever that saves.

use std::collections::{BTreeMap, BTreeSet};

use queen_qlog::{Fault, ReadError, Rewrite};
use queen_record::header::HEADER_LEN;
use queen_record::ids::LogId;

use crate::reclaimer::Reclaimer;
use crate::survey::Survey;

/// The bytes of the copies that may wait for a checkpoint, and the files that one step looks at.
const WAITING_BYTES_MAX: u64 = 256 << 20;
const STEP_FILES: usize = 1024;

/// Why a [`Sweep`] is not complete. The later ones matter more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Unswept {
    /// Files are being rewritten.
    Working,
    /// Files are above the last checkpoint, or the Raft log is kept in them.
    Held,
    /// The disk has no room for a copy.
    NoRoom,
    /// A file is damaged.
    Damaged,
}

/// The files that are still to be swept.
pub struct Sweep {
    /// The last of each log.
    last: BTreeMap<LogId, u64>,
    /// Those that are clean, or will be once their replacement is in place.
    done: BTreeSet<(LogId, u64)>,
    /// The bytes of the replacements in each log.
    waiting: BTreeMap<LogId, u64>,
}

impl Reclaimer {
    /// A sweep of everything that has been written so far.
    pub fn begin_sweep(&self) -> Sweep {
        let last = self.qlog.logs_from(LogId(0), usize::MAX).into_iter().filter_map(|log| {
            let active = self.qlog.active_file(log)?;
            Some((log, active.number - u64::from(active.len <= HEADER_LEN as u64)))
        });
        Sweep { last: last.collect(), done: BTreeSet::new(), waiting: BTreeMap::new() }
    }

    /// Does a bounded part of a sweep; [`Reclaimer::pass`] carries out what it plans. Returns `None` once it is complete.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop.
    pub fn sweep(&mut self, sweep: &mut Sweep) -> Result<Option<Unswept>, Fault> {
        self.liveness.begin_pass();
        let (mut unswept, mut files_left) = (None, STEP_FILES);
        for (log, last) in sweep.last.clone() {
            // A log that was removed starts again with its first file.
            let Some(active) =
                self.qlog.active_file(log).filter(|it| last > 0 && it.number >= last)
            else {
                sweep.last.remove(&log);
                sweep.waiting.remove(&log);
                continue;
            };
            let before = self.qlog.is_settled_through(log, last);
            if before {
                sweep.waiting.remove(&log);
            } else if files_left > 0 && active.number == last {
                files_left -= usize::from(self.qlog.seal_early(log, last)?);
            }
            let mut own = (!before).then_some(Unswept::Working);
            own = own.max((!self.qlog.is_cold_through(log, last)).then_some(Unswept::Held));
            for file in self.qlog.cold_files(log).into_iter().take_while(|file| file.number <= last)
            {
                if sweep.done.contains(&(log, file.number)) {
                    continue;
                }
                own = own.max(Some(Unswept::Working));
                if files_left == 0 || sweep.waiting.values().sum::<u64>() >= WAITING_BYTES_MAX {
                    break;
                }
                files_left -= 1;
                own = own.max(match self.sweep_file(sweep, log, file) {
                    Ok(hindrance) => hindrance,
                    Err(ReadError::Io(fault)) => return Err(fault),
                    Err(error) => {
                        tracing::error!("an erasure cannot rewrite a log file: {error}");
                        self.damaged.insert((log, file.number));
                        Some(Unswept::Damaged)
                    }
                });
            }
            if own.is_none() {
                sweep.last.remove(&log);
            }
            unswept = unswept.max(own);
        }
        Ok(unswept)
    }

    fn sweep_file(
        &mut self,
        sweep: &mut Sweep,
        log: LogId,
        file: queen_qlog::ColdFile,
    ) -> Result<Option<Unswept>, ReadError> {
        if self.damaged.contains(&(log, file.number)) {
            return Ok(Some(Unswept::Damaged));
        }
        let survey = Survey::take(&self.qlog, &mut self.liveness, log, file)?;
        if survey.kept_bytes() == 0 {
            self.qlog.plan_unlink(log, &[file.number]);
            return Ok(None);
        }
        if survey.kept_bytes() + HEADER_LEN as u64 != file.len || survey.gap_bytes > 0 {
            match self.copy_now(log, &[file.number], survey.kept_bytes())? {
                Rewrite::Planned(bytes) => *sweep.waiting.entry(log).or_default() += bytes,
                Rewrite::NoRoom => return Ok(Some(Unswept::NoRoom)),
                // Both use the same marks, so the copy would have been the same.
                Rewrite::Pointless => {}
            }
        }
        sweep.done.insert((log, file.number));
        Ok(None)
    }
}
