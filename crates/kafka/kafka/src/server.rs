//! The public server.

use std::sync::Arc;

use futures_util::future::join;
use metrics::Recorder;
use queen_api::{Api, CallError};
use queen_record::ids::Tenant;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::listener::{FORWARDED_MAX, Forwarded, Listener};
use crate::metrics::Metrics;
use crate::{Options, Security};

/// Finds the Raft group that serves a tenant, and its broker.
pub type Brokers = Box<dyn Fn(Tenant) -> Result<(usize, Arc<Api>), CallError> + Send + Sync>;

/// The Kafka listener of a node.
pub struct Server {
    options: Options,
    security: Security,
    brokers: Brokers,
    metrics: Metrics,
    forwarded: Option<mpsc::Receiver<Forwarded>>,
}

impl Server {
    /// A listener that is not serving yet.
    pub fn new(
        options: Options,
        security: Security,
        brokers: Brokers,
        recorder: &dyn Recorder,
    ) -> Self {
        Self { options, security, brokers, metrics: Metrics::new(recorder), forwarded: None }
    }

    /// Where this node's brokers put the requests that other nodes send for the leader.
    pub fn accept_forwarded(&mut self) -> mpsc::Sender<Forwarded> {
        let (sender, receiver) = mpsc::channel(FORWARDED_MAX);
        self.forwarded = Some(receiver);
        sender
    }

    /// Serves until `shutdown` completes, and then finishes the requests in progress.
    pub async fn serve(self, listener: TcpListener, shutdown: impl Future<Output = ()>) {
        let Self { options, security, brokers, metrics, forwarded } = self;
        let forwarded = forwarded.unwrap_or_else(|| mpsc::channel(1).1);
        let (stop, stopped) = oneshot::channel();
        let stopping = async {
            shutdown.await;
            drop(stop);
        };
        let shared = Listener::new(options, security, brokers, metrics);
        join(stopping, shared.serve(listener, forwarded, stopped)).await;
    }
}
