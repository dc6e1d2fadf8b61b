//! Tells whether workers may lease jobs ahead, and whether their acks may wait.

use queen_planner_ingest::overlay::Overlay;
use queen_record::ids::{Micros, PartitionId};
use queen_state::State;

use super::Engine;
use crate::consume::EngineGroup;

/// A crash costs a spare job one delivery, which a lower `maxDeliveries` cannot afford.
const DELIVERIES_MIN: u32 = 5;

impl Engine {
    /// Whether the workers of a group that has just claimed may lease jobs before they have a slot.
    pub fn allows_spare_leases(&self, state: &State, group: EngineGroup) -> bool {
        let queue = self.groups.get(group).queue_in(state);
        queue.is_some_and(|it| !(1..DELIVERIES_MIN).contains(&it.options.max_deliveries))
            && !self.throttles.is_strict(group)
    }

    /// Whether a partition is leased beyond `until`, and no later message waits for that lease.
    pub fn holds_up_nothing(
        &self,
        state: &State,
        overlay: &Overlay,
        key: (PartitionId, EngineGroup),
        until: Micros,
    ) -> bool {
        let Some((parts, row)) = self.cursors.of(key).zip(state.partition(key.0)) else {
            return false;
        };
        let mut leases = parts.taken().filter_map(|part| part.lease);
        if parts.has_spans() {
            let are_all_later =
                self.cursors.first_expiry().is_none_or(|(over, _)| over.0 - 1 > until.0);
            return are_all_later || leases.all(|lease| lease.expires > until);
        }
        !overlay.is_appended(key.0)
            && leases.any(|it| it.expires > until && it.batch_end.0 + 1 >= row.next_offset().0)
    }

    /// Whether [`Engine::flush`] would add to the entry.
    pub fn has_rows_to_write(&self) -> bool {
        self.cursors.dirty_count() > 0
    }
}
