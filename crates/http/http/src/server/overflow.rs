//! Connections beyond the limit.
//!
//! The kernel's accept queue is first in, first out, so a probe gets through only if the connections before it are accepted too.
//! A few extra slots keep that queue moving: each serves one request, which may not wait for messages, and then closes.

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use hyper::StatusCode;
pub use queen_api::OVERFLOW_CONNECTIONS_MAX;
use queen_http_core::error::ApiError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
/// How long an overflow connection may be silent.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(500);
/// How long a request waits while others use all slots that are not reserved for probes.
const TURN_WAIT: Duration = Duration::from_secs(1);
/// Delays an empty response, because a long-polling client reconnects at once.
const EMPTY_DELAY: Duration = Duration::from_millis(25);
const WARN_INTERVAL: Duration = Duration::from_mins(1);
const PROBES: [&str; 3] = ["/health", "/metrics", "/metrics/prometheus"];

/// A request extension that marks a request on an overflow connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overflowed;

/// The connection slots of a listener.
pub(super) struct Slots {
    /// One permit for each open connection of either kind.
    pub(super) all: Arc<Semaphore>,
    pub(super) total: u32,
    regular: Arc<Semaphore>,
    limit: u32,
    /// Requests on overflow connections, other than probes.
    turns: Arc<Semaphore>,
    warned: Option<Instant>,
}

/// The kind of an accepted connection.
pub(super) enum Slot {
    Regular { _permit: OwnedSemaphorePermit },
    Overflow(Arc<Semaphore>),
}

impl Slots {
    pub(super) fn new(limit: u32) -> Self {
        let extra = (limit / 2).clamp(3, OVERFLOW_CONNECTIONS_MAX);
        let total = limit.saturating_add(extra);
        let [all, regular, turns] =
            [total, limit, extra * 2 / 3].map(|count| Arc::new(Semaphore::new(count as usize)));
        Self { all, total, regular, limit, turns, warned: None }
    }

    pub(super) fn assign(&mut self) -> Slot {
        if let Ok(permit) = Arc::clone(&self.regular).try_acquire_owned() {
            return Slot::Regular { _permit: permit };
        }
        if self.warned.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
            self.warned = Some(Instant::now());
            tracing::warn!(
                limit = self.limit,
                "connection limit reached: further connections serve one request and cannot long-poll. \
                 Raise the open-file limit (ulimit -n) or QUEEN_MAX_CONNECTIONS"
            );
        }
        Slot::Overflow(Arc::clone(&self.turns))
    }
}

pub(super) fn is_probe(path: &str) -> bool {
    PROBES.contains(&path)
}

/// Runs a request that is not a probe. Slow requests cannot occupy every overflow slot.
pub(super) async fn in_turn(
    turns: &Semaphore,
    request: impl Future<Output = Response>,
) -> Response {
    let Ok(Ok(_turn)) = tokio::time::timeout(TURN_WAIT, turns.acquire()).await else {
        let text = "the connection limit is reached: retry later".to_owned();
        return ApiError::unavailable("busy", text).closing().into_answer().into_response();
    };
    let answer = request.await;
    if answer.status() == StatusCode::NO_CONTENT {
        tokio::time::sleep(EMPTY_DELAY).await;
    }
    answer
}
