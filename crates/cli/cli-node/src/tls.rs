//! The client's TLS: which CAs it trusts, its own certificate, and what a failed handshake means.

use std::sync::Arc;

use queen_terminal::failure::Failure;
use queen_tls::rustls::client::WantsClientCert;
use queen_tls::rustls::crypto::ring;
use queen_tls::rustls::pki_types::CertificateDer;
use queen_tls::rustls::{
    AlertDescription, CertificateError, ClientConfig, ConfigBuilder, Error, RootCertStore,
};
use queen_tls::{KeyPairFiles, PemFile, TlsError};

/// The TLS options. They are read only for an https URL, and an empty value is the same as none.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TlsFiles {
    /// PEM certificates of the CAs to trust for https, instead of the system's.
    #[arg(
        long = "ca-file",
        id = "ca-file",
        global = true,
        env = "QUEEN_CA_FILE",
        value_name = "FILE"
    )]
    pub(crate) ca: Option<String>,
    /// PEM client certificate, if the node requires one.
    #[arg(
        long = "cert-file",
        id = "cert-file",
        global = true,
        env = "QUEEN_CERT_FILE",
        value_name = "FILE"
    )]
    pub(crate) certificate: Option<String>,
    /// PEM private key of --cert-file.
    #[arg(
        long = "key-file",
        id = "key-file",
        global = true,
        env = "QUEEN_KEY_FILE",
        value_name = "FILE"
    )]
    pub(crate) key: Option<String>,
}

impl TlsFiles {
    /// Reads the files.
    ///
    /// # Errors
    /// A file is invalid, or only one of certificate and key is given.
    pub(crate) fn configuration(&self) -> Result<ClientConfig, Failure> {
        let roots = match file("--ca-file", self.ca.as_deref()) {
            Some(file) => file.certificates().map_err(|error| invalid(&error))?,
            None => system_roots()?,
        };
        let builder = trusting(roots)?;
        let certificate = file("--cert-file", self.certificate.as_deref());
        let pair = match (certificate, file("--key-file", self.key.as_deref())) {
            (Some(certificate), Some(key)) => KeyPairFiles { certificate, key },
            (None, None) => return Ok(builder.with_no_client_auth()),
            _ => {
                return Err(Failure::said(
                    "a client certificate needs both --cert-file (QUEEN_CERT_FILE) and --key-file (QUEEN_KEY_FILE)",
                ));
            }
        };
        let (chain, key) = pair.read().map_err(|error| invalid(&error))?;
        builder
            .with_client_auth_cert(chain, key)
            .map_err(|error| Failure::said(format!("{} cannot be used: {error}", pair.key)))
    }
}

/// The configuration of a client that makes no https request.
pub(crate) fn without_roots() -> Result<ClientConfig, Failure> {
    Ok(trusting(Vec::new())?.with_no_client_auth())
}

fn trusting(
    authorities: Vec<CertificateDer<'static>>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Failure> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| Failure::said(format!("cannot set up TLS: {error}")))?;
    Ok(builder.with_root_certificates(roots))
}

fn file(flag: &'static str, path: Option<&str>) -> Option<PemFile> {
    path.map(super::bare).filter(|path| !path.is_empty()).map(|path| PemFile::new(flag, path))
}

fn invalid(error: &TlsError) -> Failure {
    Failure::said(error.to_string())
}

fn system_roots() -> Result<Vec<CertificateDer<'static>>, Failure> {
    let found = rustls_native_certs::load_native_certs();
    if found.certs.is_empty() {
        return Err(Failure::said(
            "no root certificates found for https: install them, or set --ca-file or QUEEN_CA_FILE",
        ));
    }
    Ok(found.certs)
}

/// The cause of a failure that needs other certificates or settings, and the advice for it; `None` for other errors.
pub(crate) fn diagnose(error: &Error) -> Option<(String, &'static str)> {
    use AlertDescription as Alert;
    let advice = match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => {
            "the node's certificate is not trusted; set --ca-file or QUEEN_CA_FILE to the CA that signed it"
        }
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "use a host name in --url that the node's certificate covers",
        Error::InvalidCertificate(_) => "replace the node's certificate",
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the node requires a client certificate; set --cert-file and --key-file"
        }
        Error::AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError,
        ) => "the node rejected the client certificate; check --cert-file",
        Error::InvalidMessage(_) => "the port does not serve TLS; use http:// in --url",
        _ => return None,
    };
    Some((error.to_string(), advice))
}
