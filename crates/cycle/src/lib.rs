//! The cycle: takes commands, plans them into one entry, and answers them once that entry is applied.
//!
//! No thread, no clock, no disk but the reader it is handed: the shell calls [`Cycle::plan_commands`] with what arrived,
//! proposes the entry, applies it when it has committed, and calls [`Cycle::applied`]. The simulator is another shell.
//!
//! C1. An answer leaves only after every entry that it depends on, or saw, is applied.
//! C2. A claim is granted only after its messages were read and verified, or with the entry that stores them.
//! C3. A granted claim whose caller is gone is revoked in the next plan.
//!
//! A plan may be made while earlier entries are in flight. `pipeline.rs` has the rules for that (C4 to C6).
#![forbid(unsafe_code)]

mod acks;
mod admin;
mod budgets;
mod cleanup;
mod clock;
pub mod codec;
mod command;
#[deprecated(note = "each item names its replacement")]
pub mod compat;
mod control;
mod dispatch;
mod duplicates;
mod encryption;
mod ephemeral;
mod filters;
mod flags;
mod idempotency;
mod key_versions;
mod kv;
mod last;
mod limits;
mod open_transactions;
mod outcome;
mod pipeline;
mod pops;
mod pushes;
mod recurring;
mod replay;
mod requests;
mod retention;
mod retries;
mod spare_parts;
mod streams;
mod tallies;
mod throttle;
mod timers;
mod transaction_facts;
mod transaction_outcome;
mod transactions;
mod waiters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_api::{CallError, QuietClaimed, Unblock, Unblocked};
use queen_lookup::{Lookup, Reader};
use queen_model::{
    DeliveryEffect, EXTENSION_VERSION, Effect, Entry, ExtensionEffect, Flags, TransactionEffect,
};
use queen_planner::consume::{Engine, EngineGroup, EngineStats};
use queen_planner::draft::{Draft, Route, Stamp};
use queen_planner::ephemeral::EphemeralOverlay;
use queen_planner::filter::{Band, DuplicateFilter};
use queen_planner::kv::KvOverlay;
use queen_planner::overlay::Overlay;
use queen_planner::push::IdOrder;
use queen_planner::retention::Proposal;
use queen_planner::stream::QueryOverlay;
use queen_planner::timer::TimerOverlay;
use queen_qlog::Damage;
use queen_record::ids::{EntryIndex, Micros, Uuid};
use queen_state::State;
use tokio::sync::oneshot;

pub use acks::AckDoneItem;
use acks::PendingAck;
pub use admin::{
    DeleteGroupCommand, DeleteLettersCommand, DeleteQueueCommand, ResubscribeCommand, SeekCommand,
};
pub use budgets::Budgets;
use cleanup::Cleanup;
pub use command::Command;
#[expect(deprecated, reason = "released paths")]
pub use compat::{
    AckCommand, ConfigureCommand, ExtendCommand, Input, PopCommand, TimersCommand,
    TransactionCommand,
};
pub use duplicates::note_leaders;
pub use ephemeral::DeclareCommand;
pub use filters::FilterStats;
pub use flags::FlagsCommand;
pub use idempotency::IDEMPOTENCY_NAMESPACE;
pub use kv::KvCommand;
pub use limits::CycleLimits;
use open_transactions::OpenTransactions;
pub use outcome::wants_digest;
use pipeline::Frontier;
use pops::PendingPop;
pub use pops::{ClaimData, PopGranted};
use pushes::PendingPush;
pub use pushes::{PartAnswer, PushCommand};
pub use replay::ReplayedLetter;
pub use requests::RequestId;
use requests::Requests;
pub use retention::RetentionDone;
pub use spare_parts::take_spare_parts;
pub use streams::RegisterCommand;
pub use tallies::{Tallies, TimersFired};
pub use timers::TimerChanges;
pub use transaction_outcome::{Missing, TransactionOutcome};
use transactions::PendingTransaction;
pub use transactions::PreparedTransaction;
use waiters::Waiters;

