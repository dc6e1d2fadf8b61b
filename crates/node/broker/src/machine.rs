//! One round of a node, without threads: plan, propose, commit, apply, answer.
//!
//! The core thread and the simulator both drive this; neither adds a rule of its own.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{RwLock, RwLockWriteGuard};
use queen_clock::{Calendar, ClockReading};
use queen_cycle::{Command, Cycle, RetentionDone, wants_digest};
use queen_lookup::{Lookup, Reader};
use queen_model::{Entry, FLOOR_VERSION};
use queen_planner::consume::DiskRoom;
use queen_planner_ingest::draft::{Route, Stamp};
use queen_qlog::{Damage, Fault};
use queen_raft::{Committed, Proposal, Refused, Replicator, Step, TooNew};
use queen_record::ids::{EntryIndex, LogId, Micros};
use queen_record::layout::SYSTEM_LOG;
use queen_standby::{Conditions, Mirror};
use queen_state::{ApplyError, State};
use tokio::time::Instant;

/// How often a leader whose time is in doubt looks for the other members' clocks.
const RECHECK_TIME_EVERY: Duration = Duration::from_millis(5);

/// A node's moving parts.
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the node")]
pub struct Machine {
    state: Arc<RwLock<State>>,
    reader: Reader,
    cycle: Cycle,
    replicator: Box<dyn Replicator>,
    observer: Option<Arc<dyn Observer>>,
    /// Whether this node proposes entries.
    is_leading: bool,
    /// Whether the cycle plans them. On the leader of a standby, the mirror does.
    is_planning: bool,
    mirror: Option<Mirror>,
    /// Whether the entries in flight are the mirror's. They are never mixed with the cycle's.
    has_mirrored: bool,
    is_full: bool,
    is_time_in_doubt: bool,
    steps: Vec<Step>,
    /// When each entry in flight was proposed, oldest first.
    proposed_at: VecDeque<Instant>,
    /// Entries that were proposed while others were in flight.
    pipelined: u64,
}

/// Follows what a machine does. Every call is made before the responses that depend on it are sent.
pub trait Observer: Send + Sync {
    /// An entry was applied. The state's read lock is held.
    fn applied(&self, state: &State, entry: &Entry);
    /// Follows [`Observer::applied`], for work that must not run under the state's lock.
    fn state_unlocked(&self, entry: &Entry);
    /// A read found damage.
    fn damaged(&self, damage: &Damage);
}

/// Why a machine must not be used again.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    /// A write or sync of the logs failed.
    #[error(transparent)]
    Log(#[from] Fault),
    /// The state rejects an entry, as it will on every node.
    #[error("{0}")]
    Refused(Box<Refused>),
    /// An entry did not follow the last applied one. The entry itself is valid, so skipping it would not help.
    #[error("APPLY FAILED NODE-LOCAL: {0}. Restart this node, and replace it if the error recurs")]
    OutOfOrder(ApplyError),
    /// An entry raises the cluster version beyond this build. Other nodes have applied it.
    #[error("APPLY FAILED NEWER VERSION: entry {0} was refused: {1}")]
    TooNew(EntryIndex, TooNew),
}

/// What one round did.
#[derive(Debug, Default)]
pub struct Round {
    /// Questions to the logs: each answer must come back as an input.
    pub lookups: Vec<Lookup>,
    /// Answers that left.
    pub answered: usize,
    /// Entries applied.
    pub applied: u64,
    /// Whether this node began or ended to plan.
    pub role_changed: bool,
    /// Nothing could be planned, because the window is closed or the membership changes: what arrived or is due still waits.
    pub is_held: bool,
    /// What retention did.
    pub retention: RetentionDone,
    /// Damage that a read met.
    pub damage: Option<Damage>,
    /// How long each stage took.
    pub took: Stages,
}

/// A round that has begun.
#[derive(Debug, Default)]
struct Begun {
    round: Round,
    /// Whether it proposed an entry.
    has_proposed: bool,
}

