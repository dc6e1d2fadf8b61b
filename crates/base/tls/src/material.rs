//! The parsed files of one endpoint, and their validity periods.

use std::sync::Arc;

use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

/// A key pair and the CAs that verify the other side.
#[derive(Clone, Debug)]
pub(crate) struct Material {
    pub(crate) pair: Arc<CertifiedKey>,
    /// Empty if the other side is not verified.
    pub(crate) authorities: Vec<CertificateDer<'static>>,
}

impl Material {
    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.pair)))
    }

    /// Keys need no comparison, because each matches its certificate.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.pair.cert == other.pair.cert && self.authorities == other.authorities
    }

    /// The validity of the own certificate, without the rest of its chain.
    pub(crate) fn own_validity(&self) -> Validity {
        Validity::of(self.pair.cert.iter().take(1))
    }
}

/// The period in which all of some certificates are valid, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    pub(crate) from_s: u64,
    pub(crate) until_s: u64,
}

impl Validity {
    /// The certificates were parsed successfully when their file was read.
    pub(crate) fn of<'a>(
        certificates: impl IntoIterator<Item = &'a CertificateDer<'static>>,
    ) -> Self {
        let mut all = Self { from_s: 0, until_s: u64::MAX };
        let parsed = certificates.into_iter().map(|der| x509_parser::parse_x509_certificate(der));
        for (_, certificate) in parsed.flatten() {
            let period = certificate.validity();
            let [from_s, until_s] = [period.not_before, period.not_after]
                .map(|time| u64::try_from(time.timestamp()).unwrap_or(0));
            all = Self { from_s: all.from_s.max(from_s), until_s: all.until_s.min(until_s) };
        }
        all
    }

    /// Why the present is outside this period.
    pub(crate) fn problem(self) -> Option<&'static str> {
        let now_s = UnixTime::now().as_secs();
        if now_s > self.until_s {
            Some("contains an expired certificate")
        } else if now_s < self.from_s {
            Some("contains a certificate that is not valid yet")
        } else {
            None
        }
    }
}
