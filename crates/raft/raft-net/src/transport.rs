//! Opens links over TCP, with TLS as `QUEEN_RAFT_TLS` says, or over a [`Network`] of the caller.
//!
//! Opening has two steps, so that the accept loop never waits for a TLS handshake and each step has its own timeout.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use queen_tls::rustls::{self, ConnectionCommon};
use queen_tls::{PeerMode, PeerTls, starts_with_handshake};
use tokio::net::{TcpListener, TcpStream};

use crate::link::{Link, Listen, Network};
use crate::proof::Nonce;

const EXPORTER_LABEL: &[u8] = b"EXPERIMENTAL queen raft token";
/// The reason for refusing a connection without TLS.
pub const TLS_REQUIRED: &str =
    "the connection has no TLS, but the receiving node has QUEEN_RAFT_TLS=require";
const TLS_OFF: &str = "the connection uses TLS, but the receiving node has QUEEN_RAFT_TLS=off";

/// A link that is ready for the first frame.
pub struct Opened {
    /// The stream.
    pub link: Box<dyn Link>,
    /// Keying material that only the two ends of this TLS session have.
    pub binding: Option<Nonce>,
    /// Why the listener must refuse the link.
    pub refusal: Option<&'static str>,
}

impl Opened {
    fn plain(link: Box<dyn Link>) -> Self {
        Self { link, binding: None, refusal: None }
    }
}

/// The second step. A TLS failure is an error of kind `InvalidData`.
pub type Opening = BoxFuture<'static, io::Result<Opened>>;

/// How a member opens links.
#[derive(Clone)]
pub enum Transport {
    /// TCP, with TLS if it is configured.
    Tcp(Option<Arc<PeerTls>>),
    /// The caller's network.
    Custom(Arc<dyn Network>),
}

impl Transport {
    /// Whether outgoing connections use TLS.
    pub fn dials_tls(&self) -> bool {
        matches!(self, Self::Tcp(Some(tls)) if tls.mode() != PeerMode::Accept)
    }

    /// Whether incoming connections must use TLS.
    pub fn requires_tls(&self) -> bool {
        matches!(self, Self::Tcp(Some(tls)) if tls.mode() == PeerMode::Require)
    }

    /// The first step of a connection to `address`.
    ///
    /// # Errors
    /// The connection cannot be made.
    pub async fn connect(&self, address: &str) -> io::Result<Opening> {
        let tls = match self {
            Self::Tcp(tls) => tls.clone().filter(|_| self.dials_tls()),
            Self::Custom(network) => return Ok(plain(network.connect(address).await?)),
        };
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(match tls {
            Some(tls) => connect_tls(tls, address.to_owned(), stream).boxed(),
            None => plain(Box::new(stream)),
        })
    }

    /// Listens on `address`.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn listen(&self, address: SocketAddr) -> io::Result<Listener> {
        Ok(match self {
            Self::Tcp(tls) => Listener::Tcp(TcpListener::bind(address).await?, tls.clone()),
            Self::Custom(network) => Listener::Custom(network.listen(address).await?),
        })
    }
}

/// Accepts the links of a [`Transport`].
pub enum Listener {
    /// A TCP socket.
    Tcp(TcpListener, Option<Arc<PeerTls>>),
    /// A listener of the caller's network.
    Custom(Box<dyn Listen>),
}

impl Listener {
    /// The first step of the next incoming connection.
    ///
    /// # Errors
    /// The socket failed.
    pub async fn accept(&mut self) -> io::Result<Opening> {
        match self {
            Self::Tcp(listener, tls) => {
                let (stream, from) = TcpListener::accept(listener).await?;
                Ok(accept_tcp(tls.clone(), stream, from).boxed())
            }
            Self::Custom(listener) => Ok(plain(listener.accept().await?)),
        }
    }
}

fn plain(link: Box<dyn Link>) -> Opening {
    ready(Ok(Opened::plain(link))).boxed()
}

async fn connect_tls(tls: Arc<PeerTls>, address: String, stream: TcpStream) -> io::Result<Opened> {
    let stream = tls.connect(&address, stream).await.map_err(|error| {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidMessage(_)) => {
                io::Error::new(io::ErrorKind::InvalidData, "that node responds without TLS")
            }
            _ => error,
        }
    })?;
    let binding = Some(binding(stream.get_ref().1)?);
    Ok(Opened { link: Box::new(stream), binding, refusal: None })
}

async fn accept_tcp(
    tls: Option<Arc<PeerTls>>,
    stream: TcpStream,
    from: SocketAddr,
) -> io::Result<Opened> {
    stream.set_nodelay(true)?;
    let refusal = match (tls, is_tls(&stream).await?) {
        (Some(tls), true) => {
            let stream = tls.accept(stream).await.map_err(|error| {
                let reason = format!("the TLS handshake with {} failed: {error}", from.ip());
                io::Error::new(error.kind(), reason)
            })?;
            let binding = Some(binding(stream.get_ref().1)?);
            return Ok(Opened { link: Box::new(stream), binding, refusal: None });
        }
        (Some(tls), false) => (tls.mode() == PeerMode::Require).then_some(TLS_REQUIRED),
        (None, is_tls) => is_tls.then_some(TLS_OFF),
    };
    Ok(Opened { refusal, ..Opened::plain(Box::new(stream)) })
}

/// A frame's length can begin with the same byte as a TLS record. Its third byte is zero, unlike that of a TLS version.
async fn is_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut head = [u8::MAX; 3];
    Ok(starts_with_handshake(stream).await? && stream.peek(&mut head).await? > 0 && head[2] != 0)
}

fn binding<Data>(session: &ConnectionCommon<Data>) -> io::Result<Nonce> {
    let exported = session.export_keying_material(Nonce::default(), EXPORTER_LABEL, None);
    exported.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::frame::{frame, kind};

    #[tokio::test]
    async fn a_frame_that_begins_like_a_tls_record_is_plaintext() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let hello = frame(kind::HELLO, |out| out.extend([0; 0x315]));
        assert_eq!(hello[..2], [0x16, 3]);
        for (sent, expected) in [(hello, false), (vec![0x16, 3, 1, 0, 200], true)] {
            let mut near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            near.write_all(&sent).await.unwrap();
            let (far, _) = listener.accept().await.unwrap();
            assert_eq!(is_tls(&far).await.unwrap(), expected);
        }
    }
}
