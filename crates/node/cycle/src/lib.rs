//! The cycle: plans the waiting commands into one entry, and responds once that entry is applied.
//!
//! It has no thread, no clock, and no disk except the reader that it is given. The caller passes the
//! commands to [`Cycle::plan`], proposes the entry, applies it when it has committed, and calls
//! [`Cycle::applied`]. `phases.rs` has the order of the work in one plan.
//!
//! - C1: a response is sent only after every entry that it depends on, or has seen, is applied.
//! - C2: a claim is granted only after its messages were read and verified, or with the entry that
//!   stores them.
//! - C3: a granted claim whose caller has left is revoked in the next plan.
//!
//! A plan may be made while earlier entries are in flight. `pipeline.rs` in `queen-cycle-core` has
//! the rules for that (C4 to C8).
#![forbid(unsafe_code)]

mod admin;
mod budgets;
mod clock;
mod command;
mod control;
mod dispatch;
mod encryption;
mod ephemeral;
mod events;
mod job_queues;
mod key_conflict;
mod phases;
mod planners;
mod restore;
mod riders;
mod settings;
mod starts;
mod throttle;
mod upkeep;

use std::sync::Arc;

use queen_cycle_core::{Context, Hashes, Ready};
use queen_lookup::{FilterRead, Lookup, Reader};
use queen_model::Entry;
use queen_planner::consume::{DiskRoom, EngineStats};
use queen_planner_ingest::draft::{Route, Stamp};
use queen_planner_ingest::filter::DuplicateFilter;
use queen_qlog::Damage;
use queen_record::ids::{EntryIndex, Micros};
use queen_state::State;

pub use admin::{
    DeleteGroupCommand, DeleteLettersCommand, DeleteQueueCommand, ResubscribeCommand, SeekCommand,
};
pub use budgets::Budgets;
pub use command::Command;
pub use control::RetryCommand;
pub use ephemeral::DeclareCommand;
pub use events::{EventBuffer, EventPush};
pub use job_queues::{awaits_jobs_preset, separator_of_deleted};
use phases::Prepared;
use planners::Planners;
pub use throttle::EncodedPatched;
pub use upkeep::RetentionDone;
// This crate is the cycle's only entry point, so it has the types of its commands and responses.
pub use queen_cycle_core::{
    ClaimData, CycleLimits, PopGranted, Reply, codec, hash_window_s, note_leaders,
};
pub use queen_cycle_jobs::batches::{BatchCommand, ImportedBatches, ImportedPart};
pub use queen_cycle_pops::FilterStats;
pub use queen_cycle_transactions::{
    AckDoneItem, FlagsCommand, Identity, ImportStep, KafkaCommit, KvCommand, Links, Missing,
    PartAnswer, PreparedTransaction, Purpose, Pushed, RegisterCommand, ReplayedLetter, StreamCycle,
    TimerChanges, TransactionOutcome, Writes, take_spare_parts, wants_digest,
};
pub use queen_tallies::{Tallies, TimersFired};

/// What a plan wants done.
#[derive(Default)]
pub struct Planned {
    /// The entry to propose, with the route of each effect; its index must be the one that [`Cycle`] expects.
    pub entry: Option<(Entry, Vec<Route>)>,
    /// Questions to the logs; each answer comes back as [`Command::Answer`].
    pub lookups: Vec<Lookup>,
    /// What retention did.
    pub retention: RetentionDone,
}

/// The cycle of one Raft group.
pub struct Cycle {
    cx: Context,
    planners: Planners,
}

impl Cycle {
    /// The cycle of a node that starts on this state. Fill the filter from the logs first.
    pub fn new(state: &State, filter: DuplicateFilter, limits: CycleLimits) -> Self {
        let hashes = Hashes::new(filter, limits.hash_window_min_s);
        Self { cx: Context::new(state, hashes, limits), planners: Planners::new(state) }
    }