/// A map without iteration order.
type Table<K, V> = HashMap<K, V, FixedState>;

/// Where an answer goes.
pub type Reply<T> = oneshot::Sender<Result<T, CallError>>;

/// Answered pops that can still be taken back.
const HANDED_OUT_MAX: usize = 4096;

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

/// The cycle.
pub struct Cycle {
    limits: CycleLimits,
    overlay: Overlay,
    kv: KvOverlay,
    filter: DuplicateFilter,
    order: IdOrder,
    engine: Engine,
    /// Number of the last plan that became an entry: plans and entries are numbered alike.
    proposed: u64,
    applied: u64,
    frontier: Frontier,
    skip: key_versions::Skip,
    timeline: clock::Timeline,
    budgets: Budgets,
    /// Whether a write that changes nothing still needs an entry (C6).
    confirms_leadership: bool,
    /// The last plan with such a write.
    confirming_plan: u64,
    pushes: Table<u64, PendingPush>,
    acks: Table<u64, PendingAck>,
    transactions: Table<u64, PendingTransaction>,
    open_transactions: OpenTransactions,
    pops: Table<u64, PendingPop>,
    /// Requests whose blocking message is being read.
    unblocks: Table<u64, (Unblock, Reply<Unblocked>)>,
    /// Pops of each group that are waiting or under way.
    popping: Table<EngineGroup, u32>,
    rotation: pops::Rotation,
    tickets: u64,
    waiters: Waiters,
    /// Ends of parked pops.
    deadlines: BTreeSet<(Micros, u64)>,
    after: VecDeque<(u64, Vec<Ready>)>,
    /// Commands that did not fit the last plan.
    left_over: VecDeque<Command>,
    /// What retention may remove, to be judged.
    proposed_retention: VecDeque<Proposal>,
    cleanups: Vec<Cleanup>,
    /// Plans up to which the log was complete when the questions now under way were asked.
    asked: BTreeMap<u64, u32>,
    /// Leases whose responses were not delivered.
    revoke: Vec<Uuid>,
    /// The last pops that were answered: a caller that leaves just then says so a moment later.
    handed_out: VecDeque<(u64, Uuid)>,
    lookups: Vec<Lookup>,
    stopping: bool,
    scans: filters::Scans,
    filter_reads: Vec<queen_lookup::FilterRead>,
    filter_stats: FilterStats,
    filter_expires: Micros,
    /// When the first applied key expires.
    first_expiry: Option<Micros>,
    requests: Requests,
    retries: retries::Retries,
    ephemeral: EphemeralOverlay,
    /// The switches as this plan leaves them.
    flags: Flags,
    timers: TimerOverlay,
    queries: QueryOverlay,
    /// When the first applied timer is due.
    first_timer: Option<Micros>,
    /// None are pushed before.
    fires_timers: Micros,
    /// None are fired: the disk is full.
    is_full: bool,
    /// Messages of timers that are being pushed.
    firing: Table<Uuid, ()>,
    /// The newest catalogue of effects that all other members read.
    others_read: u32,
    /// No keys are removed before.
    sweeps_keys: Micros,
    collects: Micros,
    damage: Option<Damage>,
    tallies: Arc<Tallies>,
}

