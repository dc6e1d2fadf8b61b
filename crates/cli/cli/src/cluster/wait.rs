//! `queen cluster wait`: returns when the next node of a rolling restart may be stopped.

use std::time::{Duration, Instant};

use queen_input::durations;

use super::procedure::{Attempt, Procedure, is_temporary};
use super::view::View;
use crate::failure::Failure;
use crate::node::{Call, Node};
use crate::note;
use crate::output::print_line;

/// The timeout of one request, so that a node that hangs does not use up the command's time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
pub(super) struct Wait {
    /// How long all members must stay healthy. Clients avoid a node for a while after it failed: the Python client for 5 s.
    #[arg(long, value_name = "DURATION", default_value = "6s", value_parser = durations::seconds)]
    healthy_for: u64,
    /// Give up after this time, with exit code 1.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = durations::positive_seconds)]
    timeout: u64,
}

pub(super) fn run(&Wait { healthy_for, timeout }: &Wait, node: &Node) -> Result<(), Failure> {
    let span = queen_time::span(healthy_for);
    if healthy_for >= timeout {
        let text = format!("--timeout must be longer than --healthy-for, which is {span}");
        return Err(Failure::said(text));
    }
    let procedure = Procedure::new(node, timeout, "do not stop another node yet".to_owned());
    let mut healthy_since = None;
    // Taken again after a failed check, so that they include all that a stopped node has missed.
    let mut commit_indexes = None;
    let view = procedure.wait_for(&format!("all members to be healthy for {span}"), || {
        let asked = Instant::now();
        let view = match check(node)? {
            Attempt::Done(view) => view,
            waiting @ Attempt::Waiting(_) => {
                healthy_since = None;
                commit_indexes = None;
                return Ok(waiting);
            }
        };
        // From the end of the first good check to the start of this one.
        let elapsed =
            asked.saturating_duration_since(*healthy_since.get_or_insert_with(Instant::now));
        let indexes = commit_indexes.get_or_insert_with(|| view.commit_indexes());
        Ok(if let Some(behind) = view.behind(indexes, |_| true) {
            Attempt::Waiting(behind)
        } else if elapsed.as_secs() >= healthy_for {
            Attempt::Done(view)
        } else {
            Attempt::Waiting(format!("healthy for {}s so far", elapsed.as_secs()))
        })
    })?;
    if view.voters.len() < 3 {
        note("warning: with fewer than three voters, writes fail while one of them is stopped");
    }
    if let Some(warning) = view.stop_warning().or_else(|| view.disk_shortage()) {
        note(&format!("warning: {warning}"));
    }
    print_line(&format!(
        "all {} members are healthy: the next node may be stopped",
        view.members.len()
    ))
}

/// Fails only for what waiting cannot cure, such as a refused token.
fn check(node: &Node) -> Result<Attempt<View>, Failure> {
    // The node at --url may be the one that is restarting.
    let membership = Call::get(&["api", "v1", "system", "raft", "membership"]);
    match node.call(&membership.within(REQUEST_TIMEOUT)) {
        Ok(_) => {}
        Err(error) if error.status.is_none() || is_temporary(&error) => {
            return Ok(Attempt::Waiting(format!("{}: {}", node.url(), error.reason)));
        }
        Err(error) => return Err(error.into()),
    }
    let view = match View::fetch(node) {
        Ok(view) => view,
        Err(Failure::Said(reason)) => return Ok(Attempt::Waiting(reason)),
        Err(other) => return Err(other),
    };
    if !view.has_leader() {
        return Ok(Attempt::Waiting("the cluster has no leader".to_owned()));
    }
    if view.change_in_flight {
        return Ok(Attempt::Waiting("a membership change is in progress".to_owned()));
    }
    if let Some(problems) = view.problems(|_| true) {
        return Ok(Attempt::Waiting(problems));
    }
    for member in &view.members {
        let direct = node.member(&member.http)?;
        if let Err(error) = direct.call(&Call::get(&["health"]).within(REQUEST_TIMEOUT)) {
            let health = error.status.and_then(|_| direct.health_within(REQUEST_TIMEOUT).ok());
            let reason = health.and_then(|health| health.reason).unwrap_or(error.reason);
            let (id, url) = (member.id, direct.url());
            return Ok(Attempt::Waiting(format!("node {id} fails {url}/health: {reason}")));
        }
    }
    Ok(Attempt::Done(view))
}
