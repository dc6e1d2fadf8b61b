//! The HTTP port of one node.

use std::io::{Read, Write};

use queen_tls::testing::rcgen::date_time_ymd;
use queen_tls::testing::{Authority, LOOPBACK};

use super::{Secured, connect, name, request, tcp, until_closed};
use crate::cluster::trio::{eventually, wait};
use crate::logs::assert_logged;
use crate::program::Program;

/// The header of a handshake record of 512 bytes.
const RECORD: &[u8] = b"\x16\x03\x01\x02\x00";
const HEALTH: &[u8] = b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n";
/// Longer than any wait of a test.
const NEVER_MS: &str = "600000";
const CONNECTIONS: &str = r#"queen_http_connections{kind="open"}"#;
const FAILURES: &str = "queen_tls_handshake_failures_total";

#[test]
fn both_http_versions_are_served_and_plain_http_is_told_to_use_https() {
    let secured = Secured::start(&[]);
    let payload = "x".repeat(300_000);
    let push = format!(r#"{{"items":[{{"queue":"q","payload":"{payload}"}}]}}"#);
    let pushed = request(secured.connect(), "POST /api/v1/push", "", &push).unwrap();
    assert!(pushed.starts_with("HTTP/1.1 201"), "{pushed}");
    assert!(secured.get("/api/v1/pop/queue/q").contains(&payload));

    let mut client = secured.paths.client(None).unwrap();
    client.alpn_protocols = vec!["http/1.1".into(), "h2".into()];
    let mut stream = connect(secured.node.address(), client);
    // The preface, empty SETTINGS, and HEADERS for `GET /health`.
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    stream
        .write_all(b"\0\0\x16\x01\x05\0\0\0\x01\x82\x87\x04\x07/health\x01\x09localhost")
        .unwrap();
    assert_eq!(stream.conn.alpn_protocol(), Some(&b"h2"[..]));
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains("healthy") {
        assert_eq!((&mut stream).take(1).read_to_end(&mut received).unwrap(), 1);
    }
    drop(stream);

    let (status, body) = secured.node.call("POST", "/api/v1/push", &push);
    assert!(status == 400 && body.contains("use https://"), "{status} {body}");
}

#[test]
fn plaintext_can_stay_allowed() {
    let secured = Secured::start(&[("QUEEN_TLS_ALLOW_PLAINTEXT", "true")]);
    assert_eq!(secured.node.call("GET", "/health", "").0, 200);
    assert!(secured.get("/health").starts_with("HTTP/1.1 200"));
}

#[test]
fn a_wrong_file_stops_the_start_and_an_expired_certificate_warns() {
    let home = tempfile::tempdir().unwrap();
    let ca = Authority::new("ca").unwrap();
    let expired = ca.issue_with(LOOPBACK, |params| params.not_after = date_time_ymd(2001, 1, 1));
    let paths = expired.unwrap().write(home.path(), "node").unwrap();
    let (certificate, key, data) =
        (name(&paths.certificate), name(&paths.key), home.path().join("data"));
    let start = |certificate, key| {
        Program::start(&data, &[("QUEEN_TLS_CERT_FILE", certificate), ("QUEEN_TLS_KEY_FILE", key)])
    };
    let log = start(key, certificate).unwrap_err();
    assert_logged(
        &log,
        "ERROR",
        &[&format!("FATAL: QUEEN_TLS_CERT_FILE={key} contains a private key")],
    );
    assert!(!data.exists());
    let log = start(certificate, key).unwrap().logged();
    assert_logged(&log, "WARN", &["contains an expired certificate", certificate]);
}

#[test]
fn a_certificate_is_replaced_while_connections_stay_open() {
    const EXPIRY: &str = r#"queen_tls_certificate_expiry_timestamp_seconds{certificate="http"}"#;
    let mut secured = Secured::start(&[("QUEEN_TLS_RELOAD_INTERVAL_MS", "10")]);
    let mut open = secured.connect();
    open.write_all(b"GET /health HTTP/1.1\r\n").unwrap();
    let ca = Authority::new("new").unwrap();
    let new = ca.issue_with(LOOPBACK, |params| params.not_after = date_time_ymd(2100, 1, 1));
    let new = new.unwrap().write(secured.home.path(), "next").unwrap();

    std::fs::rename(&new.key, &secured.paths.key).unwrap();
    wait(|| secured.metric("queen_tls_reload_failures_total") >= 3.0, || "no failure".to_owned());
    std::fs::rename(&new.certificate, &secured.paths.certificate).unwrap();
    secured.node.wait_for_line("reloaded the TLS certificates");
    assert_eq!(secured.node.logged().matches("does not match the first certificate").count(), 1);
    secured.paths.ca = new.ca;
    let is_2100 = || (secured.metric(EXPIRY) - 4_102_444_800.0).abs() < 1.0;
    wait(is_2100, || "the metric has the old expiry".to_owned());

    open.write_all(b"Host: localhost\r\nConnection: close\r\n\r\n").unwrap();
    assert!(until_closed(open).starts_with("HTTP/1.1 200"));
}

#[test]
fn the_head_timeout_ends_handshakes_and_heads_that_stall_or_trickle() {
    let secured = Secured::start(&[
        ("QUEEN_HTTP_HEADER_READ_TIMEOUT_MS", "1000"),
        ("QUEEN_HTTP_IDLE_TIMEOUT_MS", NEVER_MS),
    ]);
    let address = secured.node.address();
    let mut idle = secured.connect();
    idle.write_all(HEALTH).unwrap();
    let (silent, mut stalled, mut no_request, mut half_head) =
        (tcp(address), tcp(address), secured.connect(), secured.connect());
    stalled.write_all(RECORD).unwrap();
    no_request.conn.complete_io(&mut no_request.sock).unwrap();
    half_head.write_all(b"GET /hea").unwrap();

    // One byte at each look, of a record that would take minutes.
    let mut trickling = tcp(address);
    trickling.write_all(b"\x16\x03\x01\x40\x00").unwrap();
    wait(|| trickling.write_all(b"\x01").is_err(), || "a trickle stays open".to_owned());
    assert_eq!([until_closed(silent), until_closed(stalled)], ["", ""]);
    assert_eq!([until_closed(no_request), until_closed(half_head)], ["", ""]);
    assert!(secured.metric(FAILURES) >= 2.0);

    idle.write_all(b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .unwrap();
    assert_eq!(until_closed(idle).matches("HTTP/1.1 200").count(), 2);
}

#[test]
fn the_idle_timeout_closes_plain_and_tls_connections() {
    let secured = Secured::start(&[
        ("QUEEN_HTTP_HEADER_READ_TIMEOUT_MS", NEVER_MS),
        ("QUEEN_HTTP_IDLE_TIMEOUT_MS", "100"),
        ("QUEEN_TLS_ALLOW_PLAINTEXT", "true"),
    ]);
    let (mut plain, mut tls) = (tcp(secured.node.address()), secured.connect());
    plain.write_all(HEALTH).unwrap();
    tls.write_all(HEALTH).unwrap();
    assert!(until_closed(plain).starts_with("HTTP/1.1 200"));
    assert!(until_closed(tls).starts_with("HTTP/1.1 200"));
}

#[test]
fn stalled_handshakes_neither_grow_nor_block_probes_or_a_stop() {
    let secured = Secured::start(&[
        ("QUEEN_HTTP_HEADER_READ_TIMEOUT_MS", NEVER_MS),
        ("QUEEN_MAX_CONNECTIONS", "16"),
    ]);
    // A ClientHello that announces 16 MiB.
    let mut huge = tcp(secured.node.address());
    huge.write_all(b"\x16\x03\x01\x00\x04\x01\xff\xff\xff").unwrap();
    assert!(until_closed(huge).len() < 16);

    let stalled = [(); 32].map(|()| {
        let mut stream = tcp(secured.node.address());
        stream.write_all(RECORD).unwrap();
        stream
    });
    assert!(secured.get("/health").starts_with("HTTP/1.1 200"));
    assert!(secured.metric(CONNECTIONS) <= 24.0);
    let log = secured.node.stop();
    assert!(!log.contains("shutdown timeout"), "{log:?}");
    drop(stalled);
}

#[test]
fn a_long_poll_ends_when_its_client_leaves() {
    let secured = Secured::start(&[]);
    let connections = |count: f64| eventually(|| (secured.metric(CONNECTIONS) - count).abs() < 0.5);
    // hyper stops reading once it holds a byte of the next request.
    for next_request in ["", "G"] {
        let mut stream = secured.connect();
        let pop =
            "GET /api/v1/pop/queue/q?wait=true&timeout=60000 HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(format!("{pop}{next_request}").as_bytes()).unwrap();
        connections(2.0);
        stream.sock.shutdown(std::net::Shutdown::Write).unwrap();
        connections(1.0);
    }
}

#[test]
fn a_client_that_sends_all_of_a_rejected_body_reads_the_response() {
    let secured = Secured::start(&[("QUEEN_MAX_BODY_BYTES", "65536")]);
    let response = request(secured.connect(), "POST /api/v1/push", "", &"x".repeat(3 << 20));
    assert!(response.unwrap().starts_with("HTTP/1.1 413"));
}

#[test]
fn a_response_that_is_cut_off_under_tls_gives_its_lease_back() {
    use crate::undelivered::{POP, large_push, leave};

    let secured = Secured::start(&[]);
    request(secured.connect(), "POST /api/v1/push", "", &large_push().to_string()).unwrap();
    let mut stream = secured.connect();
    stream.write_all(format!("GET {POP} HTTP/1.1\r\nHost: q\r\n\r\n").as_bytes()).unwrap();
    leave(stream);
    let popped = secured.get(&format!("{POP}&wait=true&timeout=20000"));
    assert_eq!(popped.matches(r#""deliveryAttempt":1,"#).count(), 7);
    assert!(secured.get(POP).starts_with("HTTP/1.1 204"));
}

#[test]
fn a_client_that_has_left_gets_no_handshake() {
    let secured = Secured::start(&[]);
    secured.node.pause();
    let mut client = secured.connect();
    client.conn.write_tls(&mut client.sock).unwrap();
    client.sock.shutdown(std::net::Shutdown::Write).unwrap();
    secured.node.signal(rustix::process::Signal::CONT);
    assert_eq!(until_closed(client.sock).len(), 0);
    assert!(secured.get("/health").starts_with("HTTP/1.1 200"));
}
