//! Attributes a node's disk and memory to queues, and within a queue to what holds them.
//!
//! The bytes of log files are exact. They are divided by message counts, from a sample of the partitions of a large queue.

mod traces;

use std::collections::{BTreeMap, BTreeSet};

use queen_api::CallError;
use queen_api::usage::{HeldBy, QueueUsage, Usage, UsagePart};
use queen_planner::retention::UnreadHold;
use queen_record::ids::{LogId, Micros, Offset, PartitionId};
use queen_state::Queue;

use crate::Views;
use crate::backlog::{self, Backlogs};
use crate::oldest::seconds_since;
use crate::sampled::Extent;
use crate::walk::{At, Target};

/// The partitions that one report visits, and the least for each queue.
const VISITS: u64 = 100_000;
const QUEUE_VISITS_MIN: u64 = 16;
/// The pauses that are listed for a queue. The backlog behind further ones counts for its group.
const PAUSES_MAX: usize = 20;

/// Typical memory, in bytes. The first cursor of a partition is a part of its row.
const PARTITION_BYTES: u64 = 200;
const CURSOR_BYTES: u64 = 72;
const LETTER_BYTES: u64 = 500;

/// What the report needs from other parts of the node.
#[derive(Debug, Default)]
pub struct NodeUsage {
    /// The member or standby for which the Raft log is held.
    pub laggard: Option<HeldBy>,
    /// The bytes that each log keeps only for deduplication.
    pub id_bytes: BTreeMap<LogId, u64>,
    /// The size of the duplicate filter.
    pub filter_bytes: u64,
    /// Whether the node leads, and so sees every pop.
    pub is_leader: bool,
}

/// What the state says of a queue.
struct Totals {
    target: Target,
    logs: BTreeSet<LogId>,
    retained: u64,
    /// Its weight in the duplicate filter.
    hashes: u64,
    window_s: i32,
}

/// `part / whole` of `bytes`.
fn share(bytes: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(part) / u128::from(whole.max(1)))
        .unwrap_or(u64::MAX)
}

/// The usage of every queue. The caller adds the volume and the store.
pub fn usage(views: &Views, node: &NodeUsage) -> Result<Usage, CallError> {
    let qlog = views.reader.qlog();
    let uptime_s = u64::try_from((views.clock.monotonic_us() - views.started_us) / 1_000_000)
        .unwrap_or(0)
        .max(1);
    let totals_of = |queue: &Queue| {
        let window_s = u64::try_from(queue.options.dedup_window_seconds).unwrap_or(0).max(1);
        Totals {
            target: Target::of(queue),
            window_s: queue.options.dedup_window_seconds,
            logs: qlog.layout().message_logs(queue.route).collect(),
            retained: u64::try_from(queue.retained_bytes).unwrap_or(0),
            hashes: share(queue.tally.appended, window_s.min(uptime_s), uptime_s),
        }
    };
    let (queues, traces) = {
        let state = views.state.read();
        let traces = traces::TraceQueues::of(&state);
        (traces.with_others(&state).map(totals_of).collect::<Vec<Totals>>(), traces)
    };
    // Queues that share a log divide it by their retained bytes.
    let mut logs: BTreeMap<LogId, ((u64, u64), u64)> = BTreeMap::new();
    for queue in &queues {
        for log in &queue.logs {
            logs.entry(*log).or_insert_with(|| (qlog.log_bytes(*log), 0)).1 += queue.retained + 1;
        }
    }
    let all_hashes = queues.iter().map(|queue| queue.hashes).sum();
    let visits = (VISITS / queues.len().max(1) as u64).max(QUEUE_VISITS_MIN);
    let mut usage = Usage { log_bytes: qlog.stats().bytes, ..Usage::default() };
    {
        let state = views.state.read();
        for tenant in state.tenants() {
            usage.key_bytes += state.kv_totals(tenant).bytes;
            usage.timer_bytes += state.timer_totals(tenant).bytes;
        }
    }
    for totals in &queues {
        let (mut bytes, mut held, mut ids) = (0, 0, 0);
        for (log, ((all, above_floor), weights)) in
            totals.logs.iter().filter_map(|log| logs.get_key_value(log))
        {
            let own = |bytes| share(bytes, totals.retained + 1, *weights);
            (bytes, held) = (bytes + own(*all), held + own(*above_floor));
            ids += own(node.id_bytes.get(log).copied().unwrap_or(0).min(*all));
        }
        let live = totals.retained.min(bytes - ids);
        let rest = bytes - ids - live;
        let held = if node.laggard.is_some() { held.min(rest) } else { 0 };
        let mut parts = Parts::default();
        let traces = traces.get(totals.target.tenant);
        let (messages, oldest) = match traces {
            Some(traces) => (traces.holders.clone(), Micros(i64::MAX)),
            None => message_holders(views, &totals.target, visits)?,
        };
        let sampled = messages.values().sum();
        for (holder, part) in messages {
            parts.add(holder, share(live, part, sampled), 0);
        }
        parts.add(
            HeldBy::Deduplication(totals.window_s),
            ids,
            share(node.filter_bytes, totals.hashes, all_hashes),
        );
        parts.add(node.laggard.clone().unwrap_or(HeldBy::Reclaim), held, 0);
        parts.add(HeldBy::Reclaim, rest - held, 0);
        let state = views.state.read();
        let Some(queue) = totals.target.queue(&state) else { continue };
        parts.add_rows(queue);
        let mut row = QueueUsage::default();
        (row.tenant, row.queue) = (queue.tenant, queue.name.to_string());
        if let Some(traces) = traces {
            row.tenant = traces.owner;
            traces::NAME.clone_into(&mut row.queue);
        }
        row.has_dormant_limit =
            !queue.options.retention_enabled && queue.options.retention_seconds > 0;
        row.oldest_seconds = seconds_since(oldest, views.clock.now());
        if node.is_leader {
            row.abandoned_groups = abandoned_groups(views, &state, queue);
        }
        row.is_expiry_suspended = traces.is_none() && state.is_expiry_suspended(queue);
        row.parts = parts
            .0
            .into_iter()
            .map(|(holder, (disk, memory))| UsagePart::new(holder, disk, memory))
            .collect();
        usage.queues.push(row);
    }
    Ok(usage)
}