    /// Counts what is done for each queue where others see it.
    #[must_use]
    pub fn with_tallies(mut self, tallies: Arc<Tallies>) -> Self {
        self.cx.tallies = tallies;
        self
    }

    /// This node's own clock moves on, whether it plans or not.
    pub fn clock(&mut self, now: Micros) {
        self.planners.writer.expire_outcomes(self.planners.timeline.monotonic().unwrap_or(now));
    }

    /// Sets the memory budgets of the following plans.
    pub fn set_budgets(&mut self, budgets: Budgets) {
        self.planners.pops.set_response_bytes_max(budgets.pop);
        self.planners.writer.set_outcome_bytes_max(budgets.outcomes);
    }

    /// Sets the disk space for dead letters and commits. Timers wait while the disk is full.
    pub fn set_disk_room(&mut self, room: DiskRoom) {
        self.cx.engine.disk_mut().set_room(room);
    }

    /// All other members read this catalogue of effects.
    pub fn others_read(&mut self, catalogue: u32) {
        self.cx.plans.set_others_read(catalogue);
    }

    /// Turns C6 on or off.
    pub fn set_confirms_leadership(&mut self, confirms: bool) {
        self.cx.plans.set_confirms_leadership(confirms);
    }

    /// The cluster version that this plan may use. The plan raises the stored version if that is lower.
    pub fn cluster_version(&self, state: &State) -> u32 {
        self.cx.plans.cluster_version(state)
    }

    /// The latest time of any entry or append, applied or in flight. The next plan's time must be above it.
    pub fn last_time(&self, state: &State) -> Micros {
        self.cx.plans.last_time(state)
    }

    /// Whether the next command waits for the entries in flight (C5, C7). Make no plan meanwhile.
    pub fn is_draining(&self) -> bool {
        self.planners.is_draining(&self.cx.plans)
    }

    /// Plans the commands that have arrived. Call it again while [`Cycle::has_work`] is true.
    pub fn plan(
        &mut self,
        state: &State,
        reader: &Reader,
        stamp: Stamp<'_>,
        inputs: impl Iterator<Item = Command>,
    ) -> Planned {
        self.planners.commands.extend(inputs);
        if self.cx.plans.is_barred() {
            return Planned::default();
        }

        let mut round =
            self.cx.begin_round(state, reader, stamp, self.planners.timeline.calendar());
        if self.planners.prepare(&mut round) == Prepared::OwnEntry {
            return Planned { entry: round.finish(), ..Planned::default() };
        }
        let retention = self.planners.run_phases(&mut round);
        let mut entry = round.finish();
        if let Some((entry, _)) = &mut entry {
            entry.prefer_runs();
            self.cx.proposed(entry);
        }
        Planned { entry, lookups: self.cx.lookups.take(), retention }
    }

    /// The entry of a plan is applied to `state`.
    pub fn applied(&mut self, state: &State, index: EntryIndex, entry: &Entry) {
        assert!(
            index.0 == self.cx.plans.applied() + 1,
            "entry {index} is applied after {}",
            self.cx.plans.applied()
        );
        self.cx.applied(state, index.0, entry);
        self.planners.applied(state, index.0, entry);
    }

    /// An entry of another node is applied: its hashes and its outcomes are of use here.
    pub fn followed(&mut self, state: &State, index: EntryIndex, entry: &Entry) {
        self.passed(index);
        self.planners.followed(index, entry);
        self.cx.hashes.expire(state, entry.now);
        self.cx.hashes.followed(state, index, entry);
    }

    /// An entry that changes no state has this place: no plan has its number.
    pub fn passed(&mut self, index: EntryIndex) {
        self.cx.plans.set_applied(index.0);
    }

    /// Starts again on this state after a change of role, with the same duplicate filter. The
    /// commands that wait for a response get none.
    pub fn begin(&mut self, state: &State) {
        self.cx.tallies.forget_recent();
        let planners = self.planners.after_role_change(state, self.cx.plans.applied());
        *self = Self { cx: self.cx.after_role_change(state), planners };
    }

