//! Removes every dead byte that the log files held at one moment, for an erasure.
//!
//! Any entry record may have a name or a payload, so each file that has one is sealed and rewritten, whatever that saves.
//!
//! Sealing adds side files, and only the rewrite takes the entry records out. So with little room a
//! sweep finishes a few logs before it seals the next, and seals none that it could not rewrite.

use std::collections::BTreeMap;

use queen_qlog::{ActiveFile, ColdFile, Damage, Fault, ReadError, Rewrite};
use queen_record::header::HEADER_LEN;
use queen_record::ids::LogId;
use queen_space::{NoRoom, Purpose};

use crate::copy::FILE_OVERHEAD_BYTES;
use crate::reclaimer::Reclaimer;
use crate::survey::Survey;

/// The bytes of the copies that may wait for a checkpoint, and the files that one step looks at.
const WAITING_BYTES_MAX: u64 = 256 << 20;
const STEP_FILES: usize = 1024;
/// Steps after which a file without room is surveyed again, because more of it may have died.
const SURVEY_STEPS: u32 = 50;
/// Steps without a copy after a failed one. The pause doubles with each failure in a row.
const PAUSE_STEPS_MIN: u32 = 2;
const PAUSE_STEPS_MAX: u32 = 256;

/// Why a [`Sweep`] is not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unswept {
    /// Files are being rewritten.
    Working,
    /// Files are above the last checkpoint, or the Raft log is kept in them.
    Held,
    /// The disk has no room for a copy, and nothing else is left to do.
    NoRoom,
    /// A file is damaged, and has records that are still needed.
    Damaged,
    /// A copy or a removal has failed, and is tried again.
    Failed,
}

/// The files that are still to be swept.
#[derive(Default)]
pub struct Sweep {
    /// The last of each log.
    last: BTreeMap<LogId, u64>,
    /// The files that are clean if they have this length: their own, or that of their replacement.
    clean: BTreeMap<(LogId, u64), u64>,
    /// The bytes of the replacements in each log.
    waiting: BTreeMap<LogId, u64>,
    /// The logs that this sweep has sealed and is still working on, each with the most that it takes.
    sealed: BTreeMap<LogId, u64>,
    /// What the copy of each file without room takes.
    copy_bytes: BTreeMap<(LogId, u64), u64>,
    steps: u32,
    /// The step at which copies resume, and the length of the last pause.
    pause: (u32, u32),
    /// What the last step has met.
    met: Hindrances,
    damage: Option<Damage>,
}

impl Sweep {
    /// The largest refusal of the last step.
    pub fn no_room(&self) -> Option<NoRoom> {
        self.met.no_room
    }

    /// Whether the last step met files that a checkpoint or the Raft log has to pass first.
    pub fn is_held(&self) -> bool {
        self.met.is_held
    }

    /// Whether the last step had to leave a copy until another job gives its space back.
    pub fn awaits_turn(&self) -> bool {
        self.met.awaits_turn
    }

    /// The log and the number of a file that the last step could not rewrite, because it or its
    /// index is damaged.
    pub fn damaged_file(&self) -> Option<(LogId, u64)> {
        self.met.damaged
    }

    /// Damage that the sweep has found since the last call.
    pub fn take_damage(&mut self) -> Option<Damage> {
        self.damage.take()
    }

    fn is_paused(&self) -> bool {
        self.steps < self.pause.0
    }
}

/// What keeps some files from being clean.
#[derive(Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "any of them may hold together")]
struct Hindrances {
    is_working: bool,
    /// Whether a copy has to wait for the space of other jobs.
    awaits_turn: bool,
    is_held: bool,
    /// The first damaged file.
    damaged: Option<(LogId, u64)>,
    has_failed: bool,
    no_room: Option<NoRoom>,
}

impl Hindrances {
    fn refused(&mut self, no_room: NoRoom) {
        if no_room.is_busy() {
            self.is_working = true;
            self.awaits_turn = true;
        } else if self.no_room.is_none_or(|known| known.wanted < no_room.wanted) {
            self.no_room = Some(no_room);
        }
    }

    fn add(&mut self, other: Self) {
        self.is_working |= other.is_working;
        self.awaits_turn |= other.awaits_turn;
        self.is_held |= other.is_held;
        self.damaged = self.damaged.or(other.damaged);
        self.has_failed |= other.has_failed;
        if let Some(no_room) = other.no_room {
            self.refused(no_room);
        }
    }

