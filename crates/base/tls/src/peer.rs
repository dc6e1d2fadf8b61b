//! Mutual TLS between the nodes of a cluster.
//!
//! In TLS 1.3 the connecting side finishes its handshake before the other side has verified its certificate. The accepting
//! node therefore sends one byte after the handshake, and `connect` waits for it: a rejected certificate is then an error
//! of `connect`, before any request is sent.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use metrics::Recorder;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::rustls::client::{Resumption, WebPkiServerVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{Accept, TlsAcceptor, TlsConnector};

use crate::material::{Material, Validity};
use crate::metrics::HandshakeFailures;
use crate::pem::{KeyPairFiles, PemFile, TlsError, provider};
use crate::reload::{Files, Reload, Reloadable};
use crate::{ClientStream, ServerStream, handshake, server};

/// The ALPN protocol of every connection between nodes.
pub(crate) const PROTOCOL: &str = "queen-peer/1";
/// Tells the connecting node that its certificate was verified.
const VERIFIED: u8 = 1;

/// How a node uses TLS with other nodes. Nodes in neighbouring modes can share a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerMode {
    /// Accepts TLS and plaintext, and connects without TLS.
    Accept,
    /// Accepts TLS and plaintext, and connects with TLS.
    Prefer,
    /// Uses only TLS.
    Require,
}

/// What [`PeerTls`] is made from.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    mode: PeerMode,
    pair: KeyPairFiles,
    authorities: PemFile,
    own_addresses: Vec<String>,
}

impl PeerOptions {
    /// This node's key pair, and the CAs that sign the certificates of all nodes.
    pub fn new(mode: PeerMode, pair: KeyPairFiles, authorities: PemFile) -> Self {
        Self { mode, pair, authorities, own_addresses: Vec::new() }
    }

    /// Requires the certificate to cover the host of `address` (`host:port`), at which other nodes reach this one.
    #[must_use]
    pub fn reached_at(mut self, address: &str) -> Self {
        self.own_addresses.push(address.to_owned());
        self
    }

    fn build(&self, material: &Material) -> Result<Configurations, TlsError> {
        let roots = self.authorities.roots(&material.authorities)?;
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let clients = clients.build().map_err(|error| self.authorities.unusable(error))?;
        self.check_own(material, &roots, &*clients)?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider());
        let servers = servers.build().map_err(|error| self.authorities.unusable(error))?;
        let unusable = |error| self.pair.certificate.unusable(error);
        let mut client = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_webpki_verifier(servers)
            .with_client_cert_resolver(material.resolver());
        client.alpn_protocols = vec![PROTOCOL.into()];
        client.resumption = Resumption::disabled();
        let server = server::configure(material, clients, &[PROTOCOL]).map_err(unusable)?;
        Ok(Configurations { client: Arc::new(client), server })
    }

    /// Verifies this node's certificate as other nodes will, except for its expiry, which only causes a warning.
    fn check_own(
        &self,
        material: &Material,
        roots: &RootCertStore,
        clients: &dyn ClientCertVerifier,
    ) -> Result<(), TlsError> {
        let file = &self.pair.certificate;
        let (own, intermediates) =
            material.pair.cert.split_first().ok_or_else(|| file.error("has no certificate"))?;
        let validity = Validity::of(&material.pair.cert);
        let valid_s = UnixTime::now().as_secs().min(validity.until_s).max(validity.from_s);
        let valid = UnixTime::since_unix_epoch(Duration::from_secs(valid_s));
        let parsed = ParsedCertificate::try_from(own).map_err(|error| file.unusable(error))?;
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, valid, algorithms)
            .map_err(|error| self.rejected(&error, "serverAuth"))?;
        clients
            .verify_client_cert(own, intermediates, valid)
            .map_err(|error| self.rejected(&error, "clientAuth"))?;
        for address in &self.own_addresses {
            let name = server_name(address).map_err(|error| file.unusable(error))?;
            verify_server_name(&parsed, &name).map_err(|_| {
                file.error(format_args!(
                    "is not valid for {}, where other nodes reach this node ({address}): add that name to its subjectAltName",
                    name.to_str()
                ))
            })?;
        }
        Ok(())
    }

    fn rejected(&self, error: &rustls::Error, usage: &str) -> TlsError {
        use CertificateError::{InvalidPurpose, InvalidPurposeContext};
        let file = &self.pair.certificate;
        match error {
            rustls::Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. }) => {
                file.error(format_args!(
                    "lacks the extended key usage {usage}: a node's certificate needs both serverAuth and clientAuth"
                ))
            }
            error => file.error(format_args!(
                "is not a node certificate signed by a CA in {}: {error}",
                self.authorities
            )),
        }
    }
}

#[derive(Clone, Debug)]
struct Configurations {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

/// This node's certificate and the cluster's CAs.
///
/// `connect` and `accept` always use TLS and have no timeout: the caller applies [`PeerTls::mode`] and a deadline.
#[derive(Debug)]
pub struct PeerTls {
    options: PeerOptions,
    configurations: Reloadable<Configurations>,
    pub(crate) failures: HandshakeFailures,
}

impl PeerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// A file cannot be used, or other nodes would reject this node's certificate.
    pub fn open(options: PeerOptions, recorder: &dyn Recorder) -> Result<Arc<Self>, TlsError> {
        let files = Files {
            pair: (options.pair.clone(), "raft"),
            authorities: Some((options.authorities.clone(), "raft_ca")),
        };
        let configurations = Reloadable::open(files, recorder, |material| options.build(material))?;
        Ok(Arc::new(Self { options, configurations, failures: HandshakeFailures::new(recorder) }))
    }

    /// When this node uses TLS.
    pub fn mode(&self) -> PeerMode {
        self.options.mode
    }

    /// Starts TLS on a connection to the node at `address` (`host:port`), and presents this node's certificate.
    ///
    /// # Errors
    /// The other node's certificate is not from a cluster CA or not for that host, or it rejects this node's.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        address: &str,
        stream: S,
    ) -> io::Result<ClientStream<S>> {
        let connector = TlsConnector::from(self.configurations.current().client);
        let handshake = async {
            let mut stream = connector.connect(server_name(address)?, stream).await?;
            let is_node = stream.get_ref().1.alpn_protocol() == Some(PROTOCOL.as_bytes());
            if !is_node || stream.read_u8().await? != VERIFIED {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "not a cluster node"));
            }
            Ok(stream)
        };
        self.failures.count(handshake).await
    }

    /// Starts TLS on a connection from another node.
    ///
    /// # Errors
    /// The other side presents no certificate from a cluster CA, or rejects this node's.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<ServerStream<S>> {
        let handshake = TlsAcceptor::from(self.server_configuration()).accept(stream);
        self.failures.count(confirm(handshake)).await
    }

    pub(crate) fn server_configuration(&self) -> Arc<ServerConfig> {
        self.configurations.current().server
    }
}

impl Reload for PeerTls {
    fn reload(&self) -> Vec<TlsError> {
        self.configurations.reload(|material| self.options.build(material))
    }
}

/// Finishes the handshake with another node, and tells it so.
pub(crate) async fn confirm<S: AsyncRead + AsyncWrite + Unpin>(
    handshake: Accept<S>,
) -> io::Result<ServerStream<S>> {
    let mut stream = handshake::finish(handshake).await?;
    stream.write_u8(VERIFIED).await?;
    stream.flush().await?;
    Ok(stream)
}

/// The host of `host:port` or `[address]:port`.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned()).map_err(|_| {
        let text = format!("{host:?} is neither a DNS name nor an IP address");
        io::Error::new(io::ErrorKind::InvalidInput, text)
    })
}
