//! Consumer groups: the list, one group's cursors, and positions.

use std::collections::BinaryHeap;
use std::ops::ControlFlow;
use std::sync::Arc;

use queen_api::{
    CallError, GroupOnQueue, GroupPartition, GroupSummary, Limited, Position, SubscriptionView,
    escaped_len,
};
use queen_model::Refusal;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{Group, GroupBacklog, GroupNumber, QUEUE_MODE};

use super::backlog::{self, Backlogs};
use super::focus::Focus;
use super::oldest::{ask, seconds_since};
use super::sampled::{self, Figured};
use super::walk::{self, Target};
use crate::Views;

/// Times that one read asks the logs.
const LOOKUPS_MAX: usize = 2048;
/// Bytes of a group's cursors in an answer as JSON at most, and one cursor beyond them.
const GROUP_BYTES_MAX: u64 = 16 << 20;
/// Bytes of a cursor in an answer at most, the name of its partition aside.
const GROUP_PARTITION_JSON_MAX: u64 = 256;
/// Positions in one answer at most.
const POSITIONS_MAX: usize = 65_536;
/// Bytes of the positions in one answer as JSON at most.
const POSITIONS_BYTES_MAX: u64 = 16 << 20;
/// Bytes of a position in an answer at most, its texts aside.
const POSITION_JSON_MAX: u64 = 80;

/// Every group on every queue that it consumes, by group and queue.
pub fn groups(views: &Arc<Views>, tenant: Tenant) -> Result<Vec<GroupSummary>, CallError> {
    let figured = sampled::all(views, tenant)?;
    let mut rows: Vec<_> = figured.iter().flat_map(|queue| summaries(views, queue)).collect();
    rows.sort_by(|a, b| (&a.group, &a.queue).cmp(&(&b.group, &b.queue)));
    Ok(rows)
}

/// The groups of one queue.
pub(super) fn summaries(views: &Views, queue: &Figured) -> Vec<GroupSummary> {
    let now = views.clock.now();
    let state = views.state.read();
    let Some(row) = queue.target.queue(&state) else { return Vec::new() };
    let summary = |group: &Group| {
        let met = &queue.figures.groups;
        let found = met.binary_search_by_key(&group.number, |figures| figures.number);
        let figures = found.ok().and_then(|at| met.get(at));
        let oldest = figures.and_then(|figures| figures.oldest);
        GroupSummary {
            group: group.name.clone(),
            queue: queue.target.name.clone(),
            cursors: group.cursor_count,
            partitions: figures.map_or(0, |figures| figures.partitions).max(group.cursor_count),
            with_lag: figures.map_or(0, |figures| figures.with_lag),
            lag: figures.map_or(0, |figures| figures.lag),
            lag_seconds: oldest.map_or(0, |oldest| seconds_since(oldest, now)),
            consumed: figures.map_or(0, |figures| figures.consumed),
            subscription: subscription(group),
        }
    };
    row.groups().filter(|group| group.is_consumer()).map(summary).collect()
}

fn subscription(group: &Group) -> Option<SubscriptionView> {
    let stored = group.subscription.as_ref().filter(|_| &*group.name != QUEUE_MODE)?;
    Some(SubscriptionView {
        mode: stored.mode,
        at: stored.subscribe_at,
        registered: stored.registered,
        conflation: stored.conflation,
    })
}

/// The group's number on a queue and whether it conflates there, if it consumes the queue.
fn on_queue(views: &Views, target: &Target, group: &str) -> Option<(GroupNumber, bool)> {
    let state = views.state.read();
    let group = target.queue(&state)?.group(group).filter(|group| group.is_consumer())?;
    Some((group.number, subscription(group).is_some_and(|stored| stored.conflation)))
}

/// Something of which the time is wanted: the longest backlogs are looked up first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Unknown {
    lag: u64,
    id: PartitionId,
    wanted: Offset,
    /// Where the answer goes.
    row: usize,
}

/// A group's cursors, queue by queue.
pub fn group(
    views: &Views,
    tenant: Tenant,
    group: &str,
    cursors_max: usize,
) -> Result<Vec<Limited<GroupOnQueue>>, CallError> {
    let now = views.clock.now();
    let (mut queues, mut lookups, mut room) = (Vec::new(), LOOKUPS_MAX, cursors_max);
    let mut bytes = 0;
    for target in walk::queues(views, tenant) {
        let Some((number, conflation)) = on_queue(views, &target, group) else { continue };
        let mut partitions = Vec::new();
        let mut unknown = BinaryHeap::new();
        let mut truncated = false;
        backlog::until(views, &target.focused(Focus::One(group.into())), |backlogs| {
            let row = group_partition(backlogs, number, now, partitions.len(), &mut unknown);
            let Some(row) = row else { return ControlFlow::Continue(()) };
            truncated = partitions.len() >= room || bytes >= GROUP_BYTES_MAX;
            if truncated {
                return ControlFlow::Break(());
            }
            bytes += GROUP_PARTITION_JSON_MAX + escaped_len(&row.partition);
            partitions.push(row);
            ControlFlow::Continue(())
        })?;
        while let Some(Unknown { id, wanted, row, .. }) = unknown.pop()
            && let Some(left) = lookups.checked_sub(1)
        {
            lookups = left;
            let found = ask(views, target.route(), id, wanted)?;
            if let Some((found, row)) = found.zip(partitions.get_mut(row)) {
                row.lag_seconds = seconds_since(found, now);
            }
        }
        room -= partitions.len();
        let value = GroupOnQueue { queue: target.name.clone(), conflation, partitions };
        queues.push(Limited { value, truncated });
    }
    Ok(queues)
}

