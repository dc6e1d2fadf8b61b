//! Consumption on the leader: which partitions are ready for which group, and who holds them.
//!
//! The engine is the only writer of cursors and leases. It works on copies of cursor rows (*parts*) that exist only
//! while something is going on in a partition: an idle partition costs nothing here. What changed in a cycle becomes
//! one whole row per part, however many pops and acks touched it, and rides in the cycle's entry.
//!
//! E1. A partition is in a group's ready list at most once, and may be there although it is not ready: readiness is
//!     judged when it is taken out, by the delivery rule ([`queen_state::GroupLog::next`]).
//! E2. A part that is leased or reserved is in nobody's hands but its holder's; it comes back to the list when the
//!     lease ends, by whatever way.
//! E3. A part lives until every row written from it is applied: until then it, not the state, is the truth.
//! E4. In an unordered partition, a cursor has a part for each span besides its *head*. They are
//!     loaded and written together, and ready lists hold the partition if any of them may be ready.

mod ack;
mod arrivals;
mod backoff;
mod batch;
mod bundle;
#[cfg(feature = "invariants")]
mod check;
mod claim;
mod clock;
mod compaction;
mod control;
mod cursor;
mod disk;
mod events;
mod failures;
mod flow;
mod grant;
mod group;
mod groups;
mod judge;
mod leases;
mod letter;
mod limited;
mod named;
mod order;
mod pace;
mod part;
mod parts;
mod poison;
mod polls;
mod position;
mod quiet;
mod relief;
mod removal;
mod retention;
mod span_acks;
mod spans;
mod throttle;
mod unordered;
mod view;
mod waits;

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_model::Features;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{Cursor, NO_END, Partition, Queue, State};

use crate::draft::Draft;
use crate::limits::Limits;
use crate::overlay::Overlay;

#[expect(deprecated, reason = "released paths")]
pub use crate::compat::{AckCall, AckDelays, AckItem, BundleAck};
pub use ack::{
    AckFacts, AckOutcome, AckQuestion, AckResult, ItemResult, MessageAck, PartitionAcks,
};
pub use batch::BatchDecision;
pub use bundle::{BundleStep, BundleVerdict, FILED_FROM_AT_ONCE, GroupAcks};
pub use claim::{ClaimRequest, Claimant};
pub use clock::LeaseSet;
#[doc(hidden)]
pub use disk::DiskLedger;
pub use disk::DiskRoom;
pub use events::DeliveryEvent;
pub use grant::{Delivered, Grant, LeaseTerms, Taken};
pub use groups::EngineGroup;
use groups::{ANY, GroupSet, Groups};
use leases::Leases;
pub use letter::DeadMessage;
use letter::Letters;
pub use order::{CursorMove, Unsettled};
use pace::Pace;
use part::Part;
use parts::Parts;
pub use poison::Exhausted;
use polls::Polls;
pub use position::{Place, add_passed};
pub use queen_ops::consume::{
    BatchSettled, BatchStep, Flow, NotUnblocked, QuietStatus, Throttle, UnblockAction,
};
pub use queen_planner_ingest::consume::{Claim, ClaimFrom, Start};
pub use queen_state::QUEUE_MODE;
#[doc(hidden)]
pub use relief::Passes;
use spans::CursorParts;
use throttle::Throttles;
#[doc(hidden)]
pub use throttle::{KeyChanges, SchedulerBytes};
pub use throttle::{KeyDelay, KeyUsage, LimitScan, NextPop, ReachedLimits, WorkerUsage};
use view::{LogChanges, View};
use waits::Waits;

type Table<K, V> = HashMap<K, V, FixedState>;
type CursorKey = (PartitionId, EngineGroup);
/// A cursor, and the end of one of its parts.
type PartKey = (PartitionId, EngineGroup, Offset);

#[inline]
fn head((partition, group): CursorKey) -> PartKey {
    (partition, group, NO_END)
}

#[inline]
fn cursor_key((partition, group, _): PartKey) -> CursorKey {
    (partition, group)
}

