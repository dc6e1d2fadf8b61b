//! Released items that have been replaced.

use std::io;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::{Handshake, PeerTls, ServerTls, accept_on_socket};

/// Replaced by [`accept_on_socket`].
///
/// # Errors
/// The handshake failed.
pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    clients: Option<&ServerTls>,
    peers: Option<&PeerTls>,
) -> io::Result<Handshake<S>> {
    accept_on_socket(stream, |_| None, clients, peers).await
}
