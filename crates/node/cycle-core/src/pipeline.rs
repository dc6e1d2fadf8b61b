//! Planning while earlier entries are in flight.
//!
//! - C4: a plan sees the applied state plus every entry in flight. The overlays and the consumption
//!   engine hold the rows, and `Frontier` holds the counters and the time.
//! - C5: a command that enumerates applied rows (deleting a queue or a group, a seek, a
//!   resubscription, resetting a query) is planned only when no entry is in flight. Commands behind
//!   it wait with it.
//! - C6: in a cluster, a write that changes nothing (a failed condition, a duplicate, a lost lease)
//!   gets its response only after an entry planned with it has committed. A deposed leader therefore
//!   cannot respond from stale state.
//! - C7: no plan is made while one that erases partitions is in flight, so no command has to expect
//!   their removal. The same holds for one that records a doubted clock.
//! - C8: a leader that finds a cluster version below [`FLOOR_VERSION`] first raises it, in an entry
//!   of its own. It plans nothing else until that entry is applied.

use std::collections::VecDeque;

use queen_model::{Effect, Entry, FLOOR_VERSION, LinkEffect};
use queen_planner_ingest::draft::{Draft, Route, Stamp};
use queen_record::ids::{Micros, PartitionId};
use queen_state::State;

use crate::Ready;

/// The state's counters as the last planned entry leaves them; zero before the first.
#[derive(Default)]
struct Frontier {
    next_partition: u64,
    next_key_version: u64,
    last_time_us: i64,
    catalogue: u32,
    /// The last plan that removes rows of deleted queues and groups.
    sweep_plan: u64,
}

/// Whether this is the entry of C8.
pub fn is_rise_to_floor(entry: &Entry) -> bool {
    matches!(*entry.effects, [Effect::CatalogueSet { version: FLOOR_VERSION }])
}

/// The plans in flight, and the responses that wait for them. Plans and entries are numbered alike.
#[derive(Default)]
pub struct Plans {
    /// The last plan that became an entry.
    proposed: u64,
    applied: u64,
    frontier: Frontier,
    /// The newest cluster version that all other members read.
    others_read: u32,
    /// Whether a write that changes nothing still needs an entry (C6).
    confirms_leadership: bool,
    /// The last plan with such a write.
    confirming_plan: u64,
    /// The last plan that must be applied before the next one (C7).
    barrier: u64,
    after: VecDeque<(u64, Vec<Ready>)>,
}

impl Plans {
    pub(crate) fn new(state: &State, confirms_leadership: bool) -> Self {
        let applied = state.applied().0;
        Self { proposed: applied, applied, confirms_leadership, ..Self::default() }
    }

    /// The number of the plan that is being made.
    pub(crate) fn current(&self) -> u64 {
        self.proposed + 1
    }

    /// The last plan that became an entry.
    pub fn proposed(&self) -> u64 {
        self.proposed
    }

    /// The last entry that is applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The entries up to this one are applied, whoever has planned them.
    pub fn set_applied(&mut self, index: u64) {
        (self.applied, self.proposed) = (index, self.proposed.max(index));
    }

    /// The plan that is being made must be applied before the next one.
    pub fn bar_next(&mut self) {
        self.barrier = self.current();
    }

    /// Whether an entry must be applied before the next plan (C7).
    pub fn is_barred(&self) -> bool {
        self.barrier > self.applied
    }

    /// Whether a write that changes nothing still needs an entry (C6).
    pub fn confirms_leadership(&self) -> bool {
        self.confirms_leadership
    }

    /// Turns C6 on or off.
    pub fn set_confirms_leadership(&mut self, confirms: bool) {
        self.confirms_leadership = confirms;
    }

    /// Sets the newest cluster version that all other members read.
    pub fn set_others_read(&mut self, version: u32) {
        self.others_read = version;
    }

    /// The latest time of any entry or append, applied or in flight.
    pub fn last_time(&self, state: &State) -> Micros {
        state.last_time().max(Micros(self.frontier.last_time_us))
    }

    /// The cluster version that this plan may use.
    pub fn cluster_version(&self, state: &State) -> u32 {
        let supported = state.reads().min(self.others_read);
        self.planned_version(state).max(supported).max(FLOOR_VERSION)
    }

    /// The cluster version after the entries in flight.
    fn planned_version(&self, state: &State) -> u32 {
        state.catalogue().max(self.frontier.catalogue)
    }

