//! What a node refuses under its default settings.

use std::io::Read;

use serde_json::json;

use crate::auth::token;
use crate::client::send_raw;
use crate::dirs;
use crate::program::Program;

const CLOSED: (&str, &str) = ("QUEEN_BIND_ADDR", "");
const SECRET: &str = "a secret that is long enough to sign";
const QUEUES: &str = "/api/v1/resources/queues";

/// The status of a GET with exactly these headers.
fn status(node: &Program, path: &str, headers: &str) -> u16 {
    response(node, path, headers)[9..12].parse().unwrap()
}

fn response(node: &Program, path: &str, headers: &str) -> String {
    let port = node.address().rsplit_once(':').unwrap().1;
    let request = format!("GET {path} HTTP/1.0\r\n{headers}\r\n");
    let mut text = String::new();
    send_raw(format!("127.0.0.1:{port}"), request.as_bytes()).read_to_string(&mut text).unwrap();
    text
}

#[test]
fn a_closed_node_serves_no_request_with_the_header_of_a_proxy() {
    let (closed, open) = (Program::fresh(&[CLOSED]), Program::fresh(&[]));
    assert_eq!(status(&closed, QUEUES, "Host: localhost\r\n"), 200);
    for header in ["X-Forwarded-For: 192.0.2.1", "Forwarded: for=192.0.2.1", "Via: 1.1 proxy"] {
        let headers = format!("Host: localhost\r\n{header}\r\n");
        assert_eq!(status(&closed, QUEUES, &headers), 403, "{header}");
        assert_eq!(status(&closed, "/health", &headers), 200);
        assert_eq!(status(&open, QUEUES, &headers), 200);
    }
}

#[test]
fn a_browser_must_ask_for_a_listed_host() {
    let browser = "User-Agent: Mozilla/5.0 AppleWebKit/537.36 Chrome/130.0\r\n";
    let ask = |node, host, agent| status(node, QUEUES, &format!("Host: {host}\r\n{agent}"));
    let node = Program::fresh(&[]);
    assert_eq!(ask(&node, "rebound.example:6632", browser), 421);
    assert_eq!(ask(&node, "rebound.example:6632", "User-Agent: curl/8\r\n"), 200);
    assert_eq!(ask(&node, "localhost:6632", browser), 200);
    assert_eq!(ask(&node, "192.0.2.1:6632", browser), 200);
    let listed = Program::fresh(&[("QUEEN_ALLOWED_HOSTS", "queen.example")]);
    assert_eq!(ask(&listed, "queen.example", browser), 200);
}

#[test]
fn a_program_with_the_headers_of_a_browser_is_told_the_setting() {
    let headers = "Host: queen.example\r\nAccept-Language: en-US,*\r\nConnection: close\r\n";
    let refusal = response(&Program::fresh(&[]), QUEUES, headers);
    assert!(
        refusal.contains(" 421 ") && refusal.contains("QUEEN_ALLOWED_HOSTS. A program"),
        "{refusal}"
    );
    assert_eq!(
        status(&Program::fresh(&[("QUEEN_ALLOWED_HOSTS", "queen.example")]), QUEUES, headers),
        200
    );
}

#[test]
fn the_metrics_of_tenants_need_a_token() {
    let settings = [("JWT_ENABLED", "true"), ("JWT_SECRET", SECRET), ("JWT_TENANT_CLAIM", "org")];
    let node = Program::fresh(&settings);
    let operator = token(SECRET, &json!({"role": "admin", "org": "*"}));
    for path in ["/metrics", "/metrics/prometheus"] {
        assert_eq!(node.call("GET", path, "").0, 401);
        assert_eq!(node.call_as(&format!("Authorization: {operator}\r\n"), "GET", path, "").0, 200);
    }
}

#[test]
fn a_tenant_behind_a_proxy_cannot_change_its_quota() {
    let node =
        Program::fresh(&[("QUEEN_TENANCY_HEADER", "true"), ("QUEEN_KV_TRUSTED_PROXY", "true")]);
    let tenant = "7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21";
    let (header, named) =
        (format!("X-Queen-Tenant: {tenant}\r\n"), format!("/api/v1/quota?tenant={tenant}"));
    node.ask("PUT", &named, r#"{"maxBytes":1000}"#);
    for path in ["/api/v1/quota", &named] {
        assert_eq!(node.call_as(&header, "DELETE", path, "").0, 403);
        assert_eq!(node.call_as(&header, "PUT", path, r#"{"maxBytes":9999}"#).0, 403);
    }
    assert!(node.call_as(&header, "GET", "/api/v1/quota", "").1.contains(r#""maxBytes":1000"#));
}

#[test]
fn a_copy_that_is_started_unmarked_issues_no_token_twice() {
    let acquire = |node: &Program| {
        let operation = json!([{"op": "acquire", "name": "job", "ttlSeconds": 600}]);
        node.post("/api/v1/locks", &operation)["results"][0]["token"].as_u64().unwrap()
    };
    let (node, copy) = (Program::fresh(&[]), tempfile::tempdir().unwrap());
    node.post("/api/v1/push", &json!({"items": [{"queue": "q", "payload": 1}]}));
    let node = node.restarted_after(&[], |dir| dirs::copy(dir, copy.path()));
    let issued = acquire(&node);
    node.stop();
    let restored = Program::start(copy.path(), &[]).unwrap();
    assert!(acquire(&restored) > issued);
    assert_eq!(restored.get("/api/v1/pop/queue/q")["messages"][0]["data"], 1);
}
