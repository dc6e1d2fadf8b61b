//! What every command is planned against: the applied state plus the plans in flight.

use std::sync::Arc;

use queen_clock::Calendar;
use queen_model::{DeliveryEffect, Effect, Entry, ExtensionEffect, Flags, TransactionEffect};
use queen_planner::consume::Engine;
use queen_planner_ingest::ephemeral::EphemeralOverlay;
use queen_planner_ingest::kv::KvOverlay;
use queen_planner_ingest::overlay::{Overlay, QueueView};
use queen_planner_ingest::push::{IdOrder, PushContext};
use queen_planner_ingest::stream::QueryOverlay;
use queen_record::ids::{EntryIndex, PartitionId, Tenant};
use queen_state::State;

use super::filters::Scans;
use super::hashes::Hashes;
use super::lookups::Lookups;
use super::open_transactions::OpenTransactions;
use super::pipeline::Plans;
use super::replay::MarkedCopies;
use super::requests::Requests;
use super::retries::LogRate;
use super::timers::Timers;
use super::{Budgets, CycleLimits, EventBuffer, Tallies};
use crate::job_notes::JobNotes;

/// Each field is a setting, or a type whose state only its own module can reach. None knows a pending request.
pub(super) struct Context {
    pub(super) limits: CycleLimits,
    pub(super) budgets: Budgets,
    /// The switches as this plan leaves them.
    pub(super) flags: Flags,
    /// `None` if the node does not tell its trusted time. Schedules then follow entry time.
    pub(super) calendar: Option<Calendar>,

    pub(super) plans: Plans,
    pub(super) lookups: Lookups,
    pub(super) requests: Requests,
    pub(super) tallies: Arc<Tallies>,
    pub(super) events: Arc<EventBuffer>,
    pub(super) log_rate: LogRate,

    pub(super) overlay: Overlay,
    pub(super) engine: Engine,
    pub(super) hashes: Hashes,
    pub(super) scans: Scans,
    pub(super) marked_copies: MarkedCopies,
    pub(super) open_transactions: OpenTransactions,
    pub(super) kv: KvOverlay,
    pub(super) timers: Timers,
    pub(super) job_notes: JobNotes,
    pub(super) queries: QueryOverlay,
    pub(super) ephemeral: EphemeralOverlay,
    order: IdOrder,
}

impl Context {
    pub(super) fn new(state: &State, hashes: Hashes, limits: CycleLimits) -> Self {
        Self {
            limits,
            budgets: Budgets::default(),
            flags: state.flags(),
            calendar: None,
            plans: Plans::new(state, false),
            lookups: Lookups::default(),
            requests: Requests::default(),
            tallies: Arc::default(),
            events: Arc::default(),
            log_rate: LogRate::default(),
            overlay: Overlay::default(),
            engine: Engine::new(state).with_limits(limits.planning),
            hashes,
            scans: Scans::new(state),
            marked_copies: MarkedCopies::default(),
            open_transactions: OpenTransactions::new(state),
            kv: KvOverlay::default(),
            timers: Timers::new(state),
            job_notes: JobNotes::new(state),
            queries: QueryOverlay::default(),
            ephemeral: EphemeralOverlay::default(),
            order: IdOrder::new(state.last_time()),
        }
    }

    /// Forgets the plans in flight, which may not have committed.
    pub(super) fn after_role_change(&mut self, state: &State) -> Self {
        let hashes = self.hashes.after_role_change(state, &mut self.overlay, self.plans.applied());
        self.requests.begin_anew();
        let mut next = Self {
            budgets: self.budgets,
            calendar: self.calendar,
            plans: Plans::new(state, self.plans.confirms_leadership()),
            lookups: self.lookups.after_role_change(),
            requests: std::mem::take(&mut self.requests),
            tallies: self.tallies.clone(),
            events: self.events.clone(),
            scans: self.scans.begin(state),
            ..Self::new(state, hashes, self.limits)
        };
        std::mem::swap(next.engine.disk_mut(), self.engine.disk_mut());
        next
    }

