//! The TLS configuration that a listener presents to clients.

use std::sync::Arc;

use metrics::Recorder;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};

use crate::material::Material;
use crate::metrics::HandshakeFailures;
use crate::pem::{KeyPairFiles, PemFile, TlsError, provider};
use crate::reload::{Files, Reload, Reloadable};

/// Whether a listener asks clients for a certificate, and from which CAs.
#[derive(Clone, Debug)]
pub enum ClientCertificates {
    /// No certificate is requested.
    Ignored,
    /// A certificate is verified if the client presents one.
    Optional(PemFile),
    /// A handshake without a valid certificate fails.
    Required(PemFile),
}

/// A listener's certificate and its policy for client certificates. Use it with [`crate::accept`].
#[derive(Debug)]
pub struct ServerTls {
    policy: Policy,
    configuration: Reloadable<Arc<ServerConfig>>,
    pub(crate) failures: HandshakeFailures,
}

impl ServerTls {
    /// Reads the files. `label` names the certificate in the expiry metric, and `protocols` are the ALPN protocols, the
    /// preferred one first.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn open(
        label: &'static str,
        pair: KeyPairFiles,
        clients: ClientCertificates,
        protocols: &'static [&'static str],
        recorder: &dyn Recorder,
    ) -> Result<Arc<Self>, TlsError> {
        let policy = Policy { certificate: pair.certificate.clone(), clients, protocols };
        let authorities = policy.authorities().map(|file| (file.clone(), "client_ca"));
        let files = Files { pair: (pair, label), authorities };
        let configuration = Reloadable::open(files, recorder, |material| policy.build(material))?;
        Ok(Arc::new(Self { policy, configuration, failures: HandshakeFailures::new(recorder) }))
    }

    pub(crate) fn configuration(&self) -> Arc<ServerConfig> {
        self.configuration.current()
    }
}

impl Reload for ServerTls {
    fn reload(&self) -> Vec<TlsError> {
        self.configuration.reload(|material| self.policy.build(material))
    }
}

#[derive(Debug)]
struct Policy {
    certificate: PemFile,
    clients: ClientCertificates,
    protocols: &'static [&'static str],
}

impl Policy {
    fn authorities(&self) -> Option<&PemFile> {
        match &self.clients {
            ClientCertificates::Ignored => None,
            ClientCertificates::Optional(file) | ClientCertificates::Required(file) => Some(file),
        }
    }

    fn build(&self, material: &Material) -> Result<Arc<ServerConfig>, TlsError> {
        let verifier = match self.authorities() {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(file) => {
                let roots = file.roots(&material.authorities)?;
                let mut builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
                if matches!(self.clients, ClientCertificates::Optional(_)) {
                    builder = builder.allow_unauthenticated();
                }
                builder.build().map_err(|error| file.unusable(error))?
            }
        };
        configure(material, verifier, self.protocols)
            .map_err(|error| self.certificate.unusable(error))
    }
}

pub(crate) fn configure(
    material: &Material,
    verifier: Arc<dyn ClientCertVerifier>,
    protocols: &[&str],
) -> Result<Arc<ServerConfig>, tokio_rustls::rustls::Error> {
    let verifies_clients = verifier.offer_client_auth();
    let mut configuration = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(material.resolver());
    configuration.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    if verifies_clients {
        // A resumed session skips verification, so it would outlive the client's certificate or its CA.
        configuration.session_storage = Arc::new(NoServerSessionStorage {});
        configuration.send_tls13_tickets = 0;
    }
    Ok(Arc::new(configuration))
}
