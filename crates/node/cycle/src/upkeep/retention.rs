//! Retention in the cycle: what was proposed is judged at the end of a plan, after everything else is in it.

use queen_cycle_core::Round;
use queen_planner::retention::{Dropped, Judged, Proposal, RetentionContext};

use super::Upkeep;

/// What became of the proposals of one plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionDone {
    /// Proposals judged.
    pub judged: usize,
    /// Of them, those that moved marks.
    pub moved: u64,
    /// Messages removed by them.
    pub messages: u64,
    /// Bytes that those counted as retained.
    pub bytes: u64,
    /// Partitions removed.
    pub partitions: u64,
    /// Dropped because the partition was deleted, or something else came in between.
    pub overtaken: u64,
    /// Dropped because it was not due, or a group held it.
    pub not_due: u64,
}

impl RetentionDone {
    fn note(&mut self, judged: Judged) {
        self.judged += 1;
        match judged {
            Judged::Moved { messages, bytes, .. } => {
                self.moved += 1;
                self.messages += messages;
                self.bytes += bytes;
            }
            Judged::Removed => self.partitions += 1,
            Judged::Dropped(Dropped::NotDue) => self.not_due += 1,
            Judged::Dropped(Dropped::Gone | Dropped::InFlight | Dropped::Stale) => {
                self.overtaken += 1;
            }
        }
    }
}

impl Upkeep {
    /// Takes proposals; they are judged when the plan is otherwise complete.
    pub(crate) fn propose_retention(&mut self, proposals: Vec<Proposal>) {
        self.proposed_retention.extend(proposals);
    }

    /// Judges what was proposed, as much as one plan may. While `is_held`, proposals are dropped; the next round repeats them.
    pub(crate) fn judge_retention(
        &mut self,
        round: &mut Round<'_>,
        is_held: bool,
    ) -> RetentionDone {
        let state = round.state;
        let mut done = RetentionDone::default();
        let terms = round.limits.retention_terms();
        // Whatever else the plan is full of: a node that is never idle must remove what is old too.
        while done.judged < round.limits.proposals_max
            && let Some(proposal) = self.proposed_retention.pop_front()
        {
            let mut context = RetentionContext {
                state,
                overlay: round.overlay,
                engine: round.engine,
                terms: &terms,
                plan: round.plan,
            };
            let judged = if is_held {
                Judged::Dropped(Dropped::InFlight)
            } else {
                context.judge(&mut round.draft, &proposal)
            };
            if let (Judged::Moved { messages, cause: Some(cause), .. }, Proposal::Expire(expiry)) =
                (judged, &proposal)
                && let Some(row) = state.partition(expiry.partition)
            {
                round.tallies.removed(row.queue, cause, messages);
            }
            done.note(judged);
        }
        done
    }
}
