//! Records that partitions are read by offset, which keeps them from being removed as idle.

use std::time::Duration;

use queen_api::{CallError, Place};
use queen_cycle::Command;
use queen_model::Link;
use queen_record::ids::PartitionId;

use crate::{Node, Service};

/// The fetch waits for the record, once for each partition.
const DEADLINE: Duration = Duration::from_secs(2);

impl<N: Node> Service<N> {
    /// A failure does not fail the fetch: the reader's next one tries again.
    pub async fn mark_read_by_offset(&self, ids: Vec<PartitionId>) {
        let is_standby = self.data.state.read().link().is_some_and(Link::refuses_writes);
        let marked = if is_standby {
            Ok(())
        } else if self.node.leader() == Place::Here {
            self.plan_read_by_offset(ids).await
        } else {
            self.relay_read_by_offset(&ids, DEADLINE).await
        };
        if let Err(error) = marked
            && !error.is_standby()
        {
            tracing::warn!("cannot record yet that a partition is read by offset: {error}");
        }
    }

    pub(crate) async fn plan_read_by_offset(&self, ids: Vec<PartitionId>) -> Result<(), CallError> {
        self.call(DEADLINE, |reply| Command::MarkReadByOffset(ids, reply)).await
    }
}
