//! The findings about one consumer group.

use std::collections::BTreeSet;

use queen_api::{
    GroupResults, GroupWork, PostponedJob, QueueWork, RunningJob, TroubledKey, Worker,
};
use queen_model::Whereabouts;
use queen_shell::command_line;
use queen_time::span;

use super::{Evidence, at, key_noun, key_of, named, seconds_between};
use crate::finding::Severity::{Info, Warning};
use crate::finding::{Code, FIRING_S, Finding, WARNING_S};
use crate::words::{
    busy_keys, capitalized, counted, error_sentence, group_of, last_error, located, quoted,
    stalled, waiting,
};

/// A shorter silence of the workers, or a shorter wait or job, is not mentioned.
const QUIET_S: u64 = 30;
/// A job is long if it takes so many times the longest that has recently completed.
const LONG_FACTOR: u64 = 3;
/// The whole group is failing if half of its recent attempts have failed, and at least so many.
const FAILURES_MIN: u64 = 10;
/// Fewer failing keys than this are the cause themselves.
const KEYS_MIN: usize = 5;
/// A job is named once its handler has asked for waits for so long.
const POSTPONED_S: u64 = 3600;
/// A deploy explains an unknown kind for so long.
const UNKNOWN_KIND_S: u64 = 60;
/// The group of the Celery transport, whose leases can be those of prefetched tasks.
const CELERY: &str = "celery";
/// The advice for reported failures, whose errors only the workers have.
const READ_LOGS: &str = "Read the errors in the workers' logs, and fix their cause.";

fn error_of(key: &TroubledKey) -> Option<&str> {
    key.failure.as_ref().map(|it| &*it.error).or(key.letter_error.as_deref())
}

#[derive(Clone, Copy)]
pub(super) struct Judge<'a> {
    pub(super) queue: &'a QueueWork,
    pub(super) group: &'a GroupWork,
    pub(super) evidence: &'a Evidence<'a>,
}

impl<'a> Judge<'a> {
    pub(super) fn findings(self) -> Vec<Finding> {
        let mut found = self.held();
        let mut keys: BTreeSet<_> =
            self.held_partitions().map(|it| key_of(self.queue, it)).collect();
        let troubled = self.group.troubled.iter().filter(|it| !keys.contains(&*it.key));
        let (failing, delayed): (Vec<_>, Vec<_>) = troubled.partition(|it| it.is_failing);
        keys.extend(failing.iter().map(|it| &*it.key));
        match self.failing_group(&failing) {
            Some(finding) => found.push(finding),
            None => found.extend(self.of_keys(&failing, Self::failing_key)),
        }
        found.extend(self.stuck(&keys));
        found.extend(self.unknown_kind());
        if let Some(finding) = self.no_worker() {
            found.push(finding);
        } else if self.group.workers.is_whole {
            let (long_job, takes_most) = self.long_job().unzip();
            found.extend(long_job);
            found.extend(self.too_few_workers().filter(|_| takes_most != Some(true)));
            found.extend(self.lagging().filter(|_| found.is_empty()));
        }
        found.extend(self.postponed_job());
        found.extend(self.of_keys(&delayed, Self::delayed_key));
        for finding in &mut found {
            finding.consumer_group = Some(self.name().to_owned());
        }
        found
    }

