//! The steps of a membership change, under one deadline.
//!
//! A procedure keeps no state of its own. It reads the membership and sends idempotent requests, so running an
//! interrupted command again continues it.

use std::time::{Duration, Instant};

use queen_input::durations::as_millis;
use queen_time::span;
use serde_json::json;

use super::view::{Member, View};
use crate::failure::Failure;
use crate::node::{Call, CallError, Node};
use crate::{note, retry};

/// The time between two attempts.
const INTERVAL: Duration = Duration::from_millis(250);
/// The time between two progress lines of one step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The node's timeout for one change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Added to it for the response to arrive.
const RESPONSE_MARGIN: Duration = Duration::from_secs(5);
/// Refusals that a later attempt can overcome.
const TEMPORARY: &[&str] = &[
    "in_flight",
    "learner_behind",
    "voter_behind",
    "membership_changed",
    "leader_changed",
    "busy",
];

/// The addresses of a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Addresses {
    pub(super) raft: String,
    pub(super) http: String,
}

pub(super) enum Attempt<T> {
    Done(T),
    /// With the reason.
    Waiting(String),
}

pub(super) struct Procedure<'a> {
    node: &'a Node,
    timeout: Duration,
    started: Instant,
    /// How to continue after a timeout.
    resume: String,
}

impl<'a> Procedure<'a> {
    pub(super) fn new(node: &'a Node, timeout_s: u64, resume: String) -> Self {
        Self { node, timeout: Duration::from_secs(timeout_s), started: Instant::now(), resume }
    }

    pub(super) fn wait_for<T>(
        &self,
        goal: &str,
        mut attempt: impl FnMut() -> Result<Attempt<T>, Failure>,
    ) -> Result<T, Failure> {
        let mut reported: Option<Instant> = None;
        loop {
            let reason = match attempt()? {
                Attempt::Done(value) => return Ok(value),
                Attempt::Waiting(reason) => reason,
            };
            if self.started.elapsed() >= self.timeout {
                return Err(Failure::said(format!(
                    "timed out after {} waiting for {goal} ({reason}): {}",
                    span(self.timeout.as_secs()),
                    self.resume
                )));
            }
            if reported.is_none_or(|time| time.elapsed() >= PROGRESS_INTERVAL) {
                note(&format!("waiting for {goal}: {}", reason.trim_end_matches(": retry later")));
                reported = Some(Instant::now());
            }
            retry::pause(INTERVAL);
        }
    }

    /// Repeats a change until it is committed or finally refused.
    fn change(&self, goal: &str, call: &Call) -> Result<View, Failure> {
        self.wait_for(goal, || {
            let left = self.timeout.saturating_sub(self.started.elapsed());
            let limit = left.clamp(Duration::from_secs(1), CHANGE_TIMEOUT);
            let call = call.clone().query("timeoutMs", as_millis(limit));
            match self.node.call(&call.within(limit + RESPONSE_MARGIN)) {
                Ok(reply) => View::parse(&reply).map(Attempt::Done),
                Err(error) if is_temporary(&error) => Ok(Attempt::Waiting(error.reason)),
                Err(error) => Err(Failure::said(format!(
                    "{}; once that is fixed, {}",
                    error.text, self.resume
                ))),
            }
        })
    }

    /// Waits until a node runs on an empty directory. A node that has data must not be added.
    pub(super) fn wait_for_empty_node(&self, id: u64, http: &str) -> Result<(), Failure> {
        let newcomer = self.node.member(http)?;
        self.wait_for(&format!("node {id} to start on an empty directory"), || {
            Ok(match newcomer.health_within(RESPONSE_MARGIN) {
                Ok(health) if health.is_waiting_to_join() => Attempt::Done(()),
                Ok(_) => Attempt::Waiting(format!("the node at {http} has data or is serving")),
                Err(error) => Attempt::Waiting(format!(
                    "{http}: {}; use --no-probe if only the cluster can reach it",
                    error.reason
                )),
            })
        })
    }

    pub(super) fn add_learner(&self, id: u64, addresses: &Addresses) -> Result<View, Failure> {
        let body = json!({"id": id, "raft": addresses.raft, "http": addresses.http});
        let call = Call::post(&["api", "v1", "system", "raft", "membership", "learners"], &body)?;
        self.change(&format!("node {id} to be added"), &call)
    }

    /// Promotes a learner. The leader refuses until it has caught up.
    pub(super) fn promote(&self, id: u64) -> Result<View, Failure> {
        let route = ["api", "v1", "system", "raft", "membership", "promote"];
        self.change(&format!("node {id} to catch up"), &Call::post(&route, &json!({"ids": [id]}))?)
    }

    pub(super) fn remove(&self, id: u64) -> Result<View, Failure> {
        let route = ["api", "v1", "system", "raft", "membership", "members", &id.to_string()];
        self.change(&format!("node {id} to be removed"), &Call::delete(&route))
    }

    pub(super) fn transfer_leader(&self, id: u64) -> Result<View, Failure> {
        let route = ["api", "v1", "system", "raft", "transfer-leader"];
        self.change(&format!("node {id} to lead"), &Call::post(&route, &json!({"id": id}))?)
    }

    /// Waits until the selected members are healthy, and have what was committed by then.
    pub(super) fn wait_until_current(
        &self,
        goal: &str,
        include: impl Fn(&Member) -> bool,
    ) -> Result<(), Failure> {
        let mut commit_indexes = None;
        self.wait_for(goal, || {
            let obstacle = match View::fetch(self.node) {
                Ok(view) => view.problems(&include).or_else(|| {
                    view.behind(
                        commit_indexes.get_or_insert_with(|| view.commit_indexes()),
                        &include,
                    )
                }),
                Err(Failure::Said(reason)) => Some(reason),
                Err(other) => return Err(other),
            };
            Ok(obstacle.map_or(Attempt::Done(()), Attempt::Waiting))
        })
    }
}

pub(super) fn is_temporary(error: &CallError) -> bool {
    error.is_passing || error.code.as_deref().is_some_and(|code| TEMPORARY.contains(&code))
}