/// Time of a round by stage.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stages {
    /// Planning.
    pub plan: Duration,
    /// Writing the logs.
    pub write: Duration,
    /// Making them durable.
    pub sync: Duration,
    /// Applying.
    pub apply: Duration,
}

impl Machine {
    /// A machine over an opened directory.
    pub fn new(
        state: Arc<RwLock<State>>,
        reader: Reader,
        mut cycle: Cycle,
        replicator: Box<dyn Replicator>,
    ) -> Self {
        let (is_leading, steps) = (replicator.leads_at_start(), Vec::new());
        cycle.set_confirms_leadership(!is_leading);
        Self {
            state,
            reader,
            cycle,
            replicator,
            observer: None,
            is_leading,
            is_planning: is_leading,
            mirror: None,
            has_mirrored: false,
            is_full: false,
            is_time_in_doubt: false,
            steps,
            proposed_at: VecDeque::new(),
            pipelined: 0,
        }
    }

    /// Reports applied entries and damage to `observer`.
    #[must_use]
    pub fn with_observer(self, observer: Arc<dyn Observer>) -> Self {
        Self { observer: Some(observer), ..self }
    }

    /// Lets a cluster member be a standby, or be demoted to one.
    #[must_use]
    pub fn with_mirror(self, mirror: Mirror) -> Self {
        Self { mirror: Some(mirror), ..self }
    }

    /// The state, as of the last applied entry.
    pub fn state(&self) -> &Arc<RwLock<State>> {
        &self.state
    }

    /// The reader of the logs.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// The cycle.
    pub fn cycle(&self) -> &Cycle {
        &self.cycle
    }

    /// The reads that filtered groups need. Call after each round, and send each result as [`Command::FilterAnswer`].
    pub fn take_filter_reads(&mut self) -> Vec<queen_lookup::FilterRead> {
        self.cycle.take_filter_reads()
    }

    pub(crate) fn set_queue_defaults(&mut self, defaults: crate::shared::QueueDefaults) {
        self.cycle.set_default_retry_delay(defaults.retry_delay_ms);
        self.cycle.set_raft_groups(defaults.raft_groups);
        self.cycle.set_default_preset(defaults.preset);
        self.cycle.set_default_retention(defaults.retention_s);
        self.cycle.set_default_timeline(defaults.timeline);
    }

    /// Call before each round. Timers wait while the disk is full, and dead letters need room.
    pub fn set_disk_room(&mut self, room: DiskRoom) {
        self.is_full = room.is_full;
        self.cycle.set_disk_room(room);
    }

    /// Call before each round, with the reading whose time that round gets. Without it, a jump of the time ends leases.
    pub fn observe_clock(&mut self, reading: ClockReading) {
        self.cycle.observe_clock(reading);
    }

    /// `None` keeps this node from planning, because its time is in doubt.
    pub(crate) fn observe_calendar(&mut self, calendar: Option<Calendar>) {
        self.is_time_in_doubt = calendar.is_none();
        if let Some(calendar) = calendar {
            self.cycle.observe_calendar(calendar);
        }
    }

    /// Whether this node leads, and has not been able to plan since its start.
    pub(crate) fn awaits_time(&self) -> bool {
        self.is_leading && self.is_time_in_doubt
    }

    /// Call now and then while no round is due, so that an idle node frees its duplicate filter.
    pub fn expire_hashes(&mut self, reading: ClockReading) {
        self.cycle.expire_hashes(&self.state.read(), reading);
    }

    pub(crate) fn set_budgets(&mut self, memory: &crate::memory::Memory) {
        self.cycle.set_budgets(memory.budgets());
        self.cycle.set_memory_short(memory.pressure() != queen_api::MemoryPressure::None);
    }

    /// See [`Cycle::set_fill_step`].
    pub fn set_fill_step(&mut self, partitions: Option<usize>) {
        self.cycle.set_fill_step(partitions);
    }

