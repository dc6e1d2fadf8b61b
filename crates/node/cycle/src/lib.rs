//! The cycle: takes commands, plans them into one entry, and answers them once that entry is applied.
//!
//! No thread, no clock, no disk but the reader it is handed: the shell calls [`Cycle::plan`] with what arrived,
//! proposes the entry, applies it when it has committed, and calls [`Cycle::applied`]. The simulator is another shell.
//!
//! C1. An answer leaves only after every entry that it depends on, or saw, is applied.
//! C2. A claim is granted only after its messages were read and verified, or with the entry that stores them.
//! C3. A granted claim whose caller is gone is revoked in the next plan.
//!
//! A plan may be made while earlier entries are in flight. `pipeline.rs` has the rules for that (C4 to C7).
#![forbid(unsafe_code)]

mod acks;
mod admin;
mod budgets;
mod clock;
pub mod codec;
mod command;
mod consumption;
mod context;
mod control;
mod dispatch;
mod duplicates;
mod encryption;
mod ephemeral;
mod events;
mod filters;
mod flags;
mod groups;
mod hashes;
mod idempotency;
mod import;
mod job_notes;
mod job_queues;
mod key_conflict;
mod kv;
mod last;
mod limits;
mod lookups;
mod open_transactions;
mod outcome;
mod pipeline;
mod pops;
mod pushes;
mod refusals;
mod releases;
mod replay;
mod requests;
mod restore;
mod results;
mod retries;
mod riders;
mod spare_parts;
mod starts;
mod streams;
mod tallies;
mod throttle;
mod timers;
mod transaction_outcome;
mod transactions;
mod unknown_kinds;
mod unordered;
mod upkeep;

use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_api::{CallError, QuietClaimed};
use queen_lookup::{Lookup, Reader};
use queen_model::{Effect, Entry};
use queen_planner::consume::EngineStats;
use queen_planner_ingest::draft::{Draft, Route, Stamp};
use queen_planner_ingest::filter::DuplicateFilter;
use queen_qlog::Damage;
use queen_record::ids::{EntryIndex, Micros};
use queen_state::State;
use tokio::sync::oneshot;

pub use acks::AckDoneItem;
pub use admin::{
    DeleteGroupCommand, DeleteLettersCommand, DeleteQueueCommand, ResubscribeCommand, SeekCommand,
};
pub use budgets::Budgets;
pub use command::Command;
use context::Context;
pub use control::RetryCommand;
pub use duplicates::note_leaders;
pub use ephemeral::DeclareCommand;
pub use events::{EventBuffer, EventPush};
pub use filters::FilterStats;
pub use flags::FlagsCommand;
pub use hashes::hash_window_s;
pub use idempotency::IDEMPOTENCY_NAMESPACE;
pub use idempotency::{CANCELLED_TIMERS_NAMESPACE, is_erased_timer};
pub use import::{ImportStep, import_began};
pub use job_queues::separator_of_deleted;
pub use kv::KvCommand;
pub use limits::CycleLimits;
pub use outcome::wants_digest;
pub use pops::{ClaimData, PopGranted};
use pushes::PendingPush;
pub use pushes::{PartAnswer, Pushed};
pub use replay::ReplayedLetter;
pub use requests::RequestId;
pub use spare_parts::take_spare_parts;
pub use streams::RegisterCommand;
pub use tallies::{Tallies, TimersFired};
pub use throttle::EncodedPatched;
pub use timers::TimerChanges;
pub use transaction_outcome::{Missing, TransactionOutcome};
pub use transactions::{PreparedTransaction, Writes};
pub use upkeep::RetentionDone;

/// A map without iteration order.
type Table<K, V> = HashMap<K, V, FixedState>;

/// Where an answer goes.
pub type Reply<T> = oneshot::Sender<Result<T, CallError>>;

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

/// An answer that waits for its entry.
enum Ready {
    Push(PendingPush),
    Pop(u64, Box<PopGranted>, Reply<PopGranted>),
    Claim(QuietClaimed, Reply<Option<QuietClaimed>>),
    Done(Box<dyn FnOnce() + Send>),
}

