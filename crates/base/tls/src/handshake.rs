//! Accepts TLS on a port that clients and other nodes share.
//!
//! rustls buffers at most 64 KiB of a handshake. The caller bounds its time and the number of connections.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::{Accept, LazyConfigAcceptor};

use crate::{PeerTls, ServerStream, ServerTls, peer};

/// The content type of a TLS handshake record.
const HANDSHAKE_RECORD: u8 = 0x16;
/// How long and how much a rejected connection is read. Closing it with unread bytes sends a reset, which can overtake
/// the alert that gives the reason.
const LINGER: Duration = Duration::from_millis(250);
const LINGER_BYTES_MAX: u64 = 1 << 20;

/// Waits for the first byte without consuming it, and returns whether it starts a TLS handshake.
///
/// # Errors
/// The connection failed, or was closed before its first byte (`UnexpectedEof`).
pub async fn starts_with_handshake(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(first == [HANDSHAKE_RECORD])
}

/// The result of [`accept`].
#[derive(Debug)]
pub enum Handshake<S> {
    /// A client that meets the listener's policy for client certificates.
    Client(Box<ServerStream<S>>),
    /// A node with a certificate from a cluster CA.
    Peer(Box<ServerStream<S>>),
    /// A client, on a port that has TLS only for nodes. Nothing was sent to it.
    Unserved(S),
}

/// Runs a handshake with `peers` if the other side announces itself as a node, and otherwise with `clients`.
///
/// It does not sign for a client that has already closed the stream's `socket`.
/// An RSA signature takes milliseconds, so clients that give up and return would keep the node busy.
///
/// # Errors
/// The handshake failed. `UnexpectedEof` means that the client has left.
pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    socket: fn(&S) -> Option<&TcpStream>,
    clients: Option<&ServerTls>,
    peers: Option<&PeerTls>,
) -> io::Result<Handshake<S>> {
    let failures = match (clients, peers) {
        (Some(clients), _) => &clients.failures,
        (None, Some(peers)) => &peers.failures,
        (None, None) => return Ok(Handshake::Unserved(stream)),
    };
    let handshake = async {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        if socket(&start.io).is_some_and(is_closed) {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the client has left"));
        }
        let is_node = (start.client_hello().alpn())
            .is_some_and(|mut names| names.any(|name| name == peer::PROTOCOL.as_bytes()));
        Ok(match (peers.filter(|_| is_node), clients) {
            (Some(peers), _) => {
                let handshake = start.into_stream(peers.server_configuration());
                Handshake::Peer(Box::new(peer::confirm(handshake).await?))
            }
            (None, Some(clients)) => {
                let handshake = start.into_stream(clients.configuration());
                Handshake::Client(Box::new(finish(handshake).await?))
            }
            (None, None) => Handshake::Unserved(start.io),
        })
    };
    failures.count(handshake).await
}

/// Asks the kernel, because the runtime's readiness is out of date while its thread signs.
fn is_closed(socket: &TcpStream) -> bool {
    // Without a free descriptor, the handshake finds out by itself.
    let Ok(copy) = socket.as_fd().try_clone_to_owned() else { return false };
    match std::net::TcpStream::from(copy).peek(&mut [0]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
    }
}

pub(crate) async fn finish<S: AsyncRead + AsyncWrite + Unpin>(
    handshake: Accept<S>,
) -> io::Result<ServerStream<S>> {
    let (error, mut stream) = match handshake.into_fallible().await {
        Ok(stream) => return Ok(stream),
        Err(failed) => failed,
    };
    let linger = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    };
    // The handshake's error is the one to report, however the connection ends.
    drop(tokio::time::timeout(LINGER, linger).await);
    Err(error)
}
