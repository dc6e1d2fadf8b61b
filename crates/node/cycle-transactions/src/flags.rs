//! Switches in the cycle: what is turned off is refused from the next command on.
//!
//! W1. What is there can be removed whatever is off: keys deleted, timers taken back.
//! W2. A call whose outcome is known is answered with it, also when it would be refused by now.

use queen_api::{CallError, INTERNAL_TENANT};
use queen_cycle_core::{Reply, Round};
use queen_model::{Effect, Flag, Flags};
use queen_ops::kv::{KvAction, KvOp};
use queen_ops::timer::{TimerAction, TimerChange};
use queen_planner_ingest::draft::Route;
use queen_record::ids::Tenant;

/// About the bytes of a turned switch in the log.
const FLAG_BYTES: usize = 32;

/// Switches to be turned.
#[derive(Debug)]
pub struct FlagsCommand {
    /// Which, and whether they are on from then on.
    pub set: Vec<(Flag, bool)>,
    /// Where it goes how all of them stand then.
    pub reply: Reply<Flags>,
}

/// Sets switches. The response has all of them.
pub fn set_flags(round: &mut Round<'_>, command: FlagsCommand) {
    let FlagsCommand { set, reply } = command;
    for (flag, is_on) in set {
        if round.flags.is_on(flag) != is_on {
            round.flags.set(flag, is_on);
            round.draft.add(Effect::FlagSet { flag, is_on }, Route::Anywhere, FLAG_BYTES);
        }
    }
    let flags = *round.flags;
    round.respond(reply, Ok(flags));
}

/// Refuses operations on keys that are switched off.
pub(super) fn check_keys(round: &Round<'_>, tenant: Tenant, ops: &[KvOp]) -> Result<(), CallError> {
    let is_exempt = |op: &KvOp| {
        matches!(op.action, KvAction::Delete { .. }) || op.namespace == queen_api::kafka::NAMESPACE
    };
    if tenant == INTERNAL_TENANT || ops.iter().all(is_exempt) {
        Ok(())
    } else {
        round.require(Flag::Kv)
    }
}

/// Refuses timers that are switched off.
pub(super) fn check_timers(round: &Round<'_>, ops: &[TimerChange]) -> Result<(), CallError> {
    let cancels = |change: &TimerChange| change.op.action == TimerAction::Cancel;
    if ops.iter().all(cancels) { Ok(()) } else { round.require(Flag::TimersSchedule) }
}
