//! Describes one offset that has a job's ID: its status for each group, and its dead letters.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use queen_api::{
    CallError, DeliveryStatus, GroupReport, JobBlocker, JobDeadLetter, JobMatch, JobPlace,
    JobStamp, JobWait, LagReason, NoteKind,
};
use queen_record::ids::{Micros, Offset, Uuid};
use queen_state::{Group, LetterEntry};
use queen_views::backlog::{self, Backlogs};
use queen_views::parts::CursorParts;
use queen_views::reasons::{Head, Reasons};
use queen_views::walk::{At, Target};
use queen_views::{Tally, attempts, group_report, load_error, load_metadata};

use super::{Partition, Step, stamp};
use crate::job_values::note;

/// Bytes that are shown of a dead letter's error.
const ERROR_BYTES_MAX: usize = 1024;
/// Dead letters that are shown of one message.
const LETTERS_MAX: usize = 1000;

/// When the next messages of a partition's groups were appended.
type HeadTimes = BTreeMap<Offset, Micros>;

/// Whether the groups that received a cancelled message had all finished it before.
fn had_ended(groups: &[GroupReport]) -> bool {
    groups.iter().all(|it| it.status != DeliveryStatus::Cancelled)
        && groups.iter().any(|it| it.status != DeliveryStatus::Skipped)
}

