//! The events, other than its socket's, that end a connection.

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

/// Waits for the next signal, and returns `phase` for the following wait.
pub(super) async fn next(
    last_request: &Notify,
    activity: &Activity,
    mut phase: watch::Receiver<Phase>,
) -> (Signal, watch::Receiver<Phase>) {
    let signal = loop {
        tokio::select! {
            () = last_request.notified() => break Signal::Finish,
            () = activity.taker.ended() => {
                debug!("connection closed: the client is not reading, and other responses need the memory");
                break Signal::Close;
            }
            changed = phase.changed() => match (changed, *phase.borrow_and_update()) {
                (Ok(()), Phase::Serving) => {}
                (Ok(()), Phase::Finishing) if !activity.is_receiving_head() => break Signal::Finish,
                // The sender goes away only when the server itself was dropped.
                (Ok(()), Phase::Finishing | Phase::Dropping) | (Err(_), _) => break Signal::Close,
            }
        }
    };
    (signal, phase)
}
