//! The token shapes of common identity providers, with keys that are discovered from a local server.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use hyper::header::HeaderMap;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use queen_auth::{
    Accepted, AuthOptions, Authenticator, Denied, Principal, Rejected, Role, RoleNames,
    discovery_url,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::bearer;
use super::jwks::keys_at;

/// Serves a discovery document and a JWKS.
struct Issuer {
    url: String,
    documents: Arc<Mutex<BTreeMap<String, Value>>>,
}

fn key(algorithm: Algorithm) -> EncodingKey {
    match algorithm {
        Algorithm::ES256 => EncodingKey::from_ec_pem(include_bytes!("../../tests/keys/p256.pem")),
        Algorithm::ES384 => EncodingKey::from_ec_pem(include_bytes!("../../tests/keys/p384.pem")),
        _ => EncodingKey::from_rsa_pem(include_bytes!("../../tests/keys/rsa-a.pem")),
    }
    .unwrap()
}

impl Issuer {
    /// `path` ends the issuer's URL.
    async fn start(path: &str, algorithms: &[Algorithm]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let origin = format!("http://{}", listener.local_addr().unwrap());
        let url = format!("{origin}{path}");
        let public = |algorithm: &Algorithm| {
            let mut jwk = json!(Jwk::from_encoding_key(&key(*algorithm), *algorithm).unwrap());
            jwk["kid"] = json!(algorithm);
            jwk["x5c"] = json!(["MIIC"]);
            jwk
        };
        // Keycloak also publishes its encryption key.
        let encryption = json!({"kty": "RSA", "use": "enc", "alg": "RSA-OAEP", "kid": "RS256"});
        let keys: Vec<_> = algorithms.iter().map(public).chain([encryption]).collect();
        let documents = Arc::new(Mutex::new(BTreeMap::from([
            (
                format!("{}/.well-known/openid-configuration", path.trim_end_matches('/')),
                json!({"issuer": url, "jwks_uri": format!("{origin}/keys")}),
            ),
            ("/keys".to_owned(), json!({"keys": keys})),
        ])));
        let served = Arc::clone(&documents);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut lines = BufReader::new(&mut stream).lines();
                let first = lines.next_line().await.unwrap().unwrap();
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                let found = served.lock().unwrap().get(first.split(' ').nth(1).unwrap()).cloned();
                let (status, body) =
                    found.map_or((404, String::new()), |body| (200, body.to_string()));
                let head = format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n", body.len());
                stream.write_all((head + &body).as_bytes()).await.unwrap();
            }
        });
        Self { url, documents }
    }

    fn authenticator(&self, audience: &str, claim: &str, role_names: RoleNames) -> Authenticator {
        let options = AuthOptions {
            algorithm: Accepted::Auto,
            jwks: Some(keys_at(discovery_url(&self.url).unwrap())),
            issuer: Some(self.url.clone()),
            audience: Some(audience.to_owned()),
            roles_claim: claim.to_owned(),
            role_names,
            ..AuthOptions::default()
        };
        let (authenticator, keeper) = Authenticator::new(options).unwrap();
        tokio::spawn(keeper.unwrap().run());
        authenticator
    }

    async fn authenticate(
        &self,
        authenticator: &Authenticator,
        algorithm: Algorithm,
        mut claims: Value,
    ) -> Result<Arc<Principal>, Rejected> {
        claims["iss"] = json!(self.url);
        claims["exp"] = json!(4_000_000_000_u64);
        let header = Header {
            kid: Some(format!("{algorithm:?}")),
            x5t: Some("thumbprint".to_owned()),
            x5c: Some(vec!["MIIC".to_owned()]),
            ..Header::new(algorithm)
        };
        let headers = bearer(&encode(&header, &claims, &key(algorithm)).unwrap());
        authenticator.authenticate(&headers, SystemTime::now()).await
    }
}

/// Checks that `role` in `claim` gives the read-write role and no other, and only for this audience.
async fn check(path: &str, (audience, claim, role): (&str, &str, &str), claims: Value) {
    let issuer = Issuer::start(path, &[Algorithm::RS256]).await;
    let names = RoleNames { read_write: role.to_owned(), ..RoleNames::default() };
    let own = issuer.authenticator(audience, claim, names.clone());
    let principal = issuer.authenticate(&own, Algorithm::RS256, claims.clone()).await.unwrap();
    assert_eq!(principal.roles.iter().collect::<Vec<_>>(), [Role::ReadWrite], "{claim}");
    assert_eq!(principal.sub.as_deref(), claims["sub"].as_str());
    let other = issuer.authenticator("another", claim, names);
    let refused = issuer.authenticate(&other, Algorithm::RS256, claims).await;
    assert_eq!(refused, Err(Denied::Audience.into()));
}

