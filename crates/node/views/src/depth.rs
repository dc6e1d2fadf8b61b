//! How much is left: of one queue in full, and the partitions with the most over all queues.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use queen_api::{Backlog, BusyPartition, BusyPartitions, CallError, QueueDepth, escaped_len};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};

use super::backlog::{self, Backlogs};
use super::focus::Focus;
use super::oldest::{ask, seconds_since};
use super::sampled::EXACT_PARTITIONS;
use super::walk::{self, At, Target, Walked};
use crate::Views;

/// Bytes of a queue's partitions in an answer as JSON at most.
const BYTES_MAX: u64 = 16 << 20;
/// Bytes of a partition in an answer at most, its name aside.
const PARTITION_JSON_MAX: u64 = 128;

/// The backlog of every partition of a queue.
pub fn depth(
    views: &Views,
    tenant: Tenant,
    queue: &str,
    group: Option<&str>,
    partitions_max: usize,
) -> Result<Option<QueueDepth>, CallError> {
    let Some(target) = Target::find(views, tenant, queue) else { return Ok(None) };
    let target = target.focused(group.map_or(Focus::Counts, |group| Focus::One(group.into())));
    let now = views.clock.now();
    let mut depth = QueueDepth {
        total: Backlog::default(),
        partitions_pending: 0,
        partitions_ready: 0,
        conflation: conflates(views, &target, group),
        partitions: Vec::new(),
        truncated: false,
    };
    let mut left = BYTES_MAX;
    backlog::all(views, &target, |backlogs| {
        let at = backlogs.at;
        let backlog = match group {
            Some(group) => of_group(backlogs, group, now),
            None => of_slowest(backlogs, now),
        };
        depth.total.pending += backlog.pending;
        depth.total.processing += backlog.processing;
        depth.partitions_pending += u64::from(backlog.pending > 0);
        depth.partitions_ready += u64::from(backlog.ready() > 0);
        let bytes = PARTITION_JSON_MAX + escaped_len(at.name());
        if depth.partitions.len() < partitions_max && bytes <= left {
            left -= bytes;
            depth.partitions.push((at.name().to_owned(), backlog));
        } else {
            depth.truncated = true;
        }
    })?;
    depth.partitions.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(Some(depth))
}

fn conflates(views: &Views, target: &Target, group: Option<&str>) -> bool {
    let state = views.state.read();
    let group = target.queue(&state).zip(group).and_then(|(queue, group)| queue.group(group));
    group.and_then(|group| group.subscription.as_ref()).is_some_and(|of| of.conflation)
}

/// A group that pops only by name has no backlog where it has no cursor. A name that has not consumed the queue has all of it.
fn of_group(backlogs: Backlogs<'_>, name: &str, now: Micros) -> Backlog {
    let At { state, queue, id, row } = backlogs.at;
    let left = match queue.group(name).filter(|group| group.is_consumer()) {
        Some(group) => backlogs.of_group(group, now),
        None => Some(state.group_backlog(name, (id, row), -1, None)),
    };
    left.map(|left| Backlog { pending: left.pending, processing: left.processing })
        .unwrap_or_default()
}

/// The named group that is furthest behind; queue mode when the queue has no named group.
fn of_slowest(backlogs: Backlogs<'_>, now: Micros) -> Backlog {
    let (counts, _) = backlogs.counts(now);
    Backlog { pending: counts.pending, processing: counts.processing }
}

/// One of the busiest so far: ordered by what is ready, then by what is leased, then the ones made later first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Busy {
    ready: u64,
    processing: u64,
    /// Position of its queue.
    queue: Reverse<usize>,
    id: Reverse<PartitionId>,
    /// The oldest message that is not consumed, and its time if the state has it.
    oldest: Option<(Offset, Option<Micros>)>,
    last_created: Micros,
    name: String,
    uuid: Uuid,
}

/// The partitions with the most pending messages among the first `EXACT_PARTITIONS`.
pub fn busy(
    views: &Views,
    tenant: Tenant,
    queue: Option<&str>,
    limit: usize,
) -> Result<BusyPartitions, CallError> {
    let targets: Vec<Target> = match queue {
        Some(queue) => Target::find(views, tenant, queue).into_iter().collect(),
        None => walk::queues(views, tenant),
    };
    let now = views.clock.now();
    let mut answer = BusyPartitions::default();
    let mut top: BTreeSet<Busy> = BTreeSet::new();
    for (at, target) in targets.iter().enumerate() {
        let (target, mut from) = (&target.focused(Focus::Counts), PartitionId(0));
        loop {
            let room = EXACT_PARTITIONS.saturating_sub(answer.walked);
            let most = usize::try_from(room).unwrap_or(usize::MAX);
            let mut visit = |partition: Backlogs<'_>| {
                answer.walked += 1;
                top.insert(busy_of(partition, at, now));
                if top.len() > limit {
                    top.pop_first();
                }
                ControlFlow::Continue(())
            };
            match backlog::hold(views, target, from, most, &mut visit)? {
                Walked::Ended => break,
                _ if room == 0 => {
                    answer.truncated = true;
                    break;
                }
                Walked::Paused(next) | Walked::Stopped(next) => from = next,
            }
        }
    }
    for busy in top.into_iter().rev() {
        let Some(target) = targets.get(busy.queue.0) else { continue };
        answer.rows.push(shown(views, target, busy, now)?);
    }
    Ok(answer)
}

fn busy_of(backlogs: Backlogs<'_>, queue: usize, now: Micros) -> Busy {
    let (at, (counts, first)) = (backlogs.at, backlogs.counts(now));
    let oldest = (counts.pending > 0).then(|| (first, at.row.time_of(first)));
    // The leases of every group are shown, but only those of the slowest reduce what is ready.
    let groups = at.state.groups_with_cursor(at.queue, at.id);
    let leased =
        groups.filter_map(|group| backlogs.of_group(group, now)).map(|left| left.processing);
    Busy {
        ready: counts.pending - counts.processing,
        processing: leased.sum::<u64>().min(counts.pending),
        queue: Reverse(queue),
        id: Reverse(at.id),
        oldest,
        last_created: at.row.last_created,
        name: at.name().to_owned(),
        uuid: at.row.uuid,
    }
}

fn shown(
    views: &Views,
    target: &Target,
    busy: Busy,
    now: Micros,
) -> Result<BusyPartition, CallError> {
    let oldest = match busy.oldest {
        None => None,
        Some((_, Some(known))) => Some(known),
        Some((wanted, None)) => {
            // It was removed since: then it is at least not older than this.
            let found = ask(views, target.route(), busy.id.0, wanted)?;
            Some(found.unwrap_or(busy.last_created))
        }
    };
    Ok(BusyPartition {
        queue: Arc::clone(&target.name),
        partition: busy.name,
        uuid: busy.uuid,
        backlog: Backlog { pending: busy.ready + busy.processing, processing: busy.processing },
        lag_seconds: oldest.map(|oldest| seconds_since(oldest, now)),
    })
}
