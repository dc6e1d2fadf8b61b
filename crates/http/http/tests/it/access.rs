//! Who is let through to which route: every route of the table, every role.

use std::net::SocketAddr;
use std::sync::Arc;

use queen_auth::{AuthOptions, Authenticator, Level, Role};
use queen_http::{AppOptions, Gate, ServeOptions};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::auth::{auth_options, signed};
use crate::node::{Reply, app_options, listen, send};

type Server = (SocketAddr, oneshot::Sender<()>);

fn options() -> AuthOptions {
    AuthOptions { skip_paths: Vec::new(), ..auth_options() }
}

/// The method and an example path of every route.
fn routes() -> Vec<(String, String)> {
    let document: Value = serde_json::from_str(&queen_http::api_document()).unwrap();
    let mut routes = Vec::new();
    for (path, methods) in document.get("paths").unwrap().as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            routes.push((method.to_uppercase(), path.replace(['{', '}'], "")));
        }
    }
    assert!(routes.len() > 100);
    routes
}

/// Nothing is behind these routes: whoever is let through is answered something else than 401 and 403.
async fn app(auth: Option<AuthOptions>) -> Server {
    let auth = auth.map(|options| Arc::new(Authenticator::new(options).unwrap().0));
    let options = AppOptions { auth, ..app_options() };
    let (address, stop, _) = listen(Arc::new(Gate::new()), options, ServeOptions::default()).await;
    (address, stop)
}

fn token(role: Option<&str>) -> String {
    signed(&json!({"sub": "s", "role": role, "exp": 4_000_000_000_u64}))
}

async fn call(app: &Server, method: &str, path: &str, token: Option<&str>) -> Reply {
    let header = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
    send(app.0, method, path, &header.unwrap_or_default(), "").await
}

async fn status(app: &Server, method: &str, path: &str, token: Option<&str>) -> u16 {
    call(app, method, path, token).await.status
}

/// The level of a route as the documentation has it, by rules and not row by row.
fn documented(method: &str, path: &str) -> Level {
    let below = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
    let is = |paths: &[&str]| paths.contains(&path);
    let is_public = is(&["/", "/health", "/api/v1/openapi.json"])
        || is(&["/auth/me", "/auth/login", "/auth/logout"])
        || below(&["/assets/", "/favicon"]);
    let is_deleted = below(&["/api/v1/resources/queues/", "/api/v1/consumer-groups/"]);
    let is_read = is(&["/status", "/streams/v1/queries", "/metrics", "/metrics/prometheus"])
        || below(&["/api/v1/status", "/api/v1/analytics", "/api/v1/resources/"])
        || below(&["/api/v1/messages", "/api/v1/consumer-groups", "/api/v1/dlq"])
        || below(&["/api/v1/raft/", "/api/v1/limits", "/api/v1/jobs"])
        || below(&["/api/v1/traces", "/api/v1/kv", "/api/v1/timers", "/api/v1/ephemeral/queues"]);
    let is_read_by_post = is(&["/api/v1/fetch", "/api/v1/fetch/offsets", "/api/v1/outcomes"])
        || is(&[
            "/api/v1/partitions/changed",
            "/streams/v1/state/get",
            "/streams/v1/state/partitions",
        ])
        || is(&["/api/v1/consumer-groups/positions", "/api/v1/resources/kv/list"]);
    match method {
        _ if is_public => Level::Public,
        _ if below(&["/api/v1/system/", "/internal/"]) => Level::Admin,
        "DELETE" if is_deleted => Level::Admin,
        "POST"
            if is(&[
                "/api/v1/stats/refresh",
                "/api/v1/backup",
                "/api/v1/backup/history",
                "/api/v1/backup/verified",
                "/api/v1/expiry/resume",
            ]) =>
        {
            Level::Admin
        }
        "POST" if below(&["/api/v1/purge", "/api/v1/erasures", "/api/v1/imports"]) => Level::Admin,
        "PUT" | "DELETE" if is(&["/api/v1/quota"]) => Level::Admin,
        "GET" | "POST" if below(&["/api/v1/quota", "/api/v1/erasures/", "/api/v1/export"]) => {
            Level::ReadOnly
        }
        "GET" if is_read || is(&["/api/v1/absent-queues"]) => Level::ReadOnly,
        "POST" if is_read_by_post || is(&["/api/v1/jobs/running", "/api/v1/jobs/read"]) => {
            Level::ReadOnly
        }
        "POST" if is(&["/api/v1/jobs/enqueue", "/api/v1/jobs/prepare", "/api/v1/jobs/cancel"]) => {
            Level::WriteOnly
        }
        "POST" if is(&["/api/v1/jobs/batch/read"]) => Level::ReadOnly,
        "POST" if is(&["/api/v1/jobs/batch", "/api/v1/jobs/batch/cancel"]) => Level::WriteOnly,
        "POST" if is(&["/api/v1/push", "/api/v1/timers", "/api/v1/ephemeral/push"]) => {
            Level::WriteOnly
        }
        _ => Level::ReadWrite,
    }
}

