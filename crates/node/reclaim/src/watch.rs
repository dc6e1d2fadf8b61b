//! When a sealed file is surveyed again, and when it is rewritten. No I/O.
//!
//! By default a rewrite copies at most as much as it frees. The exceptions are the gaps of compaction, the deadline by which
//! an expired payload must leave the disk, and a shared log on a volume that is filling up.

use queen_record::ids::Micros;

use crate::policy::{GAP_PCT, Options, Verdict};
use crate::survey::{Signs, Survey};

const HOUR_US: i64 = 3_600_000_000;
/// A file is surveyed at least this often, because its witnesses may miss a single expired message.
const SURVEY_US: i64 = 8 * HOUR_US;
/// An expired payload stays this long after a survey has found it. With `SURVEY_US` this is less than a day.
const DEADLINE_US: i64 = 12 * HOUR_US;
/// What expires within this time is not copied. It is longer than a busy file stays active.
const SOON_US: i64 = HOUR_US / 4;
/// A message that is overdue by more than this is held by a group, and is not expected to go soon.
const OVERDUE_US: i64 = 30_000_000;
/// Fewer bytes of entry records are not worth the syncs of a rewrite.
const ENTRY_BYTES_MIN: u64 = 32 << 10;

/// What the reclaimer remembers of a file.
pub(crate) struct Watch {
    pub(crate) survey: Survey,
    surveyed: Micros,
    /// The latest time for the next survey.
    due: Micros,
    /// When the expired payloads in it must go.
    deadline: Option<Micros>,
    /// The estimate of gap bytes at which a rewrite saved nothing.
    futile_gap_bytes: u64,
    /// Whether the survey has called for a rewrite that has not been tried yet.
    pub(crate) is_rewrite_due: bool,
    /// The last file and the live bytes of a merge that began with this file and came to nothing.
    pub(crate) futile_merge: Option<(u64, u64)>,
}

/// Until when a span of expiry times is worth waiting for.
fn awaited(span: Option<(Micros, Micros)>, now: Micros) -> Option<Micros> {
    let (first, last) = span?;
    let is_soon = first.0 >= now.0 - OVERDUE_US && last.0 <= now.0 + SOON_US;
    is_soon.then(|| Micros(last.0 + OVERDUE_US + 1))
}

impl Watch {
    pub(crate) fn new(
        survey: Survey,
        before: Option<&Self>,
        now: Micros,
        options: &Options,
    ) -> Self {
        // Without an earlier survey, as after a restart, a payload may have been expired for as long as its age allows.
        let since = survey.expired_after.map(|earliest| match before {
            None => earliest.min(now),
            Some(_) => survey.aged_at.map_or(now, |at| at.min(now)),
        });
        let before = before.filter(|before| before.survey.len == survey.len);
        let deadline = since.map(|since| Micros(since.0 + DEADLINE_US));
        let deadline =
            deadline.map(|own| before.and_then(|it| it.deadline).map_or(own, |at| at.min(own)));
        let pause_us = if options.dead_pct_min.is_some() && survey.is_small() {
            options.look_again_us
        } else {
            SURVEY_US
        };
        let due = Micros(now.0.saturating_add(pause_us));
        let due = deadline.filter(|at| *at > now).map_or(due, |at| at.min(due));
        Self {
            survey,
            surveyed: now,
            due,
            deadline,
            futile_gap_bytes: before.map_or(0, |it| it.futile_gap_bytes),
            is_rewrite_due: false,
            futile_merge: None,
        }
    }

    pub(crate) fn is_due(&self, signs: &Signs, now: Micros, options: &Options) -> bool {
        let is_rested = now.0 - self.surveyed.0 >= options.look_again_us;
        let has_first_death = self.deadline.is_none() && (is_rested || self.survey.gap_bytes == 0);
        !(self.surveyed..self.due).contains(&now)
            || signs.all
            || signs.any && (self.survey.is_small() || has_first_death)
            || signs.many && is_rested
    }

    /// Makes the next survey due at this time, unless it is due earlier.
    pub(crate) fn survey_by(&mut self, time: Micros) {
        self.due = self.due.min(time);
    }

    /// Whether a fifth of the file can be freed. In a shared log, the queues with a longer
    /// retention can keep more than half of every file alive.
    pub(crate) fn has_stranded_space(&self) -> bool {
        let survey = &self.survey;
        survey.tally.dead_bytes > 0
            && survey.copy_bytes() <= 4 * (survey.tally.dead_bytes + survey.entry_bytes())
    }

    /// A rewrite that waits for more to expire is judged again.
    pub(crate) fn end_waiting(&mut self, now: Micros) {
        if awaited(self.survey.payloads_expire, now).is_some() || self.has_stranded_space() {
            self.survey_by(now);
        }
    }

    pub(crate) fn note_futile_rewrite(&mut self) {
        self.futile_gap_bytes = self.survey.gap_bytes;
    }

    /// Whether everything in the file is about to expire.
    pub(crate) fn ends_soon(&self, now: Micros) -> bool {
        awaited(self.survey.records_expire, now).is_some()
    }

    /// `dead_pct` is the share that the operator has set, if any. A rewrite that can wait for more to expire does so, unless
    /// `is_short` says that the disk is filling up.
    pub(crate) fn verdict(
        &mut self,
        dead_pct: Option<u32>,
        is_short: bool,
        now: Micros,
    ) -> Verdict {
        let survey = &self.survey;
        let (kept, dead, entries) =
            (survey.kept_bytes(), survey.tally.dead_bytes, survey.entry_bytes());
        if kept == 0 {
            return Verdict::Unlink;
        }
        let has_gaps = survey.gap_bytes > self.futile_gap_bytes
            && (dead + survey.gap_bytes) * 100
                >= survey.tally.bytes * u64::from(dead_pct.unwrap_or(0).max(GAP_PCT));
        if has_gaps || self.deadline.is_some_and(|at| at <= now) {
            return Verdict::Rewrite;
        }
        if let Some(percent) = dead_pct {
            let share = if percent > 0 { percent } else { 50 };
            let is_wasteful = entries >= ENTRY_BYTES_MIN
                && (entries + dead) * 100 >= survey.len * u64::from(share);
            return if is_wasteful { Verdict::Rewrite } else { survey.tally.verdict(percent) };
        }
        let pays = (dead > 0 || entries >= ENTRY_BYTES_MIN)
            && kept + survey.gap_bytes + survey.side_bytes <= dead + entries;
        if !pays {
            return Verdict::Keep;
        }
        match awaited(survey.payloads_expire, now).filter(|_| !is_short) {
            Some(until) => {
                self.survey_by(until);
                Verdict::Keep
            }
            None => Verdict::Rewrite,
        }
    }
}