#[tokio::test]
async fn keycloak() {
    let claims = json!({
        "sub": "f3a1", "aud": ["queen", "account"], "azp": "worker", "scope": "profile email",
        "realm_access": {"roles": ["offline_access", "read-write"]},
        "resource_access": {"queen.prod": {"roles": ["worker"]}, "account": {"roles": ["admin"]}},
    });
    check("/realms/a", ("queen", "realm_access.roles", "read-write"), claims.clone()).await;
    check("/realms/a", ("queen", "resource_access.queen.prod.roles", "worker"), claims).await;
}

#[tokio::test]
async fn auth0() {
    let claims = json!({
        "sub": "x9@clients", "aud": "https://queen.example", "scope": "openid queen:write",
        "permissions": ["queen:write"], "https://example.com/roles": ["read-write"],
    });
    let audience = "https://queen.example";
    check("/", (audience, "https://example.com/roles", "read-write"), claims.clone()).await;
    check("/", (audience, "permissions", "queen:write"), claims.clone()).await;
    check("/", (audience, "scope", "queen:write"), claims).await;
}

#[tokio::test]
async fn cognito() {
    let claims = json!({
        "sub": "7c1d", "client_id": "4app", "token_use": "access",
        "scope": "queen/write openid", "cognito:groups": ["read-write"],
    });
    check("/eu-west-1_a", ("4app", "cognito:groups", "read-write"), claims.clone()).await;
    check("/eu-west-1_a", ("4app", "scope", "queen/write"), claims).await;
}

#[tokio::test]
async fn entra_id() {
    let application = json!({"sub": "a1", "aud": "6e74", "tid": "t", "roles": ["read-write"]});
    check("/t/v2.0", ("6e74", "role", "read-write"), application).await;
    let user = json!({"sub": "u1", "aud": "6e74", "ver": "2.0", "scp": "User.Read Queen.Write"});
    check("/t/v2.0", ("6e74", "scp", "Queen.Write"), user).await;
}

#[tokio::test]
async fn okta() {
    let claims = json!({
        "sub": "ann@example.com", "aud": "api://default", "cid": "0oa1", "ver": 1,
        "scp": ["openid", "queen.write"], "groups": ["Everyone", "Queen Users"],
    });
    check("/oauth2/default", ("api://default", "scp", "queen.write"), claims.clone()).await;
    check("/oauth2/default", ("api://default", "groups", "Queen Users"), claims).await;
}

#[tokio::test]
async fn google() {
    let account = "worker@project.example";
    let audience = "https://queen.example";
    let claims = json!({"sub": "1043", "aud": audience, "email": account, "email_verified": true});
    check("", (audience, "sub", "1043"), claims).await;
}

#[tokio::test]
async fn ecdsa_and_pss_keys_in_a_jwks() {
    use Algorithm::{ES256, ES384, PS256, PS384, PS512};
    let all = [ES256, ES384, PS256, PS384, PS512];
    let issuer = Issuer::start("", &all).await;
    let authenticator = issuer.authenticator("queen", "role", RoleNames::default());
    for algorithm in all {
        let found = issuer.authenticate(&authenticator, algorithm, json!({"aud": "queen"})).await;
        assert!(found.is_ok(), "{algorithm:?} {found:?}");
    }
    let unknown = issuer.authenticate(&authenticator, Algorithm::RS256, json!({})).await;
    assert_eq!(unknown, Err(Denied::KeyId.into()));
}

#[tokio::test]
async fn without_keys_the_cause_is_reported_until_they_load() {
    const DISCOVERY: &str = "/.well-known/openid-configuration";
    let issuer = Issuer::start("", &[Algorithm::ES256]).await;
    let good = issuer.documents.lock().unwrap().clone();
    let foreign = json!({"issuer": "http://other.test", "jwks_uri": good[DISCOVERY]["jwks_uri"]});
    issuer.documents.lock().unwrap().clear();
    let authenticator = issuer.authenticator("queen", "role", RoleNames::default());
    let authenticate =
        || issuer.authenticate(&authenticator, Algorithm::ES256, json!({"aud": "queen"}));
    for (path, document, cause) in [
        ("/unrelated", json!({}), "discovery document failed: returned 404"),
        (DISCOVERY, foreign, "differs from JWT_ISSUER"),
        (DISCOVERY, good[DISCOVERY].clone(), "JWKS request failed: returned 404"),
        ("/keys", json!({"keys": []}), "no usable key"),
    ] {
        issuer.documents.lock().unwrap().insert(path.to_owned(), document);
        let found = authenticate().await;
        assert!(
            matches!(&found, Err(Rejected::KeysUnavailable(text)) if text.contains(cause)),
            "{cause}: {found:?}"
        );
    }
    let anonymous = authenticator.authenticate(&HeaderMap::new(), SystemTime::now()).await;
    assert_eq!(anonymous, Err(Denied::NoToken.into()));
    *issuer.documents.lock().unwrap() = good;
    assert!(authenticate().await.is_ok());
}
