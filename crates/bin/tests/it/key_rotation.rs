//! An identity provider that changes its keys, or is down.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey};
use queen_auth::{SigningAlgorithm, sign};
use queen_testkit::server::stub;
use serde_json::{Value, json};

use crate::program::Program;

const OLD: &[u8] = include_bytes!("../../../api/auth/tests/keys/rsa-a.pem");
const NEW: &[u8] = include_bytes!("../../../api/auth/tests/keys/rsa-b.pem");

struct Provider {
    /// `None` while it is down.
    key: Option<Jwk>,
    requests: u64,
}

fn published(pem: &[u8]) -> Jwk {
    let key = EncodingKey::from_rsa_pem(pem).unwrap();
    let mut key = Jwk::from_encoding_key(&key, Algorithm::RS256).unwrap();
    key.common.key_id = Some("k".to_owned());
    key
}

/// A node that has loaded the old key, under the ID `k`.
fn start() -> (Program, Arc<Mutex<Provider>>) {
    let provider = Arc::new(Mutex::new(Provider { key: Some(published(OLD)), requests: 0 }));
    let served = provider.clone();
    let url = stub(move |_| {
        let mut served = served.lock().unwrap();
        served.requests += 1;
        let (status, body) =
            (if served.key.is_some() { 200 } else { 502 }, json!({"keys": [served.key]}));
        format!("HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{body}")
    });
    let mut node = Program::fresh(&[
        ("JWT_ENABLED", "true"),
        ("JWT_ALGORITHM", "RS256"),
        ("JWT_AUDIENCE", "*"),
        ("JWT_JWKS_URL", &format!("{}/keys", url.unwrap())),
    ]);
    node.wait_for_line("the JWKS keys changed");
    assert_eq!(call(&node, &token(OLD, "k", &Value::Null)).0, 200);
    (node, provider)
}

fn token(key: &[u8], id: &str, issued_at: &Value) -> String {
    let mut claims = json!({"role": "admin"});
    if !issued_at.is_null() {
        claims["iat"] = issued_at.clone();
    }
    sign(SigningAlgorithm::Rs256, key, Some(id), &claims).unwrap()
}

fn call(node: &Program, token: &str) -> (u16, String) {
    node.call_as(
        &format!("Authorization: Bearer {token}\r\n"),
        "GET",
        "/api/v1/resources/queues",
        "",
    )
}

#[test]
fn a_new_key_gets_503_while_the_provider_is_down() {
    let (node, provider) = start();
    provider.lock().unwrap().key = None;
    for id in ["new", "k", "new"] {
        let (status, body) = call(&node, &token(NEW, id, &Value::Null));
        assert!(status == 503 && body.contains("auth_unavailable"), "{id}: {status} {body}");
    }
    assert_eq!(call(&node, &token(OLD, "k", &json!(1))).0, 200);
    provider.lock().unwrap().key = Some(published(NEW));
    let new = token(NEW, "k", &Value::Null);
    crate::cluster::trio::eventually(|| {
        let status = call(&node, &new).0;
        assert_ne!(status, 401);
        status == 200
    });
}

#[test]
fn a_new_key_gets_no_401_after_another_unknown_key_caused_a_fetch() {
    let (node, provider) = start();
    let retired = token(NEW, "retired", &json!(1));
    assert_eq!(call(&node, &retired).0, 401);
    let mut key = published(NEW);
    key.common.key_id = Some("new".to_owned());
    provider.lock().unwrap().key = Some(key);
    let new = token(NEW, "new", &Value::Null);
    assert_eq!(call(&node, &retired).0, 401);
    crate::cluster::trio::eventually(|| {
        let status = call(&node, &new).0;
        assert!(status == 200 || status == 503, "{status}");
        status == 200
    });
}

#[test]
fn a_key_that_is_replaced_under_its_id_is_fetched_at_a_limited_rate() {
    let ((node, provider), began) = (start(), Instant::now());
    provider.lock().unwrap().key = Some(published(NEW));
    assert_eq!(call(&node, &token(NEW, "k", &Value::Null)).0, 200);
    let old = token(OLD, "k", &json!(1));
    for _ in 0..30 {
        assert_eq!(call(&node, &old).0, 401);
    }
    assert!(provider.lock().unwrap().requests <= 2 + began.elapsed().as_secs() / 5);

    // Only a fetch after a token was issued proves it invalid.
    let later = token(OLD, "k", &json!(4_000_000_000_u32));
    crate::cluster::trio::eventually(|| call(&node, &later).0 == 503);
}
