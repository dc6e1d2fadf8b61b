//! Compaction, trims and erasures in the cycle. They are judged at the end of a plan, when no further claim can join it.

use queen_cycle_core::{Ready, Reply, Round};
use queen_planner::cleanup::{Compacted, CompactionStep, Trim};
use queen_planner::retention::{Cause, RetentionContext};
use queen_record::ids::PartitionId;

use super::{RetentionDone, Upkeep};

/// A command that waits for the end of a plan.
pub(crate) enum Cleanup {
    Compact(Box<CompactionStep>, Reply<Option<Compacted>>),
    Trim(Vec<Trim>, Reply<()>),
    Erase(Vec<PartitionId>, Reply<()>),
}

impl Upkeep {
    pub(crate) fn judge_cleanups(&mut self, round: &mut Round<'_>, retention: &mut RetentionDone) {
        let state = round.state;
        // A waiting proposal of retention has measured bytes that compaction would free a second time.
        if !self.proposed_retention.is_empty() {
            return;
        }
        let (terms, plan) = (round.limits.retention_terms(), round.plan);
        for cleanup in std::mem::take(&mut self.cleanups) {
            let (overlay, engine) = (&mut *round.overlay, &*round.engine);
            let mut context = RetentionContext { state, overlay, engine, terms: &terms, plan };
            let response = match cleanup {
                Cleanup::Erase(mut ids, reply) => {
                    ids.retain(|id| context.erase(&mut round.draft, *id).is_some());
                    for id in ids {
                        round.engine.drop_partition(state, plan, id);
                        round.plans.bar_next();
                    }
                    Ready::done(reply, Ok(()))
                }
                Cleanup::Compact(step, reply) => {
                    let done = context.compact(&mut round.draft, &step);
                    if let Some(done) = done.filter(|it| step.finished.is_some() && it.messages > 0)
                        && let Some(row) = state.partition(step.partition)
                    {
                        retention.messages += done.messages;
                        retention.bytes += done.bytes;
                        round.tallies.removed(row.queue, Cause::Completed, done.messages);
                    }
                    Ready::done(reply, Ok(done))
                }
                Cleanup::Trim(trims, reply) => {
                    for trim in &trims {
                        // Only `retentionBytes` names options. Other trims are requests of clients.
                        if context.trim(&mut round.draft, trim).is_some()
                            && trim.options.is_some()
                            && let Some(row) = state.partition(trim.partition)
                        {
                            let messages = trim.offsets.end.0 - trim.offsets.start.0;
                            retention.messages += messages;
                            retention.bytes += trim.freed;
                            round.tallies.removed(row.queue, Cause::Age, messages);
                        }
                    }
                    Ready::done(reply, Ok(()))
                }
            };
            round.plans.after_this(response);
        }
    }
}
