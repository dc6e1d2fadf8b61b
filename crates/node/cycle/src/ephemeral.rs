//! Declarations of ephemeral queues, in the cycle.

use queen_cycle_core::{Reply, Round};
use queen_model::EphemeralOptions;
use queen_planner_ingest::ephemeral::{self, EphemeralOverlay};
use queen_record::ids::Tenant;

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
    round: &mut Round<'_>,
    overlay: &mut EphemeralOverlay,
    command: DeclareCommand,
) {
    let DeclareCommand { tenant, queue, options, reply } = command;
    let plan = (round.plan, tenant);
    let was = ephemeral::declare(round.state, overlay, &mut round.draft, plan, queue, options);
    let answer = was.map_err(Into::into);
    round.respond(reply, answer);
}