    fn is_stuck(self) -> bool {
        self.damaged.is_some() || self.no_room.is_some()
    }

    /// A lack of room comes last, because the other work may end it.
    fn reason(self) -> Option<Unswept> {
        let reasons = [
            (self.damaged.is_some(), Unswept::Damaged),
            (self.has_failed, Unswept::Failed),
            (self.is_held, Unswept::Held),
            (self.is_working, Unswept::Working),
            (self.no_room.is_some(), Unswept::NoRoom),
        ];
        reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
    }
}

/// One call of [`Reclaimer::sweep`], at one log.
struct Step<'a> {
    sweep: &'a mut Sweep,
    files_left: usize,
    log: LogId,
    met: Hindrances,
}

impl Reclaimer {
    /// A sweep of everything that has been written so far.
    pub fn begin_sweep(&self) -> Sweep {
        let last = self.qlog.logs_from(LogId(0), usize::MAX).into_iter().filter_map(|log| {
            let active = self.qlog.active_file(log)?;
            Some((log, active.number - u64::from(active.len <= HEADER_LEN as u64)))
        });
        Sweep { last: last.collect(), ..Sweep::default() }
    }

    /// Does a bounded part of a sweep; [`Reclaimer::pass`] carries out what it plans. Returns `None` once it is complete.
    ///
    /// # Errors
    /// [`Fault`]: the node must stop.
    pub fn sweep(&mut self, sweep: &mut Sweep) -> Result<Option<Unswept>, Fault> {
        self.liveness.begin_pass();
        sweep.steps += 1;
        if sweep.steps.is_multiple_of(SURVEY_STEPS) {
            sweep.copy_bytes.clear();
        }
        let mut all = Hindrances::default();
        let mut files_left = STEP_FILES;
        for (log, last) in sweep.last.clone() {
            let mut step = Step { sweep, files_left, log, met: Hindrances::default() };
            // A log that was removed starts again with its first file.
            let active = self.qlog.active_file(log).filter(|it| last > 0 && it.number >= last);
            if let Some(active) = active {
                self.sweep_log(&mut step, active, last)?;
            }
            let met = step.met;
            files_left = step.files_left;
            if met.reason().is_none() {
                sweep.last.remove(&log);
                sweep.waiting.remove(&log);
            }
            if met.reason().is_none() || met.is_stuck() {
                sweep.sealed.remove(&log);
            }
            all.add(met);
        }
        // A retired log or a dropped copy is in no log, and still has its bytes.
        all.has_failed |= self.qlog.has_leftovers();
        sweep.met = all;
        Ok(all.reason())
    }

    fn sweep_log(
        &mut self,
        step: &mut Step<'_>,
        active: ActiveFile,
        last: u64,
    ) -> Result<(), Fault> {
        let log = step.log;
        let is_left_active = active.number == last && !self.seal_for_sweep(step, active)?;
        let sealed = last - u64::from(is_left_active);
        if sealed == 0 {
            return Ok(());
        }
        if self.qlog.is_settled_through(log, sealed) {
            step.sweep.waiting.remove(&log);
        } else if let Some((_, no_room)) = self.qlog.unindexed_file(log) {
            step.sweep.waiting.remove(&log);
            step.met.refused(no_room);
        } else {
            step.met.is_working = true;
        }
        step.met.is_held = !self.qlog.is_cold_through(log, sealed);
        for file in self.qlog.cold_files(log).into_iter().take_while(|file| file.number <= sealed) {
            if step.sweep.clean.get(&(log, file.number)) == Some(&file.len) {
                continue;
            }
            if step.files_left == 0 || step.sweep.waiting.values().sum::<u64>() >= WAITING_BYTES_MAX
            {
                step.met.is_working = true;
                break;
            }
            if let Err(error) = self.sweep_file(step, file) {
                self.sweep_failed(step, file, error)?;
            }
        }
        Ok(())
    }

