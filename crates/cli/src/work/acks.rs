//! Sends a worker's acks. Where the node supports it, the same request pops the next message.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::node::{Call, CallError, Node, Reply};
use crate::retry;

/// The response to an ack, by the route that gave it.
pub(super) enum Acked {
    Alone(Reply),
    WithNext(Reply),
}

/// What one worker remembers from its earlier acks.
#[derive(Debug, Default)]
pub(super) struct Acks {
    /// The node, or its leader, does not have the combined route.
    is_separate: Cell<bool>,
    /// When a combined request last failed in a way that may have leased a message.
    lost_at: Cell<Option<Instant>>,
}

impl Acks {
    /// Tries `combined` at most once. Retries use `alone`, because each repeated pop could lease another message.
    pub(super) fn send(
        &self,
        node: &Node,
        alone: &Call,
        combined: Option<&Call>,
    ) -> Result<Acked, CallError> {
        let mut combined = combined.filter(|_| !self.is_separate.get());
        retry::patiently(|| {
            match combined.take().map(|call| node.call(call)) {
                None => {}
                Some(Ok(reply)) => return Ok(Acked::WithNext(reply)),
                Some(Err(error)) if matches!(error.status, Some(404 | 405)) => {
                    self.is_separate.set(true);
                }
                Some(Err(error)) => {
                    if error.status.is_none_or(|status| status >= 500) {
                        self.lost_at.set(Some(Instant::now()));
                    }
                    return Err(error);
                }
            }
            node.call(alone).map(Acked::Alone)
        })
    }

    /// Whether a lease of this length may still be held for a response that never arrived.
    pub(super) fn may_have_lost_lease(&self, length: Duration) -> bool {
        // Twice the length, because a queued request can start its lease after the connection has failed.
        self.lost_at.get().is_some_and(|lost_at| lost_at.elapsed() / 2 < length)
    }
}