/// A group that polls once a day is not abandoned.
const ABANDONED_AFTER_S: u64 = 25 * 3600;

/// A group without a subscription may only commit positions, so its lack of pops says nothing.
fn abandoned_groups(views: &Views, state: &queen_state::State, queue: &Queue) -> Vec<String> {
    let now = views.clock.now();
    let pops = |group: &&queen_state::Group| {
        group.subscription.is_some() || &*group.name == queen_state::QUEUE_MODE
    };
    let has_lease = |group: &queen_state::Group| {
        let mut cursors = queue.partitions().flat_map(|id| state.cursors_of(id, group.number));
        cursors.any(|cursor| cursor.live_lease(now).is_some())
    };
    let is_idle = |group: &&queen_state::Group| {
        views.polls.idle_seconds(queue, &group.name) >= ABANDONED_AFTER_S && !has_lease(group)
    };
    queue.groups().filter(pops).filter(is_idle).map(|group| group.name.to_string()).collect()
}

/// Disk and memory by holder.
#[derive(Default)]
struct Parts(BTreeMap<HeldBy, (u64, u64)>);

impl Parts {
    fn add(&mut self, holder: HeldBy, disk: u64, memory: u64) {
        if disk + memory > 0 {
            let sums = self.0.entry(holder).or_default();
            *sums = (sums.0 + disk, sums.1 + memory);
        }
    }

    fn add_rows(&mut self, queue: &Queue) {
        let partitions = queue.partition_count();
        self.add(HeldBy::Partitions, 0, partitions * PARTITION_BYTES);
        self.add(
            HeldBy::DeadLetters,
            queue.letters().bytes(),
            queue.letters().count() * LETTER_BYTES,
        );
        let cursors: u64 = queue.groups().map(|group| group.cursor_count).sum();
        let bytes = cursors.saturating_sub(partitions) * CURSOR_BYTES;
        for group in queue.groups() {
            self.add(
                HeldBy::Group(group.name.to_string()),
                0,
                share(bytes, group.cursor_count, cursors),
            );
        }
    }
}

/// The retained bytes of at most `visits` partitions, by what holds them, and the time of their oldest message.
fn message_holders(
    views: &Views,
    target: &Target,
    visits: u64,
) -> Result<(BTreeMap<HeldBy, u64>, Micros), CallError> {
    let ids: Vec<PartitionId> = target.queue(&views.state.read()).map_or_else(Vec::new, |queue| {
        let count = queue.partition_count();
        let visits = Extent::of(queue).afford(visits).min(count);
        (0..visits).filter_map(|turn| queue.partition_at(share(count, turn, visits))).collect()
    });
    let (mut holders, mut oldest) = (BTreeMap::new(), Micros(i64::MAX));
    let now = views.clock.now();
    for ids in ids.chunks(256) {
        backlog::some(views, target, ids, |backlogs| {
            let row = backlogs.at.row;
            oldest = row
                .time_of(row.log_start())
                .filter(|_| row.retained_count() > 0)
                .map_or(oldest, |time| time.min(oldest));
            add_partition(backlogs, now, &mut holders);
        })?;
    }
    Ok((holders, oldest))
}

