//! Gives back the pops whose outcome is unknown (rule W24).
//!
//! A key is released only if its messages will never run, so no handler can lose its lease to that.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Event, Running, stop, wait_for};
use crate::clock::Moment;
use crate::connection::Backoff;
use crate::error::Error;
use crate::transport::Request;
use crate::{lock, new_id};

const HEADER: &str = "queen-pop-key";
const KEYS_MAX: usize = 1024;
const SENDERS_MAX: usize = 8;
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// A release that a proxy has passed to a frozen node must not hold up its repetition.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// The key of one attempt that pops.
pub(super) struct PopKey {
    text: String,
    poll_length: Duration,
}

/// The keys that are being released in the background.
#[derive(Default)]
pub(super) struct LostPops(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// Each with the time by which its lease has expired anyway.
    waiting: VecDeque<(PopKey, Moment)>,
    senders: usize,
    last_added: Option<Moment>,
}

impl LostPops {
    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().senders == 0
    }

    /// Without a key, the calling sender must end.
    fn take(&self) -> Option<(PopKey, Moment)> {
        let mut next = None;
        self.0.send_modify(|state| {
            next = state.waiting.pop_front();
            state.senders -= usize::from(next.is_none());
        });
        next
    }
}

pub(super) fn is_outcome_unknown(error: &Error) -> bool {
    error.code.as_deref() == Some("pop_outcome_unknown")
}

impl PopKey {
    pub(super) fn add_to(request: &mut Request) -> Self {
        let text = new_id();
        request.headers.push((HEADER, text.clone()));
        Self { text, poll_length: request.poll_length }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Gives the pop back if its failed attempt may have leased messages.
    pub(super) fn failed(self, worker: &Arc<Running>, error: &Error) {
        if error.may_have_taken_effect {
            // Twice the length, because a queued request can start its lease after the failure.
            *lock(&worker.lost_lease_until) = Moment::now().plus(worker.options.lease * 2);
        }
        let may_have_leased = error.status.map_or(error.may_have_taken_effect, |it| it != 429);
        if (error.is_transient() && may_have_leased) || is_outcome_unknown(error) {
            self.release_later(worker);
        }
    }

    pub(super) fn release_later(self, worker: &Arc<Running>) {
        let expiry = Moment::now().plus(self.poll_length + worker.options.lease);
        let (mut has_room, mut needs_sender) = (false, false);
        worker.lost_pops.0.send_modify(|state| {
            // The first pops of an outage are the most likely to have a lease.
            has_room = state.waiting.len() + state.senders < KEYS_MAX;
            state.waiting.extend(has_room.then_some((self, expiry)));
            state.last_added = Some(Moment::now());
            needs_sender = state.senders < SENDERS_MAX;
            state.senders += usize::from(needs_sender);
        });
        if needs_sender {
            tokio::spawn(release_waiting(Arc::clone(worker)));
        }
        if !has_room {
            report(worker, "too many others are waiting");
        }
    }

    /// Repeats the release until the broker responds. Returns the number of released partitions.
    pub(super) async fn release(&self, worker: &Running) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Response {
            released: u64,
        }
        let (options, connection) = (&worker.options, &worker.connection);
        let request = Request::post(&["pops", "release"]).json(&json!({
            "popKey": self.text,
            "queue": options.queue,
            "partition": options.partition,
            "consumerGroup": options.group,
        }));
        let (limit, mut backoff) =
            (connection.options.timeout.min(ATTEMPT_MAX), Backoff::default());
        loop {
            let error = match connection.attempt_aside(&request, limit).await {
                Ok(Response { released }) => return Ok(released),
                Err(error) if error.is_transient() => error,
                Err(error) => return Err(error),
            };
            tracing::debug!("cannot release a lost pop: {error}; retrying");
            // After a response, the next attempt goes to the same URL.
            let pause =
                error.status.map_or_else(|| backoff.pause(connection, &error), |_| PAUSE_MAX);
            sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

async fn release_waiting(worker: Arc<Running>) {
    while let Some((key, expiry)) = worker.lost_pops.take() {
        tokio::select! {
            biased;
            () = stop::given_up(&worker) => return,
            () = sleep(expiry.remaining()) => report(&worker, "the broker is unavailable"),
            released = key.release(&worker) => if let Err(error) = released {
                report(&worker, &error.message);
            },
        }
    }
}

/// Waits briefly for the releases of a worker that ends.
pub(super) async fn finish(worker: &Running) {
    let state = &worker.lost_pops.0;
    let Some(last_added) = state.borrow().last_added else { return };
    let limit = worker.control.stopped_at().max(last_added).plus(stop::SETTLE_TIME);
    tokio::select! {
        _ = timeout(limit.remaining(), wait_for(state, |state| state.senders == 0)) => {}
        () = stop::given_up(worker) => {}
    }
    if !worker.lost_pops.is_empty() {
        report(worker, "the worker has stopped");
    }
}

/// An outage loses many pops, so each reason is reported at most once a minute.
fn report(worker: &Running, reason: &str) {
    if worker.outages.is_new(&Error::no_response(reason)) {
        worker.emit(&Event::PopLost { reason });
    }
}