    fn name(self) -> &'a str {
        &self.group.workers.group
    }

    fn subject(self) -> String {
        group_of(&self.queue.name, self.name())
    }

    /// A command about the group, or about one of its keys or partitions.
    fn command(self, verb: &str, scope: Option<(&str, &str)>) -> String {
        let scope = scope.map(|(option, name)| (option, Some(name)));
        let options: Vec<_> = [("group", Some(self.name()))].into_iter().chain(scope).collect();
        command_line(verb, &options, &self.queue.name)
    }

    /// Whether the key's failures are known only from the reports of its workers.
    fn has_no_error(self, key: &TroubledKey) -> bool {
        self.group.results.is_reported && error_of(key).is_none()
    }

    fn key_command(self, key: &TroubledKey) -> String {
        // `--key` cannot be empty.
        let scope = if key.key.is_empty() {
            ("partition", &*key.partition)
        } else {
            (if self.queue.separator.is_some() { "key" } else { "partition" }, &*key.key)
        };
        // If no job of a failing key waits, its errors are in its dead letters.
        if key.is_failing && key.failure.is_none() && !self.has_no_error(key) {
            let options = [("group", Some(self.name())), (scope.0, Some(scope.1))];
            return super::list_letters(&self.queue.name, &options);
        }
        self.command("lag", Some(scope))
    }

    fn held_partitions(self) -> impl Iterator<Item = &'a str> {
        let own = self.evidence.held.iter().filter(move |it| *it.group == *self.name());
        own.flat_map(|it| &it.partitions).map(|(name, _)| &**name)
    }

    fn held(self) -> Vec<Finding> {
        let Some(held) = self.evidence.held.iter().find(|it| *it.group == *self.name()) else {
            return Vec::new();
        };
        let finding = |(partition, failure): &(String, _)| {
            let cause = format!("{} of {} is held.", stalled(partition), self.subject());
            let effect = match Whereabouts::of(partition) {
                Whereabouts::Partition(_) => {
                    "Its job has run out of retries, and the later ones wait behind it."
                }
                _ => "It has run out of retries.",
            };
            let effect = format!("{effect}{}", last_error(Some(failure)));
            let next = "Fix the cause of the error, and then retry the job.";
            let command = self.command("unblock", Some(("partition", partition))) + " retry";
            let finding = Finding::new(Code::HeldPartition, Warning, [&cause, &effect, next]);
            at(self.queue, partition, finding.with_command(command))
        };
        let mut found: Vec<_> =
            held.partitions.iter().take(super::NAMED_MAX).map(finding).collect();
        let rest = held.count.saturating_sub(found.len()) as u64;
        if let (Some(last), 1..) = (found.last_mut(), rest) {
            last.effect =
                format!("{} Not listed: {}.", last.effect, counted(rest, "more held partition"));
        }
        found
    }

    fn stuck(self, reported: &BTreeSet<&str>) -> Vec<Finding> {
        let own = self.evidence.stuck.iter().filter(|it| {
            it.group == self.name() && !reported.contains(key_of(self.queue, &it.partition))
        });
        let findings = own.collect::<Vec<_>>().into_iter().map(|stuck| {
            let partition = &*stuck.partition;
            let cause = format!("{} of {} is stuck.", stalled(partition), self.subject());
            let leases = counted(stuck.expired_leases.into(), "lease");
            let effect = format!("{leases} expired at offset {} without an ack.", stuck.offset.0);
            let next = "Check whether this job crashes or hangs its worker, or set a delivery limit (maxDeliveries).";
            let finding = Finding::new(Code::StuckPartition, Warning, [&cause, &effect, next]);
            let command = self.command("lag", Some(("partition", partition)));
            at(self.queue, partition, finding.with_command(command))
        });
        named(findings, "stuck partition")
    }

    fn of_keys(
        self,
        keys: &[&TroubledKey],
        finding: fn(Self, &TroubledKey) -> Finding,
    ) -> Vec<Finding> {
        let findings = keys.iter().map(|key| {
            at(self.queue, &key.partition, finding(self, key).with_command(self.key_command(key)))
        });
        named(findings, key_noun(self.queue))
    }

    fn key_subject(self, key: &TroubledKey) -> String {
        format!("{} {} of {}", capitalized(key_noun(self.queue)), quoted(&key.key), self.subject())
    }

    fn failing_key(self, key: &TroubledKey) -> Finding {
        let cause = format!("{} is failing.", self.key_subject(key));
        let (failed, attempts) = (key.attempts.failed(), key.attempts.count());
        let evidence = if key.attempts.is_failing() {
            format!("{failed} of its last {attempts} attempts have failed.")
        } else {
            "It has jobs that keep failing.".to_owned()
        };
        let effect = evidence + &error_sentence(error_of(key));
        let next = if self.has_no_error(key) {
            READ_LOGS
        } else {
            "Read its errors, and fix their cause. Pause it meanwhile to save its retries."
        };
        Finding {
            size: failed.into(),
            ..Finding::new(Code::FailingKey, Warning, [&cause, &effect, next])
        }
    }

    fn delayed_key(self, key: &TroubledKey) -> Finding {
        let cause = format!("{} is delayed by a worker.", self.key_subject(key));
        let seconds =
            key.delayed_until.map_or(0, |until| seconds_between(self.evidence.now, until));
        let effect = format!("Its jobs wait for another {}.", span(seconds + 1));
        let effect = effect + &last_error(key.failure.as_ref());
        Finding::new(Code::KeyDelayed, Info, [&cause, &effect, "The delay ends by itself."])
    }

    fn unknown_kind(self) -> Option<Finding> {
        let (PostponedJob { partition, since, .. }, error) = self.group.unhandled.as_ref()?;
        let seconds =
            Some(seconds_between(*since, self.evidence.now)).filter(|it| *it >= UNKNOWN_KIND_S)?;
        let cause = format!("The workers of {} return a job that they cannot run.", self.subject());
        let effect = format!(
            "The job{} has been tried for {}. After 15 minutes it becomes a dead letter, unless the queue holds or drops failed jobs.{}",
            located(partition),
            span(seconds),
            error_sentence(Some(error))
        );
        let next =
            "Deploy a worker that has a handler for its kind, or let the workers skip that kind.";
        let finding = Finding::new(Code::UnknownKind, Warning, [&cause, &effect, next]);
        let finding = finding.with_command(self.command("lag", Some(("partition", partition))));
        Some(at(self.queue, partition, Finding { size: seconds, ..finding }))
    }

    fn postponed_job(self) -> Option<Finding> {
        let PostponedJob { partition, offset, since } = self.group.postponed.as_ref()?;
        let seconds =
            Some(seconds_between(*since, self.evidence.now)).filter(|it| *it >= POSTPONED_S)?;
        let cause = format!(
            "The job at offset {offset}{} of {} has been postponed for {}.",
            located(partition),
            self.subject(),
            span(seconds)
        );
        let effect = "Its handler has asked for each wait, without an error. After a day, such waits count towards maxDeliveries.";
        let next =
            "Check what the job waits for. If a service is down, attach its error to the retry.";
        let finding = Finding::new(Code::PostponedJob, Info, [&cause, effect, next]);
        let finding = finding.with_command(self.command("lag", Some(("partition", partition))));
        Some(at(self.queue, partition, Finding { size: seconds, ..finding }))
    }

    fn failing_group(self, keys: &[&TroubledKey]) -> Option<Finding> {
        let GroupResults { recent, attempts: latest, .. } = self.group.results;
        let is_failing = recent.failed >= FAILURES_MIN.max(recent.completed)
            && 2 * latest.failed() >= latest.count();
        if !is_failing || (1..KEYS_MIN).contains(&(keys.len() + self.group.stopped_keys)) {
            return None;
        }
        let cause = format!("Most jobs of {} are failing.", self.subject());
        let (failed, attempts) = (recent.failed, recent.failed + recent.completed);
        let newest = keys.iter().filter(|it| error_of(it).is_some());
        let newest = newest.max_by_key(|it| it.failure.as_ref().map(|failure| failure.at));
        let error = error_sentence(newest.and_then(|it| error_of(it)));
        let effect =
            format!("{failed} of {attempts} attempts have failed in the last minute.{error}");
        let is_only_reported = self.group.results.is_reported && newest.is_none();
        let next = if is_only_reported {
            READ_LOGS
        } else if self.is_paused() {
            "Check the workers and what they depend on, before you resume the group."
        } else {
            "Check the workers and what they depend on. Pause the group meanwhile to save its retries."
        };
        let command = if is_only_reported {
            self.command("workers", None)
        } else if newest.map_or(self.group.lag == 0, |it| it.failure.is_none()) {
            super::list_letters(&self.queue.name, &[("group", Some(self.name()))])
        } else {
            self.command("lag", None)
        };
        let finding = Finding::new(Code::JobsFailing, Warning, [&cause, &effect, next]);
        Some(Finding { size: failed, ..finding.with_command(command) })
    }

    fn is_paused(self) -> bool {
        self.evidence.pauses.iter().map(|it| &it.scope).any(|scope| {
            let is_whole = scope.partition.is_none() && scope.prefix.is_none();
            is_whole && scope.group.as_deref().is_none_or(|it| it == self.name())
        })
    }

    /// The time since a worker last polled or acknowledged, if this leader has seen that.
    fn silent_seconds(self) -> Option<u64> {
        let last = self.group.last_poll.at.max(self.group.results.last_result);
        last.map(|at| seconds_between(at, self.evidence.now))
    }

    fn has_worker(self) -> bool {
        let workers = &self.group.workers;
        workers.has_leases
            || workers.workers.iter().any(|it| it.is_reporting)
            || self.silent_seconds().is_some_and(|it| it < QUIET_S)
    }

    /// A consumer that reads by offset never polls.
    fn is_polled(self) -> bool {
        let may_read_by_offset =
            self.evidence.is_read_by_offset || self.evidence.kafka_groups.contains(self.name());
        !may_read_by_offset || self.group.last_poll.at.is_some()
    }

    fn no_worker(self) -> Option<Finding> {
        let GroupWork { lag, demand, ready_seconds, .. } = *self.group;
        let is_missing = self.evidence.are_workers_known && !self.has_worker() && self.is_polled();
        if !is_missing || demand.ready == 0 {
            return None;
        }
        let cause = format!("No worker runs for {}.", self.subject());
        let silent = self.silent_seconds();
        let seen = silent.map(|it| format!(" The last worker was seen {} ago.", span(it)));
        let effect = format!(
            "{}, the oldest for {}.{}",
            waiting(lag),
            span(ready_seconds),
            seen.unwrap_or_default()
        );
        let next = "Start the workers, or check that they can reach the broker.";
        let finding = Finding::new(Code::NoWorker, Warning, [&cause, &effect, next]);
        // Workers may scale to zero, or run from cron.
        let firing = ready_seconds.min(silent.unwrap_or(u64::MAX)) >= FIRING_S;
        let command = self.command("workers", None);
        Some(Finding { firing, size: ready_seconds, ..finding.with_command(command) })
    }

    /// With whether the long jobs are at least half of the running ones.
    fn long_job(self) -> Option<(Finding, bool)> {
        let GroupWork { workers, results, lag, .. } = self.group;
        let since = |at| seconds_between(at, self.evidence.now);
        let limit = QUIET_S.max(LONG_FACTOR * results.longest_lease.as_secs());
        // The leases of a Celery worker that does not report count only if no other is known to run.
        let is_certain = |worker: &Worker| worker.is_reporting || self.name() != CELERY;
        let is_long = |job: &RunningJob| since(job.started) >= limit;
        let has_certain = workers.jobs().any(|(worker, job)| is_certain(worker) && is_long(job));
        let known = || workers.jobs().filter(|(it, _)| is_certain(it) || !has_certain);
        let (worker, job) = known().min_by_key(|(_, job)| job.started)?;
        let seconds = Some(since(job.started)).filter(|seconds| *seconds >= limit)?;
        let long = known().filter(|(_, job)| is_long(job)).count();
        let takes_most = 2 * long >= workers.jobs().count();
        if !has_certain {
            return Some((self.long_celery_lease(worker, seconds), takes_most));
        }
        let key = job.key.as_deref().unwrap_or(&job.partition);
        let (noun, subject) = (key_noun(self.queue), self.subject());
        let cause = format!(
            "A job of {noun} {} has been running for {} in {subject}.",
            quoted(key),
            span(seconds)
        );
        let others = (long > 1).then(|| format!(" {long} jobs are running unusually long."));
        let running = workers.unacknowledged();
        // A new leader has not seen the renewals.
        let contact = if self.evidence.are_workers_known || worker.is_reporting {
            format!("was last heard from {} ago", span(since(worker.last_contact)))
        } else {
            "holds the lease".to_owned()
        };
        let effect = format!(
            "Its worker {} {contact}.{} {} in the whole group.",
            quoted(&worker.name),
            others.unwrap_or_default(),
            waiting(lag.saturating_sub(running))
        );
        let next = if job.is_acknowledged {
            "The job was acknowledged at its start, so it is lost if its worker is killed. If it hangs, end only that job, and send it again. A time limit in the worker prevents this."
        } else if worker.is_reporting {
            "If the job hangs, end only that job: killing its worker loses any others that were acknowledged at their start. A time limit in the worker prevents this."
        } else {
            "If the job hangs, restart that worker, and the job is delivered again. A time limit in the worker prevents this."
        };
        let finding = Finding::of_wait(Code::LongJob, seconds, [&cause, &effect, next]);
        let finding = finding.with_command(self.command("workers", None));
        Some((at(self.queue, &job.partition, finding), takes_most))
    }

    /// It names no key, because the lease may be that of a task which waits behind the running one.
    fn long_celery_lease(self, worker: &Worker, seconds: u64) -> Finding {
        let (name, subject) = (quoted(&worker.name), self.subject());
        let cause =
            format!("The worker {name} has held a task of {subject} for {}.", span(seconds));
        let effect = "Its transport does not report which tasks run, so this one may wait behind another that hangs.";
        let next = "Find the running task with celery inspect active, and end only that task: killing the worker loses those without acks_late. A newer transport names the task.";
        let finding = Finding::of_wait(Code::LongJob, seconds, [&cause, effect, next]);
        finding.with_command(self.command("workers", None))
    }

    fn too_few_workers(self) -> Option<Finding> {
        let GroupWork { workers, demand, ready_seconds, lag, .. } = self.group;
        let live = workers.live() as u64;
        // One busy partition is ready between an ack and the next pop. More workers would not help.
        if *ready_seconds < QUIET_S || demand.ready == 0 || demand.deliverable() <= live {
            return None;
        }
        if live == 0 || !self.is_polled() {
            return None;
        }
        let cause = format!("{} has too few workers.", capitalized(&self.subject()));
        let keys = busy_keys(workers).map(|keys| format!(", busy with {keys}"));
        let effect = format!(
            "It has {}{}. {} pending, and the oldest that could start has waited for {}.",
            counted(live, "worker"),
            keys.unwrap_or_default(),
            if *lag == 1 { "1 job is".to_owned() } else { format!("{lag} jobs are") },
            span(*ready_seconds)
        );
        let heard = workers.workers.iter().map(|it| it.last_contact).max();
        let silent = heard.map_or(0, |at| seconds_between(at, self.evidence.now));
        let effect = if silent >= QUIET_S && self.evidence.are_workers_known {
            format!("{effect} No worker has been heard from for {}.", span(silent))
        } else {
            effect
        };
        let next = format!(
            "Add workers, or raise their concurrency: {} could run at once.",
            counted(demand.deliverable(), "job")
        );
        let finding =
            Finding::of_wait(Code::TooFewWorkers, *ready_seconds, [&cause, &effect, &next]);
        Some(finding.with_command(self.command("workers", None)))
    }

    /// A wait that nothing else explains.
    fn lagging(self) -> Option<Finding> {
        let GroupWork { lag, wait_seconds, waits_for_retry, .. } = *self.group;
        if wait_seconds < WARNING_S {
            return None;
        }
        let cause = format!("{} is {} behind.", capitalized(&self.subject()), span(wait_seconds));
        let (why, next) = if waits_for_retry {
            ("The oldest waits for a retry.", "Read its error.")
        } else if self.group.workers.is_busy() {
            (
                "The jobs of one partition run one at a time.",
                "Make them faster, or spread them over more partitions.",
            )
        } else {
            ("None is running.", "See what they wait for.")
        };
        let running = self.group.workers.unacknowledged();
        let effect = format!("{}. {why}", waiting(lag.saturating_sub(running)));
        let finding = Finding::of_wait(Code::Lagging, wait_seconds, [&cause, &effect, next]);
        Some(finding.with_command(self.command("lag", None)))
    }
}