fn group_partition(
    backlogs: Backlogs<'_>,
    group: GroupNumber,
    now: Micros,
    row: usize,
    unknown: &mut BinaryHeap<Unknown>,
) -> Option<GroupPartition> {
    let at = backlogs.at;
    let cursor = at.state.cursor(at.id, group);
    let known = at.queue.groups().find(|known| known.number == group)?;
    let GroupBacklog { pending: lag, first: wanted, .. } = backlogs.of_group(known, now)?;
    if cursor.is_none() && lag == 0 {
        return None;
    }
    let known = at.row.time_of(wanted);
    if lag > 0 && known.is_none() {
        unknown.push(Unknown { lag, id: at.id, wanted, row });
    }
    let oldest = (lag > 0).then(|| known.unwrap_or(at.row.last_created));
    Some(GroupPartition {
        partition: at.name().to_owned(),
        lease: crate::parts::leases(at.state, at.id, group, now).next().map(|lease| lease.worker),
        consumed: cursor.map_or(0, |cursor| cursor.consumed),
        lag,
        lag_seconds: oldest.map_or(0, |oldest| seconds_since(oldest, now)),
    })
}

/// Where a group reads next in these partitions, one answer per question in order.
///
/// # Errors
/// A refusal when that is more than an answer holds.
pub fn positions_in(
    views: &Views,
    tenant: Tenant,
    group: &str,
    partitions: Vec<(String, String)>,
) -> Result<Vec<Position>, CallError> {
    const QUESTIONS_PER_HOLD: usize = 512;
    let mut positions = Vec::with_capacity(partitions.len());
    let mut bytes = 0;
    let mut questions = partitions.into_iter().peekable();
    while questions.peek().is_some() {
        let state = views.state.read();
        for (queue, partition) in questions.by_ref().take(QUESTIONS_PER_HOLD) {
            let cursor = state.queue(tenant, &queue).and_then(|row| {
                let id = state.partition_named(row, &partition)?;
                state.cursor(id, row.group(group)?.number)
            });
            let next = cursor.map(|cursor| (cursor.wanted().0, cursor.metadata().to_owned()));
            let position = Position { queue, partition, next };
            bytes += json_len(&position);
            if bytes > POSITIONS_BYTES_MAX {
                let asked = positions.len();
                let text = format!(
                    "entries: the response would be larger than {POSITIONS_BYTES_MAX} bytes: request fewer than \
                     {asked} entries at a time"
                );
                return Err(Refusal::BadRequest(text).into());
            }
            positions.push(position);
        }
    }
    Ok(positions)
}

/// Bytes of a position in an answer at most.
fn json_len(position: &Position) -> u64 {
    let note = position.next.as_ref().map_or(0, |(_, note)| escaped_len(note));
    POSITION_JSON_MAX + escaped_len(&position.queue) + escaped_len(&position.partition) + note
}

/// Every position of a group.
///
/// # Errors
/// A refusal when it has more than an answer holds.
pub fn positions(views: &Views, tenant: Tenant, group: &str) -> Result<Vec<Position>, CallError> {
    let (mut positions, mut bytes) = (Vec::new(), 0);
    for target in walk::queues(views, tenant) {
        let Some((number, _)) = on_queue(views, &target, group) else { continue };
        walk::all(views, &target, |at| {
            let cursor = at.state.cursor(at.id, number);
            if let Some(cursor) =
                cursor.filter(|_| bytes <= POSITIONS_BYTES_MAX && positions.len() <= POSITIONS_MAX)
            {
                let position = Position {
                    queue: target.name.to_string(),
                    partition: at.name().to_owned(),
                    next: Some((cursor.wanted().0, cursor.metadata().to_owned())),
                };
                bytes += json_len(&position);
                positions.push(position);
            }
        });
        if positions.len() > POSITIONS_MAX || bytes > POSITIONS_BYTES_MAX {
            let text = format!(
                "group {group} has more than {POSITIONS_MAX} positions or {POSITIONS_BYTES_MAX} bytes of \
                 positions: select positions with entries"
            );
            return Err(Refusal::BadRequest(text).into());
        }
    }
    Ok(positions)
}