    /// Whether the next plan must raise the cluster version to the floor (C8).
    pub fn is_below_floor(&self, state: &State) -> bool {
        self.planned_version(state) < FLOOR_VERSION
    }

    /// Returns whether the draft raises the version to the floor. It must get nothing more (C8).
    pub fn raise_to_floor(&mut self, state: &State, draft: &mut Draft<'_>) -> bool {
        let is_due = self.is_below_floor(state);
        if is_due {
            draft.add(Effect::CatalogueSet { version: FLOOR_VERSION }, Route::System, 16);
            self.bar_next();
        }
        is_due
    }

    /// Raises the stored cluster version once every member reads a newer one. A member with an
    /// older release can then no longer join.
    pub fn raise_version(&self, state: &State, draft: &mut Draft<'_>, route: Route) {
        let version = self.cluster_version(state);
        if version > self.planned_version(state) {
            draft.add(Effect::CatalogueSet { version }, route, 16);
        }
    }

    pub(crate) fn new_draft<'a>(&self, state: &State, mut stamp: Stamp<'a>) -> Draft<'a> {
        // The rise to the floor takes no time. The next plan measures the gap since the last entry,
        // to adopt a doubted clock and to skip the key versions that a restore has lost.
        let last_time = self.last_time(state);
        if self.is_below_floor(state) && last_time > Micros(0) {
            stamp.now = Micros(last_time.0 + 1);
        }
        let next_partition = state.next_partition().max(PartitionId(self.frontier.next_partition));
        Draft::new(
            stamp,
            next_partition,
            state.kv_version_next().max(self.frontier.next_key_version),
        )
    }

    /// Only the applied state shows whether garbage remains, so one sweep is in flight at a time.
    pub fn may_sweep(&self, state: &State) -> bool {
        self.frontier.sweep_plan <= self.applied && state.has_garbage()
    }

    /// Ends the current plan. Returns its entry, if it needs one.
    pub(crate) fn finish(&mut self, mut draft: Draft<'_>) -> Option<(Entry, Vec<Route>)> {
        if self.confirming_plan > self.proposed && draft.is_empty() {
            draft.add(Effect::Noop, Route::Anywhere, 16);
        }
        if draft.is_empty() {
            // What waits for this plan waits for the one before.
            if let Some((plan, _)) = self.after.back_mut() {
                *plan = (*plan).min(self.proposed);
            }
            return None;
        }
        let finished = draft.finish();
        self.note_proposed(&finished.0);
        Some(finished)
    }

    fn note_proposed(&mut self, entry: &Entry) {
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
                    // The entry may have written keys before it.
                    let next = frontier.next_key_version.max(entry.kv_version_base);
                    frontier.next_key_version = next.saturating_add(*count);
                }
                Effect::CatalogueSet { version } => frontier.catalogue = *version,
                Effect::DeleteChunk { .. } => frontier.sweep_plan = self.proposed,
                _ => {}
            }
        }
    }

    /// Queues a response behind everything planned so far, including this plan if it has effects.
    pub fn after_plan(&mut self, draft: &Draft<'_>, answer: Ready) {
        if self.confirms_leadership {
            self.after_this(answer);
        } else {
            self.after_planned(draft, answer);
        }
    }

    /// The same for a response that needs no proof of leadership (C6).
    pub fn after_planned(&mut self, draft: &Draft<'_>, answer: Ready) {
        let plan = self.proposed + u64::from(!draft.is_empty());
        self.after_number(plan, answer);
    }

    /// Queues a response behind this plan even if its draft is empty now, because rows may join
    /// it later.
    pub fn after_this(&mut self, answer: Ready) {
        if self.confirms_leadership {
            self.confirming_plan = self.proposed + 1;
        }
        self.after_number(self.proposed + 1, answer);
    }

    /// Queues a response behind a plan, and behind every response that was queued before.
    pub fn after_number(&mut self, plan: u64, answer: Ready) {
        match self.after.back_mut() {
            Some((last, answers)) if *last >= plan => answers.push(answer),
            _ => self.after.push_back((plan, vec![answer])),
        }
    }

    /// Whether responses wait for their entries.
    pub fn has_answers(&self) -> bool {
        !self.after.is_empty()
    }

    /// The next responses whose entries are applied.
    pub fn take_answers(&mut self) -> Option<Vec<Ready>> {
        self.after.pop_front_if(|(plan, _)| *plan <= self.applied).map(|(_, answers)| answers)
    }
}
