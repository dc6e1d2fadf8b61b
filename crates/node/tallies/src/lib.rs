//! Statistics of each queue since this node started, for the metrics, the history and the findings.
//!
//! The core thread adds to them while it plans, and other threads read them. They are not stored or
//! replicated, and no decision depends on them.
#![forbid(unsafe_code)]

mod refusals;
mod releases;
mod results;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use queen_api::{
    GroupReleases, GroupResults, JobReport, QueueCounters, QueueTally, RecentAttempts, ResultLog,
};
use queen_model::{Effect, Entry, PauseScope, RefusalKind};
use queen_ops::consume::Flow;
use queen_planner::consume::Engine;
use queen_planner::retention::Cause;
use queen_planner_ingest::push::PushPart;
use queen_record::ids::{Micros, PartitionId, Tenant, TxHash};
use queen_state::{QueueNumber, State};

use crate::refusals::Refusals;
use crate::releases::Releases;
use crate::results::{Results, Window};

/// Counts of one queue.
#[derive(Clone, Copy, Debug, Default)]
struct Done {
    ack_requests: u64,
    ack_failed: u64,
    expired: u64,
    completed: u64,
    evicted: u64,
    removals: u64,
    conflated: u64,
    pushed: u64,
    partitions_made: u64,
    recently_pushed: Window<u64>,
    flow: Flow,
}

/// The statistics of all queues.
#[derive(Debug, Default)]
pub struct Tallies {
    queues: Mutex<BTreeMap<QueueNumber, Done>>,
    timers: Mutex<TimersFired>,
    refusals: Mutex<Refusals>,
    results: Mutex<Results>,
    releases: Mutex<Releases>,
}

/// The timers that this node has fired as the leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimersFired {
    /// Timers without a schedule.
    pub once: u64,
    /// Occurrences of recurring timers.
    pub recurring: u64,
    /// Occurrences that were so late that later ones were skipped.
    pub coalesced: u64,
}

impl Tallies {
    /// Counts a timer without a schedule.
    pub fn timer_fired(&self) {
        self.timers.lock().once += 1;
    }

    /// Counts an occurrence of a recurring timer. `has_missed` is true if later ones were skipped.
    pub fn occurrence_fired(&self, has_missed: bool) {
        let mut fired = self.timers.lock();
        fired.recurring += 1;
        fired.coalesced += u64::from(has_missed);
    }

    /// The counts of timers, for all queues together.
    pub fn timers(&self) -> TimersFired {
        *self.timers.lock()
    }

    /// Counts the acks of one request for one partition, of which `failed` were rejected.
    pub fn acknowledged(&self, queue: QueueNumber, failed: usize) {
        let mut all = self.queues.lock();
        let done = all.entry(queue).or_default();
        done.ack_requests += 1;
        done.ack_failed += failed as u64;
    }

    /// Counts the messages that a conflating group has skipped.
    pub fn conflated(&self, queue: QueueNumber, messages: u64) {
        self.queues.lock().entry(queue).or_default().conflated += messages;
    }

    /// Counts the messages that retention has removed.
    pub fn removed(&self, queue: QueueNumber, cause: Cause, messages: u64) {
        let mut all = self.queues.lock();
        let done = all.entry(queue).or_default();
        done.removals += 1;
        *match cause {
            Cause::Age => &mut done.expired,
            Cause::Completed => &mut done.completed,
            Cause::Waited => &mut done.evicted,
        } += messages;
    }

    /// Counts the messages and the new partitions of an entry that this node has planned.
    pub fn applied(&self, state: &State, entry: &Entry) {
        for effect in &entry.effects {
            if let Effect::PartitionCreate(created) = effect
                && let Some(partition) = state.partition(created.id)
            {
                self.queues.lock().entry(partition.queue).or_default().partitions_made += 1;
            }
        }
        let appends = entry.effects.iter().filter_map(|effect| match effect {
            Effect::Append(append) => Some((state.partition(append.id)?.queue, append.count())),
            _ => None,
        });
        let mut appends = appends.peekable();
        while let Some((queue, first)) = appends.next() {
            let mut pushed = u64::from(first);
            while let Some((_, count)) = appends.next_if(|(next, _)| *next == queue) {
                pushed += u64::from(count);
            }
            let mut all = self.queues.lock();
            let done = all.entry(queue).or_default();
            done.pushed += pushed;
            done.recently_pushed.add(pushed, entry.now);
        }
    }

    /// Resets the rates, which cover only this node's current time as the leader.
    pub fn forget_recent(&self) {
        for done in self.queues.lock().values_mut() {
            done.recently_pushed = Window::default();
        }
        self.results.lock().forget_recent();
    }

    /// Adds the results of the jobs that the current plan has settled.
    pub fn add_results(&self, engine: &Engine, state: &State, now: Micros) {
        if !engine.job_results().is_empty() {
            self.results.lock().add(engine, state, now);
        }
    }

