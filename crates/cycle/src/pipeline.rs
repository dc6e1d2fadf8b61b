//! Planning while earlier entries are in flight.
//!
//! - C4: a plan sees the applied state plus every entry in flight. The overlays and the consumption engine hold the rows;
//!   [`Frontier`] holds the counters and the time.
//! - C5: a command that enumerates applied rows (deleting a queue or a group, a seek, a resubscription, resetting a query) is
//!   planned only when no entry is in flight. Commands behind it wait with it.
//! - C6: in a cluster, a write that changes nothing (a failed condition, a duplicate, a lost lease) is answered only after an
//!   entry planned with it has committed. A deposed leader therefore cannot answer it from stale state.

use queen_model::{DeliveryEffect, Effect, Entry, ExtensionEffect, LinkEffect};
use queen_planner::draft::{Draft, Stamp};
use queen_record::ids::{Micros, PartitionId};
use queen_state::State;

use super::{Command, Cycle};

/// The state's counters as the last planned entry leaves them; zero before the first.
#[derive(Default)]
pub(super) struct Frontier {
    next_partition: u64,
    next_key_version: u64,
    last_time_us: i64,
    pub(super) catalogue: u32,
    /// The last plan that removes rows of deleted queues and groups.
    sweep_plan: u64,
}

impl Cycle {
    /// The latest time of any entry or append, applied or in flight. The next plan's time must be above it.
    pub fn last_time(&self, state: &State) -> Micros {
        state.last_time().max(Micros(self.frontier.last_time_us))
    }

    /// Whether the next command waits for the entries in flight (C5). No plan should be made meanwhile.
    pub fn is_draining(&self) -> bool {
        self.proposed > self.applied && self.left_over.front().is_some_and(needs_applied_state)
    }

    /// The cluster version that this plan may use. The plan raises the stored version if that is lower.
    pub fn cluster_version(&self, state: &State) -> u32 {
        state.catalogue().max(self.frontier.catalogue).max(state.reads().min(self.others_read))
    }

    /// Turns C6 on or off.
    pub fn set_confirms_leadership(&mut self, confirms: bool) {
        self.confirms_leadership = confirms;
    }

    pub(super) fn new_draft<'a>(&self, state: &State, stamp: Stamp<'a>) -> Draft<'a> {
        let next_partition = state.next_partition().max(PartitionId(self.frontier.next_partition));
        Draft::new(
            stamp,
            next_partition,
            state.kv_version_next().max(self.frontier.next_key_version),
        )
    }

    /// Only the applied state shows whether garbage remains, so one sweep is in flight at a time.
    pub(super) fn may_sweep(&self, state: &State) -> bool {
        self.frontier.sweep_plan <= self.applied && state.has_garbage()
    }

    pub(super) fn note_proposed(&mut self, entry: &Entry) {
        self.proposed += 1;
        let frontier = &mut self.frontier;
        frontier.last_time_us = entry.now.0;
        for effect in &entry.effects {
            match effect {
                Effect::Append(append) => {
                    frontier.last_time_us = frontier.last_time_us.max(append.created.0);
                }
                Effect::PartitionCreate(create) => frontier.next_partition = create.id.0 + 1,
                Effect::KvPut(put) => frontier.next_key_version = put.version + 1,
                Effect::Link(LinkEffect::SkipKeyVersions { count }) => {
                    frontier.next_key_version = entry.kv_version_base.saturating_add(*count);
                }
                Effect::CatalogueSet { version } => frontier.catalogue = *version,
                Effect::DeleteChunk { .. } => frontier.sweep_plan = self.proposed,
                Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::Compaction(step))) => {
                    if let Some(last) = step.removed.last() {
                        self.engine.begin_removal(self.proposed, step.id, last.end);
                    }
                }
                Effect::Watermark(marks) => {
                    self.engine.raise_log_start(self.proposed, marks.id, marks.log_start);
                }
                _ => {}
            }
        }
    }
}

fn needs_applied_state(command: &Command) -> bool {
    match command {
        Command::DeleteQueue(_)
        | Command::DeleteGroup(_)
        | Command::Resubscribe(_)
        | Command::Seek(_) => true,
        Command::Register(command) => command.registration.reset,
        _ => false,
    }
}
