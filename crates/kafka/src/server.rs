//! Accepts connections, and holds what they share.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::Recorder;
use parking_lot::Mutex;
use queen_api::{Api, CallError};
use queen_record::ids::Tenant;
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
use crate::{Options, Security, forward};

/// How long a stop waits for the requests in progress.
const STOP_GRACE: Duration = Duration::from_secs(5);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The requests of clients that have not logged in. They cannot use up the memory of those that have.
const LOGIN_BYTES: usize = 16 << 20;
/// The open transactions of a node.
const STAGED_BYTES: usize = 256 << 20;
/// The requests from followers that wait, and those that are handled at once.
const FORWARDED_MAX: usize = 256;

/// A request from a follower's listener, and the place for its response.
type Forwarded = (Vec<u8>, oneshot::Sender<Vec<u8>>);

/// Finds the Raft group that serves a tenant, and its broker.
pub type Brokers<A> = Box<dyn Fn(Tenant) -> Result<(usize, Arc<A>), CallError> + Send + Sync>;

/// The Kafka listener of a node.
pub struct Server<A> {
    pub(crate) options: Options,
    pub(crate) security: Security,
    pub(crate) brokers: Brokers<A>,
    pub(crate) leads: Leads<A>,
    pub(crate) budgets: Budgets,
    pub(crate) metrics: Metrics,
    pub(crate) stopping: watch::Sender<bool>,
    pub(crate) topic_names: Names,
    pub(crate) time_indexes: TimeIndexes,
    forwarded: Option<mpsc::Receiver<Forwarded>>,
    plain_text_warned: Mutex<Option<Instant>>,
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
    pub(crate) staged: Budget,
}

impl<A: Api> Server<A> {
    /// A listener that is not serving yet.
    pub fn new(
        options: Options,
        security: Security,
        brokers: Brokers<A>,
        recorder: &dyn Recorder,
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
            staged: Budget::new(STAGED_BYTES.min(bytes)),
        };
        let (leads, metrics) = (Leads::default(), Metrics::new(recorder));
        Self {
            options,
            security,
            brokers,
            leads,
            budgets,
            metrics,
            stopping: watch::Sender::new(false),
            topic_names: Names::default(),
            time_indexes: TimeIndexes::default(),
            forwarded: None,
            plain_text_warned: Mutex::default(),
        }
    }

    /// Where this node's brokers put the requests that other nodes send with [`Api::forward_kafka`].
    pub fn accept_forwarded(&mut self) -> mpsc::Sender<Forwarded> {
        let (sender, receiver) = mpsc::channel(FORWARDED_MAX);
        self.forwarded = Some(receiver);
        sender
    }

    /// True at most once a minute.
    pub(crate) fn may_warn_of_plain_text(&self) -> bool {
        let mut last = self.plain_text_warned.lock();
        let is_due = last.is_none_or(|at| at.elapsed() >= Duration::from_mins(1));
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Serves until `shutdown` completes, and then finishes the requests in progress.
    pub async fn serve(mut self, listener: TcpListener, shutdown: impl Future<Output = ()>) {
        let mut forwarded = self.forwarded.take().unwrap_or_else(|| mpsc::channel(1).1);
        let mut responses = JoinSet::new();
        let (server, mut connections, mut shutdown) =
            (Arc::new(self), JoinSet::new(), pin!(shutdown));
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => break,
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
        match queen_tls::accept(stream, Some(tls), None).await {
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
