//! Switches in the cycle: what is turned off is refused from the next command on.
//!
//! W1. What is there can be removed whatever is off: keys deleted, timers taken back.
//! W2. A call whose outcome is known is answered with it, also when it would be refused by now.

use queen_api::{CallError, INTERNAL_TENANT};
use queen_model::{Effect, Flag, Flags};
use queen_ops::kv::{KvAction, KvOp};
use queen_ops::timer::{TimerAction, TimerChange};
use queen_planner_ingest::draft::{Draft, Route};
use queen_record::ids::Tenant;

use super::{Context, Ready, Reply};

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

pub(super) fn set_flags(cx: &mut Context, draft: &mut Draft<'_>, command: FlagsCommand) {
    let FlagsCommand { set, reply } = command;
    for (flag, is_on) in set {
        if cx.flags.is_on(flag) != is_on {
            cx.flags.set(flag, is_on);
            draft.add(Effect::FlagSet { flag, is_on }, Route::Anywhere, FLAG_BYTES);
        }
    }
    let flags = cx.flags;
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(Ok(flags))))));
}

/// Refuses operations on keys that are switched off.
pub(super) fn check_keys(cx: &Context, tenant: Tenant, ops: &[KvOp]) -> Result<(), CallError> {
    let is_exempt = |op: &KvOp| {
        matches!(op.action, KvAction::Delete { .. }) || op.namespace == queen_api::kafka::NAMESPACE
    };
    check_flag(cx, Flag::Kv, tenant == INTERNAL_TENANT || ops.iter().all(is_exempt))
}

/// Refuses timers that are switched off.
pub(super) fn check_timers(cx: &Context, ops: &[TimerChange]) -> Result<(), CallError> {
    let cancels = |change: &TimerChange| change.op.action == TimerAction::Cancel;
    check_flag(cx, Flag::TimersSchedule, ops.iter().all(cancels))
}

fn check_flag(cx: &Context, flag: Flag, is_exempt: bool) -> Result<(), CallError> {
    if is_exempt || cx.flags.is_on(flag) { Ok(()) } else { Err(CallError::Disabled(flag)) }
}
