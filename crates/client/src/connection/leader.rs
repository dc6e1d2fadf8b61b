//! Finds the leader among a client's URLs. A follower must forward each request.

use std::time::Duration;

use serde_json::Value;

use super::Connection;
use crate::clock::Moment;
use crate::lock;
use crate::transport::{Attempt, Reported, Request};

const INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(1);

struct Status {
    is_leader: bool,
    /// Tells a cluster from its standby.
    cluster: [Option<Value>; 2],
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
        let Some(own) = self.status(first).await else { return };
        for index in (first + 1..self.urls.len()).chain(0..first) {
            if self.status(index).await.is_some_and(|it| it.is_leader && it.cluster == own.cluster)
            {
                let mut route = lock(&self.route);
                if route.current == first {
                    route.current = index;
                }
                return;
            }
        }
    }

    /// `None` for a node that does not serve. Calls report that, if they ever reach it.
    async fn status(&self, index: usize) -> Option<Status> {
        let (url, request) = (self.urls.get(index)?, &Request::health());
        let reported = &Reported::default();
        let attempt = Attempt { url, token: None, request, timeout: TIMEOUT, reported };
        let health: Value =
            serde_json::from_slice(&self.transport.send(attempt).await.ok()?).ok()?;
        Some(Status {
            is_leader: health.pointer("/raft/role")?.as_str()?.contains("leader"),
            cluster: ["/raft/term", "/raft/link/role"].map(|field| health.pointer(field).cloned()),
        })
    }
}
