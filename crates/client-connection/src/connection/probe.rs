//! Leaves a node that does not respond, before its attempts time out (rules R10 and R11).

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::contact::Transfer;
use super::leader::Health;
use super::node::{self, Node};
use super::{Connection, Mode};
use crate::clock::Moment;
use crate::error::Error;
use crate::lock;
use crate::transport::{Attempt, Request};

/// An attempt is overdue after this time plus its poll length.
const OVERDUE: Duration = Duration::from_secs(1);
/// How often an overdue attempt samples its transfer, and asks for a probe.
const OVERDUE_STEP: Duration = Duration::from_millis(100);
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a probe waits for a leader that has a successor.
const SUCCESSION_WAIT: Duration = Duration::from_millis(500);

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
                attempt.reported.is_left.store(true, Ordering::Relaxed);
                let url = attempt.url;
                Err(Error::no_response(format!("no response from {url}: left for another node")))
            }
            never = self.probe_while_overdue(index, attempt), if is_watched => match never {},
        };
        in_flight.index.take();
        let mut route = lock(&self.route);
        if body.as_ref().err().is_none_or(|error| error.status.is_some()) {
            route.hear(index);
        }
        if body.is_ok()
            && needs_leader(request)
            && let Some(node) = route.nodes.get_mut(index)
        {
            node.is_leader = !attempt.reported.is_forwarded.load(Ordering::Relaxed);
        }
        body
    }

    async fn probe_while_overdue(&self, index: usize, attempt: Attempt<'_>) -> Infallible {
        sleep(OVERDUE + attempt.request.poll_length).await;
        let overdue_at = Instant::now();
        let mut transfer = Transfer::default();
        loop {
            let bytes = attempt.reported.transferred.load(Ordering::Relaxed);
            if transfer.is_moving(bytes, overdue_at.elapsed()) {
                lock(&self.route).hear(index);
            }
            self.suspect(index);
            sleep(OVERDUE_STEP).await;
        }
    }

    /// Starts a probe that judges this node, or leaves it to the next if there has just been one.
    pub(super) fn suspect(&self, index: usize) {
        if let Some(node) = lock(&self.route).nodes.get_mut(index) {
            node.is_suspect = true;
        }
        self.start_probe();
    }

    fn start_probe(&self) {
        let mut route = lock(&self.route);
        if self.urls.len() == 1 || !route.probe_at.has_passed() {
            return;
        }
        let now = Moment::now();
        let is_due =
            |it: &mut Node| std::mem::take(&mut it.is_suspect) || it.contact.is_in_doubt(now);
        let due = route.nodes.iter_mut().map(is_due).enumerate();
        let suspects: Vec<usize> = due.filter_map(|(at, is_due)| is_due.then_some(at)).collect();
        if suspects.is_empty() {
            return;
        }
        route.probe_at = now.plus(INTERVAL);
        drop(route);
        // A future can be dropped outside any runtime.
        if let (Some(connection), Ok(runtime)) = (self.this.upgrade(), Handle::try_current()) {
            runtime.spawn(connection.probe_and_continue(suspects));
        }
    }

    /// The next probe needs no call, because calls may be short and rare.
    async fn probe_and_continue(self: Arc<Self>, suspects: Vec<usize>) {
        self.probe(suspects).await;
        let next = lock(&self.route).probe_at;
        let connection = Arc::downgrade(&self);
        drop(self);
        sleep(next.remaining()).await;
        if let Some(connection) = connection.upgrade() {
            connection.start_probe();
        }
    }

    /// A suspect need not be the current node: attempts stay behind when another one fails.
    async fn probe(&self, mut suspects: Vec<usize>) {
        let began = Moment::now();
        let mut healths = vec![Health::Silent; self.urls.len()];
        let read = |index| async move { (index, self.health(index).await) };
        let mut reads: FuturesUnordered<_> = (0..self.urls.len()).map(read).collect();
        let mut succession = pin!(sleep(SUCCESSION_WAIT));
        let mut is_early = true;
        while !reads.is_empty() {
            tokio::select! {
                biased;
                Some((index, health)) = reads.next() => {
                    if let Some(place) = healths.get_mut(index) {
                        *place = health;
                    }
                }
                () = &mut succession, if is_early => {
                    is_early = false;
                    suspects.retain(|&at| !self.leave(at, |all| node::successor(all, at, &healths)));
                }
            }
        }
        for at in suspects {
            self.leave(at, |all| {
                node::successor(all, at, &healths)
                    .or_else(|| node::substitute(all, at, &healths, began))
            });
        }
    }

    /// If `choose` finds a better node, ends this one's attempts, and moves if it is the current one.
    fn leave(&self, index: usize, choose: impl FnOnce(&mut [Node]) -> Option<usize>) -> bool {
        let mut route = lock(&self.route);
        let Some(better) = choose(&mut route.nodes) else { return false };
        if route.current == index {
            route.current = better;
        }
        drop(route);
        if let Some(departure) = self.departures.get(index) {
            departure.notify_waiters();
        }
        true
    }
}

/// Whether a follower would have forwarded the request.
fn needs_leader(request: &Request) -> bool {
    request.path.get(2).is_some_and(|it| matches!(&**it, "push" | "pop" | "ack" | "transaction"))
}
