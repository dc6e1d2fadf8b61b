//! One round of planning: everything that a planner may read and change, lent for one plan.

use queen_api::CallError;
use queen_clock::Calendar;
use queen_lookup::Reader;
use queen_model::Features;
use queen_model::{Entry, Flag, Flags};
use queen_planner::consume::Engine;
use queen_planner_ingest::catalog::Catalog;
use queen_planner_ingest::draft::{Draft, Route};
use queen_planner_ingest::kv::KvOverlay;
use queen_planner_ingest::overlay::{Overlay, QueueView};
use queen_planner_ingest::push::{IdOrder, PushContext};
use queen_record::ids::{Micros, PartitionId, Tenant};
use queen_state::State;
use queen_tallies::Tallies;

use crate::{CycleLimits, Hashes, Lookups, Plans, Ready, Reply};

/// The plan that is being made. [`crate::Context::begin_round`] creates it.
///
/// The fields are public so that a planner can borrow several of them at once.
pub struct Round<'r> {
    /// The applied state. It has nothing of the plans in flight, and does not change in a round.
    pub state: &'r State,
    /// Reads the logs, and has the encryption key.
    pub reader: &'r Reader,
    /// The entry's time, which is later than that of every earlier entry.
    pub now: Micros,
    /// `None` if the node does not report its trusted time. Schedules then follow entry time.
    pub calendar: Option<Calendar>,
    /// The index that the entry will have. A round without an entry leaves it to the next one.
    pub plan: u64,
    /// The entry so far.
    pub draft: Draft<'r>,

    /// The limits of one plan.
    pub limits: &'r CycleLimits,
    /// The switches, as this plan leaves them.
    pub flags: &'r mut Flags,
    /// The plans in flight, and the responses that wait for them.
    pub plans: &'r mut Plans,
    /// Log lookups that have not been sent to the lookup threads yet.
    pub lookups: &'r mut Lookups,
    /// The queues, groups and appends of this plan and of those in flight.
    pub overlay: &'r mut Overlay,
    /// The KV rows of this plan and of those in flight.
    pub kv: &'r mut KvOverlay,
    /// The cursors and leases. Their rows join the draft only when the engine is flushed.
    pub engine: &'r mut Engine,
    /// The hashes of stored messages, for deduplication.
    pub hashes: &'r mut Hashes,
    /// The statistics, which other threads read.
    pub tallies: &'r Tallies,
    pub(crate) id_order: &'r mut IdOrder,
}

impl<'r> Round<'r> {
    /// Responds to a write once everything that is planned so far is applied (C1). In a cluster,
    /// this plan gets an entry for that even if the write has changed nothing (C6).
    pub fn respond<T: Send + 'static>(&mut self, reply: Reply<T>, result: Result<T, CallError>) {
        self.plans.after_plan(&self.draft, Ready::done(reply, result));
    }

    /// Like [`Round::respond`], for a write that has changed cursors. Their rows are not in the
    /// draft yet, so the response waits for this plan's entry even if the draft is empty now.
    pub fn respond_after_entry<T: Send + 'static>(
        &mut self,
        reply: Reply<T>,
        result: Result<T, CallError>,
    ) {
        self.plans.after_this(Ready::done(reply, result));
    }

    /// Like [`Round::respond`], for a response that needs no proof of leadership.
    pub fn respond_unconfirmed<T: Send + 'static>(
        &mut self,
        reply: Reply<T>,
        result: Result<T, CallError>,
    ) {
        self.plans.after_planned(&self.draft, Ready::done(reply, result));
    }

    /// What this plan may use. Its entry raises the cluster version if that is needed.
    pub fn features(&self) -> Features {
        Features::of(self.plans.cluster_version(self.state))
    }

    /// Checks a switch, as this plan leaves it.
    ///
    /// # Errors
    /// It is turned off.
    pub fn require(&self, flag: Flag) -> Result<(), CallError> {
        if self.flags.is_on(flag) { Ok(()) } else { Err(CallError::Disabled(flag)) }
    }

    /// Whether the draft has reached the size at which a plan takes no further work.
    pub fn is_full(&self) -> bool {
        self.draft.bytes() >= self.limits.plan_bytes_max
    }

    /// The name and the planned options of the queue of a tenant's partition. `None` if the
    /// partition does not exist, or if a plan in flight deletes it.
    pub fn queue_of_partition(
        &self,
        tenant: Tenant,
        partition: PartitionId,
    ) -> Option<(&'r str, QueueView)> {
        let state = self.state;
        let row = state.partition(partition)?;
        if self.overlay.is_partition_gone(partition) {
            return None;
        }
        let queue = state.queue_by_number(row.queue).filter(|queue| queue.tenant == tenant)?;
        let view = self.overlay.queue(state, tenant, &queue.name)?;
        // A queue that was created again under the same name does not have this partition.
        (!view.in_flight).then_some((&*queue.name, view))
    }

    /// The planner of queues and groups, and the draft to which it adds.
    pub fn catalog(&mut self) -> (Catalog<'_>, &mut Draft<'r>) {
        (Catalog { state: self.state, overlay: self.overlay, plan: self.plan }, &mut self.draft)
    }

    /// The planner of pushes, and the draft to which it adds.
    pub fn ingest(&mut self) -> (PushContext<'_>, &mut Draft<'r>) {
        let context = PushContext {
            state: self.state,
            overlay: self.overlay,
            filter: self.hashes.filter(),
            order: self.id_order,
            limits: &self.limits.planning,
            plan: self.plan,
        };
        (context, &mut self.draft)
    }

    /// The planner of pushes, for checks that add nothing to the draft.
    pub fn push_context(&mut self) -> PushContext<'_> {
        self.ingest().0
    }

    /// Ends the round. Returns its entry and the route of each effect, if it needs an entry.
    pub fn finish(self) -> Option<(Entry, Vec<Route>)> {
        debug_assert_eq!(self.plan, self.plans.current(), "a plan keeps its number");
        self.plans.finish(self.draft)
    }
}
