//! A node that is given only an issuer finds its keys, through the proxy of its environment.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey};
use queen_auth::{SigningAlgorithm, sign};
use serde_json::json;

use crate::program::Program;

const ISSUER: &str = "http://issuer.test";
const P256: &[u8] = include_bytes!("../../../auth/tests/keys/p256.pem");
const P384: &[u8] = include_bytes!("../../../auth/tests/keys/p384.pem");

/// The URL of a proxy that responds for the issuer.
fn proxy() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let keys = [(P256, Algorithm::ES256), (P384, Algorithm::ES384)].map(|(pem, algorithm)| {
        Jwk::from_encoding_key(&EncodingKey::from_ec_pem(pem).unwrap(), algorithm).unwrap()
    });
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let body = match head[0].split(' ').nth(1).unwrap().strip_prefix(ISSUER) {
                Some("/.well-known/openid-configuration") => {
                    json!({"issuer": ISSUER, "jwks_uri": format!("{ISSUER}/keys")})
                }
                Some("/keys") => json!({"keys": keys}),
                _ => json!({}),
            };
            // One write: a second one would fail if the node has stopped meanwhile.
            let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).unwrap();
        }
    });
    url
}

#[test]
fn the_issuer_is_enough_and_the_algorithm_narrows_it() {
    let proxy = proxy();
    for (algorithm, expected) in [("", [200, 200]), ("ES256", [200, 401])] {
        let dir = tempfile::tempdir().unwrap();
        let settings = [
            ("JWT_ENABLED", "true"),
            ("JWT_ISSUER", ISSUER),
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
        assert!(node.kill().contains("JWT_AUDIENCE is not set"));
    }
}

#[test]
fn an_algorithm_without_a_matching_key_is_refused() {
    let rsa = include_str!("../../../auth/tests/keys/rsa-a.pub.pem");
    for key in [("JWT_SECRET", "s3cr3t"), ("JWT_PUBLIC_KEY", rsa)] {
        let output = crate::queen(&[], &[("JWT_ENABLED", "true"), ("JWT_ALGORITHM", "es256"), key]);
        let log = crate::text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{log}");
        assert!(log.contains("JWT_ALGORITHM=ES256 has no matching key"), "{log}");
    }
}
