//! Bytes as an `Authorization` header, and as header and claims of a token that is signed: accepted only if `ring`
//! verifies the signature. The broker verifies with jsonwebtoken and RustCrypto, which share no code with it.
#![no_main]

use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64};
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderValue};
use libfuzzer_sys::fuzz_target;
use queen_auth::{Accepted, AuthOptions, Authenticator};
use ring::{hmac, signature};

const SECRET: &str = "a secret that only this target has";
const RSA_PUBLIC: &str = include_str!("../../crates/api/auth/tests/keys/rsa-a.pub.pem");

/// The same key as PKCS #1 DER, the form that `ring` takes.
static RSA_DER: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let pem = include_str!("../../crates/api/auth/tests/keys/rsa-a.pkcs1.pub.pem");
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    STANDARD.decode(body).expect("it is PEM")
});

static AUTHENTICATOR: LazyLock<Authenticator> = LazyLock::new(|| {
    let options = AuthOptions {
        algorithm: Accepted::Auto,
        secret: Some(SECRET.to_owned()),
        public_key: Some(RSA_PUBLIC.to_owned()),
        ..AuthOptions::default()
    };
    Authenticator::new(options).expect("both keys are good").0
});

fuzz_target!(|bytes: &[u8]| {
    judge(bytes);
    let Some((header, claims)) = bytes.iter().position(|byte| *byte == b'\n').map(|at| {
        let (header, claims) = bytes.split_at(at);
        (BASE64.encode(header), BASE64.encode(&claims[1..]))
    }) else {
        return;
    };
    let signed = format!("{header}.{claims}");
    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes());
    let signature = BASE64.encode(hmac::sign(&key, signed.as_bytes()));
    judge(format!("Bearer {signed}.{signature}").as_bytes());
});

fn judge(value: &[u8]) {
    let Ok(value) = HeaderValue::from_bytes(value) else { return };
    let mut headers = HeaderMap::new();
    headers.insert(AUTHORIZATION, value.clone());
    let verdict = pin!(AUTHENTICATOR.authenticate(&headers, SystemTime::now()));
    // Nothing is published, so nothing is waited for.
    let Poll::Ready(verdict) = verdict.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("it waits");
    };
    if verdict.is_ok() {
        let token = value.to_str().expect("accepted").split_whitespace().last().expect("accepted");
        let (signed, signature) = token.rsplit_once('.').expect("accepted");
        let signature = BASE64.decode(signature).expect("accepted");
        assert!(is_valid(signed.as_bytes(), &signature));
    }
}

/// Whether one of the two keys signed the message, with any algorithm for that key.
fn is_valid(message: &[u8], tag: &[u8]) -> bool {
    let by_secret = [hmac::HMAC_SHA256, hmac::HMAC_SHA384, hmac::HMAC_SHA512]
        .into_iter()
        .any(|hash| hmac::verify(&hmac::Key::new(hash, SECRET.as_bytes()), message, tag).is_ok());
    let rsa = [
        &signature::RSA_PKCS1_2048_8192_SHA256,
        &signature::RSA_PKCS1_2048_8192_SHA384,
        &signature::RSA_PKCS1_2048_8192_SHA512,
        &signature::RSA_PSS_2048_8192_SHA256,
        &signature::RSA_PSS_2048_8192_SHA384,
        &signature::RSA_PSS_2048_8192_SHA512,
    ];
    by_secret
        || rsa.into_iter().any(|scheme| {
            signature::UnparsedPublicKey::new(scheme, &*RSA_DER).verify(message, tag).is_ok()
        })
}
