//! Rule T1: concurrent transactions share requests.

use anyhow::{Result, ensure};
use serde_json::json;

use super::pushes::{answers, buffered};
use super::{Case, Check, same};
use crate::relay::Action;

pub(super) const CASES: &[(&str, Check)] =
    &[("shared transactions", shared), ("lost response of shared transactions", lost_response)];

const BATCH: &str = "/transaction/batch";
const CALLS: usize = 20;

/// Increments one key while an earlier increment of it waits in the relay.
fn increments_once_each(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let increment = json!({"op": "incr", "key": case.key("count")});
    let gate = case.relay.hold("/transaction");
    let first = driver.ask(increment.clone())?;
    case.relay.wait_for("/transaction", 1)?;
    let behind = buffered(&mut driver, vec![increment; CALLS])?;
    gate.open();
    same(answers(&mut driver, &[vec![first], behind].concat(), "event")?, ["done"; CALLS + 1])?;
    same(case.value("count")?, CALLS + 1)
}

fn shared(case: &mut Case<'_>) -> Result<()> {
    increments_once_each(case)?;
    // A driver may still be starting some of the calls when the gate opens.
    let requests = case.relay.seen("/transaction").len();
    ensure!(requests <= CALLS / 2, "{CALLS} calls took {requests} requests");
    Ok(())
}

fn lost_response(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(BATCH, 1..=1, Action::Drop);
    increments_once_each(case)?;
    ensure!(case.relay.has_played_script(), "no request was shared");
    Ok(())
}
