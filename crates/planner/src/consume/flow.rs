//! Counts the deliveries of each queue and their results, for the metrics.

use std::collections::BTreeMap;

use queen_ops::consume::Flow;
use queen_record::ids::{Offset, PartitionId};
use queen_state::{QueueNumber, State};

use super::view::View;
use super::{Engine, EngineGroup, Start, head};

impl Engine {
    /// The counts since the last call.
    pub fn take_flows(&mut self) -> BTreeMap<QueueNumber, Flow> {
        std::mem::take(&mut self.flows)
    }

    /// Counts the messages that a consumer completes by committing the position `next`. Call it
    /// right before the cursor moves.
    pub fn count_commit(&mut self, state: &State, key: (PartitionId, EngineGroup), next: Offset) {
        let key = head(key);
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