/// The roles that reach a level, as the documentation has them.
fn reaches(role: Option<Role>, level: Level) -> bool {
    match role {
        _ if level == Level::Public => true,
        None => false,
        Some(Role::Admin) => true,
        Some(Role::ReadWrite) => level != Level::Admin,
        Some(Role::ReadOnly) => level == Level::ReadOnly,
        Some(Role::WriteOnly) => level == Level::WriteOnly,
    }
}

const ROLES: [(Option<Role>, Option<&str>); 6] = [
    (None, None),
    (None, Some("nobody")),
    (Some(Role::ReadOnly), Some("read-only")),
    (Some(Role::WriteOnly), Some("write-only")),
    (Some(Role::ReadWrite), Some("read-write")),
    (Some(Role::Admin), Some("admin")),
];

#[tokio::test]
async fn every_route_for_every_role() {
    let app = app(Some(options())).await;
    for (method, path) in routes() {
        let method = method.as_str();
        let level = documented(method, &path);
        let without = status(&app, method, &path, None).await;
        assert_eq!(without == 401, level != Level::Public, "{method} {path}: {without}");
        for (role, name) in ROLES {
            let found = status(&app, method, &path, Some(&token(name))).await;
            assert_ne!(found, 401, "{method} {path} {name:?}");
            assert_eq!(found != 403, reaches(role, level), "{method} {path} {name:?}: {found}");
            let bad = status(&app, method, &path, Some("a.b.c")).await;
            assert_eq!(bad == 401, level != Level::Public, "{method} {path}: {bad}");
        }
    }
}

#[tokio::test]
async fn what_is_no_route_is_not_public() {
    let app = app(Some(options())).await;
    for (method, path, missing) in [
        ("GET", "/api/v1/nothing", 404),
        ("POST", "/api/v1/push/", 404),
        ("POST", "//health", 404),
        ("GET", "/api/v1/resources/queues/%FF", 400),
        ("PUT", "/api/v1/push", 405),
        ("POST", "/health", 405),
        ("HEAD", "/api/v1/pop/queue/q", 405),
    ] {
        assert_eq!(status(&app, method, path, None).await, 401, "{method} {path}");
        for (role, name) in ROLES {
            let found = status(&app, method, path, Some(&token(name))).await;
            let expected = if reaches(role, Level::ReadWrite) { missing } else { 403 };
            assert_eq!(found, expected, "{method} {path} {name:?}");
        }
    }
}

#[tokio::test]
async fn head_asks_for_as_much_as_get() {
    let app = app(Some(options())).await;
    let path = "/api/v1/resources/queues";
    assert_eq!(status(&app, "HEAD", path, None).await, 401);
    assert_eq!(status(&app, "HEAD", path, Some(&token(Some("write-only")))).await, 403);
    assert_eq!(status(&app, "HEAD", path, Some(&token(Some("read-only")))).await, 503);
    assert_eq!(status(&app, "HEAD", "/health", None).await, 503);
}

#[tokio::test]
async fn without_authentication_everything_is_open() {
    let app = app(None).await;
    for (method, path) in routes() {
        let method = method.as_str();
        for token in [None, Some("nonsense")] {
            let found = status(&app, method, &path, token).await;
            assert!(found != 401 && found != 403, "{method} {path}: {found}");
        }
    }
    assert_eq!(status(&app, "GET", "/api/v1/nothing", None).await, 404);
}

#[tokio::test]
async fn the_metrics_are_public_only_while_they_are_skipped() {
    let skip_paths = AuthOptions::default().skip_paths;
    let (open, closed) = (app(Some(AuthOptions { skip_paths, ..options() })), app(Some(options())));
    let (open, closed) = (open.await, closed.await);
    for path in ["/metrics", "/metrics/prometheus"] {
        assert_eq!(status(&open, "GET", path, None).await, 200);
        assert_eq!(status(&closed, "GET", path, None).await, 401);
        assert_eq!(status(&closed, "GET", path, Some(&token(Some("read-only")))).await, 200);
    }
}

#[tokio::test]
async fn paths_that_are_left_open() {
    let skip_paths = ["/status", "/api/v1/pop/"].map(str::to_owned).to_vec();
    let app = app(Some(AuthOptions { skip_paths, ..options() })).await;
    for (path, expected) in [
        ("/status", 200),
        ("/api/v1/pop/queue/q?wait=false", 503),
        ("/api/v1/pop", 401),
        ("/api/v1/dlq", 401),
        ("/api/v1/dlq?x=/status", 401),
    ] {
        assert_eq!(status(&app, "GET", path, None).await, expected, "{path}");
    }
}

#[tokio::test]
async fn the_shape_of_a_refusal() {
    let app = app(Some(options())).await;
    for (token, status, text) in [
        (None, 401, "Authentication required"),
        (Some("a.b".to_owned()), 401, "Bad token header"),
        (Some(token(None)), 403, "Insufficient permissions"),
    ] {
        let answer = call(&app, "POST", "/api/v1/push", token.as_deref()).await;
        assert_eq!(answer.status, status);
        assert_eq!(answer.has_header("www-authenticate: bearer"), status == 401);
        assert_eq!(answer.body, format!(r#"{{"error":"{text}"}}"#));
    }
}
