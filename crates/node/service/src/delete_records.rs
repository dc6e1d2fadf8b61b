//! Raises the log starts of partitions to the offsets that a client names.

use std::time::Duration;

use queen_api::CallError;
use queen_cycle::Command;
use queen_planner::cleanup::Trim;
use queen_record::ids::{Offset, PartitionId, Tenant};
use tokio::time::Instant;

use crate::Data;
use crate::{Node, Service};
use queen_reclaim::cleanup::CleanupError;

/// Partitions of one entry.
const TRIMS_MAX: usize = 1024;

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Raises the log starts of partitions, and returns them.
    pub async fn delete_records(
        &self,
        (tenant, queue): (Tenant, &str),
        ends: &[(String, Option<u64>)],
        deadline: Duration,
    ) -> Result<Vec<Option<u64>>, CallError> {
        let (started, mut starts) = (Instant::now(), Vec::with_capacity(ends.len()));
        for ends in ends.chunks(TRIMS_MAX) {
            let mut wanted = Vec::new();
            {
                let state = self.data.state.read();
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
                let trims = self.read(move |data| prepare(data, &wanted)).await?;
                let Some(trims) = trims else { break };
                let left = deadline.saturating_sub(started.elapsed());
                if left.is_zero() {
                    return Err(CallError::UnderWay);
                }
                self.call(left, |reply| Command::Trim(trims, reply)).await?;
            }
        }
        Ok(starts)
    }
}

/// `None` once every partition starts at its offset or is deleted.
fn prepare(data: &Data, wanted: &[(PartitionId, Offset)]) -> Result<Option<Vec<Trim>>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let source = data.cleanup_source();
    let mut trims: Option<Vec<Trim>> = None;
    for &(id, end) in wanted {
        match source.trim_to(id, end) {
            Ok(None) => {}
            Ok(Some(trim)) => trims.get_or_insert_default().push(trim),
            Err(CleanupError::Overtaken) if data.state.read().partition(id).is_none() => {}
            Err(CleanupError::Overtaken) => trims = Some(trims.unwrap_or_default()),
            Err(CleanupError::Read(error)) => return Err(data.damaged(error)),
            Err(error) => return Err(data.damaged(error.to_string())),
        }
    }
    Ok(trims)
}
