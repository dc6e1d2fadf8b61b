//! Rule T1: concurrent transactions share requests.

use anyhow::{Result, ensure};
use queen_testkit::wait::retry;
use serde_json::json;

use super::pushes::{answers, buffered};
use super::{Case, Check, same};
use crate::relay::{Action, Gate};

pub(super) const CASES: &[(&str, Check)] = &[
    ("shared transactions", shared),
    ("lost response of shared transactions", lost_response),
    ("schedule and run", schedule_and_run),
];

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

/// One timer is replaced and one is new. The calls wait behind two requests, and share the next.
fn schedule_and_run(case: &mut Case<'_>) -> Result<()> {
    let schedule = |key: &str, n: u64| json!({"op": "schedule", "key": key, "data": {"n": n}});
    let run = |key: &str| json!({"op": "runTimer", "key": key});
    let mut driver = case.producer(json!({}))?;
    driver.call(schedule("replaced", 1))?;
    // A library checks the cluster version at its first run.
    same(&driver.call(run("new"))?["status"], "absent")?;
    let (gate, before) = (Gate::default(), case.relay.seen("/transaction").len());
    case.relay.on("/transaction", 1..=2, Action::Hold(gate.clone()));
    for (count, key) in (before + 1..).zip(["a", "b"]) {
        driver.ask(schedule(key, 0))?;
        case.relay.wait_for("/transaction", count)?;
    }
    let commands = [schedule("replaced", 2), run("replaced"), schedule("new", 3), run("new")];
    let calls = buffered(&mut driver, commands)?;
    gate.open();
    same(answers(&mut driver, &calls, "event")?, ["done"; 4])?;
    let statuses = answers(&mut driver, &calls, "status")?;
    ensure!(statuses.iter().all(|it| it != "absent"), "a run has missed its timer: {statuses:?}");
    let mut fired = retry(|| {
        let fired = case.stored("", "Default")?;
        same(fired.len(), 2).map(|()| fired)
    })?;
    fired.sort_unstable();
    same(fired, [2, 3])
}
