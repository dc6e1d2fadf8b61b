//! Rewrites and merges. Each takes its space from the volume's account before it writes.

use queen_qlog::{Fault, Keep, ReadError, Rewrite};
use queen_record::ids::{LogId, Micros};
use queen_record::qidx::QidxRecord;
use queen_space::{Claim, NoRoom, Purpose};

use crate::liveness::Need;
use crate::merge;
use crate::reclaimer::{Reclaimer, Work};

/// What a rewrite costs at least, as bytes copied: a file made, its sync, its rename.
const REWRITE_COST_BYTES: u64 = 256 * 1024;
/// What a copy and its side files take beyond their records: headers, and the rest of their blocks.
pub(crate) const FILE_OVERHEAD_BYTES: u64 = 16 << 10;
const WARN_EVERY_US: i64 = 60_000_000;

impl Reclaimer {
    /// Tries the rewrite that a file's survey has called for. It stays due while it has to wait.
    pub(crate) fn rewrite(&mut self, name: (LogId, u64), work: &mut Work) -> Result<(), Fault> {
        let (log, number) = name;
        let Some(claim) = self.claim_in_pass(Purpose::Rewrite, log, &[number], work) else {
            return Ok(());
        };
        let copied = self.copy_in_pass(claim, log, &[number], work)?;
        let Some(watch) = self.watches.get_mut(&name) else { return Ok(()) };
        watch.is_rewrite_due = false;
        match copied {
            // The copy may yet be dropped to make room for a checkpoint.
            Some(Rewrite::Planned(_)) => watch.survey_by(work.now),
            Some(Rewrite::Pointless) => watch.note_futile_rewrite(),
            Some(Rewrite::NoRoom) | None => {
                watch.survey_by(Micros(work.now.0 + self.options.look_again_us));
            }
        }
        Ok(())
    }

    /// Merges the small files that the pass has collected.
    pub(crate) fn merge_small(&mut self, log: LogId, work: &mut Work) -> Result<(), Fault> {
        let (numbers, sizes): (Vec<u64>, Vec<u64>) = self.small.drain(..).unzip();
        for run in merge::runs(&sizes, self.options.segment_bytes) {
            let (Some(numbers @ [first, .., last]), Some(sizes)) =
                (numbers.get(run.clone()), sizes.get(run))
            else {
                continue;
            };
            let attempt = Some((*last, sizes.iter().sum()));
            if self.watches.get(&(log, *first)).is_some_and(|it| it.futile_merge == attempt) {
                continue;
            }
            let Some(claim) = self.claim_in_pass(Purpose::Merge, log, numbers, work) else {
                continue;
            };
            let copied = self.copy_in_pass(claim, log, numbers, work)?;
            if let Some(Rewrite::Planned(_)) = copied {
                for merged in numbers.iter().skip(1) {
                    self.watches.remove(&(log, *merged));
                }
            } else if let Some(watch) = self.watches.get_mut(&(log, *first)) {
                watch.futile_merge = attempt;
                if copied != Some(Rewrite::Pointless) {
                    // The cause may pass, and a new survey allows another attempt.
                    watch.survey_by(Micros(work.now.0 + self.options.look_again_us));
                }
            }
        }
        Ok(())
    }

    /// The space for a copy of watched files; `None` if there is none or the pass has copied enough.
    fn claim_in_pass(
        &mut self,
        purpose: Purpose,
        log: LogId,
        numbers: &[u64],
        work: &mut Work,
    ) -> Option<Claim> {
        if work.copy_bytes == 0 {
            work.pass.is_work_left = true;
            return None;
        }
        let watches = numbers.iter().filter_map(|number| self.watches.get(&(log, *number)));
        let (kept, bytes) = watches.fold((0, FILE_OVERHEAD_BYTES), |(kept, bytes), watch| {
            (kept + watch.survey.kept_bytes(), bytes + watch.survey.copy_bytes())
        });
        match self.qlog.account().claim(purpose, bytes) {
            Ok(claim) => {
                // What has little left is cheap: a log of small files would otherwise fill faster
                // than it is emptied.
                work.copy_bytes = work.copy_bytes.saturating_sub(kept.max(REWRITE_COST_BYTES));
                work.has_surveyed = true;
                Some(claim)
            }
            Err(no_room) => {
                self.warn_of_room(log, no_room, work.now);
                None
            }
        }
    }

    fn warn_of_room(&mut self, log: LogId, no_room: NoRoom, now: Micros) {
        if !no_room.is_busy() && now >= self.next_warning {
            self.next_warning = Micros(now.0.saturating_add(WARN_EVERY_US));
            tracing::warn!(log = log.0, "the disk is too full to rewrite a log file: {no_room}");
        }
    }

    /// `None` if the copy has failed.
    fn copy_in_pass(
        &mut self,
        claim: Claim,
        log: LogId,
        numbers: &[u64],
        work: &mut Work,
    ) -> Result<Option<Rewrite>, Fault> {
        let error = match self.copy(claim, log, numbers) {
            Ok(outcome) => {
                if let Rewrite::Planned(bytes) = outcome {
                    work.pass.planned += 1;
                    work.pass.rewritten_bytes += bytes;
                }
                return Ok(Some(outcome));
            }
            Err(error) => error,
        };
        // The error names the damaged file, which the others must not wait for.
        let stem = match &error {
            ReadError::Damage { file, .. } => file.file_stem(),
            _ => None,
        };
        let is_named = |number: &&u64| stem.is_some_and(|it| *it == *format!("r{number:08}"));
        let Some(&number) = numbers.iter().find(is_named).or(numbers.first()) else {
            unreachable!("a copy has a source");
        };
        if let Some(damage) = self.note_failure((log, number), error)? {
            work.pass.damage.get_or_insert(damage);
        }
        Ok(None)
    }

    /// Copies what is needed of adjacent files to one file.
    pub(crate) fn copy(
        &mut self,
        claim: Claim,
        log: LogId,
        numbers: &[u64],
    ) -> Result<Rewrite, ReadError> {
        let liveness = &mut self.liveness;
        let mut keep = |record: &QidxRecord| {
            liveness.look_up(std::iter::once(record.partition));
            match liveness.need_of(log, record) {
                Need::Nothing => Keep::Nothing,
                Need::Ids if record.is_stripped() => Keep::Without(Vec::new()),
                Need::Ids if liveness.may_keep_kinds => Keep::IdsAndKinds,
                Need::Ids => Keep::Ids,
                Need::Payload => Keep::Without(liveness.released_gaps(
                    record.partition,
                    record.base..record.end,
                    usize::MAX,
                )),
            }
        };
        self.qlog.merge_within(claim, log, numbers, &mut keep)
    }
}
