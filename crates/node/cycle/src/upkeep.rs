//! Work that no client waits for: retention, compaction, and the removal of expired keys and idle groups.

mod cleanup;
mod retention;

use std::collections::VecDeque;

use queen_cycle_core::Round;
use queen_cycle_pops::Pops;
use queen_planner::retention::Proposal;
use queen_planner_ingest::kv;
use queen_record::ids::Micros;
use queen_state::State;

pub(super) use cleanup::Cleanup;
pub use retention::RetentionDone;

/// Until the next removal of expired keys when there were more than one step takes.
const BEHIND_PAUSE_US: i64 = 5_000;

#[derive(Default)]
pub(super) struct Upkeep {
    /// What retention may remove, to be judged.
    proposed_retention: VecDeque<Proposal>,
    cleanups: Vec<Cleanup>,
    /// When the first applied key expires.
    first_expiry: Option<Micros>,
    /// No keys are removed before.
    sweeps_keys: Micros,
    /// No groups are forgotten before.
    collects: Micros,
}

impl Upkeep {
    pub(super) fn new(state: &State) -> Self {
        Self { first_expiry: state.kv_first_expiry(), ..Self::default() }
    }

    pub(super) fn applied(&mut self, state: &State) {
        self.first_expiry = state.kv_first_expiry();
    }

    pub(super) fn has_work(&self) -> bool {
        !self.proposed_retention.is_empty() || !self.cleanups.is_empty()
    }

    pub(super) fn add_cleanup(&mut self, cleanup: Cleanup) {
        self.cleanups.push(cleanup);
    }

    /// Forgets groups that nobody used for a while.
    pub(super) fn collect_groups(&mut self, round: &mut Round<'_>, pops: &Pops) {
        if round.now < self.collects {
            return;
        }
        if self.collects > Micros(0) && round.limits.idle_unload_s > 0 {
            round.engine.collect(|group| pops.uses(group));
        }
        self.collects = round.now.plus_seconds(round.limits.idle_unload_s.max(1));
    }

    /// Removes keys that have expired, now and then.
    pub(super) fn sweep_keys(&mut self, round: &mut Round<'_>) {
        let now = round.now;
        if self.sweep_due().is_none_or(|due| due > now) {
            return;
        }
        let (plan, most) = (round.plan, round.limits.key_sweep_rows);
        let removed = kv::sweep(round.state, round.kv, &mut round.draft, plan, most);
        // Whatever expires faster than that is removed as fast: what counts as absent must not fill the memory.
        let pause_us = if removed < most { round.limits.key_sweep_us } else { BEHIND_PAUSE_US };
        self.sweeps_keys = Micros(now.0 + pause_us.min(round.limits.key_sweep_us));
    }

    /// When keys are to be removed next.
    pub(super) fn sweep_due(&self) -> Option<Micros> {
        self.first_expiry.map(|at| at.max(self.sweeps_keys))
    }
}
