//! Reads certificates and keys from PEM files. Every error names the setting and the path.

use std::fmt::{self, Display};
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, RootCertStore};

use crate::ec_key;
use crate::material::Validity;

/// Several times the size of an operating system's CA bundle.
const FILE_BYTES_MAX: u64 = 1 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The tag of an ASN.1 sequence, with which every DER file starts.
const DER_SEQUENCE: u8 = 0x30;

/// A file that cannot be used, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(String);

/// A PEM file, and the setting or flag that names it.
#[derive(Clone, Debug)]
pub struct PemFile {
    setting: &'static str,
    path: PathBuf,
}

impl PemFile {
    /// Does not read the file.
    pub fn new(setting: &'static str, path: impl Into<PathBuf>) -> Self {
        Self { setting, path: path.into() }
    }

    /// Reads the certificates of a chain or a CA bundle; there is at least one.
    ///
    /// # Errors
    /// The file cannot be read, has no certificate, or has a malformed one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let text = self.read()?;
        let certificates = CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.map_err(|error| self.malformed(&error))?;
        if certificates.is_empty() {
            return Err(self.error(if contains(&text, "PRIVATE KEY-----") {
                "contains a private key, but no certificate"
            } else {
                "contains no PEM certificate (-----BEGIN CERTIFICATE-----)"
            }));
        }
        for (number, certificate) in (1..).zip(&certificates) {
            x509_parser::parse_x509_certificate(certificate).map_err(|error| {
                self.error(format_args!("has an invalid certificate at position {number}: {error}"))
            })?;
        }
        Ok(certificates)
    }

    /// When each certificate expires, in seconds since the Unix epoch.
    ///
    /// # Errors
    /// As [`PemFile::certificates`].
    pub fn expiry_times_s(&self) -> Result<Vec<u64>, TlsError> {
        Ok(self.certificates()?.iter().map(|it| Validity::of([it]).until_s).collect())
    }

    /// Makes trust anchors of this file's certificates.
    pub(crate) fn roots(
        &self,
        certificates: &[CertificateDer<'static>],
    ) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            roots.add(certificate.clone()).map_err(|error| self.unusable(error))?;
        }
        Ok(Arc::new(roots))
    }

    pub(crate) fn error(&self, problem: impl Display) -> TlsError {
        TlsError(format!("{self} {problem}"))
    }

    pub(crate) fn unusable(&self, error: impl Display) -> TlsError {
        self.error(format_args!("cannot be used: {error}"))
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let text = self.read()?;
        if contains(&text, "BEGIN ENCRYPTED PRIVATE KEY") || contains(&text, "4,ENCRYPTED") {
            return Err(self.error(
                "contains an encrypted key: decrypt it with `openssl pkey -in FILE -out NEW_FILE`",
            ));
        }
        PrivateKeyDer::from_pem_slice(&text).map_err(|error| match error {
            pem::Error::NoItemsFound if contains(&text, "BEGIN CERTIFICATE") => {
                self.error("contains a certificate, but no private key")
            }
            pem::Error::NoItemsFound => {
                self.error("contains no PEM private key (-----BEGIN PRIVATE KEY-----)")
            }
            error => self.malformed(&error),
        })
    }

    /// The parser's own message can quote the file, which may hold a key.
    fn malformed(&self, error: &pem::Error) -> TlsError {
        self.error(match error {
            pem::Error::MissingSectionEnd { .. } => {
                "is truncated or lost its line breaks: an END line is missing"
            }
            _ => "is not valid PEM",
        })
    }

    fn read(&self) -> Result<Vec<u8>, TlsError> {
        let unreadable = |error| self.error(format_args!("cannot be read: {error}"));
        // Checked before opening, because opening a named pipe blocks.
        let metadata = std::fs::metadata(&self.path).map_err(unreadable)?;
        if metadata.is_dir() {
            return Err(self.error("is a directory, not a PEM file"));
        }
        if !metadata.is_file() {
            return Err(self.error("is not a regular file"));
        }
        let mut bytes = Vec::new();
        let file = File::open(&self.path).map_err(unreadable)?;
        if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64
            > FILE_BYTES_MAX
        {
            return Err(self.error("is larger than 1 MiB"));
        }
        if bytes.starts_with(BYTE_ORDER_MARK) {
            bytes.drain(..BYTE_ORDER_MARK.len());
        }
        if bytes.trim_ascii().is_empty() {
            return Err(self.error("is empty"));
        }
        if bytes.first() == Some(&DER_SEQUENCE) && str::from_utf8(&bytes).is_err() {
            return Err(self.error(
                "is binary (DER or PKCS #12), not PEM: convert it with `openssl x509`, `openssl pkey` or `openssl pkcs12`",
            ));
        }
        Ok(bytes)
    }
}

impl Display for PemFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.setting, self.path.display())
    }
}

/// A certificate chain and its private key. Both may be in one file.
#[derive(Clone, Debug)]
pub struct KeyPairFiles {
    /// The own certificate first, then any intermediate certificates.
    pub certificate: PemFile,
    /// PKCS #8, PKCS #1 or SEC1, not encrypted.
    pub key: PemFile,
}

impl KeyPairFiles {
    /// Reads the chain and the key.
    ///
    /// # Errors
    /// A file is invalid, or the key does not belong to the first certificate.
    pub fn read(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let (chain, key) = self.parse()?;
        self.certify(chain.clone(), key.clone_key())?;
        Ok((chain, key))
    }

    pub(crate) fn load(&self) -> Result<CertifiedKey, TlsError> {
        let (chain, key) = self.parse()?;
        self.certify(chain, key)
    }

    fn parse(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let (chain, key) = (self.certificate.certificates()?, self.key.key()?);
        let loads = |key: &PrivateKeyDer<'_>| {
            provider().key_provider.load_private_key(key.clone_key()).is_ok()
        };
        let completed = chain.first().filter(|_| !loads(&key));
        match completed.and_then(|certificate| ec_key::with_public_key(&key, certificate)) {
            None => Ok((chain, key)),
            Some(completed) if loads(&completed) => Ok((chain, completed)),
            Some(_) => Err(self.key.error(format_args!(
                "does not match the first certificate in {}, or its curve is not P-256 or P-384",
                self.certificate
            ))),
        }
    }

    fn certify(
        &self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<CertifiedKey, TlsError> {
        let key = provider().key_provider.load_private_key(key).map_err(|_| {
            self.key.error(
                "contains an invalid or unsupported key: use RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519",
            )
        })?;
        let certified = CertifiedKey::new(chain, key);
        certified.keys_match().map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => self.key.error(format_args!(
                "does not match the first certificate in {}",
                self.certificate
            )),
            error => self.certificate.error(format_args!(
                "is not a usable X.509 v3 certificate (it needs a subjectAltName): {error}"
            )),
        })?;
        Ok(certified)
    }
}

#[allow(deprecated, reason = "the operator builds this crate with a later rustls")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn contains(text: &[u8], part: &str) -> bool {
    text.windows(part.len()).any(|window| window == part.as_bytes())
}
