//! What a node's state says of partitions and logs, asked for a few at a time so that nobody waits for the lock long.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::RwLock;
use queen_model::Feature;
use queen_planner::retention::{Cutoffs, RetentionTerms};
use queen_record::hash::queue_id;
use queen_record::ids::{LogId, Micros, Offset, PartitionId};
use queen_record::layout::Layout;
use queen_state::{QueueNumber, State};

use crate::liveness::{Lifetime, Partitions};
use crate::policy::Fate;

/// Partitions looked up, or queues walked, under one hold of the lock.
const PER_HOLD: usize = 256;

/// The state of a node and the layout of its logs.
pub struct StateView {
    state: Arc<RwLock<State>>,
    layout: Layout,
}

impl StateView {
    /// A view on this state.
    pub fn new(state: Arc<RwLock<State>>, layout: Layout) -> Self {
        Self { state, layout }
    }

    fn fate(&self, state: &State, id: PartitionId) -> Fate {
        let Some(row) = state.partition(id) else { return Fate::Gone };
        let Some(queue) = state.queue_by_number(row.queue) else { return Fate::Gone };
        Fate::Lives { log: self.layout.log_of(queue.route, Some(id)), from: row.hashes_start() }
    }
}

fn lifetime(state: &State, id: PartitionId) -> Option<Lifetime> {
    let row = state.partition(id)?;
    let queue = state.queue_by_number(row.queue)?;
    let terms = RetentionTerms { hash_window_min_s: 0, cleanup_s: None };
    // At time 0, a cutoff is the negative of its age.
    let cutoffs = Cutoffs::of(&queue.options, Micros(0), &terms);
    Some(Lifetime {
        payloads_start: row.txns_start(),
        any_us: cutoffs.any.map(|at| -at.0),
        completed_us: cutoffs.completed.map(|at| -at.0),
        hashes_us: -cutoffs.rows.0,
    })
}

impl Partitions for StateView {
    fn fates(&self, ids: &[PartitionId]) -> Vec<Fate> {
        let mut found = Vec::with_capacity(ids.len());
        for ids in ids.chunks(PER_HOLD) {
            let state = self.state.read();
            found.extend(ids.iter().map(|id| self.fate(&state, *id)));
        }
        found
    }

    fn released(&self, ids: &[PartitionId]) -> Vec<(PartitionId, Offset)> {
        let mut found = Vec::new();
        for ids in ids.chunks(PER_HOLD) {
            let state = self.state.read();
            let marks = ids.iter().map(|id| (*id, state.removals().compaction(*id).released));
            found.extend(marks.filter(|(_, released)| released.0 > 0));
        }
        found
    }

    fn lifetimes(&self, ids: &[PartitionId]) -> Vec<Lifetime> {
        let mut found = Vec::with_capacity(ids.len());
        for ids in ids.chunks(PER_HOLD) {
            let state = self.state.read();
            found.extend(ids.iter().map(|id| lifetime(&state, *id).unwrap_or_default()));
        }
        found
    }

    fn may_keep_kinds(&self) -> bool {
        self.state.read().features().has(Feature::Jobs)
    }

    fn may_reshape(&self) -> bool {
        self.state.read().features().has(Feature::StrippedRecords)
    }

    fn gaps(&self, id: PartitionId, offsets: Range<Offset>, max: usize) -> Vec<Range<Offset>> {
        self.state.read().dead_gaps_in(id, offsets).take(max).collect()
    }

    fn in_use(&self, logs: &BTreeSet<LogId>) -> BTreeSet<LogId> {
        let mut used = BTreeSet::new();
        let highest = self.state.read().catalog().all_queues().map(|queue| queue.number.0).max();
        let last = highest.map_or(0, NonZeroU32::get);
        let mut next = 1;
        while next <= last {
            let state = self.state.read();
            for number in (next..=last).take(PER_HOLD).filter_map(NonZeroU32::new) {
                next = number.get() + 1;
                let number = QueueNumber(number);
                let Some(queue) = state.queue_by_number(number) else { continue };
                let same = |live: &queen_state::Queue| live.number == number;
                if state.queue(queue.tenant, &queue.name).is_some_and(same) {
                    let id = queue_id(queue.tenant, &queue.name);
                    used.extend(self.layout.logs_of(id).filter(|log| logs.contains(log)));
                }
            }
        }
        used
    }
}