/// The consumption engine. Each component owns its state; the engine's methods connect them.
#[derive(Default)]
pub struct Engine {
    limits: Limits,
    features: Features,
    default_retry_delay_ms: u32,
    groups: Groups,
    pace: Pace,
    parts: Parts,
    leases: Leases,
    waits: Waits,
    log: LogChanges,
    letters: Letters,
    disk: DiskLedger,
    events: events::Events,
    polls: Polls,
    throttles: Throttles,
    flows: std::collections::BTreeMap<queen_state::QueueNumber, Flow>,
}

/// What is going on in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLoad {
    /// Partitions in its ready list.
    pub ready: usize,
    /// Leases that hold a partition of it.
    pub holders: usize,
    /// Messages settled per second of lease; 0 while that was not measured.
    pub drain_rate: u64,
}

/// What the engine holds, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Groups it knows.
    pub groups: usize,
    /// Parts it holds.
    pub parts: usize,
    /// Live leases by id.
    pub leases: usize,
    /// Partitions that got messages which some group has yet to look for.
    pub arrivals: usize,
}

impl Engine {
    /// The engine of a node that starts: leases of the stored cursors go on until they expire.
    pub fn new(state: &State) -> Self {
        let mut engine = Self::default();
        for (id, number) in state.leased_cursors() {
            let queue = state.partition(id).and_then(|row| state.queue_by_number(row.queue));
            let Some(queue) = queue else { continue };
            // That of a deleted group, or of one that was made again under its name, is no cursor any more.
            let group = queue.group_by_number(number);
            let live = group.and_then(|group| queue.group(&group.name));
            if let Some(live) = live.filter(|live| live.number == number) {
                let group = engine.group(queue.tenant, &queue.name, &live.name);
                engine.load_parts(state, (id, group), Start::Stored, None);
            }
        }
        engine
    }

    /// With other limits than the defaults.
    #[must_use]
    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// The engine's number of a group, made on first use. The queue need not exist.
    pub fn group(&mut self, tenant: Tenant, queue: &str, name: &str) -> EngineGroup {
        self.groups.find_or_add(tenant, queue, name)
    }

    /// Forgets groups that were not used since the last call and hold nothing: their ready lists, and their names.
    /// `in_use` says which have callers.
    pub fn collect(&mut self, in_use: impl Fn(EngineGroup) -> bool) {
        // A deletion in flight refers to its group by number, so the number must not be reused yet.
        let deleting = self.parts.deleting();
        let gone = self.groups.collect(|group| {
            self.parts.has_any(group)
                || self.throttles.remembers(group)
                || deleting.contains(&group)
                || in_use(group)
        });
        if !gone.is_empty() {
            self.waits.remove_groups(&gone);
            gone.into_iter().for_each(|group| self.throttles.forget(group));
        }
    }

    /// Somebody waits for a group, or nobody does any more.
    pub fn set_waiting(&mut self, group: EngineGroup, waits: bool) {
        self.groups.set_waiting(group, waits);
    }

    /// A group's queue and name.
    pub fn names(&self, group: EngineGroup) -> (Tenant, Arc<str>, Arc<str>) {
        let state = self.groups.get(group);
        (state.tenant, state.queue.clone(), state.name.clone())
    }

    /// The groups on a queue for which somebody waits.
    pub fn waiting_on(&self, tenant: Tenant, queue: &Arc<str>) -> &[EngineGroup] {
        self.groups.waiting_on(tenant, queue)
    }

    /// Whether a group has cursors or claims that may not be applied yet.
    pub fn has_parts(&self, group: EngineGroup) -> bool {
        self.parts.has_any(group)
    }

    /// The groups and partitions that something became ready for since the last call.
    pub fn take_woken(&mut self) -> Vec<(EngineGroup, PartitionId)> {
        self.review_throttles();
        self.groups.take_woken()
    }

    /// Whether `take_woken` would return something.
    pub fn has_woken(&self) -> bool {
        self.groups.has_woken()
    }

    /// The lease or wait that ends first.
    fn first_due(&self) -> Option<(Micros, PartKey)> {
        self.leases.by_expiry().next().into_iter().chain(self.waits.first()).min()
    }

