//! Compaction, trims and erasures in the cycle. They are judged at the end of a plan, when no further claim can join it.

use queen_planner::cleanup::{Compacted, CompactionStep, Trim};
use queen_planner::retention::{Cause, RetentionContext};
use queen_planner_ingest::draft::Draft;
use queen_record::ids::PartitionId;
use queen_state::State;

use super::{RetentionDone, Upkeep};
use crate::{Context, Ready, Reply};

/// A command that waits for the end of a plan.
pub(crate) enum Cleanup {
    Compact(Box<CompactionStep>, Reply<Option<Compacted>>),
    Trim(Vec<Trim>, Reply<()>),
    Erase(Vec<PartitionId>, Reply<()>),
}

impl Upkeep {
    pub(crate) fn judge_cleanups(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        retention: &mut RetentionDone,
    ) {
        // A waiting proposal of retention has measured bytes that compaction would free a second time.
        if !self.proposed_retention.is_empty() {
            return;
        }
        let (terms, plan) = (cx.limits.retention_terms(), cx.plans.current());
        for cleanup in std::mem::take(&mut self.cleanups) {
            let (overlay, engine) = (&mut cx.overlay, &cx.engine);
            let mut context = RetentionContext { state, overlay, engine, terms: &terms, plan };
            let answer: Box<dyn FnOnce() + Send> = match cleanup {
                Cleanup::Erase(mut ids, reply) => {
                    ids.retain(|id| context.erase(draft, *id).is_some());
                    for id in ids {
                        cx.engine.drop_partition(state, plan, id);
                        cx.plans.bar_next();
                    }
                    Box::new(move || drop(reply.send(Ok(()))))
                }
                Cleanup::Compact(step, reply) => {
                    let done = context.compact(draft, &step);
                    Box::new(move || drop(reply.send(Ok(done))))
                }
                Cleanup::Trim(trims, reply) => {
                    for trim in &trims {
                        // Only `retentionBytes` names options. Other trims are requests of clients.
                        if context.trim(draft, trim).is_some()
                            && trim.options.is_some()
                            && let Some(row) = state.partition(trim.partition)
                        {
                            let messages = trim.offsets.end.0 - trim.offsets.start.0;
                            retention.messages += messages;
                            retention.bytes += trim.freed;
                            cx.tallies.removed(row.queue, Cause::Age, messages);
                        }
                    }
                    Box::new(move || drop(reply.send(Ok(()))))
                }
            };
            cx.plans.after_this(Ready::Done(answer));
        }
    }
}
