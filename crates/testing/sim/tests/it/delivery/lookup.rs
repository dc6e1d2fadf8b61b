//! Compares the lookup of a job with the model's record: one ID after each step, and every ID after
//! a transfer and at the end of a script.

use std::collections::BTreeSet;

use queen_broker::api::{GroupReport, JobMatch, JobQuery};
use queen_record::ids::Tenant;
use queen_state::DeliveryStatus as Status;

use super::cases::Case;
use super::check;
use super::compare::{explains, is_near};
use super::model::{GROUPS, Key, PARTITIONS, Presence};
use super::node::Node;
use super::timers::Timer;
use super::world::{QUEUE, STEP, World};

pub(super) const STATUSES: [(Status, &str); 10] = [
    (Status::Pending, "pending"),
    (Status::Processing, "processing"),
    (Status::Completed, "completed"),
    (Status::DeadLetter, "dead_letter"),
    (Status::Replayed, "replayed"),
    (Status::Purged, "purged"),
    (Status::Dropped, "dropped"),
    (Status::Skipped, "skipped"),
    (Status::Unknown, "unknown"),
    (Status::Cancelled, "cancelled"),
];

pub(super) fn name_of(status: Status) -> &'static str {
    STATUSES.iter().find(|it| it.0 == status).unwrap().1
}

pub(super) fn find_job(node: &Node, tenant: Tenant, id: &str) -> Vec<JobMatch> {
    let mut query = JobQuery { tenant, queue: Some(QUEUE.to_owned()), ..JobQuery::default() };
    id.clone_into(&mut query.transaction_id);
    let mut jobs = Vec::new();
    loop {
        let page = queen_views_jobs::find_job(&node.views, &query).unwrap();
        jobs.extend(page.jobs);
        query.cursor = page.next;
        if query.cursor.is_none() {
            return jobs;
        }
    }
}

fn offset_of(job: &JobMatch) -> Option<usize> {
    job.offset.map(|offset| usize::try_from(offset.0).unwrap())
}

impl World {
    fn job_ids(&self) -> impl Iterator<Item = &str> {
        self.model.partitions.iter().flat_map(|it| &it.messages).map(|message| &*message.id)
    }

    pub(super) fn look_up_one(&mut self) -> Result<(), String> {
        let turn = usize::try_from(self.model.now / STEP).unwrap();
        let id = self.job_ids().nth(turn % self.job_ids().count().max(1));
        let id = id.unwrap_or("never pushed").to_owned();
        self.look_up(&id)
    }

    pub(super) fn look_up_all(&mut self) -> Result<(), String> {
        let timers = self.timers.values().map(Timer::id);
        let ids: BTreeSet<String> = self.job_ids().map(str::to_owned).chain(timers).collect();
        ids.iter().try_for_each(|id| self.look_up(id))
    }

    fn look_up(&mut self, id: &str) -> Result<(), String> {
        let jobs = find_job(&self.node, self.tenant, id);
        for report in jobs.iter().flat_map(|job| &job.groups) {
            self.cases.note(Case::LookedUp(name_of(report.status)));
            if let Some(reason) = report.skip_reason {
                self.cases.note(Case::LookedUp(reason.code()));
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
            let is_founded = match job.status {
                Some(Status::Cancelled) => record.cancelled.contains(&offset),
                Some(Status::DeadLetter) => !job.dead_letters.is_empty(),
                Some(Status::Pending | Status::Skipped) if job.groups.is_empty() => true,
                status => job.groups.iter().any(|it| Some(it.status) == status),
            };
            check!(is_founded, "nothing gives {job:?} its status");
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
