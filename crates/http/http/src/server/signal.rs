//! The events, other than its socket's, that end a connection.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use crate::conn::Activity;
use crate::link::Phase;

/// How long the connection of another node drains. It stops forwarding here once the leadership has moved.
const PEER_DRAIN: Duration = Duration::from_millis(500);

/// How a connection is to end.
pub(super) enum Signal {
    /// After the requests that are running.
    Finish,
    /// Immediately.
    Close,
}

/// Wakes a connection's task, and notes that the cause was a signal.
struct SignalWaker {
    activity: Arc<Activity>,
    task: Waker,
}

impl Wake for SignalWaker {
    fn wake(self: Arc<Self>) {
        self.activity.is_armed.store(false, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Polls `next` only the first time and after it was woken, so that requests do not pay for it. The task must stay the same.
pub(super) fn poll_if_woken(
    next: Pin<&mut impl Future<Output = Signal>>,
    activity: &Arc<Activity>,
    context: &Context<'_>,
) -> Poll<Signal> {
    if activity.is_armed.load(Ordering::Acquire) || activity.is_armed.swap(true, Ordering::AcqRel) {
        return Poll::Pending;
    }
    let waker = SignalWaker { activity: Arc::clone(activity), task: context.waker().clone() };
    let poll = next.poll(&mut Context::from_waker(&Arc::new(waker).into()));
    if poll.is_ready() {
        activity.is_armed.store(false, Ordering::Release);
    }
    poll
}

/// Waits for the next signal.
pub(super) async fn next(activity: &Activity, phase: &mut watch::Receiver<Phase>) -> Signal {
    let mut peer_deadline = None;
    loop {
        tokio::select! {
            // Boxed, so that the timer is not part of every connection's task.
            () = async { if let Some(at) = peer_deadline { Box::pin(sleep_until(at)).await } },
                if peer_deadline.is_some() => return Signal::Finish,
            () = activity.finish.notified() => return Signal::Finish,
            () = activity.taker.ended() => {
                debug!("connection closed: the client is not reading, and other responses need the memory");
                return Signal::Close;
            }
            changed = phase.changed() => match (changed, *phase.borrow_and_update()) {
                (Ok(()), Phase::Serving) => {}
                // GOAWAY tells the client which of its requests were not taken.
                (Ok(()), Phase::Draining) if activity.is_http2() => return Signal::Finish,
                (Ok(()), Phase::Draining) => {
                    activity.is_draining.store(true, Ordering::Relaxed);
                    if activity.is_peer.load(Ordering::Relaxed) {
                        peer_deadline = Some(Instant::now() + PEER_DRAIN);
                    }
                }
                (Ok(()), Phase::Finishing) if !activity.is_receiving_head() => return Signal::Finish,
                // The sender goes away only when the server itself was dropped.
                (Ok(()), Phase::Finishing | Phase::Dropping) | (Err(_), _) => return Signal::Close,
            }
        }
    }
}