impl Step<'_> {
    /// `None` for a replay to a group that is not selected, and if the partition is gone.
    /// `created` is known if the log has the hash of the message.
    pub(super) fn describe(
        &self,
        target: &Target,
        partition: &Partition,
        position: i64,
        created: Option<Micros>,
    ) -> Result<Option<JobMatch>, CallError> {
        let offset = u64::try_from(position).ok().map(Offset);
        let times = self.head_times(target, partition, offset.unwrap_or_default())?;
        let mut described = None;
        // One hold, so that the statuses agree with the dead letters.
        backlog::some(self.views, target, &[partition.id], |backlogs| {
            let At { state, id, row, .. } = backlogs.at;
            let mut found = JobMatch { offset, ..partition.blank.clone() };
            let letters = self.letters_at(backlogs.at, position);
            let is_stored = |offset: &Offset| {
                *offset >= row.log_start()
                    && (!state.removals().is_gap(id, *offset) || state.is_cancelled(id, *offset))
            };
            if let Some((offset, created)) = offset.filter(is_stored).zip(created) {
                let replay =
                    state.progress().addressed_from(id, offset).next().filter(|it| it.0 == offset);
                if let Some((_, group)) = replay {
                    if !self.selects_group(&found.queue, &found.partition, group) {
                        return;
                    }
                    found.replay_for = Some(group.to_owned());
                }
                found.created = Some(created);
                found.groups = self.reports(backlogs, offset, created, &times);
                let mut tally = Tally::default();
                for report in &found.groups {
                    tally.add(&report.group.name, (report.status, report.skip_reason));
                }
                let is_cancelled = state.is_cancelled(id, offset) && !had_ended(&found.groups);
                let status = tally.status(is_cancelled, !letters.is_empty());
                // A group outside this lookup may have ended it.
                let is_open = found.groups.is_empty()
                    && status == DeliveryStatus::Pending
                    && (self.query.group.is_some() || self.query.filter.is_some());
                found.status = Some(if is_open { DeliveryStatus::Unknown } else { status });
                found.groups.retain(|it| replay.is_none_or(|(_, group)| group == it.group.name));
            }
            described = Some((found, letters));
        })?;
        let Some((mut found, letters)) = described else { return Ok(None) };
        self.name_blockers(partition, &mut found.groups)?;
        self.add_progress(&mut found)?;
        found.stamp = self.stamp_of(partition, &found, &letters)?;
        for entry in &letters {
            let Some(error) = load_error(self.views, entry)? else { continue };
            let (shown, _) = error.split_at(error.floor_char_boundary(ERROR_BYTES_MAX));
            let letter = entry.header();
            found.dead_letters.push(JobDeadLetter {
                id: letter.id,
                group: entry.group().to_owned(),
                error: shown.to_owned(),
                retries: letter.retries,
                at: letter.failed,
            });
        }
        Ok(Some(found))
    }

    /// Reads their IDs from the log. One that has been removed meanwhile blocks no longer.
    fn name_blockers(
        &self,
        partition: &Partition,
        groups: &mut [GroupReport],
    ) -> Result<(), CallError> {
        let mut known = BTreeMap::new();
        for wait in groups.iter_mut().filter_map(|group| group.wait.as_mut()) {
            let Some(blocker) = &mut wait.blocked_by else { continue };
            let ids = match known.entry(blocker.offset) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(self.ids_at(partition, blocker.offset)?),
            };
            match ids {
                Some((_, id)) => blocker.transaction_id.clone_from(id),
                None => wait.blocked_by = None,
            }
        }
        Ok(())
    }

    /// The stamp of a match, from the log or from a dead letter.
    fn stamp_of(
        &self,
        partition: &Partition,
        found: &JobMatch,
        letters: &[LetterEntry],
    ) -> Result<JobStamp, CallError> {
        if let Some(offset) = found.status.and(found.offset)
            && let Some((stamp, _)) = self.ids_at(partition, offset)?
        {
            return Ok(stamp);
        }
        let Some(entry) = letters.first() else { return Ok(JobStamp::default()) };
        let metadata = load_metadata(self.views, entry)?.unwrap_or_default();
        let producer = metadata.producer_sub.as_deref();
        Ok(stamp(entry.header().message_id, metadata.headers.block(), producer))
    }

    fn add_progress(&self, found: &mut JobMatch) -> Result<(), CallError> {
        for report in &mut found.groups {
            let Some(attempts) = &mut report.attempts else { continue };
            let job = JobPlace {
                queue: found.queue.clone(),
                partition: found.partition.clone(),
                group: report.group.name.clone(),
                offset: report.offset,
            };
            attempts.progress = note(self.views, self.query.tenant, &job, NoteKind::Progress)?;
        }
        Ok(())
    }

    fn letters_at(&self, at: At<'_>, position: i64) -> Vec<LetterEntry> {
        let from = (at.id, position, Micros(i64::MIN), Uuid([0; 16]));
        at.queue
            .letters()
            .entries_from(Bound::Included(from))
            .take_while(|it| it.header().partition == at.id && it.header().offset == position)
            .filter(|it| it.transaction() == self.hash)
            .filter(|it| self.selects_group(&at.queue.name, at.name(), it.group()))
            .take(LETTERS_MAX)
            .cloned()
            .collect()
    }

    fn groups<'s>(&self, at: At<'s>) -> impl Iterator<Item = &'s Group> {
        at.queue.groups().filter(move |it| self.selects_group(&at.queue.name, at.name(), &it.name))
    }

    /// The delivery rule needs these times only in a queue with a delay.
    fn head_times(
        &self,
        target: &Target,
        partition: &Partition,
        job: Offset,
    ) -> Result<HeadTimes, CallError> {
        let has_delay = |at: At<'_>| {
            at.queue.options.delayed_processing > 0 || at.queue.options.window_buffer > 0
        };
        let mut heads = BTreeSet::new();
        if self.with(partition.id, has_delay) == Some(true) {
            let now = self.views.now();
            backlog::some(self.views, target, &[partition.id], |backlogs| {
                for group in self.groups(backlogs.at) {
                    let Some(left) = backlogs.of_group(group, now) else { continue };
                    let part = CursorParts::of(backlogs.at, group, left.first, now).holding(job);
                    heads.insert(part.first().max(left.first));
                }
            })?;
        }
        let mut times = HeadTimes::new();
        for head in heads {
            times.extend(self.appended(partition, head)?.map(|time| (head, time)));
        }
        Ok(times)
    }

    fn reports(
        &self,
        backlogs: Backlogs<'_>,
        offset: Offset,
        created: Micros,
        times: &HeadTimes,
    ) -> Vec<GroupReport> {
        let at = backlogs.at;
        let now = self.views.now();
        let mut reasons = Reasons::new(now);
        let report = |group: &Group| {
            let mut report = group_report(self.views, backlogs, group, &[(offset, created)], now)?;
            if report.status == DeliveryStatus::Pending {
                let first = backlogs.of_group(group, now)?.first.min(offset);
                // An unordered job waits for none that runs or has failed.
                let parts = CursorParts::of(at, group, first, now);
                let part = parts.holding(offset);
                let first = part.first().clamp(first, offset);
                let head = Head { appended: times.get(&first).copied(), ..Head::new(group, first) };
                let last_poll = self.views.last_poll(at.queue, &group.name, at.name());
                let reason = match reasons.of_part(self.views, at, head, &part, parts.stop()).reason
                {
                    LagReason::Ready if !last_poll.is_polling => LagReason::NoConsumer,
                    reason => reason,
                };
                let ahead = part.log.count(first..offset);
                // A lease outlives the cancellation of its messages.
                let is_all_cancelled = part.live_lease(now).is_some_and(|it| it.batch_end < first);
                let failed = part.log.blocker(&part.progress, group.conflates_in(at.row));
                let blocker = match reason {
                    _ if is_all_cancelled => {
                        at.state.cancelled_in(at.id, part.progress.wanted..first).next()
                    }
                    LagReason::Stopped(_) => Some(parts.shown().first()),
                    // A failure also delays the earlier messages of its batch.
                    LagReason::Held | LagReason::Backoff(_) | LagReason::WaitingForRoom(_) => {
                        failed
                    }
                    _ if ahead > 0 => {
                        Some(failed.filter(|it| (first..offset).contains(it)).unwrap_or(first))
                    }
                    _ => None,
                };
                // Readers must not see an uncommitted message.
                let is_shown = |it: &Offset| {
                    let mut hidden = at.state.hidden_in(at.id, *it..Offset(it.0 + 1));
                    *it != offset && (hidden.next().is_none() || at.state.is_cancelled(at.id, *it))
                };
                let mut wait = JobWait::new(ahead, reason, last_poll);
                // The grant that shows this job covers the other: they share partition and group.
                wait.blocked_by = blocker.filter(is_shown).map(|offset| {
                    let last_failure = attempts(self.views, at, group, offset).last_failure;
                    JobBlocker { offset, last_failure, ..JobBlocker::default() }
                });
                report.wait = Some(wait);
            }
            Some(report)
        };
        self.groups(at).filter_map(report).collect()
    }
}