    /// Checks the invariants of the state between two rounds, and on a node that plans also those
    /// of the engine.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    #[cfg(feature = "invariants")]
    pub fn check(&self) -> Result<(), String> {
        let state = self.state.read();
        state.check()?;
        if self.is_planning { self.cycle.check_engine(&state) } else { Ok(()) }
    }

    pub(crate) fn set_pipeline(&mut self, entries: Option<usize>) {
        self.replicator.set_pipeline(entries);
    }

    /// Whether this node is alone, or leads its cluster.
    pub fn is_leading(&self) -> bool {
        self.is_leading
    }

    /// Whether this node plans requests: it leads, and its cluster is not a standby.
    pub fn is_planning(&self) -> bool {
        self.is_planning
    }

    /// Whether another round should follow at once although nothing arrived.
    pub fn has_work(&self) -> bool {
        self.mirror.as_ref().is_some_and(Mirror::has_work)
            || self.has_answer()
            || self.is_planning && self.has_plan(&self.state.read())
    }

    /// An idle cluster must raise its version too, once its last member is upgraded.
    fn has_plan(&self, state: &State) -> bool {
        let version = self.cycle.cluster_version(state);
        self.cycle.has_work(state)
            || version < state.reads()
                && (version + 1..u32::MAX).contains(&self.replicator.others_read())
    }

    /// When a round is due although nothing arrives.
    pub fn next_due(&self) -> Option<Micros> {
        if self.is_planning { self.cycle.next_due() } else { self.mirror.as_ref()?.next_due() }
    }

    /// One round over everything in `inputs`, which is emptied unless the round is held. What arrives at a node that does not
    /// plan is dropped: its callers see that nobody will answer.
    ///
    /// Without a pipeline, the round's entry is applied when this returns. With one it may still be in flight: this blocks
    /// only while no further entry may be planned.
    ///
    /// # Errors
    /// A fault of the logs or a failed apply: the machine must not be used again, and nothing more answered.
    pub fn round(
        &mut self,
        now: Micros,
        entropy: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Command>,
    ) -> Result<Round, MachineError> {
        let mut begun = self.try_begin(now, entropy, inputs)?;
        // The caller learns of applied entries and a new role before this thread blocks.
        let has_news = begun.round.applied > 0 || begun.round.role_changed;
        let limit = if has_news { Duration::ZERO } else { self.plan_delay() };
        if begun.has_proposed || !limit.is_zero() {
            let mut steps = std::mem::take(&mut self.steps);
            self.replicator.wait(&mut steps, limit)?;
            self.take_steps(&mut steps, &mut begun.round)?;
            self.steps = steps;
        }
        Ok(self.end(begun))
    }

    /// A round of a cluster member that never blocks. If the round is held, call again after [`Machine::plan_delay`] or when
    /// the replicator wakes the core.
    ///
    /// # Errors
    /// As [`Machine::round`].
    pub fn try_round(
        &mut self,
        now: Micros,
        entropy: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Command>,
    ) -> Result<Round, MachineError> {
        let begun = self.try_begin(now, entropy, inputs)?;
        Ok(self.end(begun))
    }

    /// Time until the next entry may be planned; `Duration::MAX` if an entry in flight must commit first.
    pub fn plan_delay(&self) -> Duration {
        if self.awaits_time() {
            return RECHECK_TIME_EVERY;
        }
        if self.is_draining() { Duration::MAX } else { self.replicator.proposal_delay() }
    }

    /// Whether a leader that waited for the other cluster may now plan writes.
    fn has_answer(&self) -> bool {
        let asking = self.mirror.as_ref().filter(|mirror| mirror.is_asking());
        self.in_flight() == 0 && asking.is_some_and(|mirror| mirror.has_answer(&self.state.read()))
    }

    fn is_draining(&self) -> bool {
        self.cycle.is_draining()
            || self.in_flight() > 0 && self.mirror.as_ref().is_some_and(Mirror::must_drain)
    }

    /// Entries that are proposed and not yet applied.
    pub fn in_flight(&self) -> usize {
        self.proposed_at.len()
    }

    pub(crate) fn pipelined_entries(&self) -> u64 {
        self.pipelined
    }

