//! Exact backlogs of a partition, and walks that provide them. Every count of pending messages comes from here.

use std::ops::ControlFlow;

use queen_api::CallError;
use queen_model::Partitions;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Group, GroupBacklog, PartitionCounts, Queue};

use super::focus::{Focus, Groups};
use super::starts::{self, Starts, with_starts};
use super::walk::{self, At, Target, Walked};
use crate::Views;

/// One partition under the lock, with the start offsets of its groups.
#[derive(Clone, Copy)]
pub struct Backlogs<'s> {
    /// The partition.
    pub at: At<'s>,
    groups: &'s Groups<'s>,
    starts: &'s Starts,
}

impl<'s> Backlogs<'s> {
    /// The groups of the walk's [`Focus`].
    pub(super) fn groups(self) -> impl Iterator<Item = &'s Group> {
        self.groups.of(self.at.state, self.at.queue, self.at.id)
    }

    /// The last offset that a group has consumed or started after; `None` if it does not read the partition.
    pub(super) fn done(self, group: &Group) -> Option<i64> {
        let At { state, queue, id, row } = self.at;
        match group.start_time().and_then(|time| starts::find(self.starts, (id, time))) {
            Some((start, _)) if state.cursor(id, group.number).is_none() => {
                Some(start.0.cast_signed() - 1)
            }
            _ => state.done_by(queue, group, (id, row)),
        }
    }

    /// `None` if the group does not read the partition.
    pub fn of_group(self, group: &Group, now: Micros) -> Option<GroupBacklog> {
        let At { state, id, row, .. } = self.at;
        Some(state.backlog_at(group, (id, row), self.done(group)?, now))
    }

    /// The partition's counts and its oldest pending offset.
    pub(super) fn counts(self, now: Micros) -> (PartitionCounts, Offset) {
        let At { state, id, row, .. } = self.at;
        state.counts_among(self.groups(), (id, row), now, |group| self.done(group))
    }
}

/// Like [`walk::hold`].
pub(super) fn hold(
    views: &Views,
    target: &Target,
    from: PartitionId,
    max: usize,
    visit: &mut impl FnMut(Backlogs<'_>) -> ControlFlow<()>,
) -> Result<Walked, CallError> {
    let select = |queue: &Queue, groups: &Groups<'_>| {
        let most = walk::partitions_per_hold(groups.per_partition(queue)).min(max);
        queue.partitions_from(from).take(most).collect()
    };
    let walked = with_starts(views, target, select, |state, (queue, groups), ids, starts| {
        let first_from = |id: PartitionId| queue.partitions_from(id).next();
        let next = first_from(ids.last().map_or(from, |last| PartitionId(last.0 + 1)));
        // Only a walk over all groups can tell which offsets are no longer needed.
        let end =
            if target.focus == Focus::All { next.unwrap_or(PartitionId(u64::MAX)) } else { from };
        let covered = from..end;
        views.sampled.starts.replace(queue.number, covered, starts);
        for &id in ids {
            let Some(row) = state.partition(id) else { continue };
            if visit(Backlogs { at: At { state, queue, id, row }, groups, starts }).is_break() {
                return first_from(PartitionId(id.0 + 1)).map_or(Walked::Ended, Walked::Stopped);
            }
        }
        next.map_or(Walked::Ended, Walked::Paused)
    })?;
    Ok(walked.unwrap_or(Walked::Ended))
}

/// Visits partitions in order of creation until the visitor stops.
pub(super) fn until(
    views: &Views,
    target: &Target,
    mut visit: impl FnMut(Backlogs<'_>) -> ControlFlow<()>,
) -> Result<(), CallError> {
    let mut from = PartitionId(0);
    while let Walked::Paused(next) = hold(views, target, from, usize::MAX, &mut visit)? {
        from = next;
    }
    Ok(())
}

/// Visits all partitions in order of creation.
pub(super) fn all(
    views: &Views,
    target: &Target,
    mut visit: impl FnMut(Backlogs<'_>),
) -> Result<(), CallError> {
    until(views, target, |backlogs| {
        visit(backlogs);
        ControlFlow::Continue(())
    })
}

/// Visits these partitions of the queue under one hold of the lock.
pub fn some(
    views: &Views,
    target: &Target,
    ids: &[PartitionId],
    mut visit: impl FnMut(Backlogs<'_>),
) -> Result<(), CallError> {
    with_starts(
        views,
        target,
        |_, _| ids.to_vec(),
        |state, (queue, groups), ids, starts| {
            for &id in ids {
                if let Some(row) = state.partition(id) {
                    visit(Backlogs { at: At { state, queue, id, row }, groups, starts });
                }
            }
        },
    )?;
    Ok(())
}

/// Visits the partitions of a scope, or only the one of them with this name.
pub(super) fn selected(
    views: &Views,
    target: &Target,
    (partition, scope): (Option<&str>, &Partitions),
    mut visit: impl FnMut(Backlogs<'_>),
) -> Result<(), CallError> {
    let visit = |backlogs: Backlogs<'_>| {
        if *scope == Partitions::All || scope.covers(backlogs.at.name()) {
            visit(backlogs);
        }
    };
    let Some(name) = only_name(partition, scope) else { return all(views, target, visit) };
    let state = views.state.read();
    let id = target.queue(&state).and_then(|queue| state.partition_named(queue, name));
    drop(state);
    some(views, target, id.as_slice(), visit)
}

/// The only partition that a query and its scope can select.
pub fn only_name<'a>(partition: Option<&'a str>, scope: &'a Partitions) -> Option<&'a str> {
    match scope {
        Partitions::One(name) => partition.or(Some(name)),
        _ => partition,
    }
}
