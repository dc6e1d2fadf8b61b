//! Finds the leader among a client's URLs. A follower must forward each request.

use std::time::Duration;

use serde_json::Value;

use super::Connection;
use crate::clock::Moment;
use crate::lock;
use crate::transport::{Attempt, Reported, Request};

const INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(1);

/// What a node's `/health` says.
#[derive(Clone)]
pub(super) struct Status {
    pub(super) is_leader: bool,
    pub(super) knows_leader: bool,
    pub(super) term: u64,
    /// Tells a cluster from its standby.
    pub(super) link_role: String,
}

/// The outcome of a read of `/health`.
#[derive(Clone)]
pub(super) enum Health {
    Serving(Status),
    /// Any other response. Calls report it, if they ever reach the node.
    Failing,
    Silent,
}

impl Health {
    pub(super) fn status(&self) -> Option<&Status> {
        match self {
            Self::Serving(status) => Some(status),
            Self::Failing | Self::Silent => None,
        }
    }
}

impl Status {
    fn parse(body: &[u8]) -> Option<Self> {
        let health: Value = serde_json::from_slice(body).ok()?;
        let text = |field| health.pointer(field).and_then(Value::as_str);
        Some(Self {
            is_leader: text("/raft/role")?.contains("leader"),
            knows_leader: health.pointer("/raft/leader").and_then(Value::as_bool) != Some(false),
            term: health.pointer("/raft/term").and_then(Value::as_u64).unwrap_or_default(),
            link_role: text("/raft/link/role").unwrap_or("primary").to_owned(),
        })
    }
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
        let Health::Serving(own) = self.health(first).await else { return };
        let leads =
            |it: &Status| it.is_leader && it.term == own.term && it.link_role == own.link_role;
        let is_recently_left = |index: usize| {
            let route = lock(&self.route);
            route.nodes.get(index).is_some_and(|it| it.contact.is_recently_left(Moment::now()))
        };
        for index in (first + 1..self.urls.len()).chain(0..first) {
            if !is_recently_left(index) && self.health(index).await.status().is_some_and(leads) {
                let mut route = lock(&self.route);
                if route.current == first {
                    route.current = index;
                }
                return;
            }
        }
    }

    /// Reads a node's `/health`, and remembers it.
    pub(super) async fn health(&self, index: usize) -> Health {
        let url = self.urls.get(index).map_or("", String::as_str);
        let (request, reported) = (&Request::health(), &Reported::default());
        let attempt = Attempt { url, token: None, request, timeout: TIMEOUT, reported };
        let status = match self.transport.send(attempt).await {
            Ok(body) => {
                self.record_version(&body);
                Status::parse(&body)
            }
            Err(error) if error.status.is_some() => None,
            Err(_) => return Health::Silent,
        };
        let mut route = lock(&self.route);
        route.hear(index);
        let Some((status, node)) = status.zip(route.nodes.get_mut(index)) else {
            return Health::Failing;
        };
        node.record(status.clone());
        Health::Serving(status)
    }
}
