//! A node that is given only an issuer finds its keys, through the proxy of its environment.

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey};
use queen_auth::{SigningAlgorithm, sign};
use queen_testkit::server::stub;
use serde_json::json;

use crate::program::Program;

const ISSUER: &str = "http://issuer.test";
const P256: &[u8] = include_bytes!("../../../api/auth/tests/keys/p256.pem");
const P384: &[u8] = include_bytes!("../../../api/auth/tests/keys/p384.pem");

/// The URL of a proxy that responds for the issuer.
fn proxy() -> String {
    let keys = [(P256, Algorithm::ES256), (P384, Algorithm::ES384)].map(|(pem, algorithm)| {
        Jwk::from_encoding_key(&EncodingKey::from_ec_pem(pem).unwrap(), algorithm).unwrap()
    });
    let url = stub(move |request| {
        let body = match request.path.strip_prefix(ISSUER) {
            Some("/.well-known/openid-configuration") => {
                json!({"issuer": ISSUER, "jwks_uri": format!("{ISSUER}/keys")})
            }
            Some("/keys") => json!({"keys": keys}),
            _ => json!({}),
        };
        format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}")
    });
    url.unwrap()
}

#[test]
fn the_issuer_is_enough_and_the_algorithm_narrows_it() {
    let proxy = proxy();
    for (algorithm, expected) in [("", [200, 200]), ("ES256", [200, 401])] {
        let dir = tempfile::tempdir().unwrap();
        let settings = [
            ("JWT_ENABLED", "true"),
            ("JWT_ISSUER", ISSUER),
            ("JWT_AUDIENCE", "*"),
            ("JWT_ALGORITHM", algorithm),
            ("HTTP_PROXY", &proxy),
        ];
        let node = Program::start(dir.path(), &settings).unwrap();
        let signers = [(SigningAlgorithm::Es256, P256), (SigningAlgorithm::Es384, P384)];
        let statuses = signers.map(|(algorithm, key)| {
            let token = sign(algorithm, key, None, &json!({"iss": ISSUER, "role": ["admin"]}));
            let header = format!("Authorization: Bearer {}\r\n", token.unwrap());
            node.call_as(&header, "GET", "/api/v1/resources/queues", "").0
        });
        assert_eq!(statuses, expected, "{algorithm}");
    }
}

#[test]
fn an_algorithm_without_a_matching_key_is_refused() {
    let rsa = include_str!("../../../api/auth/tests/keys/rsa-a.pub.pem");
    for (key, error) in [
        (("JWT_SECRET", "s3cr3t"), "JWT_ALGORITHM=ES256 has no key: set JWT_PUBLIC_KEY"),
        (("JWT_PUBLIC_KEY", rsa), "JWT_PUBLIC_KEY does not match JWT_ALGORITHM=ES256"),
    ] {
        let output = crate::queen(&[], &[("JWT_ENABLED", "true"), ("JWT_ALGORITHM", "es256"), key]);
        let log = crate::text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{log}");
        assert!(log.contains(error), "{log}");
    }
}