    /// When the engine must be called next although nothing was asked.
    pub fn next_due(&self) -> Option<Micros> {
        self.first_due().map(|(at, _)| at).into_iter().chain(self.throttles.next_due()).min()
    }

    /// Ends leases and delays that are over at `now`.
    pub fn fire_due(&mut self, now: Micros) {
        /// The rest is left to the next plan.
        const ENDED_MAX: usize = 8192;
        self.pace.begin_plan();
        self.polls.turn(now);
        self.throttles.fire(now);
        for _ in 0..ENDED_MAX {
            let Some((at, key)) = self.first_due().filter(|(at, _)| *at <= now) else { break };
            if self.waits.first() == Some((at, key)) {
                self.waits.remove(key);
            } else {
                self.expire_lease(key);
                self.unload_if_idle(key);
            }
            self.offer(key);
        }
    }

    /// Puts a partition into a group's ready list and notes that its waiters have something to look at.
    fn offer(&mut self, key: PartKey) {
        if is_free(&self.waits, &self.parts, key) {
            self.list(cursor_key(key));
        }
    }

    fn list(&mut self, key: CursorKey) {
        self.groups.get_mut(key.1).offer(key.0);
        // Also when it was in the list: a pinned pop may wait for it that no wildcard pop knows of.
        self.groups.wake(key);
    }

    /// Puts a partition behind the others when the group has more to read in it.
    fn offer_rest(&mut self, state: &State, key: PartKey) {
        let Some(row) = state.partition(key.0) else { return };
        match self.parts.of(cursor_key(key)) {
            Some(parts) if key.2 != NO_END || parts.has_spans() => {
                self.offer_other_parts(cursor_key(key), row.next_offset());
            }
            Some(parts) if parts.head.wanted() >= row.next_offset() => {}
            _ if self.groups.get(key.1).is_loaded() => self.offer(key),
            // The list is filled on its next use; a pop that waits for this partition by name does not look there.
            _ => self.groups.wake(cursor_key(key)),
        }
    }

    /// Messages were appended to a partition and are applied.
    pub fn appended(&mut self, state: &State, partition: PartitionId) {
        let Some(queue) = queue_of(state, partition) else { return };
        self.groups.note_arrival((queue.tenant, &queue.name), partition, |group, name| {
            is_free(&self.waits, &self.parts, head((partition, group)))
                && may_have_matches(state, (queue, partition), name)
        });
    }

    /// Retention removed messages of a partition: a wait for one of them must not delay the rest.
    pub fn messages_removed(&mut self, state: &State, id: PartitionId) {
        if state.has_filters() || state.open_transactions().len() > 0 {
            // The message that a group waited for may have been uncommitted, or not evaluated.
            self.appended(state, id);
        }
        let may_wait = !self.waits.is_empty() || state.has_spans();
        let Some(queue) = queue_of(state, id).filter(|_| may_wait) else { return };
        for group in self.groups.of_queue(queue.tenant, &queue.name).to_vec() {
            if self.waits.remove(head((id, group))) {
                self.offer(head((id, group)));
            }
            self.offer_spans(state, (id, group));
        }
    }

    /// Adds one row per changed part to the draft; `plan` is the number of this plan.
    pub fn flush(&mut self, plan: u64, draft: &mut Draft<'_>) {
        self.review_throttles();
        self.parts.flush((plan, draft), &self.groups, self.features);
    }

    /// Plans up to `plan` are applied.
    pub fn applied(&mut self, plan: u64) {
        self.log.applied(plan);
        self.parts.applied(plan);
    }

    /// A queue is deleted by this plan: nothing of it is held any more.
    pub fn drop_queue(&mut self, plan: u64, tenant: Tenant, queue: &str) {
        let groups = self.groups.of_queue(tenant, queue).to_vec();
        for group in &groups {
            self.throttles.forget(*group);
        }
        self.limits_change(plan, tenant, queue);
        self.drop_parts(plan, &groups);
    }

