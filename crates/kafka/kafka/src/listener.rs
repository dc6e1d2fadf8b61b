//! Accepts connections, and holds what they share.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use queen_tls::Handshake;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::budget::Budget;
use crate::connection::{self, Stream};
use crate::error::Closed;
use crate::lead::Leads;
use crate::metrics::Metrics;
use crate::time_index::TimeIndexes;
use crate::topics::Names;
use crate::{Brokers, Options, Security, forward};

/// How long a stop waits for the requests in progress.
const STOP_GRACE: Duration = Duration::from_secs(5);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The requests of clients that have not logged in. They cannot use up the memory of those that have.
const LOGIN_BYTES: usize = 16 << 20;
/// The requests from followers that wait, and those that are handled at once.
pub(crate) const FORWARDED_MAX: usize = 256;

/// A request from a follower's listener, and the place for its response.
pub(crate) type Forwarded = (Vec<u8>, oneshot::Sender<Vec<u8>>);

/// What the connections share.
pub(crate) struct Listener {
    pub(crate) options: Options,
    pub(crate) security: Security,
    pub(crate) brokers: Brokers,
    pub(crate) leads: Leads,
    pub(crate) budgets: Budgets,
    pub(crate) metrics: Metrics,
    pub(crate) stopping: watch::Sender<bool>,
    pub(crate) topic_names: Names,
    pub(crate) time_indexes: TimeIndexes,
}

/// Separate budgets, so that a consumer that does not read its responses cannot stall producers.
pub(crate) struct Budgets {
    pub(crate) logins: Budget,
    pub(crate) frames: Budget,
    pub(crate) large_frames: Budget,
    pub(crate) items: Budget,
    pub(crate) records: Budget,
    pub(crate) fetches: Budget,
    /// The fetches that wait for records.
    pub(crate) waits: Budget,
    /// The fetches that read at once. Their first record may be larger than their share.
    pub(crate) reads: Budget,
    pub(crate) responses: Budget,
}

impl Listener {
    pub(crate) fn new(
        options: Options,
        security: Security,
        brokers: Brokers,
        metrics: Metrics,
    ) -> Self {
        let bytes = options.inflight_bytes;
        let budgets = Budgets {
            logins: Budget::new(LOGIN_BYTES.min(bytes)),
            frames: Budget::new(bytes / 2),
            large_frames: Budget::new(bytes / 2),
            items: Budget::new(bytes / 2),
            reads: Budget::new(bytes),
            records: Budget::new(bytes),
            fetches: Budget::new(bytes),
            waits: Budget::new(bytes),
            responses: Budget::new(bytes / 4),
        };
        Self {
            options,
            security,
            brokers,
            leads: Leads::default(),
            budgets,
            metrics,
            stopping: watch::Sender::new(false),
            topic_names: Names::default(),
            time_indexes: TimeIndexes::default(),
        }
    }

    /// Serves until the sender of `shutdown` is dropped. Boxing compiles the future in this crate.
    #[inline(never)]
    pub(crate) fn serve(
        self,
        socket: TcpListener,
        forwarded: mpsc::Receiver<Forwarded>,
        shutdown: oneshot::Receiver<()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.accept(socket, forwarded, shutdown))
    }

    async fn accept(
        self,
        listener: TcpListener,
        mut forwarded: mpsc::Receiver<Forwarded>,
        mut shutdown: oneshot::Receiver<()>,
    ) {
        let mut responses = JoinSet::new();
        let mut connections = JoinSet::new();
        let server = Arc::new(self);
        loop {
            tokio::select! {
                biased;
                _ = &mut shutdown => break,
                // The panic hook has logged a panic, which ends only its connection.
                Some(_) = connections.join_next() => {}
                Some(_) = responses.join_next() => {}
                Some((request, reply)) = forwarded.recv(), if responses.len() < FORWARDED_MAX => {
                    responses.spawn(forward::respond(server.clone(), request, reply));
                }
                accepted = listener.accept() => match accepted {
                    Ok((_, peer)) if connections.len() >= server.options.connections_max => {
                        server.report(peer, Closed::because("QUEEN_KAFKA_MAX_CONNECTIONS is reached"));
                    }
                    Ok((stream, peer)) => drop(connections.spawn(server.clone().connect(stream, peer))),
                    Err(error) => {
                        warn!("cannot accept a Kafka connection: {error}");
                        sleep(ACCEPT_RETRY).await;
                    }
                },
            }
            server.metrics.connections.set(u32::try_from(connections.len()).unwrap_or(u32::MAX));
        }
        drop((listener, forwarded));
        server.stopping.send_replace(true);
        let finished = async {
            while connections.join_next().await.is_some() {}
            while responses.join_next().await.is_some() {}
        };
        if timeout(STOP_GRACE, finished).await.is_err() {
            warn!("closing Kafka connections whose requests have not finished");
        }
    }

    async fn connect(self: Arc<Self>, stream: TcpStream, peer: SocketAddr) {
        let served = pin!(async {
            let is_local = |local| queen_access::is_this_machine(local, peer);
            if self.security.is_this_machine_only && !stream.local_addr().is_ok_and(is_local) {
                return Err(Closed::because(queen_access::ONLY_THIS_MACHINE));
            }
            let late = |_| Closed::because("the TLS handshake timed out");
            let stream =
                timeout(self.options.frame_timeout, self.secure(stream)).await.map_err(late)??;
            connection::run(&self, stream, peer).await
        });
        if let Err(closed) = queen_api::panic::recoverable_future(served).await {
            self.report(peer, closed);
        }
    }

    async fn secure(&self, stream: TcpStream) -> Result<Stream, Closed> {
        stream.set_nodelay(true).map_err(|_| Closed::Normally)?;
        let Some(tls) = &self.security.tls else { return Ok(Box::new(stream)) };
        if !queen_tls::starts_with_handshake(&stream).await.map_err(|_| Closed::Normally)? {
            if self.security.allow_plaintext {
                return Ok(Box::new(stream));
            }
            return Err(Closed::because(
                "TLS is required: set the client's security.protocol to SSL or SASL_SSL",
            ));
        }
        match queen_tls::accept(stream, |it| Some(it), Some(tls), None).await {
            Ok(Handshake::Client(stream)) => Ok(stream),
            Ok(Handshake::Peer(_) | Handshake::Unserved(_)) => Err(Closed::Normally),
            Err(error) => Err(Closed::because(format_args!("the TLS handshake failed: {error}"))),
        }
    }

    fn report(&self, peer: SocketAddr, closed: Closed) {
        if let Closed::Rejected(reason) = closed {
            self.metrics.rejected.increment(1);
            warn!(%peer, "closed a Kafka connection: {reason}");
        }
    }

    /// Completes when the node stops.
    pub(crate) async fn stopped(&self) {
        // The sender lives as long as `self`.
        drop(self.stopping.subscribe().wait_for(|is_stopping| *is_stopping).await);
    }
}
