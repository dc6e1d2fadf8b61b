//! The client's TLS: which CAs it trusts, its own certificate, and what a failed handshake means.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use queen_tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use queen_tls::rustls::{AlertDescription, CertificateError, Error};
use queen_tls::{KeyPairFiles, PemFile, TlsError};
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use crate::failure::Failure;

/// The TLS options. They are read only for an https URL, and an empty value is the same as none.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct TlsFiles {
    /// PEM certificates of the CAs to trust for https, instead of the system's.
    #[arg(
        long = "ca-file",
        id = "ca-file",
        global = true,
        env = "QUEEN_CA_FILE",
        value_name = "FILE"
    )]
    ca: Option<String>,
    /// PEM client certificate, if the node requires one.
    #[arg(
        long = "cert-file",
        id = "cert-file",
        global = true,
        env = "QUEEN_CERT_FILE",
        value_name = "FILE"
    )]
    certificate: Option<String>,
    /// PEM private key of --cert-file.
    #[arg(
        long = "key-file",
        id = "key-file",
        global = true,
        env = "QUEEN_KEY_FILE",
        value_name = "FILE"
    )]
    key: Option<String>,
}

impl TlsFiles {
    /// Reads the files.
    ///
    /// # Errors
    /// A file is invalid, or only one of certificate and key is given.
    pub(super) fn configuration(&self) -> Result<TlsConfig, Failure> {
        let roots = match file("--ca-file", self.ca.as_deref()) {
            Some(file) => file.certificates().map_err(|error| invalid(&error))?,
            None => system_roots()?,
        };
        let builder = TlsConfig::builder().root_certs(RootCerts::from(convert(&roots)));
        Ok(builder.client_cert(self.identity()?).build())
    }

    fn identity(&self) -> Result<Option<ClientCert>, Failure> {
        let certificate = file("--cert-file", self.certificate.as_deref());
        let pair = match (certificate, file("--key-file", self.key.as_deref())) {
            (Some(certificate), Some(key)) => KeyPairFiles { certificate, key },
            (None, None) => return Ok(None),
            _ => {
                return Err(Failure::said(
                    "a client certificate needs both --cert-file (QUEEN_CERT_FILE) and --key-file (QUEEN_KEY_FILE)",
                ));
            }
        };
        let (chain, key) = pair.read().map_err(|error| invalid(&error))?;
        // ureq takes the kind of a key only from a PEM label.
        let label = match key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        let text = STANDARD.encode(key.secret_der());
        let pem = format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n");
        let key = PrivateKey::from_pem(pem.as_bytes())
            .map_err(|error| Failure::said(format!("{} cannot be used: {error}", pair.key)))?;
        Ok(Some(ClientCert::new_with_certs(&convert(&chain), key)))
    }
}

fn file(flag: &'static str, path: Option<&str>) -> Option<PemFile> {
    path.filter(|path| !path.is_empty()).map(|path| PemFile::new(flag, path))
}

fn invalid(error: &TlsError) -> Failure {
    Failure::said(error.to_string())
}

fn convert(certificates: &[CertificateDer<'_>]) -> Vec<Certificate<'static>> {
    certificates.iter().map(|der| Certificate::from_der(der).to_owned()).collect()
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
pub(super) fn diagnose(error: &ureq::Error) -> Option<(String, &'static str)> {
    use AlertDescription as Alert;
    let error = match error {
        ureq::Error::Rustls(error) => error,
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref()?,
        _ => return None,
    };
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
