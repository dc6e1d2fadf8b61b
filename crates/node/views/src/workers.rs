//! The workers of consumer groups: who polls, from the leader's memory, and who holds each lease,
//! from the state. A worker that reports its jobs is listed with those, instead of its leases.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use queen_api::{GroupWorkers, LeasedPartitions, RunningJob, WorkQuery, Worker, WorkerReport};
use queen_model::DeliveryLimits;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{Queue, State};

use crate::Views;
use crate::polls::{POLLING_US, Poller, Report, without_port};
use crate::walk::Target;

/// The jobs that one worker lists.
pub(crate) const JOBS_MAX: usize = 100;
const PARTITIONS_PER_HOLD: usize = 1024;
/// The worker of a lease that was taken without a description.
const UNNAMED: &str = "(unnamed)";

type Seen = (Poller, Micros, bool);

/// The queues of a query, except those of traces.
pub(crate) fn selected<'s>(state: &'s State, query: &WorkQuery) -> Vec<&'s Queue> {
    match (query.tenant, query.queue.as_deref()) {
        (Some(tenant), Some(name)) => state.queue(tenant, name).into_iter().collect(),
        (Some(tenant), None) => state.catalog().queues(tenant).collect(),
        (None, name) => {
            let all = crate::lag_report::reported_queues(state).into_iter();
            all.filter(|queue| name.is_none_or(|name| *name == *queue.name)).collect()
        }
    }
}

/// Whether the query may see a partition of a group, or with `None` all of them.
pub(crate) fn shows(query: &WorkQuery, queue: &str, partition: Option<&str>, group: &str) -> bool {
    query.filter.as_ref().is_none_or(|filter| filter.may_consume(queue, partition, group))
}

/// A row for every selected group. The query's filter hides only workers and jobs.
pub fn workers(views: &Views, query: &WorkQuery, mut leased: LeasedPartitions) -> WorkerReport {
    let now = views.clock.now();
    let mut pollers = HashMap::<(Tenant, Option<Arc<str>>, Arc<str>), Vec<Seen>>::new();
    for seen in views.polls.pollers(query.tenant) {
        let Poller { tenant, queue, group, .. } = &seen.0;
        pollers.entry((*tenant, queue.clone(), group.clone())).or_default().push(seen);
    }
    let mut reports = views.polls.reports();
    let targets: Vec<_> =
        selected(&views.state.read(), query).into_iter().map(Target::of).collect();
    let mut groups = Vec::new();
    for target in targets {
        let (rule, rosters) = {
            let state = views.state.read();
            let Some(queue) = target.queue(&state) else { continue };
            let all = queue.groups().filter(|group| {
                group.is_consumer() && query.group.as_deref().is_none_or(|it| *it == *group.name)
            });
            let rosters = all.map(|group| {
                let of = |queue| pollers.get(&(target.tenant, queue, group.name.clone()));
                let by_labels = of(None).into_iter().flatten().filter(|it| it.0.selects(queue));
                let seen = of(Some(target.name.clone())).into_iter().flatten().chain(by_labels);
                (group.name.clone(), seen.collect::<Vec<_>>())
            });
            (state.key_rule(queue), rosters.collect::<Vec<_>>())
        };
        for (group, seen) in rosters {
            let names = (target.tenant, target.name.clone(), group.clone());
            let ids = leased.remove(&names);
            let reported = reports.remove(&names).unwrap_or_default();
            let mut roster = Roster::new(&seen, now);
            for report in &reported {
                roster.add_report(views, report, &rule, |partition| {
                    shows(query, &target.name, partition, &group)
                });
            }
            roster.add_leases(views, (&target, &group), ids.unwrap_or_default(), (query, &rule));
            let is_whole = shows(query, &target.name, None, &group);
            groups.push(GroupWorkers {
                tenant: target.tenant,
                queue: target.name.clone(),
                group,
                is_whole,
                has_leases: roster.has_leases,
                workers: roster.finish(is_whole),
            });
        }
    }
    groups.sort_by(|a, b| (a.tenant, &a.queue, &a.group).cmp(&(b.tenant, &b.queue, &b.group)));
    let is_known = views.polls.observed_seconds() >= POLLING_US.unsigned_abs() / 1_000_000;
    WorkerReport { now, is_known, groups }
}

/// The workers of one group.
struct Roster<'a> {
    now: Micros,
    by_name: BTreeMap<String, Worker>,
    /// The name of each origin that has polled. A lease stores only the origin.
    names: HashMap<&'a str, &'a str>,
    has_leases: bool,
}

