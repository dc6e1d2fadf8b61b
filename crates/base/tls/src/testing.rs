//! Certificates and ready-made endpoints for tests and benchmarks.
//!
//! `Authority::new("ca")?.issue(LOOPBACK)?.write(dir, "node")?.peer(PeerMode::Require)?` makes a node's [`PeerTls`].

mod authority;

use std::io;
use std::sync::Arc;

use metrics::NoopRecorder;
use tokio_rustls::rustls::ClientConfig;

use crate::pem::provider;
use crate::{KeyPairFiles, PeerMode, PeerOptions, PeerTls, PemFile, TlsError};
pub use authority::{Authority, Issued, LOOPBACK, Paths};
pub use rcgen;
pub use tokio_rustls::TlsConnector;

impl Paths {
    /// The certificate and its key.
    pub fn pair(&self) -> KeyPairFiles {
        let certificate = PemFile::new("CERT_FILE", &self.certificate);
        KeyPairFiles { certificate, key: PemFile::new("KEY_FILE", &self.key) }
    }

    /// The CA file.
    pub fn authorities(&self) -> PemFile {
        PemFile::new("CA_FILE", &self.ca)
    }

    /// A node with these files, without metrics.
    ///
    /// # Errors
    /// As [`PeerTls::open`].
    pub fn peer(&self, mode: PeerMode) -> Result<Arc<PeerTls>, TlsError> {
        PeerTls::open(PeerOptions::new(mode, self.pair(), self.authorities()), &NoopRecorder)
    }

    /// A client that trusts this CA, and presents the certificate of `identity`.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn client(&self, identity: Option<&Self>) -> io::Result<ClientConfig> {
        let file = self.authorities();
        let roots = file.certificates().and_then(|all| file.roots(&all));
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots.map_err(io::Error::other)?);
        let Some(identity) = identity else { return Ok(builder.with_no_client_auth()) };
        let (chain, key) = identity.pair().read().map_err(io::Error::other)?;
        builder.with_client_auth_cert(chain, key).map_err(io::Error::other)
    }
}
