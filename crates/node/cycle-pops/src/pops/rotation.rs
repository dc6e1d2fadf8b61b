//! The order in which a pop by namespace or task tries its queues.
//!
//! Each group starts with the queue that has waited longest to come first in one of its responses. Other groups, other requests
//! and empty queues therefore have no effect on a queue's share.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_planner::consume::{Engine, EngineGroup};

/// Pairs of group and queue to remember. A forgotten pair comes first, as it would have by its age.
const PAIRS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Rotation {
    turn: u64,
    last_turns: HashMap<u64, u64, FixedState>,
}

impl Rotation {
    pub(super) fn order(&self, engine: &Engine, groups: &mut [EngineGroup]) {
        groups.sort_by_cached_key(|group| self.last_turns.get(&key(engine, *group)).copied());
    }

    pub(super) fn served_first(&mut self, engine: &Engine, group: EngineGroup) {
        self.turn += 1;
        self.last_turns.insert(key(engine, group), self.turn);
        if self.last_turns.len() > PAIRS_MAX {
            let oldest_kept = self.turn - PAIRS_MAX as u64 / 2;
            self.last_turns.retain(|_, turn| *turn >= oldest_kept);
        }
    }
}

/// A hash of the names: the engine reuses the number of a group that polls rarely.
fn key(engine: &Engine, group: EngineGroup) -> u64 {
    FixedState::default().hash_one(engine.names(group))
}
