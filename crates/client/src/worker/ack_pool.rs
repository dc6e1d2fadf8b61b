//! Decides when the acks of a client's workers are sent, so that they share requests (rule W30).
//!
//! Each worker's line keeps its acks until a request starts, and keeps its own limit on requests.

use std::collections::VecDeque;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use super::line::{self, Batch, Item};
use super::settle::Ack;
use super::{Running, ack_parts};
use crate::clock::Moment;
use crate::connection::Connection;
use crate::error::Error;
use crate::lock;

/// The API's limit for one request.
const PARTS_MAX: usize = 64;
/// A request of this size takes no further part, so that it is rarely much larger than one batch.
const BYTES_MAX: usize = line::REQUEST_BYTES / 4;
/// How long an ack waits for the requests of other workers, and how long if it keeps its seat.
const HOLD: Duration = Duration::from_millis(20);
const URGENT_HOLD: Duration = Duration::from_millis(5);
/// The pool is closed for so long after a refusal of its route, and after any other failure.
const CLOSED_AFTER_REFUSAL: Duration = Duration::from_mins(1);
const CLOSED_AFTER_FAILURE: Duration = Duration::from_secs(1);

pub(crate) struct AckPool {
    /// The number of running workers. One with several queues counts once for each.
    workers: AtomicUsize,
    state: Mutex<State>,
    /// Makes the pool's task compute its hold again.
    changed: Notify,
}

struct State {
    /// The workers that have acks and room for a request, oldest first.
    offered: VecDeque<Arc<Running>>,
    has_task: bool,
    requests: usize,
    /// When the latest request started.
    started_at: Moment,
    /// The end of the pause after a failure.
    open_at: Moment,
}

impl Default for AckPool {
    fn default() -> Self {
        let state = State {
            offered: VecDeque::new(),
            has_task: false,
            requests: 0,
            started_at: Moment::PAST,
            open_at: Moment::PAST,
        };
        Self { workers: AtomicUsize::new(0), state: Mutex::new(state), changed: Notify::new() }
    }
}

/// Counts a worker as running until it is dropped.
pub(super) struct Member<'a>(&'a AckPool);

impl Drop for Member<'_> {
    fn drop(&mut self) {
        self.0.workers.fetch_sub(1, Relaxed);
    }
}

/// Counts a request as in flight until it is dropped.
struct InFlight(Arc<Connection>);

impl InFlight {
    fn start(connection: &Arc<Connection>) -> Self {
        let mut state = lock(&connection.acks.state);
        state.requests += 1;
        state.started_at = Moment::now();
        Self(Arc::clone(connection))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        lock(&self.0.acks.state).requests -= 1;
        self.0.acks.wake();
    }
}

/// Whether the client's workers may offer their acks.
pub(super) fn is_open(connection: &Connection) -> bool {
    connection.acks.workers.load(Relaxed) > 1
        && connection.options.batch_size > 1
        && lock(&connection.acks.state).open_at.has_passed()
}

impl AckPool {
    pub(super) fn join(&self) -> Member<'_> {
        self.workers.fetch_add(1, Relaxed);
        Member(self)
    }

    /// Makes the pool take one batch of this worker's acks.
    pub(super) fn offer(&self, worker: Arc<Running>) {
        let connection = Arc::clone(&worker.connection);
        let mut state = lock(&self.state);
        state.offered.push_back(worker);
        let has_task = std::mem::replace(&mut state.has_task, true);
        drop(state);
        if has_task {
            self.wake();
        } else {
            // Acks are submitted on the client's own runtime.
            tokio::spawn(run(connection));
        }
    }

    /// Called after a change that can let the next request start earlier.
    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }

    /// How long the next request must wait. `None` ends the pool's task.
    fn hold(&self) -> Option<Duration> {
        let mut state = lock(&self.state);
        state.has_task = !state.offered.is_empty();
        if state.requests < line::requests_max(state.offered.front()?) {
            return Some(Duration::ZERO);
        }
        let is_urgent = state.offered.iter().any(|worker| worker.acks.is_urgent());
        Some(state.started_at.plus(if is_urgent { URGENT_HOLD } else { HOLD }).remaining())
    }

    /// The number of acks that the offered workers have.
    fn waiting(&self) -> usize {
        lock(&self.state).offered.iter().map(|worker| worker.acks.len()).sum()
    }

    /// Takes a batch from each of the oldest workers, with at most `room` acks in all.
    fn take(&self, mut room: usize) -> Vec<Batch<Ack>> {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while room > 0 && bytes < BYTES_MAX && batches.len() < PARTS_MAX {
            let Some(worker) = lock(&self.state).offered.pop_front() else { break };
            let batch = Batch::<Ack>::take_offered(worker, room);
            room -= batch.items.len();
            bytes += batch.items.iter().map(Ack::bytes).sum::<usize>();
            batches.push(batch);
        }
        // Only now are the remaining acks offered, so that a worker has one part in a request.
        for batch in &batches {
            line::dispatch::<Ack>(&batch.worker);
        }
        batches.retain(|batch| !batch.items.is_empty());
        batches
    }

    /// A proxy may pass only the routes that it knows, so the repetitions take the workers' own.
    fn close(&self, error: &Error) {
        let is_refused =
            matches!(error.status, Some(400..500)) && !matches!(error.status, Some(408 | 429));
        let pause = if is_refused { CLOSED_AFTER_REFUSAL } else { CLOSED_AFTER_FAILURE };
        let mut state = lock(&self.state);
        state.open_at = state.open_at.max(Moment::now().plus(pause));
    }
}

/// Starts requests until no worker is offered.
async fn run(connection: Arc<Connection>) {
    let (pool, batch_size) = (&connection.acks, connection.options.batch_size);
    while let Some(hold) = pool.hold() {
        if !hold.is_zero() {
            let _is_over = timeout(hold, pool.changed.notified()).await;
            continue;
        }
        line::gather(batch_size, || pool.waiting()).await;
        let batches = pool.take(batch_size);
        if batches.len() > 1 && is_open(&connection) {
            tokio::spawn(send_together(InFlight::start(&connection), batches));
            continue;
        }
        for batch in batches {
            let request = InFlight::start(&connection);
            tokio::spawn(async move {
                batch.send().await;
                drop(request);
            });
        }
    }
}

async fn send_together(request: InFlight, batches: Vec<Batch<Ack>>) {
    let connection = Arc::clone(&request.0);
    let on_response = |failure: Option<&Error>| {
        if let Some(error) = failure {
            connection.acks.close(error);
        }
        drop(request);
    };
    ack_parts::send(&connection, batches, on_response).await;
}
