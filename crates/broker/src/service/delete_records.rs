//! Raises the log starts of partitions to the offsets that a client names.

use std::time::{Duration, Instant};

use queen_api::CallError;
use queen_cycle::Command;
use queen_planner::cleanup::Trim;
use queen_record::ids::{Offset, PartitionId, Tenant};
use queen_state::State;

use super::Broker;
use crate::cleanup::{CleanupError, Source};
use crate::shared::Shared;

/// Partitions of one entry.
const TRIMS_MAX: usize = 1024;

impl Broker {
    pub(super) async fn trim_partitions(
        &self,
        (tenant, queue): (Tenant, &str),
        ends: &[(String, Option<u64>)],
        deadline: Duration,
    ) -> Result<Vec<Option<u64>>, CallError> {
        let (started, mut starts) = (Instant::now(), Vec::with_capacity(ends.len()));
        for ends in ends.chunks(TRIMS_MAX) {
            let mut wanted = Vec::new();
            {
                let state = self.shared.state.read();
                for (name, end) in ends {
                    let id =
                        state.queue(tenant, queue).and_then(|it| state.partition_named(it, name));
                    let row = id.and_then(|id| state.partition(id));
                    let (start, next) =
                        row.map_or((0, 0), |it| (it.log_start().0, it.next_offset().0));
                    let end = Some(end.unwrap_or(next)).filter(|end| *end <= next);
                    starts.push(end.map(|end| end.max(start)));
                    wanted.extend(id.zip(end.map(Offset)));
                }
            }
            // A trim is dropped if retention, compaction or a push changes its partition first.
            loop {
                let wanted = wanted.clone();
                let trims = self.read(move |shared| prepare(shared, &wanted)).await?;
                let Some(trims) = trims else { break };
                let left = deadline.saturating_sub(started.elapsed());
                if left.is_zero() {
                    return Err(CallError::UnderWay);
                }
                self.shared.call(left, |reply| Command::Trim(trims, reply)).await?;
            }
        }
        Ok(starts)
    }
}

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

/// `None` once every partition starts at its offset or is deleted.
fn prepare(
    shared: &Shared,
    wanted: &[(PartitionId, Offset)],
) -> Result<Option<Vec<Trim>>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let source = Source::new(&shared.state, shared.reader.qlog());
    let mut trims: Option<Vec<Trim>> = None;
    for &(id, end) in wanted {
        match source.trim_to(id, end) {
            Ok(None) => {}
            Ok(Some(trim)) => trims.get_or_insert_default().push(trim),
            Err(CleanupError::Overtaken) if shared.state.read().partition(id).is_none() => {}
            Err(CleanupError::Overtaken) => trims = Some(trims.unwrap_or_default()),
            Err(CleanupError::Read(error)) => return Err(shared.damage.report(error)),
            Err(error) => return Err(shared.damage.report(error.to_string())),
        }
    }
    Ok(trims)
}
