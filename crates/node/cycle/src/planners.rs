//! The planners of the cycle. Each owns its state, and this type only passes events on to them.

use std::collections::VecDeque;
use std::sync::Arc;

use queen_cycle_core::{Context, Plans, is_rise_to_floor};
use queen_cycle_pops::Pops;
use queen_cycle_transactions::Writer;
use queen_model::{Entry, Flags};
use queen_planner_ingest::ephemeral::EphemeralOverlay;
use queen_record::ids::{EntryIndex, Micros};
use queen_state::State;

use crate::clock::Timeline;
use crate::control::Unblocks;
use crate::restore::Restore;
use crate::riders::Riders;
use crate::settings::Settings;
use crate::starts::Starts;
use crate::upkeep::Upkeep;
use crate::{Budgets, Command, EventBuffer};

/// `phases.rs` calls these in each round, and `dispatch.rs` for each command.
pub(super) struct Planners {
    /// The commands that have not been planned yet, oldest first.
    pub(super) commands: VecDeque<Command>,
    pub(super) writer: Writer,
    pub(super) pops: Pops,
    pub(super) riders: Riders,
    pub(super) unblocks: Unblocks,
    pub(super) starts: Starts,
    pub(super) upkeep: Upkeep,
    pub(super) timeline: Timeline,
    pub(super) restore: Restore,
    pub(super) settings: Settings,
    /// The declarations of ephemeral queues in flight.
    pub(super) ephemeral: EphemeralOverlay,
    pub(super) events: Arc<EventBuffer>,
}

impl Planners {
    pub(super) fn new(state: &State) -> Self {
        Self::with(state, Writer::new(state), Pops::new(state, Budgets::default().pop))
    }

    fn with(state: &State, writer: Writer, pops: Pops) -> Self {
        Self {
            commands: VecDeque::new(),
            writer,
            pops,
            riders: Riders::default(),
            unblocks: Unblocks::default(),
            starts: Starts::default(),
            upkeep: Upkeep::new(state),
            timeline: Timeline::default(),
            restore: Restore::default(),
            settings: Settings::default(),
            ephemeral: EphemeralOverlay::default(),
            events: Arc::default(),
        }
    }

    /// Forgets the commands and the plans in flight, which may not have committed.
    pub(super) fn after_role_change(&mut self, state: &State, applied: u64) -> Self {
        self.commands.drain(..).chain(self.riders.take(Micros(0))).for_each(Command::discard);
        let writer = self.writer.after_role_change(state);
        let pops = self.pops.after_role_change(state);
        Self {
            timeline: std::mem::take(&mut self.timeline).after_role_change(),
            restore: self.restore.after_role_change(applied),
            settings: self.settings,
            events: self.events.clone(),
            ..Self::with(state, writer, pops)
        }
    }

    /// The entry of a plan is applied to `state`.
    pub(super) fn applied(&mut self, state: &State, plan: u64, entry: &Entry) {
        // The time of a rise to the floor is not a reading of a clock.
        if !is_rise_to_floor(entry) {
            self.timeline.applied(entry.now);
        }
        self.upkeep.applied(state);
        self.writer.applied(state, plan, entry);
        self.ephemeral.retire(plan);
        self.pops.scans_mut().applied(state, entry);
    }

    /// An entry of another node is applied.
    pub(super) fn followed(&mut self, index: EntryIndex, entry: &Entry) {
        self.restore.followed(index, entry);
        self.timeline.applied(entry.now);
        self.writer.followed(entry);
    }

    /// Whether the next command waits for the entries in flight (C5, C7).
    pub(super) fn is_draining(&self, plans: &Plans) -> bool {
        plans.proposed() > plans.applied()
            && (plans.is_barred()
                || self.commands.front().is_some_and(Command::needs_applied_state))
    }

    /// Whether a planner needs another plan at once.
    pub(super) fn has_work(&self, cx: &Context, state: &State) -> bool {
        !self.commands.is_empty()
            || self.upkeep.has_work()
            || self.pops.scans().has_work(cx.plans.applied())
            || self.timeline.is_due()
            || self.timeline.must_record_doubt(&cx.plans, state)
            || self.writer.has_work(self.timeline.calendar(), cx.plans.applied())
            || self.pops.has_work(&cx.engine)
    }

    /// When a planner needs the next plan although nothing arrives.
    pub(super) fn next_due(&self, flags: Flags) -> Option<Micros> {
        let all = [
            self.pops.next_due(),
            self.pops.scans().retry_at(),
            self.riders.next_due(),
            self.upkeep.sweep_due(),
            self.writer.next_due(flags),
        ];
        all.into_iter().flatten().min()
    }

    /// Whether no planner holds a command.
    pub(super) fn is_idle(&self) -> bool {
        self.writer.is_idle()
            && self.riders.is_empty()
            && self.pops.is_empty()
            && self.unblocks.is_empty()
            && self.starts.is_empty()
    }
}
