//! The engine, which puts the calls of the components in order.
//!
//! It changes a component only through that one's methods. Start with
//! [`Engine::claim_any`] for a pop, and [`Engine::acknowledge`] for an ack.

mod ack;
mod changes;
#[cfg(feature = "invariants")]
pub(super) mod check;
mod clock;
mod expiry;
mod grant;
mod hand_over;
mod leases;
mod limits;
mod operator;
mod pop;
mod positions;
mod removal;
mod reports;
mod spans;
mod spares;

pub use leases::{Hold, Release};
use std::sync::Arc;

use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::limits::Limits;
use queen_record::ids::{Micros, PartitionId, Tenant};
use queen_scheduler::Throttles;
use queen_state::State;

use super::holds::Holders;
use super::limiter::{Limiter, release_if_free, wake_opened};
use super::outcomes::{Events, Flows, Letters};
use super::pace::Pace;
use super::polls::Polls;
use super::readiness::Readiness;
use super::{
    CursorKey, CursorParts, Cursors, DiskLedger, Ends, EngineGroup, Groups, LogChanges, Part,
    PartKey, View, cursor_key, queue_of,
};
pub use reports::{EngineStats, GroupLoad};

/// The leases and waits that one plan ends. The rest is left to the next.
const ENDED_MAX: usize = 8192;

/// The consumption engine. Each component owns its state; the engine's methods connect them.
#[derive(Default)]
pub struct Engine {
    limits: Limits,
    default_retry_delay_ms: u32,
    groups: Groups,
    log: LogChanges,
    cursors: Cursors,
    readiness: Readiness,
    throttles: Throttles,
    pace: Pace,
    polls: Polls,
    letters: Letters,
    disk: DiskLedger,
    events: Events,
    flows: Flows,
}

impl Engine {
    /// The engine of a node that starts: leases of the stored cursors go on until they expire.
    pub fn new(state: &State) -> Self {
        let mut engine = Self::default();
        for (id, number) in state.leased_cursors() {
            let Some(queue) = queue_of(state, id) else { continue };
            // The cursors of a deleted group are void, also if another has been made under its name.
            let live = queue.group_by_number(number).and_then(|group| queue.group(&group.name));
            if let Some(live) = live.filter(|live| live.number == number) {
                let group = engine.group(queue.tenant, &queue.name, &live.name);
                engine.load_cursor(state, (id, group), Start::Stored);
            }
        }
        engine
    }

    /// With other limits than the defaults.
    #[must_use]
    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// Sets the retry delay of queues that have none of their own.
    pub fn set_default_retry_delay_ms(&mut self, delay_ms: u32) {
        self.default_retry_delay_ms = delay_ms;
    }

    /// The engine's number of a group, made on first use. The queue need not exist.
    pub fn group(&mut self, tenant: Tenant, queue: &str, name: &str) -> EngineGroup {
        self.groups.find_or_add(tenant, queue, name)
    }

    /// A group's queue and name.
    pub fn names(&self, group: EngineGroup) -> (Tenant, Arc<str>, Arc<str>) {
        let known = self.groups.get(group);
        (known.tenant, known.queue.clone(), known.name.clone())
    }

    /// Forgets groups that were not used since the last call and hold nothing: their ready lists, and their names.
    /// `in_use` says which have callers.
    pub fn collect(&mut self, in_use: impl Fn(EngineGroup) -> bool) {
        self.cursors.unload_unused();
        // A deletion in flight refers to its group by number, so the number must not be reused yet.
        let deleting = self.cursors.deleting();
        let gone = self.groups.collect(|group| {
            self.cursors.has_any(group)
                || self.throttles.remembers(group)
                || deleting.contains(&group)
                || in_use(group)
        });
        if !gone.is_empty() {
            self.readiness.forget(&gone, &self.groups);
            gone.into_iter().for_each(|group| self.throttles.forget(group));
        }
    }

    /// Somebody waits for a group, or nobody does any more.
    pub fn set_waiting(&mut self, group: EngineGroup, waits: bool) {
        self.readiness.set_waiting(group, self.groups.get(group), waits);
    }

    /// The groups on a queue for which somebody waits.
    pub fn waiting_on(&self, tenant: Tenant, queue: &Arc<str>) -> &[EngineGroup] {
        self.readiness.waiting_on(tenant, queue)
    }

    /// The groups and partitions that something became ready for since the last call.
    pub fn take_woken(&mut self) -> Vec<(EngineGroup, PartitionId)> {
        wake_opened(&mut self.throttles, &mut self.readiness);
        self.readiness.take_woken()
    }

