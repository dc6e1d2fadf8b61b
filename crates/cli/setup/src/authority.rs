//! Issues the certificates and tokens of an installation.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_auth::SigningAlgorithm;
use queen_tls::PemFile;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use serde_json::json;

use crate::directory::Directory;
use crate::edits::Edits;
use crate::name::HostName;
use crate::plan::Host;
use crate::secrets::Secrets;
use crate::token::{self, Claims};

pub(crate) const ALGORITHM: SigningAlgorithm = SigningAlgorithm::Hs256;
pub(crate) const DAY_S: u64 = 86_400;
pub(crate) const YEAR_S: u64 = 365 * DAY_S;
pub(crate) const CA_KEY: &str = "authority/ca.key";
pub(crate) const CA_CERTIFICATE: &str = "ca.crt";
const NODE_SUBJECT: &str = "Queen node";
/// Every node's certificate has these too: for an SSH tunnel, and for a proxy that expects one name
/// of all its upstream servers.
const COMMON_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "node.queen.internal"];

pub(crate) struct Authority {
    key: KeyPair,
    pub(crate) secrets: Secrets,
    pub(crate) now_s: u64,
    pub(crate) edits: Edits,
}

impl Authority {
    pub(crate) fn create(directory: &mut Directory, now_s: u64) -> Result<Self> {
        let authority = Self {
            key: KeyPair::generate()?,
            secrets: Secrets::new(),
            now_s,
            edits: Edits::none()?,
        };
        directory.put(CA_KEY, authority.key.serialize_pem());
        Ok(authority)
    }

    pub(crate) fn open(directory: &Directory, hosts: &[Host], now_s: u64) -> Result<Self> {
        let key = KeyPair::from_pem(&directory.read(CA_KEY)?)
            .with_context(|| format!("{CA_KEY} is not a private key"))?;
        // Certificates from another key would cut every node off from its peers.
        let public = key.public_key_raw();
        let trusted = PemFile::new("CA", directory.path(CA_CERTIFICATE)).certificates()?;
        ensure!(
            trusted.iter().any(|der| contains(der, public)),
            "{CA_KEY} is not the key of {CA_CERTIFICATE}"
        );
        Ok(Self { key, secrets: Secrets::read(directory, hosts)?, now_s, edits: Edits::none()? })
    }

    /// The CA's certificate. Its name and key never change, so a later one verifies the same nodes.
    pub(crate) fn certificate(&self, expires_s: u64) -> Result<String> {
        let mut params = self.valid_until(self.issuer(), expires_s)?;
        // By default, rcgen derives the serial number from the key.
        params.serial_number = Some(rand::random::<u64>().into());
        Ok(params.self_signed(&self.key)?.pem())
    }

    /// A node's certificate and new key. They share a file, so that one rename replaces both.
    pub(crate) fn node(
        &self,
        name: &HostName,
        others: &[HostName],
        expires_s: u64,
    ) -> Result<String> {
        let mut names = vec![name.to_string()];
        names.extend(others.iter().map(HostName::to_string));
        names.extend(COMMON_NAMES.map(str::to_owned));
        let mut params = self.valid_until(CertificateParams::new(names)?, expires_s)?;
        params.distinguished_name.push(DnType::CommonName, NODE_SUBJECT);
        params.is_ca = IsCa::ExplicitNoCa;
        // Python 3.13 rejects a certificate without it.
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &Issuer::new(self.issuer(), &self.key))?;
        Ok(certificate.pem() + &key.serialize_pem())
    }

    /// Signs the claims. The ID makes the token differ from every revoked one.
    pub(crate) fn token(&self, mut claims: Claims, expires_s: u64) -> Result<String> {
        self.edits.complete(&mut claims);
        let own = [
            ("jti", json!(format!("{:032x}", rand::random::<u128>()))),
            // A day early, for hosts whose clocks are behind.
            ("iat", json!(self.now_s.saturating_sub(DAY_S))),
            ("exp", json!(expires_s)),
        ];
        claims.extend(own.map(|(name, value)| (name.to_owned(), value)));
        Ok(queen_auth::sign(ALGORITHM, self.secrets.current.as_bytes(), None, &claims.into())?)
    }

    pub(crate) fn has_signed(&self, token: &str) -> bool {
        let Secrets { current, previous, .. } = &self.secrets;
        previous.iter().chain([current]).any(|secret| token::is_signed(token, secret))
    }

    /// Whether this is a [`Self::certificate`].
    pub(crate) fn is_own_certificate(&self, der: &[u8]) -> bool {
        contains(der, self.key.public_key_raw())
    }

    /// Whether this is from [`Self::node`].
    pub(crate) fn has_issued(&self, der: &[u8]) -> bool {
        contains(der, self.name().as_bytes()) && contains(der, NODE_SUBJECT.as_bytes())
    }

    /// The CAs of two installations need different names to share a trust store.
    fn name(&self) -> String {
        let id = self.key.public_key_raw().last_chunk().copied().map_or(0, u32::from_le_bytes);
        format!("Queen CA {id:08x}")
    }

    fn issuer(&self) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, self.name());
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params
    }

    /// The validity starts a day early, for hosts whose clocks are behind.
    fn valid_until(&self, mut params: CertificateParams, end_s: u64) -> Result<CertificateParams> {
        ensure!(end_s > self.now_s, "the certificates have expired: use --renew first");
        let at = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
        params.not_before = at(self.now_s.saturating_sub(DAY_S));
        params.not_after = at(end_s);
        Ok(params)
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// 256 bits from a cryptographically secure generator, in hexadecimal.
pub(crate) fn secret() -> String {
    format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
}
