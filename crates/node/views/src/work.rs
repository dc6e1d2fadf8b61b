//! Collects what the findings are made from: backlogs, workers, results and refusals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use queen_api::{
    CallError, GroupWork, GroupWorkers, LeasedPartitions, PostponedJob, QueueWork, TroubledKey,
    WholeQueue, WorkQuery, WorkReport,
};
use queen_model::DeliveryLimits;
use queen_record::ids::{Micros, PartitionId};
use queen_state::{Group, QUEUE_MODE, Queue, State, Terms};

use crate::figures::{GroupFigures, QueueFigures};
use crate::keys::{RefusedPushes, is_recent};
use crate::oldest::seconds_since;
use crate::polls::acknowledged_jobs;
use crate::workers::{self, shows};
use crate::{Views, sampled};

/// The newest dead letters of a queue, in which a failing key's error is looked for.
const LETTERS_MAX: usize = 64;

/// The figures of a large queue are those of its last background walk.
pub fn work(
    views: &Arc<Views>,
    query: &WorkQuery,
    leased: LeasedPartitions,
    refused: &RefusedPushes,
) -> Result<WorkReport, CallError> {
    let figured = sampled::of_queues(views, |state| workers::selected(state, query))?;
    let report = workers::workers(views, query, leased);
    let job_reports = views.polls.reports();
    let mut rosters = BTreeMap::<_, Vec<_>>::new();
    for group in report.groups {
        rosters.entry((group.tenant, group.queue.clone())).or_default().push(group);
    }
    let now = views.clock.now();
    let mut queues = Vec::new();
    for sampled::Figured { target, figures } in &figured {
        let mut row =
            QueueWork { tenant: target.tenant, name: target.name.clone(), ..QueueWork::default() };
        let rule = {
            let state = views.state.read();
            let Some(queue) = target.queue(&state) else { continue };
            row.whole = Some(whole_queue(views, queue, figures, refused, now));
            state.key_rule(queue)
        };
        let partitions = refused.partitions.iter().filter(|(queue, partition, at)| {
            *queue == row.name
                && is_recent(*at, now)
                && shows(query, queue, Some(partition), QUEUE_MODE)
        });
        row.refused = partitions.map(|(_, partition, _)| partition.clone()).collect();
        let held = views.results.get().map(|it| it.held_timers(row.tenant, &row.name, now));
        let held = held.into_iter().flatten().map(|(partition, _)| partition);
        let shown: BTreeSet<_> = row.refused.iter().collect();
        row.held_timers = held.filter(|it| shown.contains(it)).collect();
        for workers in rosters.remove(&(target.tenant, target.name.clone())).unwrap_or_default() {
            let state = views.state.read();
            let Some(queue) = target.queue(&state) else { break };
            let Some(group) = queue.group(&workers.group) else { continue };
            let at = figures.groups.binary_search_by_key(&group.number, |it| it.number);
            let figures = at.ok().and_then(|at| figures.groups.get(at));
            let subject = Subject { views, state: &state, queue, group, rule: &rule, now };
            let mut work = subject.work(workers, figures, query);
            if work.workers.is_whole {
                let names = (target.tenant, target.name.clone(), group.name.clone());
                work.demand.acknowledged = acknowledged_jobs(&job_reports, &names);
            }
            row.groups.push(work);
        }
        row.separator = rule.separator;
        queues.push(row);
    }
    Ok(WorkReport {
        now,
        are_workers_known: report.is_known,
        observed_seconds: views.polls.observed_seconds(),
        age_seconds: sampled::age_seconds(&figured, now),
        queues,
    })
}

#[expect(clippy::cast_precision_loss, reason = "a rate")]
fn whole_queue(
    views: &Views,
    queue: &Queue,
    figures: &QueueFigures,
    refused: &RefusedPushes,
    now: Micros,
) -> WholeQueue {
    let is_unread = figures.counts.pending > 0 && !queue.groups().any(Group::is_consumer);
    let results = views.results.get();
    let (pushed, seconds) = results.map(|it| it.pushed(queue.number, now)).unwrap_or_default();
    WholeQueue {
        pending: figures.counts.pending,
        unread_seconds: is_unread.then(|| figures.oldest.map_or(0, |it| seconds_since(it, now))),
        dead_letters: queue.letters().count(),
        pushed_per_second: pushed as f64 / observed(views, seconds) as f64,
        is_full: refused.queues.iter().any(|(it, at)| *it == queue.name && is_recent(*at, now)),
    }
}

/// The part of a window in which this node was the leader; at least a second.
fn observed(views: &Views, seconds: u64) -> u64 {
    seconds.min(views.polls.observed_seconds()).max(1)
}

/// One group, under the state's lock.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) views: &'a Views,
    pub(crate) state: &'a State,
    pub(crate) queue: &'a Queue,
    pub(crate) group: &'a Group,
    pub(crate) rule: &'a DeliveryLimits,
    pub(crate) now: Micros,
}

