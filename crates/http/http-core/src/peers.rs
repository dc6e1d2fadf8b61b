//! The HTTP client for requests to other members of the cluster.

mod ask;
mod connect;
mod progress;

use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::TokioExecutor;
use queen_tls::PeerTls;

use connect::Connector;
pub use connect::cause;
pub use progress::{Progress, Upload};

/// A connection that was idle for longer is not reused, because the other side may be closing it.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// A pool of connections to other members.
#[derive(Clone, Debug)]
pub struct Peers(Client<Connector, Upload>);

impl Default for Peers {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Peers {
    /// The connector decides on TLS, so request URIs have the scheme `http` in every mode.
    pub fn new(tls: Option<Arc<PeerTls>>) -> Self {
        let mut client = Client::builder(TokioExecutor::new());
        Self(client.pool_idle_timeout(IDLE_MAX).build(Connector::new(tls)))
    }

    /// Not inlined, so that no other crate compiles the client again.
    #[inline(never)]
    pub fn request(&self, request: Request<Upload>) -> ResponseFuture {
        self.0.request(request)
    }
}
