//! Completes an elliptic-curve private key that lacks its public key.
//!
//! RFC 5915 makes that field optional, and Java's `keytool` leaves it out. ring requires it, and checks it against the private key.

use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::der_parser::asn1_rs::{Any, FromDer, Tag};

/// The key in SEC1 form with the public key of `certificate`, or `None` if it is no elliptic-curve key.
pub(crate) fn with_public_key(
    key: &PrivateKeyDer<'_>,
    certificate: &CertificateDer<'_>,
) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        PrivateKeyDer::Sec1(key) => key.secret_sec1_der(),
        PrivateKeyDer::Pkcs8(key) => octet_string(key.secret_pkcs8_der(), 2)?,
        _ => return None,
    };
    let private = octet_string(sec1, 1)?;
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let point = &certificate.public_key().subject_public_key.data;
    let public = element(0x03, &[&[0], &**point].concat())?;
    let fields = [element(0x02, &[1])?, element(0x04, private)?, element(0xa1, &public)?];
    Some(PrivateKeyDer::Sec1(element(0x30, &fields.concat())?.into()))
}

/// The content of the octet string at `position` in a DER sequence.
fn octet_string(sequence: &[u8], position: usize) -> Option<&[u8]> {
    let (_, sequence) = Any::from_der(sequence).ok().filter(|(_, it)| it.tag() == Tag::Sequence)?;
    let mut rest = sequence.data;
    for _ in 0..position {
        rest = Any::from_der(rest).ok()?.0;
    }
    let (_, field) = Any::from_der(rest).ok()?;
    (field.tag() == Tag::OctetString).then_some(field.data)
}

/// A DER element of at most 255 bytes, which is enough for P-384.
fn element(tag: u8, content: &[u8]) -> Option<Vec<u8>> {
    let len = u8::try_from(content.len()).ok()?;
    let head: &[u8] = if len < 0x80 { &[tag, len] } else { &[tag, 0x81, len] };
    Some([head, content].concat())
}
