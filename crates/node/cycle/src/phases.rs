//! The order of the work in one round.
//!
//! 1. `prepare` plans a change that needs an entry of its own. The round then ends.
//! 2. `expire` does what the passing of time has made due.
//! 3. `admit` plans the commands, in their order.
//! 4. `deliver` serves the pops that wait.
//! 5. `record` writes the rows that follow from the cursors and the appends.
//! 6. `reclaim` removes what is no longer needed.
//!
//! Each phase begins by asserting what it needs from the one before. The transcripts in
//! `tests/it/transcripts/phases/` show what goes wrong in another order.

use queen_cycle_core::Round;
use queen_cycle_pops::{consumption, filters};
use queen_model::Effect;
use queen_planner_ingest::draft::Route;

use crate::planners::Planners;
use crate::{RetentionDone, encryption, events, throttle};

/// The result of [`Planners::prepare`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Prepared {
    /// The draft is empty, and the other phases may run.
    Ready,
    /// The draft must become an entry as it is.
    OwnEntry,
}

impl Planners {
    /// Plans a change of the cluster version, of the ages or of the key versions. Every other
    /// step depends on those, so it must wait for the next round.
    pub(super) fn prepare(&mut self, round: &mut Round<'_>) -> Prepared {
        debug_assert!(!round.plans.is_barred(), "no plan is made behind a barrier (C7)");
        // First, because all other code may assume the floor (C8).
        if round.plans.raise_to_floor(round.state, &mut round.draft) {
            return Prepared::OwnEntry;
        }
        self.settings.apply(round);
        round.overlay.set_key(encryption::key_status(round.reader.vault()));
        // The doubt precedes the restore, which judges the ages of messages.
        if self.timeline.record_doubt(round, &mut self.pops)
            || self.restore.plan(round, &mut self.writer)
            || self.restore.raise_versions(round, &self.commands)
        {
            return Prepared::OwnEntry;
        }
        Prepared::Ready
    }

    /// Runs the phases after [`Planners::prepare`], and returns what retention has done.
    pub(super) fn run_phases(&mut self, round: &mut Round<'_>) -> RetentionDone {
        self.expire(round);
        self.admit(round);
        self.deliver(round);
        self.record(round);
        self.reclaim(round)
    }

    /// Ends leases, delays and open transactions, and fires timers.
    ///
    /// This precedes the commands, so that they see the state at the entry's time. A pop gets the
    /// message whose lease has expired, and a push comes behind the timer that was due before it.
    fn expire(&mut self, round: &mut Round<'_>) {
        debug_assert!(round.draft.is_empty(), "a timer needs a partition without a new message");
        // The leases move first, or a jump of the clock would end them.
        self.timeline.compensate_clock(round, &mut self.pops);
        round.engine.fire_due(round.now);
        round.hashes.expire(round.state, round.now);
        // The caps need their backlogs before the first push, which may be that of a timer.
        self.starts.count_backlogs(round);
        self.pops.revoke_undelivered(round);
        self.upkeep.collect_groups(round, &self.pops);
        // A timer whose due time is wrong must be corrected before it can fire.
        self.writer.realign_timers(round);
        self.writer.tend_batches(round);
        self.writer.fire_timers(round);
        self.writer.time_out_transactions(round);
    }

    /// Plans the commands in their order, until the plan is full or one has to wait (C5).
    ///
    /// This precedes `deliver`, so that a partition which an ack frees, and a message which a push
    /// appends, reach a parked pop in the same entry.
    fn admit(&mut self, round: &mut Round<'_>) {
        debug_assert!(!self.timeline.is_due(), "leases follow the clock before they are checked");
        debug_assert!(!self.pops.has_undelivered(), "undelivered leases are revoked first (C3)");
        // These arrived before any command of this round.
        self.pops.continue_unfinished(round);
        for _ in 0..round.limits.plan_commands_max {
            if self.is_draining(round.plans) {
                break;
            }
            let Some(command) = self.commands.pop_front() else { break };
            if let Some(command) = self.riders.admit(round, command, &mut self.commands)
                && let Some(command) = self.starts.admit(round, command)
            {
                self.take_command(round, command);
            }
            if round.is_full() {
                break;
            }
        }
        self.follow_writes(round);
    }

    /// Serves the parked pops, and responds to those whose time is up.
    ///
    /// This precedes `record`, because a lease must be in the entry that its response waits for.
    fn deliver(&mut self, round: &mut Round<'_>) {
        debug_assert!(
            !self.pops.has_pops_behind_writes() || self.writer.first_waiting_ack().is_some(),
            "the pop of an ack goes before the parked ones, unless its ack waits for the log"
        );
        self.pops.advance_scans(round);
        self.pops.serve_woken(round);
        // Only now is it known whether this round has an entry that the riders can share.
        self.plan_riders(round);
        // A pop whose time is up has had a last chance at the stored messages.
        self.pops.time_out_pops(round);
        // Last, because every push must be in the draft, and older messages go first.
        self.pops.hand_over_appended(round);
    }

    /// Writes the changed cursors, and all that is derived from them and from the appends.
    ///
    /// This follows the last step that can claim or settle a message, so each cursor gets one row.
    fn record(&mut self, round: &mut Round<'_>) {
        debug_assert!(self.pops.are_settled(round.now), "no pop claims after the flush");
        self.writer.enqueue_failure_jobs(round);
        self.pops.retries_mut().read_exhausted(round);
        self.pops.retries_mut().log_held(round);
        throttle::store_key_delays(round);
        filters::evaluate_appended(round, self.pops.scans_mut());
        round.engine.flush(round.plan, &mut round.draft);
        if round.engine.has_events() {
            events::buffer_when_applied(round, &self.events);
        }
        // Both read the results of this plan's jobs, which `take_flows` clears. The second also
        // reads the rows of the cursors.
        round.tallies.add_results(round.engine, round.state, round.now);
        consumption::record_completions(round);
        round.tallies.add_flows(round.engine.take_flows());
    }

    /// Applies retention, compaction and erasures, and sweeps rows that have expired.
    ///
    /// This comes last, because a removal must respect every lease of this plan, and because no
    /// effect may follow that names a removed partition.
    fn reclaim(&mut self, round: &mut Round<'_>) -> RetentionDone {
        debug_assert!(!round.engine.has_rows_to_write(), "cursors are written before a removal");
        let is_held = self.restore.holds_retention(round.plans.applied());
        let mut retention = self.upkeep.judge_retention(round, is_held);
        self.upkeep.judge_cleanups(round, &mut retention);
        // This searches the draft for deleted cursors, so it follows the last removal.
        consumption::record_deletions(round);
        round.plans.raise_version(round.state, &mut round.draft, Route::Anywhere);
        self.upkeep.sweep_keys(round);
        self.writer.job_notes().sweep(round);
        if round.plans.may_sweep(round.state) {
            let limit = round.limits.sweep_rows_max;
            round.draft.add(Effect::DeleteChunk { limit }, Route::System, 16);
        }
        retention
    }

    /// Gives the pops that came with a write their last attempt.
    fn follow_writes(&mut self, round: &mut Round<'_>) {
        self.pops.follow_writes(round, || self.writer.first_waiting_ack());
    }

    /// Plans the acks that have waited for an entry, and offers what they free to the parked pops.
    fn plan_riders(&mut self, round: &mut Round<'_>) {
        if self.riders.is_empty() || !(self.pops.is_stopping() || self.riders.are_due(round)) {
            return;
        }
        for command in self.riders.take(round.now) {
            self.take_command(round, command);
        }
        self.follow_writes(round);
        self.pops.serve_woken(round);
    }
}