impl Cycle {
    /// The cycle of a node that starts on this state. The filter is fed from the logs before.
    pub fn new(state: &State, filter: DuplicateFilter, limits: CycleLimits) -> Self {
        Self {
            limits,
            overlay: Overlay::default(),
            kv: KvOverlay::default(),
            filter,
            order: IdOrder::new(state.last_time()),
            engine: Engine::new(state).with_limits(limits.planning),
            proposed: state.applied().0,
            applied: state.applied().0,
            frontier: Frontier::default(),
            skip: key_versions::Skip::Done,
            timeline: clock::Timeline::default(),
            budgets: Budgets::default(),
            confirms_leadership: false,
            confirming_plan: 0,
            pushes: Table::default(),
            acks: Table::default(),
            transactions: Table::default(),
            open_transactions: OpenTransactions::new(state),
            pops: Table::default(),
            unblocks: Table::default(),
            popping: Table::default(),
            rotation: pops::Rotation::default(),
            tickets: 0,
            waiters: Waiters::default(),
            deadlines: BTreeSet::new(),
            after: VecDeque::new(),
            left_over: VecDeque::new(),
            proposed_retention: VecDeque::new(),
            cleanups: Vec::new(),
            asked: BTreeMap::new(),
            revoke: Vec::new(),
            handed_out: VecDeque::new(),
            lookups: Vec::new(),
            stopping: false,
            scans: filters::Scans::new(state),
            filter_reads: Vec::new(),
            filter_stats: FilterStats::default(),
            filter_expires: Micros(0),
            first_expiry: state.kv_first_expiry(),
            requests: Requests::default(),
            retries: retries::Retries::default(),
            ephemeral: EphemeralOverlay::default(),
            flags: state.flags(),
            timers: TimerOverlay::default(),
            queries: QueryOverlay::default(),
            first_timer: state.first_timer(),
            fires_timers: Micros(0),
            is_full: false,
            firing: Table::default(),
            others_read: 0,
            sweeps_keys: Micros(0),
            collects: Micros(0),
            damage: None,
            tallies: Arc::default(),
        }
    }

    /// Counts what is done for each queue where others see it.
    #[must_use]
    pub fn with_tallies(self, tallies: Arc<Tallies>) -> Self {
        Self { tallies, ..self }
    }

    /// This node's own clock moves on, whether it plans or not.
    pub fn clock(&mut self, now: Micros) {
        self.requests.clock(self.timeline.monotonic().unwrap_or(now));
    }

    /// Sets the memory budgets of the following plans.
    pub fn set_budgets(&mut self, budgets: Budgets) {
        self.budgets = budgets;
        self.requests.bytes_max = Some(budgets.outcomes);
    }

    /// All other members read this catalogue of effects.
    pub fn others_read(&mut self, catalogue: u32) {
        self.others_read = catalogue;
    }

    /// Plans what arrived. Call again, with nothing, while [`Cycle::has_work`] says so.
    pub fn plan_commands(
        &mut self,
        state: &State,
        reader: &Reader,
        stamp: Stamp<'_>,
        inputs: impl Iterator<Item = Command>,
    ) -> Planned {
        #[expect(deprecated, reason = "callers may use released variants")]
        let inputs = inputs.map(compat::upgrade);
        let now = stamp.now;
        let mut draft = self.new_draft(state, stamp);
        if self.plan_skip(state, &mut draft) {
            self.left_over.extend(inputs);
            return self.finish_skip(draft);
        }
        self.compensate_clock(state, &mut draft);
        self.engine.fire_due(now);
        self.expire_filter(state, now);
        self.apply_defaults(state);
        self.collect_groups(now);
        self.revoke_undelivered(state);
        self.fire_timers(state, reader.vault(), &mut draft);
        self.time_out_transactions(state, &mut draft);
        self.left_over.extend(inputs);
        for _ in 0..self.limits.plan_commands_max {
            if self.is_draining() {
                break;
            }
            let Some(command) = self.left_over.pop_front() else { break };
            self.take_command(state, reader, &mut draft, command);
            if draft.bytes() >= self.limits.plan_bytes_max {
                break;
            }
        }
        self.advance_scans(state, reader, &mut draft);
        self.serve_woken(state, reader, &mut draft);
        self.time_out_pops(state, now);
        self.hand_over_appended(state, reader.vault(), &mut draft);
        self.read_exhausted(state);
        self.log_held(state, now);
        self.store_key_delays(state, &mut draft);
        self.evaluate_appended(state, reader, &mut draft);
        self.engine.flush(self.proposed + 1, &mut draft);
        let retention = self.judge_retention(state, &mut draft);
        self.judge_cleanups(state, &mut draft);
        // Once every member reads more than entries may hold, they may hold it; a build that does not must not come back.
        let version = state.reads().min(self.others_read);
        if version > state.catalogue().max(self.frontier.catalogue) {
            draft.add(Effect::CatalogueSet { version }, Route::Anywhere, 16);
        }
        self.sweep_keys(state, &mut draft);
        if self.may_sweep(state) {
            let limit = self.limits.sweep_rows_max;
            draft.add(Effect::DeleteChunk { limit }, Route::System, 16);
        }
        if self.confirming_plan > self.proposed && draft.is_empty() {
            draft.add(Effect::Noop, Route::Anywhere, 16);
        }
        let mut entry = (!draft.is_empty()).then(|| draft.finish());
        match &mut entry {
            Some((entry, _)) => {
                if self.cluster_version(state) >= EXTENSION_VERSION {
                    entry.prefer_runs();
                }
                self.note_proposed(entry);
            }
            // Nothing changed: what waits for this plan waits for the one before.
            None => {
                if let Some((plan, _)) = self.after.back_mut() {
                    *plan = (*plan).min(self.proposed);
                }
            }
        }
        Planned { entry, lookups: std::mem::take(&mut self.lookups), retention }
    }

