//! Opens connections to the HTTP ports of other nodes, with mutual TLS if this node's mode says so.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper::http::uri::Authority;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use queen_tls::{PeerMode, PeerTls};
use tokio::net::TcpStream;
use tower::Service;

/// The timeout of the TCP connection, and again of the TLS handshake.
const CONNECT_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(super) struct Connector {
    tcp: HttpConnector,
    tls: Option<Arc<PeerTls>>,
}

impl Connector {
    pub(super) fn new(tls: Option<Arc<PeerTls>>) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        tcp.set_nodelay(true);
        Self { tcp, tls: tls.filter(|tls| tls.mode() != PeerMode::Accept) }
    }
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<TokioIo<TcpStream>>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (connecting, tls) = (self.tcp.call(uri.clone()), self.tls.clone());
        Box::pin(async move {
            let stream = connecting.await?;
            let Some(tls) = tls else { return Ok(MaybeHttpsStream::Http(stream)) };
            let address = uri.authority().map_or("", Authority::as_str);
            let handshake = tls.connect(address, TokioIo::new(stream));
            let stream = tokio::time::timeout(CONNECT_MAX, handshake)
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
                .map_err(|error| format!("the TLS handshake failed: {error}"))?;
            Ok(stream.into())
        })
    }
}

/// The error's innermost cause: the client's own message is only "client error (Connect)".
pub fn cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}