    /// A group's cursors on these queues are deleted by this plan.
    pub fn drop_group(&mut self, plan: u64, tenant: Tenant, queues: &[String], name: &str) {
        let groups: Vec<EngineGroup> =
            queues.iter().map(|queue| self.group(tenant, queue, name)).collect();
        // Its leases and delays are gone with it: whoever waited for their end looks again, and whoever waits for any.
        for key in
            self.drop_parts(plan, &groups).into_iter().chain(groups.iter().map(|it| (ANY, *it)))
        {
            self.groups.wake(key);
        }
    }

    /// Returns the parts and the waits that were there.
    fn drop_parts(&mut self, plan: u64, groups: &[EngineGroup]) -> Vec<CursorKey> {
        let dropped: GroupSet = groups.iter().copied().collect();
        let mut keys = Vec::new();
        for (key, parts) in self.parts.delete_groups(plan, &dropped) {
            for part in parts.iter() {
                part.lease.inspect(|lease| self.leases.remove((key.0, key.1, part.end), lease));
                self.release_if_free((key.0, key.1, part.end));
            }
            keys.push(key);
        }
        keys.extend(self.waits.remove_groups(&dropped).into_iter().map(cursor_key));
        for group in groups {
            self.groups.get_mut(*group).unload();
        }
        keys
    }

    /// Where a group starts was changed: its ready list is filled anew, for those who wait too.
    pub fn start_changed(&mut self, tenant: Tenant, queue: &str, name: &str) {
        let group = self.group(tenant, queue, name);
        self.end_waits(&GroupSet::from_iter([group]));
        self.groups.get_mut(group).unload();
        self.groups.wake((ANY, group));
    }

    /// The delays of a queue changed: what was kept back for them is judged again.
    pub fn release_held(&mut self, tenant: Tenant, queue: &str) {
        self.end_waits(&self.groups.of_queue(tenant, queue).iter().copied().collect());
    }

    fn end_waits(&mut self, groups: &GroupSet) {
        for group in groups {
            self.groups.get_mut(*group).findings = Table::default();
        }
        for key in self.waits.remove_groups(groups) {
            self.offer(key);
        }
    }

    /// What an autopilot goes by: partitions that may be ready, consumers that hold some, messages settled per second
    /// of lease.
    pub fn load(&mut self, state: &State, overlay: &Overlay, group: EngineGroup) -> GroupLoad {
        if self.try_load_throttle(state, group) {
            self.load_group(state, overlay, group);
        }
        let known = self.groups.get(group);
        GroupLoad {
            ready: self.throttles.ready_count(group, known.ready().len()),
            holders: self.leases.holders(group),
            drain_rate: known.drain_rate(),
        }
    }

    /// Counts for metrics.
    pub fn stats(&self) -> EngineStats {
        EngineStats {
            groups: self.groups.len(),
            parts: self.parts.len(),
            leases: self.leases.len(),
            arrivals: self.groups.arrivals(),
        }
    }

    /// The part of a partition and group, made from the stored row or from where the group starts.
    fn load_part(&mut self, state: &State, key: PartKey, start: Start) -> Option<&mut Part> {
        self.load_parts(state, cursor_key(key), start, None)?.get_mut(key.2)
    }

    /// All parts of a cursor. Uses the row `created` if the partition is not applied yet.
    fn load_parts(
        &mut self,
        state: &State,
        key: CursorKey,
        start: Start,
        created: Option<&Partition>,
    ) -> Option<&mut CursorParts> {
        if self.parts.of(key).is_none() {
            let row = state.partition(key.0).or(created)?;
            let queue = state.queue_by_number(row.queue)?;
            let group =
                queue.group(&self.groups.get(key.1).name).filter(|_| !self.parts.is_deleted(key));
            let mut parts =
                CursorParts::new(Part::load(state, (key.0, row, queue.route), group, start));
            parts.head.lease.inspect(|lease| self.leases.insert(head(key), lease));
            if let Some(spans) = group.and_then(|group| state.spans(key.0, group.number)) {
                parts.load_spans(spans);
                for span in parts.spans() {
                    span.lease.inspect(|lease| self.leases.insert((key.0, key.1, span.end), lease));
                }
            }
            self.parts.insert(key, parts);
        }
        self.parts.of_mut(key)
    }