impl Subject<'_> {
    fn work(
        self,
        workers: GroupWorkers,
        figures: Option<&GroupFigures>,
        query: &WorkQuery,
    ) -> GroupWork {
        let Self { views, state, queue, group, now, .. } = self;
        let mut work =
            GroupWork { workers, troubled: self.troubled(figures), ..GroupWork::default() };
        work.troubled.retain(|it| shows(query, &queue.name, Some(&it.partition), &group.name));
        if !work.workers.is_whole {
            return work;
        }
        work.last_poll = views.polls.last(queue, &group.name, None);
        if let Some(results) = views.results.get() {
            work.results = results.of_group(queue.number, &group.name, now);
            let failing = results.failing(queue.number, &group.name, now);
            work.stopped_keys = failing.iter().filter(|id| self.key_at(**id).is_none()).count();
        }
        work.results.recent_seconds = observed(views, work.results.recent_seconds);
        if let Some(figures) = figures {
            let terms = Terms::of(now, &queue.options);
            let due = Micros(now.0 - terms.delay_us.max(terms.window_us));
            let overdue =
                |at: Option<Micros>| at.map_or(0, |at| seconds_since(state.real_time(at), due));
            (work.lag, work.demand) = (figures.lag, figures.demand);
            work.wait_seconds = overdue(figures.waits.queued);
            work.ready_seconds = overdue(figures.waits.ready);
            work.postponed = figures.waits.postponed.and_then(|(since, id, offset)| {
                let partition = state.partition_name(state.partition(id)?).to_owned();
                Some(PostponedJob { partition, offset, since })
            });
            work.unhandled = figures.waits.unhandled.as_ref().and_then(|(id, failure)| {
                let partition = state.partition_name(state.partition(*id)?).to_owned();
                let job = PostponedJob { partition, offset: failure.offset, since: failure.at };
                Some((job, views.shown_failure(failure).error.to_string()))
            });
            work.waits_for_retry = figures.waits.retrying.is_some()
                && overdue(figures.waits.retrying) >= work.wait_seconds;
        }
        work
    }

    /// The failing keys with the most failures first, and then the delayed ones.
    fn troubled(self, figures: Option<&GroupFigures>) -> Vec<TroubledKey> {
        let mut keys = BTreeMap::new();
        let walked = figures.iter().flat_map(|it| it.waits.failing.values().copied());
        // A walk can be old, and the key may have recovered since.
        let walked = walked.filter_map(|id| self.key_at(id)).filter(|it| it.failure.is_some());
        for key in self.failing_keys().into_iter().chain(walked) {
            keys.insert(key.key.clone(), TroubledKey { is_failing: true, ..key });
        }
        let delayed = figures.iter().flat_map(|it| it.waits.delayed.values());
        for (id, until) in delayed.filter(|(_, until)| *until > self.now) {
            if let Some(key) = self.key_at(*id) {
                keys.entry(key.key.clone()).or_insert(key).delayed_until = Some(*until);
            }
        }
        let mut keys: Vec<_> = keys.into_values().collect();
        keys.sort_by_key(|it| std::cmp::Reverse((it.is_failing, it.attempts.failed())));
        keys
    }

    /// The keys whose recent attempts have mostly failed.
    pub(crate) fn failing_keys(self) -> Vec<TroubledKey> {
        let results = self.views.results.get();
        let ids = results.map(|it| it.failing(self.queue.number, &self.group.name, self.now));
        let Self { queue, group, now, .. } = self;
        let has_failures =
            results.is_some_and(|it| it.of_group(queue.number, &group.name, now).recent.failed > 0);
        // Once the failures have ended and left nothing behind, there is nothing to do.
        let is_current =
            |key: &TroubledKey| has_failures || key.failure.is_some() || key.letter_error.is_some();
        ids.into_iter().flatten().filter_map(|id| self.key_at(id)).filter(is_current).collect()
    }

    /// `None` if the partition is gone, held or paused. Those are causes of their own.
    fn key_at(self, id: PartitionId) -> Option<TroubledKey> {
        let Self { views, state, queue, group, rule, .. } = self;
        let row = state.partition(id)?;
        let name = state.partition_name(row);
        let cursors = state.cursors_of(id, group.number);
        let failures = cursors.filter_map(|cursor| cursor.last_failure(row.log_start()));
        let failure = failures.max_by_key(|it| (it.is_held, it.at));
        if failure.is_some_and(|it| it.is_held) || queue.pauses.covers(&group.name, Some(name)) {
            return None;
        }
        let (key, results) = (rule.partition_key(name, row.traits()).name, views.results.get());
        let attempts = results.map(|it| it.of_key(queue.number, &group.name, key));
        let mut letters = queue.letters().before(None).take(LETTERS_MAX);
        let letter = letters.find(|it| it.group == group.number && it.letter.partition == id);
        Some(TroubledKey {
            letter_error: letter
                .map(|it| views.reader.vault().shown_error(&it.letter.error).into()),
            key: key.to_owned(),
            partition: name.to_owned(),
            attempts: attempts.unwrap_or_default(),
            failure: failure.map(|it| views.shown_failure(it)),
            ..TroubledKey::default()
        })
    }
}
