//! Opens the node's certificates, and keeps them current.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use metrics::{NoopRecorder, Recorder};
use queen_config::{Replicator, Settings};
use queen_http::HttpTls;
use queen_tls::{PeerTls, Reload, ServerTls, reload_every};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tracing::warn;

use crate::service::Reloads;

/// The timeout of each request for another node's health, and the largest response.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
const HEALTH_BYTES_MAX: u64 = 1 << 20;

/// Reads the TLS files, and reloads them on `runtime` from now on.
///
/// # Errors
/// A file cannot be used; the text names it and its setting.
pub(crate) fn start(
    settings: &Settings,
    recorder: &dyn Recorder,
    runtime: &Runtime,
    reloads: &Reloads,
) -> anyhow::Result<HttpTls> {
    let mut tls = HttpTls { allow_plaintext: settings.tls_allow_plaintext, ..HttpTls::default() };
    let keep_current = |configuration: Arc<dyn Reload>| {
        let on_request = Arc::clone(&configuration);
        // A reload logs and counts its problems.
        reloads.add(move || drop(on_request.reload()));
        runtime.spawn(reload_every(configuration, Duration::from_millis(settings.tls_reload_ms)));
    };
    if let Some((pair, clients)) = queen_config::tls::for_http(settings)? {
        let clients = ServerTls::open("http", pair, clients, HttpTls::PROTOCOLS, recorder)?;
        keep_current(clients.clone());
        tls.clients = Some(clients);
    }
    if let Some(options) = queen_config::tls::for_peers(settings)? {
        let peers = PeerTls::open(options, recorder)?;
        keep_current(peers.clone());
        tls.peers = Some(peers);
    }
    if settings.tls_allow_plaintext && !settings.tls_client_ca_file.is_empty() {
        warn!(
            "QUEEN_TLS_ALLOW_PLAINTEXT is true: clients that use plain HTTP need no certificate from QUEEN_TLS_CLIENT_CA_FILE"
        );
    }
    if settings.replicator == Replicator::Local && !settings.raft_tls_ca_file.is_empty() {
        warn!("QUEEN_RAFT_TLS_CA_FILE has no effect without QUEEN_RAFT_REPLICATOR=openraft");
    }
    Ok(tls)
}

/// Reads the TLS files as a start does.
///
/// # Errors
/// As for [`start`].
pub(crate) fn verify(settings: &Settings) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    start(settings, &NoopRecorder, &runtime, &Reloads::default()).map(drop)
}

/// Fetches the body of `/health` from the node at `address`, whichever TLS mode that node has; `None` if nothing responds.
/// Blocks.
///
/// # Errors
/// A node is running there, but it requires TLS and this node cannot connect with TLS.
pub(crate) fn peer_health(settings: &Settings, address: &str) -> anyhow::Result<Option<String>> {
    // Without metrics, because a node that has no TLS is expected to fail the first attempt.
    let tls = queen_config::tls::for_peers(settings)?
        .map(|options| PeerTls::open(options, &NoopRecorder));
    let tls = tls.transpose()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start a thread for the health check")?;
    let fetch = |tls: Option<&PeerTls>| {
        let request = async {
            let stream = TcpStream::connect(address).await?;
            match tls {
                Some(tls) => get_health(tls.connect(address, stream).await?, address).await,
                None => get_health(stream, address).await,
            }
        };
        runtime.block_on(async { tokio::time::timeout(HEALTH_TIMEOUT, request).await? })
    };
    let cause = match tls.map(|tls| fetch(Some(&tls))) {
        Some(Ok(body)) => return Ok(Some(body)),
        Some(Err(error)) => error.to_string(),
        None => "QUEEN_RAFT_TLS is off on this node".to_owned(),
    };
    let body = fetch(None).ok();
    // A name lookup that timed out must not delay the start.
    runtime.shutdown_background();
    anyhow::ensure!(
        !body.as_ref().is_some_and(|body| body.contains(r#""code":"tls_required""#)),
        "the node at {address} is running, but its health cannot be checked over TLS ({cause}): stop that node, or \
         correct the TLS settings"
    );
    Ok(body)
}

/// With HTTP/1.0, the body is everything between the head and the end of the stream.
async fn get_health(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    address: &str,
) -> io::Result<String> {
    stream.write_all(format!("GET /health HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    stream.flush().await?;
    let mut response = String::new();
    stream.take(HEALTH_BYTES_MAX).read_to_string(&mut response).await?;
    let (_, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::InvalidData)?;
    Ok(body.to_owned())
}