    /// The entry of a plan is applied to `state`.
    pub fn applied(&mut self, state: &State, index: EntryIndex, entry: &Entry) {
        assert!(index.0 == self.applied + 1, "entry {index} is applied after {}", self.applied);
        self.applied = index.0;
        self.timeline.applied(entry.now);
        self.engine.applied(index.0);
        self.engine.limits_applied(state, index.0);
        self.overlay.retire(index.0);
        self.kv.retire(index.0);
        self.first_expiry = state.kv_first_expiry();
        self.timers.retire(index.0);
        self.queries.retire(index.0);
        self.ephemeral.retire(index.0);
        self.first_timer = state.first_timer();
        self.open_transactions.applied(state, index.0);
        self.requests.applied(entry);
        self.retire_hashes();
        self.scans.applied(state, entry);
        for effect in &entry.effects {
            match effect {
                Effect::Append(append) => self.engine.appended(state, append.id),
                Effect::Watermark(marks) => self.engine.messages_removed(state, marks.id),
                Effect::Delivery(DeliveryEffect::Extension(effect)) => match effect {
                    ExtensionEffect::Pause { tenant, queue, since: None, .. } => {
                        self.engine.resumed(*tenant, queue);
                    }
                    ExtensionEffect::Compaction(step) => self.engine.appended(state, step.id),
                    ExtensionEffect::Evaluated(result) => self.engine.appended(state, result.id),
                    ExtensionEffect::Transaction(_, TransactionEffect::End { partitions, .. }) => {
                        for id in partitions {
                            self.engine.appended(state, *id);
                        }
                    }
                    _ => {}
                },
                _ => {}
            }
        }
    }

    /// An entry of another node is applied: its hashes and its outcomes are of use here.
    pub fn followed(&mut self, state: &State, index: EntryIndex, entry: &Entry) {
        self.passed(index);
        self.timeline.applied(entry.now);
        self.expire_filter(state, entry.now);
        self.requests.applied(entry);
        let band = Band { from: index, to: index };
        for effect in &entry.effects {
            let Effect::Append(append) = effect else { continue };
            for hash in &append.hashes {
                self.filter.insert(append.id, *hash, band, append.created);
            }
        }
    }

    /// An entry that changes no state has this place: no plan has its number.
    pub fn passed(&mut self, index: EntryIndex) {
        self.applied = index.0;
        self.proposed = self.proposed.max(index.0);
    }

