//! Explains why the backlog of a partition is not being consumed.

use queen_api::{CallError, LagReason, LaggingCursor, Limited, PartitionLag, PartitionLagQuery};
use queen_model::Partitions;
use queen_record::ids::Tenant;

use crate::focus::Focus;
use crate::parts::CursorParts;
use crate::reasons::{Head, Reasons};
use crate::walk::{At, Target};
use crate::{Views, backlog, lagging};

/// The partitions with a backlog, with those that need a person first.
pub fn partition_lag(
    views: &Views,
    query: &PartitionLagQuery,
    scope: &Partitions,
) -> Result<Limited<Vec<PartitionLag>>, CallError> {
    let Limited { value: rows, truncated } = lagging::select(views, query, Some(scope))?;
    let mut reasons = Reasons::new(views.clock.now());
    let value = rows
        .into_iter()
        .filter_map(|row| explain(views, &mut reasons, query.tenant, row).transpose())
        .collect::<Result<_, _>>()?;
    Ok(Limited { value, truncated })
}

/// `None` if the partition or the group was deleted since it was selected.
pub(crate) fn explain(
    views: &Views,
    reasons: &mut Reasons,
    tenant: Tenant,
    row: LaggingCursor,
) -> Result<Option<PartitionLag>, CallError> {
    let Some(target) = Target::find(views, tenant, &row.queue) else { return Ok(None) };
    let (target, now, mut found) =
        (target.focused(Focus::One(row.group.clone())), views.clock.now(), None);
    backlog::selected(views, &target, (Some(&row.partition), &Partitions::All), |backlogs| {
        let At { queue, row: partition, .. } = backlogs.at;
        let Some(group) = queue.group(&row.group) else {
            return;
        };
        let Some(left) = backlogs.of_group(group, now) else {
            return;
        };
        let part = CursorParts::of(backlogs.at, group, left.first, now).shown();
        let from = part.progress.wanted.max(partition.log_start());
        let last_poll = views.polls.last(queue, &row.group, Some(&row.partition));
        let head = Head { appended: Some(row.oldest), ..Head::new(group, left.first) };
        let reason = match reasons.of(views, backlogs.at, head).reason {
            LagReason::Ready if !last_poll.is_polling => LagReason::NoConsumer,
            reason => reason,
        };
        found = Some((reason, part.cursor.map_or(0, |it| it.deliveries_from(from)), last_poll));
    })?;
    Ok(found.map(|(reason, deliveries, last_poll)| PartitionLag {
        group: row.group,
        queue: row.queue,
        partition: row.partition,
        lag: row.lag,
        lag_seconds: row.lag_seconds,
        reason,
        redeliveries: deliveries.saturating_sub(1),
        last_poll,
    }))
}
