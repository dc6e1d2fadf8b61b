//! The applied state plus the plans in flight, as far as most planners need it.

use std::sync::Arc;

use queen_clock::Calendar;
use queen_lookup::Reader;
use queen_model::{
    DeliveryEffect, Effect, Entry, ExtensionEffect, Flags, Priority, TransactionEffect,
};
use queen_planner::consume::Engine;
use queen_planner_ingest::draft::Stamp;
use queen_planner_ingest::kv::KvOverlay;
use queen_planner_ingest::overlay::Overlay;
use queen_planner_ingest::push::IdOrder;
use queen_record::ids::{EntryIndex, Offset};
use queen_state::State;
use queen_tallies::Tallies;

use crate::{CycleLimits, Hashes, Lookups, Plans, Round};

/// What most planners need, and what lasts from one round to the next.
///
/// State that only one planner changes belongs to that planner.
pub struct Context {
    /// The limits of one plan.
    pub limits: CycleLimits,
    /// The switches, as the plans in flight leave them.
    pub flags: Flags,
    /// The plans in flight, and the responses that wait for them.
    pub plans: Plans,
    /// Log lookups that have not been sent to the lookup threads yet.
    pub lookups: Lookups,
    /// The queues, groups and appends in flight.
    pub overlay: Overlay,
    /// The KV rows in flight.
    pub kv: KvOverlay,
    /// The cursors and leases.
    pub engine: Engine,
    /// The hashes of stored messages, for deduplication.
    pub hashes: Hashes,
    /// The statistics, which other threads read.
    pub tallies: Arc<Tallies>,
    id_order: IdOrder,
}

impl Context {
    /// The context of a node that starts on this state.
    pub fn new(state: &State, hashes: Hashes, limits: CycleLimits) -> Self {
        Self {
            limits,
            flags: state.flags(),
            plans: Plans::new(state, false),
            lookups: Lookups::default(),
            overlay: Overlay::default(),
            kv: KvOverlay::default(),
            engine: Engine::new(state).with_limits(limits.planning),
            hashes,
            tallies: Arc::default(),
            id_order: IdOrder::new(state.last_time()),
        }
    }

    /// Begins a round. `calendar` is `None` if the node does not report its trusted time.
    pub fn begin_round<'r, 'e: 'r>(
        &'r mut self,
        state: &'r State,
        reader: &'r Reader,
        Stamp { now, entropy }: Stamp<'e>,
        calendar: Option<Calendar>,
    ) -> Round<'r> {
        let draft = self.plans.new_draft(state, Stamp { now, entropy });
        self.lookups.begin_plan();
        Round {
            state,
            reader,
            now: draft.now(),
            calendar,
            plan: self.plans.current(),
            draft,
            limits: &self.limits,
            flags: &mut self.flags,
            plans: &mut self.plans,
            lookups: &mut self.lookups,
            overlay: &mut self.overlay,
            kv: &mut self.kv,
            engine: &mut self.engine,
            hashes: &mut self.hashes,
            tallies: &self.tallies,
            id_order: &mut self.id_order,
        }
    }

    /// Forgets the plans in flight, which may not have committed.
    #[must_use]
    pub fn after_role_change(&mut self, state: &State) -> Self {
        let hashes = self.hashes.after_role_change(state, &mut self.overlay, self.plans.applied());

        let mut next = Self {
            plans: Plans::new(state, self.plans.confirms_leadership()),
            lookups: self.lookups.after_role_change(),

            tallies: self.tallies.clone(),

            ..Self::new(state, hashes, self.limits)
        };
        std::mem::swap(next.engine.disk_mut(), self.engine.disk_mut());
        next
    }

    /// Later plans do not deliver the messages that the last proposed entry removes.
    pub fn proposed(&mut self, entry: &Entry) {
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
    pub fn applied(&mut self, state: &State, plan: u64, entry: &Entry) {
        self.plans.set_applied(plan);
        self.engine.applied(plan);
        self.engine.limits_applied(state, plan);
        self.overlay.retire(plan);
        self.kv.retire(plan);
        self.overlay.caps_mut().applied(state, plan, entry);
        self.hashes.retire(state, &mut self.overlay, plan);
        self.tallies.applied(state, entry);
        for effect in &entry.effects {
            match effect {
                Effect::Append(append) => self.engine.appended(state, append.id),
                Effect::Watermark(marks) => {
                    self.engine.messages_removed(state, marks.id, &(Offset(0)..marks.log_start));
                }
                Effect::Delivery(DeliveryEffect::QueueRetry { tenant, queue, options }) => {
                    self.engine.order_applied(*tenant, queue, options.unordered_spread);
                }
                Effect::Delivery(DeliveryEffect::Extension(effect)) => match effect {
                    ExtensionEffect::Pause { tenant, queue, scope, since: None } => {
                        self.engine.pause_ended(*tenant, queue, scope);
                    }
                    ExtensionEffect::Compaction(step) => self.engine.compacted(state, step.id),
                    ExtensionEffect::Traits { id, traits }
                        if traits.priority != Priority::Normal =>
                    {
                        self.engine.level_applied(state, *id);
                    }
                    ExtensionEffect::Cancelled { id, offset, .. } => {
                        self.engine.messages_removed(state, *id, &(*offset..Offset(offset.0 + 1)));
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
}
