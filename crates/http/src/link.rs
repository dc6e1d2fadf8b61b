//! What a request knows of its connection.

use std::sync::Arc;

use tokio::sync::watch;

use crate::conn::Activity;

/// What the connections are told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Serving,
    Finishing,
    Dropping,
}

#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) activity: Arc<Activity>,
    pub(crate) phase: watch::Receiver<Phase>,
}

impl Link {
    /// Completes when the server begins to stop.
    pub(crate) async fn stopping(&self) {
        // A lost sender is a server that is gone: a stop too.
        drop(self.phase.clone().wait_for(|phase| *phase != Phase::Serving).await);
    }
}
