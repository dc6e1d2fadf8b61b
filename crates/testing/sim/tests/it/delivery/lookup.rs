//! Compares the lookup of a job with the model's record: one ID after each step, and every ID at
//! the end of a script.

use std::collections::BTreeSet;

use queen_broker::api::{GroupReport, JobMatch, JobQuery};
use queen_state::DeliveryStatus as Status;

use super::check;
use super::compare::{explains, is_near};
use super::model::{GROUPS, Key, PARTITIONS, Presence};
use super::timers::Timer;
use super::world::{QUEUE, STEP, World};

fn offset_of(job: &JobMatch) -> Option<usize> {
    job.offset.map(|offset| usize::try_from(offset.0).unwrap())
}

impl World {
    fn job_ids(&self) -> impl Iterator<Item = &str> {
        self.model.partitions.iter().flat_map(|it| &it.messages).map(|message| &*message.id)
    }

    pub(super) fn look_up_one(&self) -> Result<(), String> {
        let turn = usize::try_from(self.model.now / STEP).unwrap();
        let id = self.job_ids().nth(turn % self.job_ids().count().max(1));
        self.look_up(id.unwrap_or("never pushed"))
    }

    pub(super) fn look_up_all(&self) -> Result<(), String> {
        let timers = self.timers.values().map(Timer::id);
        let ids: BTreeSet<String> = self.job_ids().map(str::to_owned).chain(timers).collect();
        ids.iter().try_for_each(|id| self.look_up(id))
    }

    fn look_up(&self, id: &str) -> Result<(), String> {
        let mut query = JobQuery::default();
        query.tenant = self.tenant;
        query.queue = Some(QUEUE.to_owned());
        id.clone_into(&mut query.transaction_id);
        let mut jobs = Vec::new();
        loop {
            let page = queen_views::find_job(&self.node.views, &query).unwrap();
            jobs.extend(page.jobs);
            query.cursor = page.next;
            if query.cursor.is_none() {
                break;
            }
        }
        for (partition, name) in PARTITIONS.iter().enumerate() {
            let jobs: Vec<_> = jobs.iter().filter(|job| job.partition == *name).collect();
            self.compare_matches(id, partition, &jobs)
                .map_err(|why| format!("the lookup of {id} in {name}: {why}"))?;
        }
        Ok(())
    }

    fn compare_matches(
        &self,
        id: &str,
        partition: usize,
        jobs: &[&JobMatch],
    ) -> Result<(), String> {
        let found: Vec<_> = jobs.iter().filter_map(|job| Some(job.timer.as_ref()?.due.0)).collect();
        let timers = self.timers.values().filter(|it| it.partition == partition && it.id() == id);
        let expected: Vec<_> = timers.map(|timer| timer.due..timer.due + STEP).collect();
        check!(
            found.len() == expected.len()
                && expected.iter().zip(&found).all(|(it, due)| it.contains(due)),
            "timers at {found:?}, expected {expected:?}"
        );

        let record = &self.model.partitions[partition];
        let mut found = Vec::new();
        for job in jobs {
            let Some(offset) = offset_of(job) else { continue };
            found.extend(job.dead_letters.iter().map(|letter| (offset, &*letter.group)));
        }
        let letters = self.model.letters.iter();
        let mut expected: Vec<_> = letters
            .filter(|it| it.key.1 == partition && record.messages[it.offset].id == id)
            .map(|it| (it.offset, GROUPS[it.key.0].name))
            .collect();
        found.sort_unstable();
        expected.sort_unstable();
        check!(found == expected, "dead letters {found:?}, expected {expected:?}");

        let stored = || jobs.iter().filter(|job| job.status.is_some());
        let found: Vec<_> = stored().filter_map(|job| offset_of(job)).collect();
        let is_match = |offset: &usize| {
            let message = &record.messages[*offset];
            message.id == id
                && (message.presence != Presence::Gone || record.cancelled.contains(offset))
        };
        let expected: Vec<_> =
            (record.start..record.messages.len()).rev().filter(is_match).collect();
        check!(found == expected, "messages at {found:?}, expected {expected:?}");

        for (job, offset) in stored().zip(found) {
            let message = &record.messages[offset];
            for (group, kind) in GROUPS.iter().enumerate() {
                let key = (group, partition);
                let report = job.groups.iter().find(|it| it.group.name == kind.name);
                let is_listed =
                    self.model.reads(key) && message.only_for.is_none_or(|it| it == group);
                check!(report.is_some() == is_listed, "{key:?} has {report:?} at {offset}");
                if let Some(report) = report.filter(|_| message.presence != Presence::Uncommitted) {
                    self.compare_report(key, offset, report)?;
                }
            }
        }
        Ok(())
    }

    fn compare_report(&self, key: Key, offset: usize, report: &GroupReport) -> Result<(), String> {
        self.compare_status(key, offset, (report.status, report.skip_reason))?;
        let reader = self.model.reader(key);
        match (report.status, &report.wait) {
            (Status::Pending, Some(wait)) => {
                let ahead = self.model.pending(key).iter().filter(|it| **it < offset).count();
                let next = self.model.next(key);
                check!(
                    wait.ahead == ahead as u64 && explains(wait.reason, &next),
                    "{key:?}: {offset} has {wait:?}, expected {ahead} ahead and {next:?}"
                );
            }
            (Status::Processing, None) => {
                let expires = reader.progress.lease.as_ref().unwrap().expires;
                let agrees = report.group.lease_expires.is_some_and(|it| is_near(it, expires));
                check!(agrees, "{key:?} has {report:?}, expected a lease until {expires}");
            }
            (status, wait) => {
                let has_ended = status != Status::Pending && wait.is_none();
                check!(has_ended && report.attempts.is_none(), "{key:?} has {report:?}");
                return Ok(());
            }
        }
        let attempts = report.attempts.as_ref().unwrap();
        let failures = reader.slots[offset].failures;
        let is_held = attempts.last_failure.as_ref().is_some_and(|it| it.is_held);
        check!(
            attempts.failures == failures
                && is_held == (reader.progress.blocker == Some((offset, true))),
            "{key:?}: {offset} has {attempts:?}, expected {failures} failures and {:?}",
            reader.progress
        );
        Ok(())
    }
}
