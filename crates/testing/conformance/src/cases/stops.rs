//! Rule W25: the stop timeout.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{Case, Check, has, same, with};
use crate::driver::Driver;

pub(super) const CASES: &[(&str, Check)] = &[
    ("stop timeout", stop_timeout),
    ("handler beyond the stop timeout", handler_beyond_the_stop_timeout),
    ("stop timeout in an outage", stop_timeout_in_an_outage),
];

fn worker(case: &mut Case<'_>) -> Result<Driver> {
    case.worker(json!({"concurrency": 3, "stopTimeoutMs": 200, "timeoutMs": 600_000}))
}

/// Starts a job that does not end by itself, under a lease of its own.
fn start(case: &mut Case<'_>, driver: &mut Driver, n: u64, orders: Value) -> Result<()> {
    case.store(&format!("p{n}"), n, with(json!({"waitFor": case.file()}), orders))?;
    driver.event("start", n).map(drop)
}

/// The job outlasts two deploys, and still has its first attempt.
fn stop_timeout(case: &mut Case<'_>) -> Result<()> {
    case.store("p", 1, json!({"waitFor": case.file(), "writes": [case.increment("k")]}))?;
    for _ in 0..2 {
        let mut driver = worker(case)?;
        has(&driver.event("start", 1)?, &json!({"attempt": 1}))?;
        driver.stop()?;
    }
    same(case.value("k")?, Value::Null)?;
    same(case.pop_rest()?, [[1, 1]])
}

fn handler_beyond_the_stop_timeout(case: &mut Case<'_>) -> Result<()> {
    let mut driver = worker(case)?;
    start(case, &mut driver, 1, json!({}))?;
    start(case, &mut driver, 2, json!({"ignoreCancel": true}))?;
    start(case, &mut driver, 3, json!({"do": "return"}))?;
    driver.end_input();
    driver.wait_for("stopped")?;
    // Rust drops a handler that ignores its cancellation, so none goes on.
    if case.library.name == "rust" {
        return same(case.pop_rest()?, [[1, 1], [2, 1]]);
    }
    ensure!(driver.log().contains("still running"), "{}", driver.log_tail());
    same(case.pop_rest()?, [[1, 1]])?;
    ensure!(case.relay.seen("/ack").iter().any(|it| it.body.to_string().contains("m3")), "no ack");
    Ok(())
}

fn stop_timeout_in_an_outage(case: &mut Case<'_>) -> Result<()> {
    let mut driver = worker(case)?;
    start(case, &mut driver, 1, json!({}))?;
    start(case, &mut driver, 2, json!({"do": "return"}))?;
    case.relay.set_silent(true);
    driver.stop()
}