/// The cycle. It passes each command to the component that plans it, and owns no other state.
pub struct Cycle {
    cx: Context,
    /// Commands that did not fit the last plan.
    left_over: VecDeque<Command>,
    pushes: pushes::Pushes,
    pops: pops::Pops,
    acks: acks::PendingAcks,
    riders: riders::Riders,
    transactions: transactions::Transactions,
    unblocks: control::Unblocks,
    starts: starts::Starts,
    retries: retries::Retries,
    upkeep: upkeep::Upkeep,
    timeline: clock::Timeline,
    restore: restore::Restore,
}

impl Cycle {
    /// The cycle of a node that starts on this state. The filter is fed from the logs before.
    pub fn new(state: &State, filter: DuplicateFilter, limits: CycleLimits) -> Self {
        Self::with_context(
            state,
            Context::new(state, hashes::Hashes::new(filter, limits.hash_window_min_s), limits),
        )
    }

    fn with_context(state: &State, cx: Context) -> Self {
        let (
            left_over,
            pushes,
            pops,
            acks,
            transactions,
            unblocks,
            starts,
            retries,
            timeline,
            restore,
        ) = Default::default();
        let upkeep = upkeep::Upkeep::new(state);
        Self {
            cx,
            left_over,
            pushes,
            pops,
            acks,
            riders: riders::Riders::default(),
            transactions,
            unblocks,
            starts,
            retries,
            upkeep,
            timeline,
            restore,
        }
    }

    /// Counts what is done for each queue where others see it.
    #[must_use]
    pub fn with_tallies(mut self, tallies: Arc<Tallies>) -> Self {
        self.cx.tallies = tallies;
        self
    }

    /// This node's own clock moves on, whether it plans or not.
    pub fn clock(&mut self, now: Micros) {
        self.cx.requests.clock(self.timeline.monotonic().unwrap_or(now));
    }

