//! What an export says about groups besides their subscriptions and `consumedBy`.
//!
//! Earlier releases refuse these fields, so each is written only where an import without it would
//! make a group miss or repeat messages.

use std::collections::BTreeMap;
use std::ops::Range;

use queen_api::{CallError, QUEUE_MODE, Selection};
use queen_qlog::StoredRecord;
use queen_record::ids::{Offset, PartitionId};
use queen_state::{Group, GroupFilter, Queue, State};
use queen_transfer::Group as ExportedGroup;

use super::{PER_HOLD, Source, queue_of};
use crate::Views;

/// Whether a group reads only the partitions in which it has a cursor.
fn is_pinned(group: &Group) -> bool {
    group.subscription.is_none() && &*group.name != QUEUE_MODE
}

/// The groups without a subscription that read a partition.
pub(super) fn pinned_in<'s>(
    state: &'s State,
    queue: &'s Queue,
    id: PartitionId,
) -> impl Iterator<Item = &'s str> {
    state.groups_with_cursor(queue, id).filter(|it| is_pinned(it)).map(|group| &*group.name)
}

/// The frontier of each group that has spans in a partition.
pub(super) fn frontiers(state: &State, queue: &Queue, id: PartitionId) -> BTreeMap<String, u64> {
    let of = |group: &Group| {
        let spans = state.progress().spans(id, group.number)?;
        Some((group.name.to_string(), spans.frontier().0))
    };
    state.groups_with_cursor(queue, id).filter_map(of).collect()
}

/// Those of them that had claimed a message when the partition's turn came, and have settled it.
pub(super) fn settled_by(state: &State, source: &Source, offset: Offset) -> Vec<String> {
    let has_settled = |name: &str| {
        let cursor = state.cursor(source.id, queue_of(state, source.id)?.group(name)?.number)?;
        let log = state.group_log(name, (source.id, state.partition(source.id)?));
        Some(offset < cursor.wanted() || log.is_between_spans(offset))
    };
    let claimed = source.at.frontiers.iter().filter(|(_, frontier)| offset.0 < **frontier);
    claimed.map(|(name, _)| name).filter(|name| has_settled(name) == Some(true)).cloned().collect()
}

/// The groups without a subscription that read partitions below `end` with no message to export.
pub(super) fn pinned_in_empty_partitions(
    views: &Views,
    selection: &Selection,
    end: PartitionId,
) -> impl Iterator<Item = ExportedGroup> + use<> {
    let mut groups = BTreeMap::<String, Vec<String>>::new();
    let mut next = Some(PartitionId(0));
    while let Some(from) = next.filter(|from| *from < end) {
        let state = views.state.read();
        let has_pinned =
            |queue: &&Queue| queue.groups().any(|it| is_pinned(it) && it.is_consumer());
        let queue = state.queue(selection.tenant, &selection.queue);
        let Some(queue) = queue.filter(has_pinned) else { break };
        let ids;
        (ids, next) = state.partitions_in((queue, &selection.partitions), from, PER_HOLD);
        for (id, row) in ids.into_iter().filter_map(|id| Some((id, state.partition(id)?))) {
            if state.removals().skip_gap(id, row.log_start()) < state.stable_end(id, row) {
                continue;
            }
            for group in pinned_in(&state, queue, id) {
                let partition = state.partition_name(row).to_owned();
                groups.entry(group.to_owned()).or_default().push(partition);
            }
        }
    }
    groups.into_iter().map(|(name, partitions)| ExportedGroup {
        name,
        partitions: Some(partitions),
        ..ExportedGroup::default()
    })
}

/// The pending messages of a record that a group receives although an import would evaluate them
/// as no match: those that matched an earlier filter, and the replays of its own dead letters.
pub(super) struct FilterExceptions(BTreeMap<Offset, Vec<String>>);

impl FilterExceptions {
    pub(super) fn of(
        views: &Views,
        source: &Source,
        record: &StoredRecord,
    ) -> Result<Self, CallError> {
        let id = source.id;
        let end = record.base.0 + u64::from(record.count);
        let mut exceptions = Self(BTreeMap::new());
        let (queue, filtered) = {
            let state = views.state.read();
            let Some(queue) = queue_of(&state, id) else { return Ok(exceptions) };
            let conflates = state.partition(id).is_some_and(|row| row.traits().conflates);
            let with_pending = queue.groups().filter_map(|group| {
                let filter = GroupFilter::clone(group.filter()?);
                let done = source.at.done.get(&*group.name)?;
                let pending = (done + 1).cast_unsigned().max(record.base.0)..end;
                (!pending.is_empty())
                    .then(|| (group.name.clone(), conflates || group.conflates(), filter, pending))
            });
            (queue.name.clone(), with_pending.collect::<Vec<_>>())
        };
        let evaluate = |filter: &GroupFilter| {
            let origin = (id, &*queue, &*source.name);
            views.reader.matches_in_append(filter, origin, record, &mut { u64::MAX }).ok_or_else(
                || {
                    let (offset, partition) = (record.base, &source.name);
                    CallError::Internal(format!(
                        "cannot evaluate a filter at offset {offset} of partition {partition:?}"
                    ))
                },
            )
        };
        for (group, conflates, filter, pending) in filtered {
            let now = evaluate(&GroupFilter::new(filter.current().clone(), filter.created()))?;
            let then = if filter.has_changed() { evaluate(&filter)? } else { now.clone() };
            let state = views.state.read();
            let Some(selection) = state.selection(id, &group) else { continue };
            for offset in pending.map(Offset) {
                let is_skipped = conflates && state.progress().is_superseded_copy(id, offset);
                let matches = |runs: &[Range<Offset>]| !is_skipped && contains(runs, offset);
                let is_addressed = || {
                    state
                        .progress()
                        .addressed_from(id, offset)
                        .next()
                        .is_some_and(|(at, _)| at == offset)
                };
                if !matches(&now)
                    && selection.result(offset).unwrap_or_else(|| matches(&then))
                    && !is_addressed()
                {
                    exceptions.0.entry(offset).or_default().push(group.to_string());
                }
            }
        }
        Ok(exceptions)
    }

    pub(super) fn groups_at(&self, offset: Offset) -> Vec<String> {
        self.0.get(&offset).cloned().unwrap_or_default()
    }
}

/// `runs` ascend.
fn contains(runs: &[Range<Offset>], offset: Offset) -> bool {
    let at = runs.partition_point(|run| run.end <= offset);
    runs.get(at).is_some_and(|run| run.contains(&offset))
}