    /// Begins anew on this state, as a node that starts does, with what the filter knows. Whoever waits for an answer
    /// gets none.
    pub fn begin(&mut self, state: &State) {
        // Nobody waits for the log any more: what is applied moves to the filter, or it would be forgotten.
        self.asked.clear();
        self.retire_hashes();
        let filter = std::mem::take(&mut self.filter);
        // The log is still answering questions of the old plan: no ticket may be somebody else's now.
        let (is_stopping, tickets) = (self.stopping, self.tickets);
        let mut requests = std::mem::take(&mut self.requests);
        requests.begin_anew();
        let (timeline, budgets) = (std::mem::take(&mut self.timeline), self.budgets);
        let (defaults, skip) = (self.retries.defaults, self.skip_after_begin());
        let (tallies, confirms_leadership) = (self.tallies.clone(), self.confirms_leadership);
        let filter_stats = self.filter_stats;
        *self = Self {
            confirms_leadership,
            filter_stats,
            tallies,
            ..Self::new(state, filter, self.limits)
        };
        (self.stopping, self.tickets, self.requests) = (is_stopping, tickets, requests);
        (self.timeline, self.budgets) = (timeline.after_role_change(), budgets);
        (self.skip, self.retries.defaults) = (skip, defaults);
    }

    /// Hands out every answer whose entries are applied; returns how many.
    pub fn release(&mut self) -> usize {
        let mut released = 0;
        while let Some((plan, _)) = self.after.front()
            && *plan <= self.applied
            && let Some((_, answers)) = self.after.pop_front()
        {
            released += answers.len();
            for answer in answers {
                self.hand_out(answer);
            }
        }
        released
    }

    fn hand_out(&mut self, answer: Ready) {
        match answer {
            Ready::Push(push) => push.answer(),
            Ready::Done(answer) => answer(),
            Ready::Claim(claimed, reply) => {
                let lease = claimed.lease;
                self.revoke.extend(reply.send(Ok(Some(claimed))).is_err().then_some(lease));
            }
            Ready::Pop(token, granted, reply) => {
                let lease = granted.lease;
                if reply.send(Ok(*granted)).is_err() {
                    self.revoke.extend(lease);
                } else if let Some(lease) = lease {
                    if self.handed_out.len() >= HANDED_OUT_MAX {
                        self.handed_out.pop_front();
                    }
                    self.handed_out.push_back((token, lease));
                }
            }
        }
    }

    /// Queues an answer behind everything planned so far, this plan included when it has effects.
    fn after_plan(&mut self, draft: &Draft<'_>, answer: Ready) {
        if self.confirms_leadership {
            self.after_this(answer);
        } else {
            self.after_planned(draft, answer);
        }
    }

    /// The same for a response that needs no proof of leadership (C6).
    fn after_planned(&mut self, draft: &Draft<'_>, answer: Ready) {
        let plan = self.proposed + u64::from(!draft.is_empty());
        self.after_number(plan, answer);
    }

    /// Queues an answer behind this plan whatever it has now: rows may join it when it is finished.
    fn after_this(&mut self, answer: Ready) {
        if self.confirms_leadership {
            self.confirming_plan = self.proposed + 1;
        }
        self.after_number(self.proposed + 1, answer);
    }

    fn after_number(&mut self, plan: u64, answer: Ready) {
        match self.after.back_mut() {
            Some((last, answers)) if *last >= plan => answers.push(answer),
            _ => self.after.push_back((plan, vec![answer])),
        }
    }

    /// Whether another plan should follow at once.
    pub fn has_work(&self, state: &State) -> bool {
        !self.left_over.is_empty()
            || !self.proposed_retention.is_empty()
            || !self.cleanups.is_empty()
            || self.scans.next_group(self.applied).is_some()
            || !self.revoke.is_empty()
            || self.timeline.is_due()
            || self.waiters.any_woken(&self.engine)
            || self.may_sweep(state)
    }

    /// When the next plan is due although nothing arrives.
    pub fn next_due(&self) -> Option<Micros> {
        let pop = self.deadlines.first().map(|(at, _)| *at);
        let own = [self.engine.next_due(), pop, self.sweep_due(), self.timers_due()];
        own.into_iter().flatten().chain(self.open_transactions.due).chain(self.scans.retry_at).min()
    }