    /// Sets the memory budgets of the following plans.
    pub fn set_budgets(&mut self, budgets: Budgets) {
        self.cx.budgets = budgets;
        self.cx.requests.bytes_max = Some(budgets.outcomes);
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

    /// Whether the next command waits for the entries in flight (C5, C7). No plan should be made meanwhile.
    pub fn is_draining(&self) -> bool {
        self.cx.plans.proposed() > self.cx.plans.applied()
            && (self.cx.plans.is_barred()
                || self.left_over.front().is_some_and(pipeline::needs_applied_state))
    }

    /// Plans what arrived. Call again, with nothing, while [`Cycle::has_work`] says so.
    pub fn plan(
        &mut self,
        state: &State,
        reader: &Reader,
        stamp: Stamp<'_>,
        inputs: impl Iterator<Item = Command>,
    ) -> Planned {
        let now = stamp.now;
        let mut draft = self.cx.plans.new_draft(state, stamp);
        self.cx.lookups.begin_plan();
        self.left_over.extend(inputs);
        if self.cx.plans.is_barred() {
            return Planned::default();
        }
        if self.cx.plans.raise_to_floor(state, &mut draft) {
            return Planned { entry: self.cx.plans.finish(draft), ..Planned::default() };
        }
        self.retries.apply_defaults(&mut self.cx);
        self.cx.overlay.set_key(encryption::key_status(reader.vault()));
        if self.timeline.record_doubt(&mut self.cx, &mut self.pops, state, &mut draft)
            || self.restore.plan(&mut self.cx, (state, reader), &mut draft)
            || self.restore.raise_versions(&self.left_over, &mut draft)
        {
            return Planned { entry: self.cx.plans.finish(draft), ..Planned::default() };
        }
        self.timeline.compensate_clock(&mut self.cx, &mut self.pops, state, &mut draft);
        self.cx.engine.fire_due(now);
        self.cx.hashes.expire(state, now);
        self.starts.count_backlogs(&mut self.cx, state);
        self.pops.revoke_undelivered(&mut self.cx, state);
        self.upkeep.collect_groups(&mut self.cx, &self.pops, now);
        timers::realign(&mut self.cx, state, &mut draft);
        timers::fire_timers(&mut self.cx, &mut self.pushes, state, reader.vault(), &mut draft);
        open_transactions::time_out_transactions(&mut self.cx, state, &mut draft);
        self.pops.continue_unfinished(&mut self.cx, state, reader, &mut draft);
        for _ in 0..self.cx.limits.plan_commands_max {
            if self.is_draining() {
                break;
            }
            let Some(command) = self.left_over.pop_front() else { break };
            let rest = &mut self.left_over;
            if let Some(command) = self.riders.admit(&mut self.cx, (state, &draft), command, rest)
                && let Some(command) = self.starts.admit(&mut self.cx, state, command)
            {
                self.take_command(state, reader, &mut draft, command);
            }
            if draft.bytes() >= self.cx.limits.plan_bytes_max {
                break;
            }
        }
        self.follow_writes(state, reader, &mut draft);
        filters::advance_scans(&mut self.cx, &mut self.pops, state, reader, &mut draft);
        self.pops.serve_woken(&mut self.cx, state, reader, &mut draft);
        self.plan_riders(state, reader, &mut draft);
        self.pops.time_out_pops(&mut self.cx, state, now);
        self.pops.hand_over_appended(&mut self.cx, state, reader, &mut draft);
        self.retries.read_exhausted(&mut self.cx, state);
        retries::log_held(&mut self.cx, state, now);
        throttle::store_key_delays(&mut self.cx, state, &mut draft);
        filters::evaluate_appended(&mut self.cx, state, reader, &mut draft);
        self.cx.engine.flush(self.cx.plans.current(), &mut draft);
        if self.cx.engine.has_events() {
            events::buffer_when_applied(&mut self.cx, state, &draft);
        }
        self.cx.tallies.add_results(&self.cx.engine, state, now);
        consumption::record_completions(&mut self.cx, state, &mut draft);
        let flows = self.cx.engine.take_flows();
        self.cx.tallies.add_flows(flows);
        let is_held = self.restore.holds_retention(self.cx.plans.applied());
        let mut retention = self.upkeep.judge_retention(&mut self.cx, state, &mut draft, is_held);
        self.upkeep.judge_cleanups(&mut self.cx, state, &mut draft, &mut retention);
        consumption::record_deletions(&mut self.cx, state, &mut draft);
        Planned { entry: self.finish(state, draft), lookups: self.cx.lookups.take(), retention }
    }

    fn follow_writes(&mut self, state: &State, reader: &Reader, draft: &mut Draft<'_>) {
        let first_write = || self.acks.tickets().chain(self.transactions.tickets()).min();
        self.pops.follow_writes(&mut self.cx, state, reader, draft, first_write);
    }

    fn plan_riders(&mut self, state: &State, reader: &Reader, draft: &mut Draft<'_>) {
        if self.riders.is_empty()
            || !(self.pops.is_stopping() || self.riders.are_due(&self.cx, draft))
        {
            return;
        }
        for command in self.riders.take(draft.now()) {
            self.take_command(state, reader, draft, command);
        }
        self.follow_writes(state, reader, draft);
        self.pops.serve_woken(&mut self.cx, state, reader, draft);
    }

    fn finish(&mut self, state: &State, mut draft: Draft<'_>) -> Option<(Entry, Vec<Route>)> {
        self.cx.plans.raise_version(state, &mut draft, Route::Anywhere);
        self.upkeep.sweep_keys(&mut self.cx, state, &mut draft);
        job_notes::sweep(&mut self.cx, state, &mut draft);
        if self.cx.plans.may_sweep(state) {
            let limit = self.cx.limits.sweep_rows_max;
            draft.add(Effect::DeleteChunk { limit }, Route::System, 16);
        }
        let (mut entry, routes) = self.cx.plans.finish(draft)?;
        entry.prefer_runs();
        self.cx.proposed(&entry);
        Some((entry, routes))
    }

    /// The entry of a plan is applied to `state`.
    pub fn applied(&mut self, state: &State, index: EntryIndex, entry: &Entry) {
        assert!(
            index.0 == self.cx.plans.applied() + 1,
            "entry {index} is applied after {}",
            self.cx.plans.applied()
        );
        // The time of that entry is no reading of a clock.
        if !pipeline::is_rise_to_floor(entry) {
            self.timeline.applied(entry.now);
        }
        self.upkeep.applied(state);
        self.cx.applied(state, index.0, entry);
    }

    /// An entry of another node is applied: its hashes and its outcomes are of use here.
    pub fn followed(&mut self, state: &State, index: EntryIndex, entry: &Entry) {
        self.passed(index);
        self.restore.followed(index, entry);
        self.timeline.applied(entry.now);
        self.cx.hashes.expire(state, entry.now);
        self.cx.hashes.followed(state, index, entry);
        self.cx.requests.applied(entry);
    }

    /// An entry that changes no state has this place: no plan has its number.
    pub fn passed(&mut self, index: EntryIndex) {
        self.cx.plans.set_applied(index.0);
    }

    /// Begins anew on this state, as a node that starts does, with what the filter knows. Whoever waits for an answer
    /// gets none.
    pub fn begin(&mut self, state: &State) {
        self.left_over.drain(..).chain(self.riders.take(Micros(0))).for_each(Command::discard);
        self.cx.tallies.forget_recent();
        *self = Self {
            restore: self.restore.after_role_change(self.cx.plans.applied()),
            pops: self.pops.after_role_change(),
            retries: self.retries.after_role_change(),
            timeline: std::mem::take(&mut self.timeline).after_role_change(),
            ..Self::with_context(state, self.cx.after_role_change(state))
        };
    }

    /// Hands out every answer whose entries are applied; returns how many.
    pub fn release(&mut self) -> usize {
        let mut released = 0;
        while let Some(answers) = self.cx.plans.take_answers() {
            released += answers.len();
            for answer in answers {
                match answer {
                    Ready::Push(push) => push.answer(),
                    Ready::Done(answer) => answer(),
                    Ready::Claim(claimed, reply) => self.pops.hand_out_quiet(claimed, reply),
                    Ready::Pop(token, granted, reply) => self.pops.hand_out(token, *granted, reply),
                }
            }
        }
        released
    }

    /// Whether another plan should follow at once.
    pub fn has_work(&self, state: &State) -> bool {
        !self.left_over.is_empty()
            || self.cx.plans.is_below_floor(state)
            || self.upkeep.has_work()
            || self.cx.overlay.caps().has_work()
            || self.cx.scans.next_group(self.cx.plans.applied()).is_some()
            || self.timeline.is_due()
            || self.timeline.must_record_doubt(&self.cx, state)
            || timers::must_realign(&self.cx)
            || self.pops.has_work(&self.cx)
            || self.cx.plans.may_sweep(state)
    }

    /// When the next plan is due although nothing arrives.
    pub fn next_due(&self) -> Option<Micros> {
        let own = [
            self.cx.engine.next_due(),
            self.pops.next_due(),
            self.riders.next_due(),
            self.upkeep.sweep_due(),
            self.cx.job_notes.sweep_due(),
            timers::timers_due(&self.cx),
        ];
        own.into_iter()
            .chain([self.cx.open_transactions.due(), self.cx.scans.retry_at()])
            .flatten()
            .min()
    }

    /// Damage met since the last call.
    pub fn take_damage(&mut self) -> Option<Damage> {
        self.cx.lookups.take_damage()
    }

    /// Pops that wait for a message.
    pub fn parked(&self) -> usize {
        self.pops.parked()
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

    /// Whether anything is under way: an answer is owed, or a question is out.
    pub fn is_busy(&self) -> bool {
        !self.pushes.is_empty()
            || !self.acks.is_empty()
            || !self.riders.is_empty()
            || !self.transactions.is_empty()
            || !self.pops.is_empty()
            || !self.unblocks.is_empty()
            || !self.starts.is_empty()
            || self.has_answers()
    }

    /// Whether commands did not fit the last plan.
    pub fn is_behind(&self) -> bool {
        !self.left_over.is_empty()
    }

    /// Whether answers or inputs wait for the next call.
    pub fn has_answers(&self) -> bool {
        self.cx.plans.has_answers() || !self.left_over.is_empty()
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
