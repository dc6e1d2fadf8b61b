//! How far all groups have consumed a partition, which a deletion of records may not pass.

use queen_record::ids::Tenant;
use queen_state::State;

/// `None` if the partition does not exist.
pub(super) fn consumed_end(
    state: &State,
    (tenant, queue): (Tenant, &str),
    partition: &str,
) -> Option<u64> {
    let queue = state.queue(tenant, queue)?;
    let id = state.partition_named(queue, partition)?;
    let row = state.partition(id)?;
    let ends = queue.groups().filter_map(|group| {
        let done = state.done_by(queue, group, (id, row))?;
        // Without a cursor, a start time may be anywhere in the partition.
        let is_exact = state.unresolved_start(group, (id, row)).is_none();
        Some(u64::try_from(done).ok().filter(|_| is_exact).map_or(0, |last| last + 1))
    });
    Some(ends.min().unwrap_or(0).max(row.log_start().0))
}
