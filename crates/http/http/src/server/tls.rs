//! TLS on the HTTP port: tells TLS from plain HTTP by the first byte, and clients from other nodes by ALPN.
//!
//! TLS runs on top of [`TimedStream`], so the deadlines, the check for a client that left and the linger all see the socket
//! itself. A record that trickles in counts as a request head that trickles in.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use queen_tls::{Handshake, PeerMode, PeerTls, ServerStream, ServerTls};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_util::either::Either;

use crate::app::App;
use crate::conn::{Activity, Deadlines, TimedStream};
use queen_http_core::peers::Peers;

/// rustls reads 4 KiB at a time; this buffer makes it about one system call for each record.
const READ_BUFFER_BYTES: usize = 16 * 1024;

const TLS_REQUIRED: &str =
    r#"{"error":"this port requires TLS: use https://","code":"tls_required"}"#;
const TLS_NOT_ENABLED: &str = r#"{"error":"this port does not serve TLS: use http://"}"#;

/// The bytes of a connection, for hyper.
pub(super) type Transport = Either<TimedStream, Box<ServerStream<BufReader<TimedStream>>>>;

/// The TLS of a node's HTTP port, and of its requests to other nodes. The default is no TLS.
#[derive(Clone, Debug, Default)]
pub struct HttpTls {
    /// The configuration for clients; without it, they use plain HTTP.
    pub clients: Option<Arc<ServerTls>>,
    /// Whether plain HTTP is also served when `clients` is set.
    pub allow_plaintext: bool,
    /// The configuration for requests between nodes.
    pub peers: Option<Arc<PeerTls>>,
}

impl App {
    /// Applies TLS to the listener that serves this app, and to requests to other nodes.
    #[must_use]
    pub fn with_tls(mut self, tls: HttpTls) -> Self {
        self.peers = Peers::new(tls.peers.clone());
        self.tls = tls;
        self
    }
}

/// A connection that is ready for HTTP.
pub(super) struct Opened {
    pub(super) transport: Transport,
    /// Whether its requests may claim to be forwarded by another node.
    pub(super) may_forward: bool,
}

impl HttpTls {
    /// The ALPN protocols for [`HttpTls::clients`], the preferred one first.
    pub const PROTOCOLS: &[&str] = &["h2", "http/1.1", "http/1.0"];

    pub(super) fn is_enabled(&self) -> bool {
        self.clients.is_some() || self.peers.is_some()
    }

    /// Runs the handshake, if the other side starts one. The caller bounds the time.
    pub(super) async fn open(
        &self,
        stream: TcpStream,
        activity: &Arc<Activity>,
        deadlines: Deadlines,
    ) -> io::Result<Opened> {
        let is_tls = queen_tls::starts_with_handshake(&stream).await?;
        let stream = TimedStream::new(stream, Arc::clone(activity), deadlines);
        let may_forward = self.peers.as_ref().is_none_or(|peers| peers.mode() != PeerMode::Require);
        if !is_tls {
            if self.clients.is_some() && !self.allow_plaintext {
                return reject(stream, activity, TLS_REQUIRED).await;
            }
            return Ok(Opened { transport: Either::Left(stream), may_forward });
        }
        let stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
        let handshake = queen_tls::accept(
            stream,
            |it| Some(it.get_ref().socket()),
            self.clients.as_deref(),
            self.peers.as_deref(),
        );
        let (mut stream, may_forward) = match handshake.await? {
            Handshake::Client(stream) => (stream, may_forward),
            Handshake::Peer(stream) => (stream, true),
            Handshake::Unserved(stream) => {
                return reject(stream.into_inner(), activity, TLS_NOT_ENABLED).await;
            }
        };
        stream.get_mut().0.get_mut().await_first_request();
        Ok(Opened { transport: Either::Right(stream), may_forward })
    }
}

/// Sends a 400 in plain HTTP and closes the connection.
async fn reject(mut stream: TimedStream, activity: &Activity, body: &str) -> io::Result<Opened> {
    let response = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await?;
    activity.leaves_unread.store(true, Ordering::Relaxed);
    stream.shutdown().await?;
    Err(io::Error::new(io::ErrorKind::InvalidData, body))
}