impl<'a> Roster<'a> {
    fn new(seen: &[&'a Seen], now: Micros) -> Self {
        let mut roster =
            Self { now, by_name: BTreeMap::new(), names: HashMap::new(), has_leases: false };
        for (poller, at, is_open) in seen {
            roster.names.insert(&poller.origin, poller.name());
            let worker = roster.worker(poller.name(), *at);
            worker.has_open_poll |= is_open;
            worker.is_live |= now.0 - at.0 < POLLING_US;
        }
        roster
    }

    fn worker(&mut self, name: &str, contact: Micros) -> &mut Worker {
        if !self.by_name.contains_key(name) {
            self.by_name.insert(name.to_owned(), Worker::default());
        }
        let Some(worker) = self.by_name.get_mut(name) else { unreachable!("it was just added") };
        worker.last_contact = worker.last_contact.max(contact);
        worker
    }

    /// `shows` tells whether the caller may see a partition, or with `None` all of them.
    fn add_report(
        &mut self,
        views: &Views,
        report: &'a Report,
        rule: &DeliveryLimits,
        shows: impl Fn(Option<&str>) -> bool,
    ) {
        let at = Micros(self.now.0 - (views.clock.monotonic_us() - report.at_us).max(0));
        self.names.insert(&report.origin, report.name());
        let worker = self.worker(report.name(), at);
        worker.is_live = true;
        worker.is_reporting = true;
        let shown: Vec<_> = report.jobs.iter().filter(|job| shows(Some(&job.partition))).collect();
        worker.running += if shows(None) { report.running } else { shown.len() as u64 };
        worker.jobs.extend(shown.into_iter().map(|job| {
            RunningJob {
                partition: job.partition.clone(),
                key: rule
                    .separator
                    .as_ref()
                    .map(|_| crate::keys::key_by_name(rule, &job.partition).to_owned()),
                offset: job.offset,
                messages: 1,
                started: Micros(at.0 - job.elapsed_us),
                is_acknowledged: job.is_acknowledged,
            }
        }));
    }

    /// Call it after the reports have been added.
    fn add_leases(
        &mut self,
        views: &Views,
        (target, group): (&Target, &str),
        mut ids: Vec<PartitionId>,
        (query, rule): (&WorkQuery, &DeliveryLimits),
    ) {
        ids.sort_unstable();
        ids.dedup();
        for ids in ids.chunks(PARTITIONS_PER_HOLD) {
            let state = views.state.read();
            let Some(number) = target.queue(&state).and_then(|it| Some(it.group(group)?.number))
            else {
                return;
            };
            for (id, row) in ids.iter().filter_map(|id| Some((*id, state.partition(*id)?))) {
                let (name, log) = (state.partition_name(row), state.group_log(group, (id, row)));
                for cursor in state.cursors_of(id, number) {
                    // A stream processor leases an idle partition to close its windows.
                    let lease = cursor.live_lease(self.now);
                    let Some(lease) = lease.filter(|it| it.batch_end >= cursor.wanted()) else {
                        continue;
                    };
                    self.has_leases = true;
                    if !shows(query, &target.name, Some(name), group) {
                        continue;
                    }
                    let offset = if lease.conflated { lease.batch_end } else { cursor.wanted() };
                    let job = RunningJob {
                        partition: name.to_owned(),
                        key: rule
                            .separator
                            .as_ref()
                            .map(|_| rule.partition_key(name, row.traits()).name.to_owned()),
                        offset: log.first(offset).min(lease.batch_end),
                        messages: log.count(offset..Offset(lease.batch_end.0 + 1)),
                        started: lease.acquired,
                        is_acknowledged: false,
                    };
                    let origin = cursor.holder().map_or(UNNAMED, |holder| without_port(holder));
                    let name = self.names.get(origin).copied().unwrap_or(origin);
                    let contact = views.polls.last_renewal(lease.worker).unwrap_or(lease.acquired);
                    let worker = self.worker(name, contact);
                    worker.is_live = true;
                    if !worker.is_reporting {
                        worker.running += 1;
                        worker.jobs.push(job);
                    }
                }
            }
        }
    }

    fn finish(self, is_whole: bool) -> Vec<Worker> {
        let shown = self.by_name.into_iter().filter(|(_, worker)| is_whole || worker.running > 0);
        let named = shown.map(|(name, mut worker)| {
            worker.name = name;
            worker.jobs.sort_by_key(|job| job.started);
            worker.jobs.truncate(JOBS_MAX);
            worker
        });
        let mut workers: Vec<_> = named.collect();
        workers.sort_by_key(|worker| (worker.running == 0, !worker.is_live));
        workers
    }
}
