//! The events, other than its socket's, that end a connection.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::{Notify, watch};
use tracing::debug;

use crate::conn::Activity;
use crate::link::Phase;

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
pub(super) async fn next(
    last_request: &Notify,
    activity: &Activity,
    phase: &mut watch::Receiver<Phase>,
) -> Signal {
    loop {
        tokio::select! {
            () = last_request.notified() => return Signal::Finish,
            () = activity.taker.ended() => {
                debug!("connection closed: the client is not reading, and other responses need the memory");
                return Signal::Close;
            }
            changed = phase.changed() => match (changed, *phase.borrow_and_update()) {
                (Ok(()), Phase::Serving) => {}
                (Ok(()), Phase::Finishing) if !activity.is_receiving_head() => return Signal::Finish,
                // The sender goes away only when the server itself was dropped.
                (Ok(()), Phase::Finishing | Phase::Dropping) | (Err(_), _) => return Signal::Close,
            }
        }
    }
}
