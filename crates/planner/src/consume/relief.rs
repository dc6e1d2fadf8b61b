//! How much the acks of a transaction lower the backlogs, which its pushes may use.

use std::collections::BTreeMap;
use std::ops::Range;

use queen_record::ids::{Offset, PartitionId};
use queen_state::{NO_END, State};

use super::{Engine, EngineGroup, queue_of};
use crate::caps::Caps;

/// The offsets that a transaction would pass, for each cursor. The ranges may overlap.
pub type Passes = BTreeMap<(PartitionId, EngineGroup), Vec<Range<Offset>>>;

/// The offsets of `open` that are in any of `passed`, ascending.
pub(super) fn overlap(open: Range<Offset>, passed: &[Range<Offset>]) -> Vec<Range<Offset>> {
    let (mut found, mut next) = (passed.to_vec(), open.start);
    found.sort_unstable_by_key(|range| range.start);
    found.retain_mut(|range| {
        *range = range.start.max(next)..range.end.min(open.end);
        next = next.max(range.end);
        range.start < range.end
    });
    found
}

impl Engine {
    /// Returns by how much the backlog of each partition would fall, which is that of its slowest
    /// group, and the number of passed messages.
    #[doc(hidden)]
    pub fn relief_by(
        &self,
        (state, caps): (&State, &Caps),
        passes: &Passes,
    ) -> (BTreeMap<PartitionId, u64>, u64) {
        let (mut freed, mut passed) = (BTreeMap::new(), 0);
        for (id, _) in passes.keys().copied() {
            let found = queue_of(state, id).zip(state.partition(id));
            let Some((queue, row)) = found.filter(|_| !freed.contains_key(&id)) else { continue };
            let (mut before, mut after) = (0, 0);
            for group in queue.groups() {
                let known = self.groups.find(queue.tenant, &queue.name, &group.name);
                let mut log = state.group_log(&group.name, (id, row));
                let mut open = Vec::new();
                if let Some(parts) = known.and_then(|it| self.parts.of((id, it))) {
                    log = log.until(NO_END);
                    open.extend(parts.iter().map(|part| part.wanted()..part.end));
                } else if let Some(done) = caps.done_by((state, queue), group, (id, row)) {
                    open.push(Offset(done.saturating_add(1).max(0).cast_unsigned())..NO_END);
                }
                let count = |it: Range<Offset>| {
                    log.count(it.start.max(row.log_start())..it.end.min(row.next_offset()))
                };
                let own = known.and_then(|it| passes.get(&(id, it))).map_or(&[][..], Vec::as_slice);
                let old: u64 = open.iter().cloned().map(count).sum();
                let less: u64 = open.into_iter().flat_map(|it| overlap(it, own)).map(count).sum();
                (before, after) = (before.max(old), after.max(old.saturating_sub(less)));
                passed += less;
            }
            freed.insert(id, before.saturating_sub(after));
        }
        (freed, passed)
    }
}
