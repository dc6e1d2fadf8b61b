//! Counts the deliveries of each queue and their results, for the metrics.

use std::collections::BTreeMap;

use queen_record::ids::{Offset, PartitionId};
use queen_state::{QueueNumber, State};

use super::view::View;
use super::{Engine, EngineGroup, Start};

/// Numbers of messages. Each group counts separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Flow {
    /// Delivered, including redeliveries.
    pub delivered: u64,
    /// Completed by an ack or a committed position, or at their delivery.
    pub completed: u64,
    /// Acknowledged with `failed` or `dlq`.
    pub failed: u64,
    /// Made a dead letter.
    pub dead_lettered: u64,
}

impl Flow {
    /// Adds other counts.
    pub fn add(&mut self, other: Self) {
        self.delivered += other.delivered;
        self.completed += other.completed;
        self.failed += other.failed;
        self.dead_lettered += other.dead_lettered;
    }
}

impl Engine {
    /// The counts since the last call.
    pub fn take_flows(&mut self) -> BTreeMap<QueueNumber, Flow> {
        std::mem::take(&mut self.flows)
    }

    /// Counts the messages that a consumer completes by committing the position `next`. Call it
    /// right before [`Engine::move_cursor`].
    pub fn count_commit(&mut self, state: &State, key: (PartitionId, EngineGroup), next: Offset) {
        let Some(view) = self.view(state, key) else {
            return;
        };
        let Some(part) = self.load_part(state, key, Start::All) else {
            return;
        };
        let log = view.log(part);
        let completed = log.count(log.first(part.wanted())..next.min(view.row.next_offset()));
        self.flow_of(&view).completed += completed;
    }

    pub(super) fn flow_of(&mut self, view: &View<'_>) -> &mut Flow {
        self.flows.entry(view.row.queue).or_default()
    }
}