    /// Later plans do not deliver the messages that the last proposed entry removes.
    pub(super) fn proposed(&mut self, entry: &Entry) {
        let plan = self.plans.proposed();
        self.engine.disk_mut().proposed(EntryIndex(plan));
        for effect in &entry.effects {
            match effect {
                Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::Compaction(step))) => {
                    step.removed
                        .last()
                        .inspect(|last| self.engine.begin_removal(plan, step.id, last.end));
                }
                Effect::Watermark(marks) => {
                    self.engine.raise_log_start(plan, marks.id, marks.log_start);
                }
                _ => {}
            }
        }
    }

    /// The entry of a plan is applied to `state`.
    pub(super) fn applied(&mut self, state: &State, plan: u64, entry: &Entry) {
        self.plans.set_applied(plan);
        self.engine.applied(plan);
        self.engine.limits_applied(state, plan);
        self.overlay.retire(plan);
        self.kv.retire(plan);
        self.overlay.caps_mut().applied(state, plan, entry);
        self.timers.applied(state, plan, entry);
        self.job_notes.applied(state, plan);
        self.queries.retire(plan);
        self.ephemeral.retire(plan);
        self.marked_copies.applied(plan);
        self.open_transactions.applied(state, plan);
        self.requests.applied(entry);
        self.hashes.retire(state, &mut self.overlay, plan);
        self.scans.applied(state, entry);
        self.tallies.applied(state, entry);
        for effect in &entry.effects {
            match effect {
                Effect::Append(append) => self.engine.appended(state, append.id),
                Effect::Watermark(marks) => self.engine.messages_removed(state, marks.id),
                Effect::Delivery(DeliveryEffect::QueueRetry { tenant, queue, options }) => {
                    self.engine.order_applied(*tenant, queue, options.unordered_spread);
                }
                Effect::Delivery(DeliveryEffect::Extension(effect)) => match effect {
                    ExtensionEffect::Pause { tenant, queue, scope, since: None } => {
                        self.engine.pause_ended(*tenant, queue, scope);
                    }
                    ExtensionEffect::Compaction(step) => self.engine.appended(state, step.id),
                    ExtensionEffect::Cancelled { id, .. } => {
                        self.engine.messages_removed(state, *id);
                        self.engine.appended(state, *id);
                    }
                    ExtensionEffect::ClockDoubt { step_us: 1.., .. } => {
                        self.engine.reload_waits(state);
                    }
                    ExtensionEffect::Evaluated(result) => {
                        self.engine.evaluated(state, result.id, result.group);
                    }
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

    /// The queue of a tenant's partition, unless it is gone or going.
    pub(super) fn queue_of_partition<'s>(
        &self,
        state: &'s State,
        tenant: Tenant,
        partition: PartitionId,
    ) -> Option<(&'s str, QueueView)> {
        let row = state.partition(partition)?;
        if self.overlay.is_partition_gone(partition) {
            return None;
        }
        let queue = state.queue_by_number(row.queue).filter(|queue| queue.tenant == tenant)?;
        let view = self.overlay.queue(state, tenant, &queue.name)?;
        // One of the same name that was made since does not have this partition.
        (!view.in_flight).then_some((&*queue.name, view))
    }

    pub(super) fn push_context<'a>(&'a mut self, state: &'a State) -> PushContext<'a> {
        PushContext {
            state,
            overlay: &mut self.overlay,
            filter: self.hashes.filter(),
            order: &mut self.order,
            limits: &self.limits.planning,
            plan: self.plans.current(),
        }
    }

    /// A push is decided: hashes that were kept for its question may leave the overlay with the next entry.
    pub(super) fn decided(&mut self, asked_at: Option<u64>) {
        if let Some(asked_at) = asked_at {
            self.hashes.answered(asked_at);
        }
    }
}
