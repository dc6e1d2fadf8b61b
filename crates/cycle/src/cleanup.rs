//! Compaction and trims in the cycle. They are judged at the end of a plan, when no further claim can join it.

use queen_model::{EXTENSION_VERSION, Refusal};
use queen_planner::cleanup::{Compacted, CompactionStep, Trim};
use queen_planner::draft::Draft;
use queen_planner::retention::RetentionContext;
use queen_state::State;

use super::{Cycle, Ready, Reply};

/// A command that waits for the end of a plan.
pub(super) enum Cleanup {
    Compact(Box<CompactionStep>, Reply<Option<Compacted>>),
    Trim(Vec<Trim>, Reply<()>),
}

impl Cycle {
    pub(super) fn judge_cleanups(&mut self, state: &State, draft: &mut Draft<'_>) {
        // A waiting proposal of retention has measured bytes that compaction would free a second time.
        if !self.proposed_retention.is_empty() {
            return;
        }
        let (terms, plan) = (self.limits.retention_terms(), self.proposed + 1);
        let is_supported = self.cluster_version(state) >= EXTENSION_VERSION;
        for cleanup in std::mem::take(&mut self.cleanups) {
            let (overlay, engine) = (&mut self.overlay, &self.engine);
            let mut context = RetentionContext { state, overlay, engine, terms: &terms, plan };
            let answer: Box<dyn FnOnce() + Send> = match cleanup {
                Cleanup::Compact(step, reply) => {
                    let done = context.compact(draft, &step);
                    Box::new(move || drop(reply.send(Ok(done))))
                }
                Cleanup::Trim(trims, reply) if is_supported => {
                    for trim in &trims {
                        context.trim(draft, trim);
                    }
                    Box::new(move || drop(reply.send(Ok(()))))
                }
                Cleanup::Trim(_, reply) => {
                    let text = "deleting records needs cluster version 8: upgrade every node first";
                    Box::new(move || drop(reply.send(Err(Refusal::BadRequest(text.into()).into()))))
                }
            };
            self.after_this(Ready::Done(answer));
        }
    }
}