    /// Whether `take_woken` would return something.
    pub fn has_woken(&self) -> bool {
        self.readiness.has_woken()
    }

    /// The lease or wait that ends first.
    fn first_due(&self) -> Option<(Micros, PartKey)> {
        self.cursors.first_expiry().into_iter().chain(self.readiness.first_wait()).min()
    }

    /// When the engine must be called next although nothing was asked.
    pub fn next_due(&self) -> Option<Micros> {
        self.first_due().map(|(at, _)| at).into_iter().chain(self.throttles.next_due()).min()
    }

    /// Ends leases and delays that are over at `now`.
    pub fn fire_due(&mut self, now: Micros) {
        self.pace.begin_plan();
        self.polls.turn(now);
        self.throttles.fire(now);
        for _ in 0..ENDED_MAX {
            let Some((at, key)) = self.first_due().filter(|(at, _)| *at <= now) else { break };
            if self.readiness.first_wait() == Some((at, key)) {
                self.readiness.end_wait(&mut self.cursors, key);
            } else {
                self.expire_lease(key);
                self.unload_if_idle(key);
            }
            self.readiness.offer(&self.cursors, key);
        }
    }

    /// Adds one row per changed part to the draft; `plan` is the number of this plan.
    pub fn flush(&mut self, plan: u64, draft: &mut Draft<'_>) {
        wake_opened(&mut self.throttles, &mut self.readiness);
        self.cursors.flush(plan, draft, &self.groups);
    }

    /// Plans up to `plan` are applied.
    pub fn applied(&mut self, plan: u64) {
        self.log.applied(plan);
        self.cursors.applied(plan);
    }
}

/// The steps that most operations share.
impl Engine {
    #[inline]
    fn view<'s>(&self, state: &'s State, key: PartKey) -> Option<View<'s>> {
        self.log.view(state, &self.groups, key, None)
    }

    #[inline]
    fn limiter<'a>(&'a mut self, state: &'a State) -> Limiter<'a> {
        let Self { throttles, readiness, pace, groups, log, cursors, .. } = self;
        Limiter { throttles, readiness, pace, state, groups, log, cursors }
    }

    pub(crate) fn holders<'a>(&'a self, state: &'a State) -> Holders<'a> {
        Holders { state, groups: &self.groups, cursors: &self.cursors, polls: &self.polls }
    }

    /// Each use of a cursor starts here, and ends with `mark_dirty` or `unload_if_idle`.
    fn load_cursor(&mut self, state: &State, key: CursorKey, start: Start) -> Option<&CursorParts> {
        self.load_for((state, None), key, start)
    }

    /// The same with the view of a claim or an ack, whose partition may not be applied yet.
    #[inline]
    fn load_for(
        &mut self,
        from: (&State, Option<&View<'_>>),
        key: CursorKey,
        start: Start,
    ) -> Option<&CursorParts> {
        let has_wait = |end| self.readiness.wait_of((key.0, key.1, end)).is_some();
        self.cursors.load(from, (key, &self.groups.get(key.1).name), start, has_wait)
    }

    /// Loads a cursor, and ends its expired leases.
    fn load_current(
        &mut self,
        state: &State,
        key: CursorKey,
        start: Start,
        now: Micros,
    ) -> Option<&CursorParts> {
        self.load_cursor(state, key, start)?;
        self.end_expired(key, now)
    }

    /// Ends the expired leases of a loaded cursor.
    #[inline]
    fn end_expired(&mut self, key: CursorKey, now: Micros) -> Option<&CursorParts> {
        // A plan begins by ending the leases that are over, so there are seldom any.
        if self.cursors.first_expiry().is_some_and(|(over, _)| over <= now) {
            let has_expired = |part: &&Part| part.lease.is_some_and(|lease| lease.expires < now);
            let expired = self.cursors.of(key)?.taken().filter(has_expired);
            let mut ends: Ends = expired.map(|part| part.end).collect();
            ends.sort_unstable();
            ends.into_iter().for_each(|end| self.expire_lease((key.0, key.1, end)));
        }
        self.cursors.of(key)
    }

    fn mark_dirty(&mut self, key: PartKey) {
        release_if_free(&mut self.throttles, &self.cursors, key);
        self.cursors.mark_dirty(key);
    }

    fn unload_if_idle(&mut self, key: PartKey) {
        release_if_free(&mut self.throttles, &self.cursors, key);
        self.cursors.unload_if_idle(cursor_key(key));
    }

    fn offer_rest(&mut self, state: &State, key: PartKey) {
        self.readiness.offer_rest(state, &self.cursors, key);
    }
}