    /// Returns whether it has sealed the file. If not, the step has the reason.
    fn seal_for_sweep(&mut self, step: &mut Step<'_>, active: ActiveFile) -> Result<bool, Fault> {
        let log = step.log;
        let account = self.qlog.account();
        let side_bytes = self.qlog.seal_bytes(log);
        let most_bytes = 2 * side_bytes + active.len;
        let earlier_bytes: u64 = step.sweep.sealed.values().sum();
        if step.files_left == 0
            || earlier_bytes > 0 && !account.is_ample(earlier_bytes + most_bytes)
        {
            step.met.is_working = true;
            return Ok(false);
        }
        // The rewrite comes later, so it need not have its turn now.
        let refusal =
            |purpose, bytes| account.check(purpose, bytes).err().filter(|it| !it.is_busy());
        let for_copy = refusal(Purpose::Rewrite, most_bytes).and_then(|_| {
            let survey = || Survey::of_active(&self.qlog, &mut self.liveness, log).copy_bytes();
            let copy_bytes =
                step.sweep.copy_bytes.entry((log, active.number)).or_insert_with(survey);
            refusal(Purpose::Rewrite, side_bytes + *copy_bytes)
        });
        for no_room in [refusal(Purpose::Lasting, side_bytes), for_copy].into_iter().flatten() {
            step.met.refused(no_room);
        }
        if let Some((_, no_room)) = self.qlog.unindexed_file(log) {
            step.met.refused(no_room);
        }
        if step.met.reason().is_some() {
            return Ok(false);
        }
        let is_sealed = self.qlog.seal_early(log, active.number)?;
        if is_sealed {
            step.files_left -= 1;
            step.sweep.sealed.insert(log, most_bytes);
        }
        step.met.is_working = true;
        Ok(is_sealed)
    }

    fn sweep_file(&mut self, step: &mut Step<'_>, file: ColdFile) -> Result<(), ReadError> {
        let name = (step.log, file.number);
        if self.damaged.contains(&name) {
            // A pass deletes it once nothing in it is needed.
            step.met.damaged.get_or_insert(name);
            return Ok(());
        }
        if step.sweep.is_paused() {
            step.met.has_failed = true;
            return Ok(());
        }
        let account = self.qlog.account();
        if let Some(bytes) = step.sweep.copy_bytes.get(&name)
            && let Err(no_room) = account.check(Purpose::Rewrite, *bytes)
        {
            step.met.refused(no_room);
            return Ok(());
        }
        step.files_left -= 1;
        let survey = Survey::take(&self.qlog, &mut self.liveness, step.log, file)?;
        if survey.kept_bytes() == 0 {
            self.unlink(name);
            step.met.is_working = true;
            return Ok(());
        }
        if survey.kept_bytes() + HEADER_LEN as u64 == file.len && survey.gap_bytes == 0 {
            step.sweep.clean.insert(name, file.len);
            return Ok(());
        }
        let bytes = survey.copy_bytes() + FILE_OVERHEAD_BYTES;
        let claim = match account.claim(Purpose::Rewrite, bytes) {
            Ok(claim) => claim,
            Err(no_room) => {
                step.sweep.copy_bytes.insert(name, bytes);
                step.met.refused(no_room);
                return Ok(());
            }
        };
        let clean_len = match self.copy(claim, step.log, &[file.number])? {
            Rewrite::Planned(len) => {
                *step.sweep.waiting.entry(step.log).or_default() += len;
                len
            }
            // Both use the same marks, so the copy would have been the same.
            Rewrite::Pointless => file.len,
            Rewrite::NoRoom => {
                // The estimate was low, or another program took the space.
                step.sweep.copy_bytes.insert(name, 2 * bytes);
                step.pause();
                return Ok(());
            }
        };
        step.sweep.clean.insert(name, clean_len);
        step.sweep.pause = (0, 0);
        step.met.is_working = true;
        Ok(())
    }

    fn sweep_failed(
        &mut self,
        step: &mut Step<'_>,
        file: ColdFile,
        error: ReadError,
    ) -> Result<(), Fault> {
        match self.note_failure((step.log, file.number), error)? {
            Some(damage) => {
                tracing::error!("an erasure cannot rewrite a log file: {}", damage.text);
                step.sweep.damage.get_or_insert(damage);
                step.met.damaged.get_or_insert((step.log, file.number));
            }
            None => step.pause(),
        }
        Ok(())
    }
}

impl Step<'_> {
    fn pause(&mut self) {
        let steps = (2 * self.sweep.pause.1).clamp(PAUSE_STEPS_MIN, PAUSE_STEPS_MAX);
        self.sweep.pause = (self.sweep.steps + steps, steps);
        self.met.has_failed = true;
    }
}
