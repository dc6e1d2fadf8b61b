//! Declarations of ephemeral queues, in the cycle.

use queen_model::EphemeralOptions;
use queen_planner::draft::Draft;
use queen_planner::ephemeral::declare;
use queen_record::ids::Tenant;
use queen_state::State;

use super::{Cycle, Ready, Reply};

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

impl Cycle {
    pub(super) fn declare(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        command: DeclareCommand,
    ) {
        let DeclareCommand { tenant, queue, options, reply } = command;
        let plan = (self.proposed + 1, tenant);
        let was = declare(state, &mut self.ephemeral, draft, plan, queue, options);
        let answer = was.map_err(Into::into);
        self.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(answer)))));
    }
}