    fn try_begin(
        &mut self,
        now: Micros,
        entropy: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Command>,
    ) -> Result<Begun, MachineError> {
        let (mut steps, mut begun) = (std::mem::take(&mut self.steps), Begun::default());
        self.cycle.clock(now);
        if let Some(mirror) = &mut self.mirror {
            mirror.confirm();
        }
        let may_plan = self.replicator.begin_round(&mut steps)?;
        self.take_steps(&mut steps, &mut begun.round)?;
        self.steps = steps;
        if self.has_answer() {
            self.take_role(true, &mut begun.round);
        }
        begun.round.answered += self.cycle.release();
        begun.round.is_held = !may_plan || self.is_draining() || self.awaits_time();
        if !begun.round.is_held {
            self.plan(now, entropy, inputs, &mut begun)?;
        }
        Ok(begun)
    }

    /// Plans what arrived, if this node does, and proposes the entry.
    fn plan(
        &mut self,
        now: Micros,
        entropy: &mut dyn FnMut() -> u64,
        inputs: &mut Vec<Command>,
        begun: &mut Begun,
    ) -> Result<(), MachineError> {
        if !self.is_leading {
            inputs.drain(..).for_each(Command::discard);
        } else if !self.is_planning {
            inputs.clear();
        }
        if let Some(entry) = self.plan_link(now, entropy) {
            // A cluster member works out the logs itself.
            return self.propose(Proposal { entry, logs: Vec::new() }, true, begun);
        }
        if !self.is_planning {
            return Ok(());
        }
        let round = &mut begun.round;
        let started = Instant::now();
        let planned = {
            let state = self.state.read();
            // One clock that never stands still, over all partitions and entries.
            let now = now.max(Micros(self.cycle.last_time(&state).0 + 1));
            let stamp = Stamp { now, entropy };
            if state.reads() > state.catalogue() {
                self.cycle.others_read(self.replicator.others_read());
            }
            self.cycle.plan(&state, &self.reader, stamp, inputs.drain(..))
        };
        round.took.plan = started.elapsed();
        round.lookups = planned.lookups;
        round.retention = planned.retention;
        round.damage = self.cycle.take_damage();
        if let (Some(damage), Some(observer)) = (&round.damage, &self.observer) {
            observer.damaged(damage);
        }
        if let Some((entry, routes)) = planned.entry {
            let logs = self.logs_of(&routes);
            self.propose(Proposal { entry, logs }, false, begun)?;
        }
        Ok(())
    }

    /// The next entry of the source, or one that changes the cluster's role.
    fn plan_link(&mut self, now: Micros, entropy: &mut dyn FnMut() -> u64) -> Option<Entry> {
        let is_due = |mirror: &&mut Mirror| !self.is_planning || mirror.has_orders();
        let mirror = self.mirror.as_mut().filter(|_| self.is_leading).filter(is_due)?;
        let state = self.state.read();
        let supported = state.reads().min(self.replicator.others_read());
        let conditions = Conditions {
            now,
            has_in_flight: !self.proposed_at.is_empty(),
            version: state.catalogue().max(supported).max(FLOOR_VERSION),
            is_full: self.is_full,
            random: entropy(),
        };
        mirror.plan(&state, conditions)
    }

    fn propose(
        &mut self,
        proposal: Proposal,
        is_mirrored: bool,
        begun: &mut Begun,
    ) -> Result<(), MachineError> {
        let started = Instant::now();
        self.replicator.propose(proposal)?;
        let written = Instant::now();
        begun.round.took.write = written - started;
        self.pipelined += u64::from(!self.proposed_at.is_empty());
        self.proposed_at.push_back(written);
        (begun.has_proposed, self.has_mirrored) = (true, is_mirrored);
        Ok(())
    }