    /// Adds the deliveries and acks of the current plan.
    pub fn add_flows(&self, flows: BTreeMap<QueueNumber, Flow>) {
        for (queue, flow) in flows {
            self.queues.lock().entry(queue).or_default().flow.add(flow);
        }
    }

    /// Counts the messages of a refused push.
    pub fn refused(&self, part: &PushPart, kind: RefusalKind, now: Micros) {
        self.refusals.lock().add(part, kind, now);
    }

    /// Notes that a due timer of a tenant, queue and partition waits for room.
    pub fn timer_held(&self, place: (Tenant, &str, &str), kind: RefusalKind, now: Micros) {
        self.refusals.lock().hold(place, kind, now);
    }

    /// Notes that a pause has ended.
    pub fn resumed(&self, queue: QueueNumber, scope: &PauseScope, now: Micros) {
        self.releases.lock().resume(queue, scope, now);
    }

    /// Notes when the latest delay of a key ends.
    pub fn key_delayed(&self, queue: QueueNumber, group: Arc<str>, key: TxHash, end: Micros) {
        self.releases.lock().delay(queue, group, key, end);
    }

    /// The queue, the partition and the time of a tenant's latest refusals by a cap or quota.
    pub fn full_partitions(&self, tenant: Tenant) -> Vec<(Arc<str>, String, Micros)> {
        self.refusals.lock().full_of(tenant)
    }

    /// The queues of a tenant whose own cap has refused a push, each with the latest time.
    pub fn full_queues(&self, tenant: Tenant) -> Vec<(Arc<str>, Micros)> {
        self.refusals.lock().full_queues(tenant)
    }

    /// Counts messages that a consumer has received without a pop.
    pub fn delivered(&self, queue: QueueNumber, messages: u64) {
        self.queues.lock().entry(queue).or_default().flow.delivered += messages;
    }

    /// The counters of all queues, and of the missing queues to which a push was refused.
    pub fn counters(&self, state: &State) -> Vec<QueueCounters> {
        let mut queues: BTreeMap<(Tenant, Arc<str>), QueueCounters> = BTreeMap::new();
        for queue in state.catalog().all_queues() {
            let counters = queues.entry((queue.tenant, queue.name.clone())).or_default();
            if let Some(done) = self.queues.lock().get(&queue.number) {
                (counters.pushed, counters.flow) = (done.pushed, done.flow);
            }
        }
        for (queue, counts) in self.refusals.lock().counts() {
            queues.entry(queue.clone()).or_default().refused = counts.clone().into_iter().collect();
        }
        let named = |((tenant, queue), counters)| QueueCounters { tenant, queue, ..counters };
        queues.into_iter().map(named).collect()
    }

    /// The counts of all queues that there are.
    pub fn all(&self, state: &State) -> Vec<QueueTally> {
        self.results.lock().prune(state);
        self.releases.lock().prune(state);
        let mut all = self.queues.lock();
        all.retain(|queue, _| state.queue_by_number(*queue).is_some());
        let tally = |queue: &queen_state::Queue| {
            let done = all.get(&queue.number).copied().unwrap_or_default();
            QueueTally {
                tenant: queue.tenant,
                queue: queue.name.clone(),
                appended: queue.tally.appended,
                consumed: queue.tally.consumed,
                partitions_made: queue.tally.made,
                partitions_gone: queue.tally.gone,
                ack_requests: done.ack_requests,
                ack_failed: done.ack_failed,
                expired: done.expired,
                completed: done.completed,
                evicted: done.evicted,
                removals: done.removals,
                conflated: done.conflated,
                planned_pushes: done.pushed,
                planned_completions: done.flow.completed + done.flow.dead_lettered,
                planned_partitions: done.partitions_made,
            }
        };
        state.catalog().all_queues().map(tally).collect()
    }
}

impl ResultLog for Tallies {
    fn add_report(&self, state: &State, report: &JobReport, now: Micros) {
        self.results.lock().add_report(state, report, now);
    }

    fn of_group(&self, queue: QueueNumber, group: &str, now: Micros) -> GroupResults {
        self.results.lock().of_group(queue, group, now)
    }

    fn of_key(&self, queue: QueueNumber, group: &str, key: &str) -> RecentAttempts {
        self.results.lock().of_key(queue, group, key)
    }

    fn failing(&self, queue: QueueNumber, group: &str, now: Micros) -> Vec<PartitionId> {
        self.results.lock().failing(queue, group, now)
    }

    fn pushed(&self, queue: QueueNumber, now: Micros) -> (u64, u64) {
        self.queues.lock().get(&queue).map(|done| done.recently_pushed.sum(now)).unwrap_or_default()
    }

    fn releases(&self, queue: QueueNumber, group: &str) -> GroupReleases {
        self.releases.lock().of_group(queue, group)
    }

    fn held_timers(&self, tenant: Tenant, queue: &str, now: Micros) -> Vec<(String, RefusalKind)> {
        self.refusals.lock().held_of(tenant, queue, now)
    }
}
