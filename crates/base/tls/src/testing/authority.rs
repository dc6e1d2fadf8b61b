//! Generates certificates for tests and benchmarks.

use std::io;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};

/// The names of this machine.
pub const LOOPBACK: &[&str] = &["localhost", "127.0.0.1", "::1"];

/// A certificate authority with a new key.
#[derive(Debug)]
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    /// A self-signed CA with this common name.
    ///
    /// # Errors
    /// No key can be generated.
    pub fn new(name: &str) -> io::Result<Self> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().map_err(io::Error::other)?;
        CertifiedIssuer::self_signed(params, key).map(Self).map_err(io::Error::other)
    }

    /// The CA's certificate.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a server and client certificate for these DNS names and IP addresses.
    ///
    /// # Errors
    /// A name is invalid.
    pub fn issue(&self, names: &[&str]) -> io::Result<Issued> {
        self.issue_with(names, |_| {})
    }

    /// As [`Authority::issue`], after `change` has edited the parameters.
    ///
    /// # Errors
    /// The parameters are invalid.
    pub fn issue_with(
        &self,
        names: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> io::Result<Issued> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).map_err(io::Error::other)?;
        params.distinguished_name.push(DnType::CommonName, "queen");
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        change(&mut params);
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let certificate = params.signed_by(&key, &self.0).map_err(io::Error::other)?;
        Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem(), ca: self.pem() })
    }
}

/// A certificate, its key and its CA, as PEM.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// Its private key.
    pub key: String,
    /// The CA's certificate; append another to trust both.
    pub ca: String,
}

impl Issued {
    /// Writes `NAME.crt`, `NAME.key` and `NAME-ca.crt` in `dir`. Each file is replaced atomically.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, dir: &Path, name: &str) -> io::Result<Paths> {
        let write = |ending: &str, text: &str| {
            let (path, new) =
                (dir.join(format!("{name}{ending}")), dir.join(format!("{name}.new")));
            std::fs::write(&new, text)?;
            std::fs::rename(new, &path).map(|()| path)
        };
        Ok(Paths {
            ca: write("-ca.crt", &self.ca)?,
            certificate: write(".crt", &self.certificate)?,
            key: write(".key", &self.key)?,
        })
    }
}

/// The files of an [`Issued`] certificate.
#[derive(Clone, Debug)]
pub struct Paths {
    /// The certificate.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA's certificate.
    pub ca: PathBuf,
}