    /// Hands out every answer whose entries are applied; returns how many.
    pub fn release(&mut self) -> usize {
        let pops = &mut self.planners.pops;
        let mut released = 0;
        while let Some(answers) = self.cx.plans.take_answers() {
            released += answers.len();
            for answer in answers {
                match answer {
                    Ready::Done(answer) => answer(),
                    Ready::Claim(claimed, reply) => pops.hand_out_quiet(claimed, reply),
                    Ready::Pop(token, granted, reply) => pops.hand_out(token, *granted, reply),
                }
            }
        }
        released
    }

    /// Whether another plan should follow at once.
    pub fn has_work(&self, state: &State) -> bool {
        self.planners.has_work(&self.cx, state)
            || self.cx.plans.is_below_floor(state)
            || self.cx.overlay.caps().has_work()
            || self.cx.plans.may_sweep(state)
    }

    /// When the next plan is due although nothing arrives.
    pub fn next_due(&self) -> Option<Micros> {
        self.cx.engine.next_due().into_iter().chain(self.planners.next_due(self.cx.flags)).min()
    }

    /// The reads for the filter threads. Each result must come back as [`Command::FilterAnswer`].
    pub fn take_filter_reads(&mut self) -> Vec<FilterRead> {
        self.cx.lookups.take_filter_reads()
    }

    /// The counts of filtered groups.
    pub fn filter_stats(&self) -> FilterStats {
        self.planners.pops.scans().stats()
    }

    /// Damage met since the last call.
    pub fn take_damage(&mut self) -> Option<Damage> {
        self.cx.lookups.take_damage()
    }

    /// Pops that wait for a message.
    pub fn parked(&self) -> usize {
        self.planners.pops.parked()
    }

    /// What the engine holds.
    pub fn engine_stats(&self) -> EngineStats {
        self.cx.engine.stats()
    }

    /// Checks the engine's invariants between two plans.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    #[cfg(feature = "invariants")]
    pub fn check_engine(&self, state: &State) -> Result<(), String> {
        self.cx.engine.check(state, &self.cx.overlay)
    }

    /// The keys of delivery limits that are in memory.
    pub fn limit_keys(&self) -> usize {
        self.cx.engine.limit_keys()
    }

    /// Drops the hashes that have left their window. Plans and followed entries do so too; call
    /// this while there are none.
    pub fn expire_hashes(&mut self, state: &State, reading: queen_model::ClockReading) {
        self.cx.hashes.expire_idle(state, reading);
    }

    /// Bytes of the duplicate filter.
    pub fn filter_bytes(&self) -> usize {
        self.cx.hashes.filter().bytes()
    }

    /// Whether a command waits for a plan, a lookup, a message or its entry.
    pub fn is_busy(&self) -> bool {
        !self.planners.is_idle() || self.has_answers()
    }

    /// Whether commands did not fit the last plan.
    pub fn is_behind(&self) -> bool {
        !self.planners.commands.is_empty()
    }

    /// Whether answers or inputs wait for the next call.
    pub fn has_answers(&self) -> bool {
        self.cx.plans.has_answers() || !self.planners.commands.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_for_a_plan_that_ended_is_nobodys() {
        let state = State::new();
        let mut cycle = Cycle::new(&state, DuplicateFilter::default(), CycleLimits::default());
        let asked = [cycle.cx.lookups.ticket(), cycle.cx.lookups.ticket()];
        cycle.begin(&state);
        assert!(
            !asked.contains(&cycle.cx.lookups.ticket()),
            "the log may still answer what was asked"
        );
    }

    #[test]
    fn queue_counters_stay_shared_after_a_leader_change() {
        let (state, tallies) = (State::new(), Arc::<Tallies>::default());
        let cycle = Cycle::new(&state, DuplicateFilter::default(), CycleLimits::default());
        let mut cycle = cycle.with_tallies(tallies.clone());
        cycle.begin(&state);
        assert!(Arc::ptr_eq(&cycle.cx.tallies, &tallies));
    }
}
