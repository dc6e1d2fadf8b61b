//! Declarations of ephemeral queues, in the cycle.

use queen_model::EphemeralOptions;
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::ephemeral;
use queen_record::ids::Tenant;
use queen_state::State;

use super::{Context, Ready, Reply};

/// Declares an ephemeral queue, or declares it no more.
#[derive(Debug)]
pub struct DeclareCommand {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Its options; none when it is to be declared no more.
    pub options: Option<EphemeralOptions>,
    /// Where it is said whether it was declared.
    pub reply: Reply<bool>,
}

pub(super) fn declare(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    command: DeclareCommand,
) {
    let DeclareCommand { tenant, queue, options, reply } = command;
    let plan = (cx.plans.current(), tenant);
    let was = ephemeral::declare(state, &mut cx.ephemeral, draft, plan, queue, options);
    let answer = was.map_err(Into::into);
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(answer)))));
}
