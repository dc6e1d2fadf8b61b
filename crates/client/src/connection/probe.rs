//! Leaves a node that does not respond, before its attempts time out (rule R10).

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::leader::{self, Status};
use super::{Connection, Mode};
use crate::clock::Moment;
use crate::error::Error;
use crate::lock;
use crate::transport::{Attempt, Request};

/// An attempt is overdue after this time plus its poll length.
const OVERDUE: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(1);
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(500);

/// What the client knows about the node at one URL.
#[derive(Default)]
pub(super) struct Node {
    last_status: Option<Status>,
    /// According to its last `/health`, or to a later response that only a leader can produce.
    is_leader: bool,
    /// Since the last probe, one of its attempts was overdue or cut short.
    is_suspect: bool,
}

impl Node {
    pub(super) fn record(&mut self, status: Status) {
        self.is_leader = status.is_leader;
        self.last_status = Some(status);
    }

    fn yields_to(&self, other: &Status, is_healthy: bool) -> bool {
        let (term, has_same_role) = match &self.last_status {
            Some(own) => (own.term, own.link_role == other.link_role),
            None => (0, matches!(&*other.link_role, "primary" | "promoted")),
        };
        let is_better =
            if self.is_leader { other.is_leader && other.term > term } else { !is_healthy };
        has_same_role && is_better
    }
}

/// Starts a probe if an attempt is dropped, which is how a caller's timeout ends it.
struct InFlight<'a> {
    connection: &'a Connection,
    /// `None` once the attempt has ended.
    index: Option<usize>,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(index) = self.index {
            self.connection.suspect(index);
        }
    }
}

impl Connection {
    /// Sends an attempt. One that may be repeated ends early if the client leaves its node.
    pub(super) async fn send_watched(
        &self,
        index: usize,
        attempt: Attempt<'_>,
        mode: Mode,
    ) -> Result<Vec<u8>, Error> {
        let Some(departure) = self.departures.get(index).filter(|_| self.urls.len() > 1) else {
            return self.transport.send(attempt).await;
        };
        let (request, is_watched) = (attempt.request, mode != Mode::Unwatched);
        let mut in_flight = InFlight { connection: self, index: Some(index) };
        let body = tokio::select! {
            biased;
            body = self.transport.send(attempt) => body,
            () = departure.notified(), if is_watched && request.is_repeatable => {
                let url = attempt.url;
                Err(Error::no_response(format!("no response from {url}: left for another node")))
            }
            never = self.probe_while_overdue(index, request), if is_watched => match never {},
        };
        in_flight.index.take();
        if body.is_ok()
            && needs_leader(request)
            && let Some(node) = lock(&self.route).nodes.get_mut(index)
        {
            node.is_leader = !attempt.reported.is_forwarded.load(Ordering::Relaxed);
        }
        body
    }

    async fn probe_while_overdue(&self, index: usize, request: &Request) -> Infallible {
        sleep(OVERDUE + request.poll_length).await;
        loop {
            self.suspect(index);
            let next = lock(&self.route).probe_at;
            sleep(next.remaining()).await;
        }
    }

    /// Starts a probe that judges this node, or leaves it to the next if there has just been one.
    pub(super) fn suspect(&self, index: usize) {
        let mut route = lock(&self.route);
        if let Some(node) = route.nodes.get_mut(index) {
            node.is_suspect = true;
        }
        if self.urls.len() == 1 || !route.probe_at.has_passed() {
            return;
        }
        route.probe_at = Moment::now().plus(INTERVAL);
        let suspects: Vec<bool> =
            route.nodes.iter_mut().map(|node| std::mem::take(&mut node.is_suspect)).collect();
        drop(route);
        // A future can be dropped outside any runtime.
        if let (Some(connection), Ok(runtime)) = (self.this.upgrade(), Handle::try_current()) {
            runtime.spawn(async move { connection.probe(&suspects).await });
        }
    }

    /// A suspect need not be the current node: attempts stay behind when another one fails.
    async fn probe(&self, suspects: &[bool]) {
        let reads = suspects.iter().enumerate().map(|(index, &is_suspect)| {
            self.status(index, if is_suspect { SUSPECT_TIMEOUT } else { leader::TIMEOUT })
        });
        let statuses = join_all(reads).await;
        for (index, (&is_suspect, departure)) in suspects.iter().zip(&self.departures).enumerate() {
            if is_suspect && self.leave(index, &statuses) {
                departure.notify_waiters();
            }
        }
    }

    /// Returns whether there is a better node, and moves there if this is the current one.
    fn leave(&self, index: usize, statuses: &[Option<Status>]) -> bool {
        let mut route = lock(&self.route);
        let Some((node, own)) = route.nodes.get(index).zip(statuses.get(index)) else {
            return false;
        };
        let healthy = statuses.iter().enumerate().filter_map(|(at, it)| Some((at, it.as_ref()?)));
        let better = healthy.filter(|(_, other)| node.yields_to(other, own.is_some()));
        let best = better.rev().max_by_key(|(_, other)| (other.is_leader, other.term));
        let Some((best, _)) = best else { return false };
        if route.current == index {
            route.current = best;
        }
        true
    }
}

/// Whether a follower would have forwarded the request.
fn needs_leader(request: &Request) -> bool {
    request.path.get(2).is_some_and(|it| matches!(&**it, "push" | "pop" | "ack" | "transaction"))
}
