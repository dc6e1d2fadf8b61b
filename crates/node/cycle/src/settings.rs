//! The node's settings that the planners follow. Each takes effect with the next plan.

use queen_cycle_core::Round;
use queen_model::Preset;

use crate::Cycle;

/// The settings. They outlast a change of role, which the engine and the overlay do not.
#[derive(Clone, Copy, Default)]
pub(super) struct Settings {
    retry_delay_ms: u32,
    preset: Preset,
    retention_s: i32,
    timeline: bool,
    raft_groups: usize,
    is_memory_short: bool,
    fill_step: Option<usize>,
}

impl Settings {
    pub(super) fn apply(&self, round: &mut Round<'_>) {
        round.engine.set_memory_short(self.is_memory_short);
        round.engine.set_fill_step(self.fill_step);
        round.engine.set_raft_groups(self.raft_groups);
        round.engine.set_default_retry_delay_ms(self.retry_delay_ms);
        round.overlay.set_default_timeline(self.timeline);
        round.overlay.set_default_retention(self.retention_s);
        round.overlay.set_default_preset(self.preset);
    }
}

impl Cycle {
    /// Sets the retry delay of queues that have none of their own.
    pub fn set_default_retry_delay(&mut self, delay_ms: u32) {
        self.planners.settings.retry_delay_ms = delay_ms;
    }

    /// Sets the number of Raft groups that share this node's memory.
    pub fn set_raft_groups(&mut self, count: usize) {
        self.planners.settings.raft_groups = count;
    }

    /// While memory is short, schedulers take no more keys than they need to serve their groups.
    pub fn set_memory_short(&mut self, is_short: bool) {
        self.planners.settings.is_memory_short = is_short;
    }

    /// For tests: lets so few partitions of limited groups join their keys in one plan.
    pub fn set_fill_step(&mut self, partitions: Option<usize>) {
        self.planners.settings.fill_step = partitions;
    }

    /// Sets the preset of queues that are created from now on.
    pub fn set_default_preset(&mut self, preset: Preset) {
        self.planners.settings.preset = preset;
    }

    /// Sets `timeline` for new queues.
    pub fn set_default_timeline(&mut self, is_on: bool) {
        self.planners.settings.timeline = is_on;
    }

    /// Sets `consumedRetentionSeconds` for new queues.
    pub fn set_default_retention(&mut self, seconds: i32) {
        self.planners.settings.retention_s = seconds;
    }
}