    /// Damage met since the last call.
    pub fn take_damage(&mut self) -> Option<Damage> {
        self.damage.take()
    }

    /// Pops that wait for a message.
    pub fn parked(&self) -> usize {
        self.waiters.len()
    }

    /// What the engine holds.
    pub fn engine_stats(&self) -> EngineStats {
        self.engine.stats()
    }

    /// The keys of delivery limits that are in memory.
    pub fn limit_keys(&self) -> usize {
        self.engine.limit_keys()
    }

    /// Bytes of the duplicate filter.
    pub fn filter_bytes(&self) -> usize {
        self.filter.bytes()
    }

    /// Moves hashes that can be read from the log, and that no question under way could miss, to the filter.
    fn retire_hashes(&mut self) {
        let oldest_question = self.asked.first_key_value().map_or(u64::MAX, |(plan, _)| *plan);
        let (filter, overlay) = (&mut self.filter, &mut self.overlay);
        let last = self.applied.min(oldest_question);
        filter.warm_for_insert(overlay.hashes_up_to(last));
        overlay.retire_hashes(last, |plan, id, hash, created| {
            let at = EntryIndex(plan);
            filter.insert(id, hash, Band { from: at, to: at }, created);
        });
    }

    fn expire_filter(&mut self, state: &State, now: Micros) {
        const EVERY_US: i64 = 10_000_000;
        if now < self.filter_expires {
            return;
        }
        self.filter_expires = Micros(now.0 + EVERY_US);
        let window_s = hash_window_s(state, self.limits.hash_window_min_s);
        let keep_since = now.plus_seconds(-window_s);
        self.filter.expire(keep_since, now.plus_seconds(-window_s / 4));
    }

    /// Forgets groups that nobody used for a while.
    fn collect_groups(&mut self, now: Micros) {
        if now < self.collects || !self.revoke.is_empty() {
            return;
        }
        if self.collects > Micros(0) && self.limits.idle_unload_s > 0 {
            let popping = &self.popping;
            self.engine.collect(|group| popping.contains_key(&group));
        }
        self.collects = now.plus_seconds(self.limits.idle_unload_s.max(1));
    }

    fn ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }
}

/// Seconds for which a hash may be asked for: the longest window of any queue.
pub fn hash_window_s(state: &State, least: i64) -> i64 {
    let of = |options: &queen_model::QueueOptions| {
        i64::from(options.dedup_window_seconds.max(options.completed_retention_seconds))
    };
    state.all_queues().map(|queue| of(&queue.options)).max().unwrap_or(0).max(least)
}

impl Cycle {
    /// Whether anything is under way: an answer is owed, or a question is out.
    pub fn is_busy(&self) -> bool {
        !self.pushes.is_empty()
            || !self.acks.is_empty()
            || !self.transactions.is_empty()
            || !self.pops.is_empty()
            || !self.unblocks.is_empty()
            || self.has_answers()
    }

    /// Whether commands did not fit the last plan.
    pub fn is_behind(&self) -> bool {
        !self.left_over.is_empty()
    }

    /// Whether answers or inputs wait for the next call.
    pub fn has_answers(&self) -> bool {
        !self.after.is_empty() || !self.left_over.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_for_a_plan_that_ended_is_nobodys() {
        let state = State::new();
        let mut cycle = Cycle::new(&state, DuplicateFilter::default(), CycleLimits::default());
        let asked = [cycle.ticket(), cycle.ticket()];
        cycle.begin(&state);
        assert!(!asked.contains(&cycle.ticket()), "the log may still answer what was asked");
    }

    #[test]
    fn queue_counters_stay_shared_after_a_leader_change() {
        let (state, tallies) = (State::new(), Arc::<Tallies>::default());
        let cycle = Cycle::new(&state, DuplicateFilter::default(), CycleLimits::default());
        let mut cycle = cycle.with_tallies(tallies.clone());
        cycle.begin(&state);
        assert!(Arc::ptr_eq(&cycle.tallies, &tallies));
    }
}
