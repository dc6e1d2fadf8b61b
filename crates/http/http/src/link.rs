//! What a request knows of its connection.

use std::sync::Arc;

use tokio::sync::watch;

use crate::conn::Activity;

/// What the connections are told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// The listener is closed. Each connection serves one more request.
    Draining,
    Finishing,
    Dropping,
}

#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) activity: Arc<Activity>,
    pub(crate) phase: watch::Receiver<Phase>,
    /// Whether the connection was opened on this machine.
    pub(crate) is_local: bool,
}

impl Link {
    /// Completes when the server's stop has reached a phase.
    pub(crate) async fn reached(&self, from: Phase) {
        // A lost sender is a server that is gone: a stop too.
        drop(self.phase.clone().wait_for(|phase| *phase >= from).await);
    }
}