fn add_partition(backlogs: Backlogs<'_>, now: Micros, holders: &mut BTreeMap<HeldBy, u64>) {
    let at @ At { state, queue, id, row } = backlogs.at;
    let bytes = u64::try_from(row.retained_bytes).unwrap_or(0);
    // The jobs that retention has removed behind an open one hold nothing.
    let stored = |offsets: std::ops::Range<Offset>| {
        let removed =
            if row.is_line() { state.removals().gap_count(id, offsets.clone()) } else { 0 };
        offsets.end.0.saturating_sub(offsets.start.0) - removed
    };
    let count = stored(row.log_start()..row.next_offset());
    let first_of = |group: &queen_state::Group| -> Option<Offset> {
        Some(state.group_backlog(&group.name, (id, row), backlogs.done(group)?, None).first)
    };
    let slowest = queue.groups().filter_map(|group| Some((first_of(group)?, &group.name))).min();
    let unconsumed = slowest
        .map_or(0, |(first, _)| share(bytes, stored(first..row.next_offset()).min(count), count));
    let options = &queue.options;
    let completed_s = options.own_completed_retention();
    let default_s = queue.options.cleanup.consumed_retention_seconds;
    let has_retention = completed_s.is_some() || default_s > 0;
    let mut finished = bytes - unconsumed;
    if let Some((first, group)) = slowest.filter(|_| unconsumed > 0) {
        let spans = queue.group(group).and_then(|group| state.progress().spans(id, group.number));
        let settled = spans.into_iter().flat_map(|it| it.settled_in(first..row.next_offset()));
        let settled = share(bytes, settled.map(stored).sum(), count);
        let settled = settled.min(unconsumed);
        if row.is_line() {
            // Retention does not wait for the open job.
            finished += settled;
        } else if settled > 0 {
            *holders.entry(HeldBy::OpenJob(group.to_string())).or_default() += settled;
        }
        let pause =
            queue.pauses.covering(group, Some(at.name())).map(|(scope, _)| match scope.prefix {
                Some(_) => HeldBy::PrefixPause(scope),
                None => HeldBy::Pause(scope.group, scope.partition),
            });
        let is_pause = |it: &&HeldBy| matches!(it, HeldBy::Pause(..) | HeldBy::PrefixPause(_));
        let has_room = |pause: &HeldBy| {
            holders.contains_key(pause) || holders.keys().filter(is_pause).count() < PAUSES_MAX
        };
        let holder = pause.filter(has_room).unwrap_or_else(|| HeldBy::Group(group.to_string()));
        *holders.entry(holder).or_default() += unconsumed - settled;
    }
    let ages = [
        if options.retention_enabled { options.retention_seconds } else { 0 },
        options.max_wait_time_seconds,
    ];
    let age_limit = ages.into_iter().filter(|seconds| *seconds > 0).min();
    let hold = has_retention.then(|| UnreadHold::of(state, (queue, id), options, now)).flatten();
    let holder = match slowest {
        _ if options.retention_enabled && !options.retention_sink_hold.is_empty() => {
            HeldBy::SinkHold
        }
        Some(_) if let (Some(seconds), None) = (completed_s, &hold) => {
            HeldBy::CompletedRetention(seconds)
        }
        _ if let Some(UnreadHold::KafkaGroup(group)) = &hold => HeldBy::KafkaGroup(group.clone()),
        Some(_) if default_s > 0 && hold.is_none() => HeldBy::DefaultRetention(default_s),
        _ if queue.options.cleanup.retention_bytes > 0 => {
            HeldBy::SizeLimit(queue.options.cleanup.retention_bytes)
        }
        _ if age_limit.is_some() && state.is_expiry_suspended(queue) => HeldBy::SuspendedExpiry,
        _ if let Some(seconds) = age_limit => HeldBy::Retention(seconds),
        Some(_) if hold.is_none() => HeldBy::NoRetention,
        _ => HeldBy::NoGroup,
    };
    *holders.entry(holder).or_default() += finished;
}
