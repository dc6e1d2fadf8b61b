//! How much the acks of a transaction lower the backlogs, which its pushes may use.

use std::collections::BTreeMap;

use queen_record::ids::{Offset, PartitionId};
use queen_state::State;

use super::{Engine, EngineGroup, queue_of};
use crate::caps::Caps;

impl Engine {
    /// `moves` are the offsets to which cursors would move. Returns by how much the backlog of each
    /// partition would fall, which is that of its slowest group, and the messages that they pass.
    pub fn relief(
        &self,
        (state, caps): (&State, &Caps),
        moves: &BTreeMap<(PartitionId, EngineGroup), Offset>,
    ) -> (BTreeMap<PartitionId, u64>, u64) {
        let (mut freed, mut passed) = (BTreeMap::new(), 0);
        for (id, _) in moves.keys().copied() {
            let found = queue_of(state, id).zip(state.partition(id));
            let Some((queue, row)) = found.filter(|_| !freed.contains_key(&id)) else { continue };
            let (mut before, mut after) = (0, 0);
            for group in queue.groups() {
                let known = self.groups.find(queue.tenant, &queue.name, &group.name);
                let planned = known.and_then(|it| self.parts.get((id, it)));
                let done = planned.map(super::Part::committed);
                let Some(done) = done.or_else(|| caps.done_by((state, queue), group, (id, row)))
                else {
                    continue;
                };
                let moved = known.and_then(|it| moves.get(&(id, it)));
                let [old, new] = [done, moved.map_or(done, |next| next.0.cast_signed() - 1)]
                    .map(|done| state.group_backlog(&group.name, (id, row), done, None).pending);
                (before, after) = (before.max(old), after.max(new));
                passed += old.saturating_sub(new);
            }
            freed.insert(id, before.saturating_sub(after));
        }
        (freed, passed)
    }
}
