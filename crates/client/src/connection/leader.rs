//! Finds the leader among a client's URLs. A follower must forward each request.

use std::time::Duration;

use serde_json::Value;

use super::Connection;
use crate::clock::Moment;
use crate::lock;
use crate::transport::{Attempt, Reported, Request};

const INTERVAL: Duration = Duration::from_secs(5);
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

/// What a node's `/health` says.
#[derive(Clone)]
pub(super) struct Status {
    pub(super) is_leader: bool,
    pub(super) term: u64,
    /// Tells a cluster from its standby.
    pub(super) link_role: String,
}

impl Connection {
    /// Starts a search, unless there has just been one. No call waits for it.
    pub(super) fn look_for_leader(&self) {
        let mut route = lock(&self.route);
        if self.urls.len() > 1
            && route.search_at.has_passed()
            && let Some(connection) = self.this.upgrade()
        {
            route.search_at = Moment::now().plus(INTERVAL);
            let first = route.current;
            tokio::spawn(async move { connection.move_to_leader(first).await });
        }
    }

    /// Leaves the URL alone if a failure has changed it meanwhile.
    async fn move_to_leader(&self, first: usize) {
        let Some(own) = self.status(first, TIMEOUT).await else { return };
        let leads =
            |it: Status| it.is_leader && it.term == own.term && it.link_role == own.link_role;
        for index in (first + 1..self.urls.len()).chain(0..first) {
            if self.status(index, TIMEOUT).await.is_some_and(leads) {
                let mut route = lock(&self.route);
                if route.current == first {
                    route.current = index;
                }
                return;
            }
        }
    }

    /// `None` for a node that does not serve. Calls report that, if they ever reach it.
    pub(super) async fn status(&self, index: usize, timeout: Duration) -> Option<Status> {
        let (url, request) = (self.urls.get(index)?, &Request::health());
        let reported = &Reported::default();
        let attempt = Attempt { url, token: None, request, timeout, reported };
        let health: Value =
            serde_json::from_slice(&self.transport.send(attempt).await.ok()?).ok()?;
        let text = |field| health.pointer(field).and_then(Value::as_str);
        let status = Status {
            is_leader: text("/raft/role")?.contains("leader"),
            term: health.pointer("/raft/term").and_then(Value::as_u64).unwrap_or_default(),
            link_role: text("/raft/link/role").unwrap_or("primary").to_owned(),
        };
        lock(&self.route).nodes.get_mut(index)?.record(status.clone());
        Some(status)
    }
}
