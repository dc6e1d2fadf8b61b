//! Rule W24: a pop whose response is lost is given back. Leases outlast a case.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::json;

use super::polls::POP;
use super::{Case, Check, same, starts};
use crate::relay::{Action, Seen};

pub(super) const RELEASE: &str = "/pops/release";

pub(super) const CASES: &[(&str, Check)] = &[
    ("lost pop", lost_pop),
    ("lost pop of an ack", lost_pop_of_an_ack),
    ("lost pop of a commit", lost_pop_of_a_commit),
    ("repeated pop", repeated_pop),
];

fn key_of(pop: &Seen) -> Option<&str> {
    pop.headers.lines().find_map(|line| line.strip_prefix("queen-pop-key: "))
}

/// Checks that two jobs each run once, with attempt 1, and that every pop has a key of its own.
fn runs_both(case: &mut Case<'_>, action: &str) -> Result<()> {
    (1..=2).try_for_each(|n| case.store("p", n, json!({"do": action})))?;
    let mut driver = case.worker(json!({}))?;
    case.drained()?;
    driver.stop()?;
    same(starts(&mut driver)?, [[1, 1], [2, 1]])?;
    let pops = case.relay.seen("/pop/");
    same(pops.iter().filter_map(key_of).collect::<BTreeSet<_>>().len(), pops.len())
}

fn lost_pop(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(POP, 1..=1, Action::Drop);
    case.relay.on(POP, 2..=2, Action::BadGateway);
    case.relay.on(RELEASE, 1..=2, Action::Respond(503, json!({"error": "no leader"})));
    runs_both(case, "")
}

fn lost_pop_of_an_ack(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/ack/pop/", 1..=1, Action::Drop);
    runs_both(case, "")
}

fn lost_pop_of_a_commit(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/transaction", 1..=1, Action::BadGateway);
    runs_both(case, "commit")?;
    same(case.stored("-out", "p")?, [1, 2])
}

/// A proxy sends a poll twice, and then an ack that pops.
fn repeated_pop(case: &mut Case<'_>) -> Result<()> {
    case.relay.repeat(POP);
    case.relay.repeat("/ack/pop/");
    runs_both(case, "")
}