    /// The same without the leases that have expired.
    fn load_current_parts(
        &mut self,
        state: &State,
        key: CursorKey,
        start: Start,
        now: Micros,
    ) -> Option<&mut CursorParts> {
        let has_expired = |part: &Part| part.lease.is_some_and(|lease| lease.expires < now);
        if self.load_parts(state, key, start, None)?.find(has_expired).is_some() {
            for key in self.parts.keys_of(key) {
                if self.parts.get(key).is_some_and(has_expired) {
                    self.expire_lease(key);
                }
            }
        }
        self.parts.of_mut(key)
    }

    /// One of these.
    fn load_current(
        &mut self,
        state: &State,
        key: PartKey,
        start: Start,
        now: Micros,
    ) -> Option<&mut Part> {
        self.load_current_parts(state, cursor_key(key), start, now)?.get_mut(key.2)
    }

    fn mark_dirty(&mut self, key: PartKey) {
        self.release_if_free(key);
        self.parts.mark_dirty(key);
    }

    fn unload_if_idle(&mut self, key: PartKey) {
        self.release_if_free(key);
        self.parts.unload_if_idle(cursor_key(key));
    }

    /// Brings a group's ready list up to date. Filling it from the state may take several plans.
    fn load_group(&mut self, state: &State, overlay: &Overlay, group: EngineGroup) {
        self.load_throttle(state, group);
        if self.groups.get(group).is_loaded() {
            self.groups.catch_up(group, |key| is_free(&self.waits, &self.parts, head(key)));
        } else {
            self.groups.begin_list(group);
        }
        let Some(from) = self.groups.get_mut(group).filling.take() else { return };
        let (tenant, queue, name) = self.names(group);
        let Some(queue) = state.queue(tenant, &queue) else { return };
        let subscription = overlay.subscription(state, tenant, &queue.name, &name);
        let number = queue.group(&name).map(|group| group.number);
        self.groups.get_mut(group).is_unordered = queue.retry.unordered_spread;
        let walk = self.pace.walk(queue.partition_count(), self.is_limited(group));
        for id in queue.partitions_from(from) {
            if !self.pace.spend(walk) {
                self.groups.get_mut(group).filling = Some(id);
                return self.groups.wake((ANY, group));
            }
            let Some(row) = state.partition(id).filter(|_| !overlay.is_partition_gone(id)) else {
                continue;
            };
            let cursor = number.and_then(|number| state.cursor(id, number));
            let stored = cursor.filter(|_| !self.parts.is_deleted((id, group))).map(Cursor::wanted);
            let planned = self.parts.of((id, group)).map(|parts| parts.oldest().wanted());
            let behind = match planned.or(stored) {
                Some(wanted) => wanted < row.next_offset(),
                None => part::may_have_messages(row, &name, subscription),
            };
            if behind && queue.retry.unordered_spread {
                // Also if it is leased: its next claim makes that lease a span.
                self.list((id, group));
            } else if behind {
                self.offer(head((id, group)));
            }
        }
    }
}

/// Whether a partition belongs into its group's ready list when it has messages.
fn is_free(waits: &Waits, parts: &Parts, key: PartKey) -> bool {
    waits.end_of(key).is_none() && !parts.is_taken(key)
}

fn queue_of(state: &State, id: PartitionId) -> Option<&Queue> {
    state.queue_by_number(state.partition(id)?.queue)
}

/// False if the group has a filter, and no match left in the partition.
fn may_have_matches(state: &State, (queue, id): (&Queue, PartitionId), group: &str) -> bool {
    state.selection(id, group).is_none_or(|selection| {
        let cursor = queue.group(group).and_then(|group| state.cursor(id, group.number));
        let wanted = cursor.map_or(Offset(0), Cursor::wanted);
        selection.matches(wanted..Offset(u64::MAX)).next().is_some()
    })
}