    /// Starts over after a change of leadership or of the cluster's role. Requests that still wait get no response.
    fn take_role(&mut self, is_leading: bool, round: &mut Round) {
        let state = self.state.read();
        self.is_leading = is_leading;
        self.is_planning =
            self.mirror.as_mut().map_or(is_leading, |mirror| mirror.begin(&state, is_leading));
        let mirror = self.mirror.as_ref().filter(|_| !self.is_planning);
        self.replicator.set_pipeline(mirror.map(Mirror::pipeline));
        self.cycle.begin(&state);
        round.role_changed = true;
    }

    /// Lets the answers go.
    fn end(&mut self, mut begun: Begun) -> Round {
        begun.round.answered += self.cycle.release();
        self.replicator.end_round();
        begun.round
    }

    fn take_steps(&mut self, steps: &mut Vec<Step>, round: &mut Round) -> Result<(), MachineError> {
        for step in steps.drain(..) {
            match step {
                Step::Committed { committed, is_own } => {
                    let started = Instant::now();
                    if let Some(proposed_at) = self.proposed_at.pop_front() {
                        round.took.sync = started - proposed_at;
                    }
                    self.apply(&committed, is_own, round)?;
                    round.took.apply += started.elapsed();
                }
                Step::Passed { index, term } => {
                    let passed = self.state.write().pass(index, term);
                    passed.map_err(MachineError::OutOfOrder)?;
                    self.cycle.passed(index);
                    self.handed_on(index, round);
                }
                Step::Lead => self.take_role(true, round),
                Step::Follow => {
                    // Requests of applied entries get their responses. The others get none: they may be committed, or never.
                    round.answered += self.cycle.release();
                    self.proposed_at.clear();
                    self.take_role(false, round);
                }
            }
        }
        Ok(())
    }

    fn apply(
        &mut self,
        committed: &Committed,
        is_own: bool,
        round: &mut Round,
    ) -> Result<(), MachineError> {
        let Committed { index, term, entry } = committed;
        let mut state = self.state.write();
        if let Err(error) = state.apply(*index, *term, entry) {
            if *index > state.applied().next() {
                return Err(MachineError::OutOfOrder(error));
            }
            if let Some(too_new) = TooNew::of_entry(entry, state.reads()) {
                return Err(MachineError::TooNew(*index, too_new));
            }
            let refused = Refused::new((*index, *term), entry, error.effect, error.detail);
            return Err(MachineError::Refused(Box::new(refused)));
        }
        if wants_digest(entry) {
            state.begin_digest();
        }
        let state = RwLockWriteGuard::downgrade(state);
        if let Some(mirror) = &self.mirror {
            mirror.observe(&state, entry);
        }
        let mirror = self.mirror.as_mut().filter(|_| is_own && self.has_mirrored);
        let changes_role = mirror.is_some_and(|mirror| mirror.applied(&state, wants_digest(entry)));
        if is_own && !self.has_mirrored {
            self.cycle.applied(&state, *index, entry);
        } else {
            self.cycle.followed(&state, *index, entry);
        }
        if let Some(observer) = &self.observer {
            observer.applied(&state, entry);
        }
        drop(state);
        if let Some(observer) = &self.observer {
            observer.state_unlocked(entry);
        }
        if changes_role {
            self.take_role(true, round);
        }
        self.handed_on(*index, round);
        Ok(())
    }

    fn handed_on(&mut self, index: EntryIndex, round: &mut Round) {
        round.applied += 1;
        self.replicator.applied(index);
    }

    fn logs_of(&self, routes: &[Route]) -> Vec<LogId> {
        let logs = routes.iter().map(|route| self.log_of(*route));
        // What has no place of its own goes where the entry goes anyway.
        let any = logs.clone().flatten().next().unwrap_or(SYSTEM_LOG);
        logs.map(|log| log.unwrap_or(any)).collect()
    }

    fn log_of(&self, route: Route) -> Option<LogId> {
        let qlog = self.reader.qlog();
        Some(match route {
            Route::Partition(queue, partition) => qlog.log_of(queue, Some(partition)),
            Route::Queue(queue) => qlog.log_of(queue, None),
            Route::System => SYSTEM_LOG,
            Route::Anywhere => return None,
        })
    }
}
