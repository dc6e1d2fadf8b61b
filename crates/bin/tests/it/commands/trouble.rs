//! What a command says when it cannot do its work, and what it never says.

use std::process::Stdio;

use jsonwebtoken::{EncodingKey, Header, encode};
use queen_testkit::relay::Action;
use serde_json::json;

use super::relay::Fate;
use super::{Fresh, run, run_with};

/// Every command, with what it needs.
const COMMANDS: [&[&str]; 8] = [
    &["push", "q", "1"],
    &["pop", "q"],
    &["tail", "q"],
    &["queues"],
    &["groups"],
    &["dlq"],
    &["dlq", "replay", "x"],
    &["dlq", "purge", "q", "--yes"],
];

#[test]
fn a_wrong_address_is_said_at_once() {
    for command in COMMANDS {
        let done = run("http://127.0.0.1:1", command, b"");
        let said = done.failed();
        assert!(said.contains("cannot be reached (connection refused)"), "{said}");
        assert!(said.contains("--url or QUEEN_URL"), "{said}");
        assert_eq!(done.out, "");
    }
    for address in ["localhost", "ftp://localhost", "http://user:s3cr3t@localhost"] {
        let done = run(address, &["queues"], b"");
        assert!(done.failed().starts_with("the address (--url, QUEEN_URL) "), "{done:?}");
        assert!(!done.said.contains("s3cr3t"), "{done:?}");
    }
}

#[test]
fn an_option_counts_more_than_the_variable() {
    let fresh = Fresh::new(&[]);
    let done = run("http://127.0.0.1:1", &["queues", "--url", &fresh.url()], b"");
    assert_eq!(done.printed(), "no queues\n");
    assert_eq!(run(&format!("{}/", fresh.url()), &["queues"], b"").printed(), "no queues\n");
    let url = fresh.url();
    for purge in [
        ["dlq", "--url", &url, "purge", "q", "--yes"],
        ["dlq", "purge", "q", "--yes", "--url", &url],
    ] {
        let done = run("http://127.0.0.1:1", &purge, b"");
        assert_eq!(done.warned("queue q not found"), "deleted 0\n");
    }
    let misplaced = run(&url, &["dlq", "q", "purge", "q"], b"");
    assert!(misplaced.failed().starts_with("put arguments after the subcommand"), "{misplaced:?}");
    let listed = run(&url, &["dlq", "--", "purge"], b"");
    assert_eq!(listed.warned("queue purge not found"), "");
}

#[test]
fn what_is_no_node_is_named() {
    let fresh = Fresh::new(&[]);
    for command in COMMANDS {
        for (status, expected) in [
            (200, "which may not be a queen node"),
            (404, "it is not a queen node"),
            (302, "returned a redirect (302)"),
        ] {
            let relay = fresh.node.relay("/api", &[Fate::Page(status)]);
            let done = run(&relay.url(), command, b"");
            assert!(done.failed().contains(expected), "{command:?} {done:?}");
            assert!(!done.said.contains('\u{1b}'), "{done:?}");
        }
    }
    let busy = fresh.node.relay("/api", &[Fate::Busy(503)]);
    let done = run(&busy.url(), &["queues"], b"");
    assert!(done.failed().ends_with("(503: timeout: busy): try again later\n"), "{done:?}");
}

#[test]
fn an_old_node_gets_only_the_commands_of_an_upgrade() {
    let fresh = Fresh::new(&[]);
    let relay = fresh.node.relay("/api", &[]);
    let old = Action::Reshape(|health| health["raft"]["kinds"] = json!(14));
    relay.on("/health", 1..=1000, old);
    let others: [&[&str]; 3] =
        [&["pause", "q", "--key", "k"], &["check"], &["work", "q", "--group", "g", "--", "cat"]];
    for command in COMMANDS.into_iter().chain(others) {
        let done = run(&relay.url(), command, b"");
        assert_eq!(done.code, Some(1), "{command:?} {done:?}");
        assert!(done.said.contains("upgrade the broker to 0.9.0 or later"), "{command:?} {done:?}");
    }
    assert!(relay.seen("/api").is_empty());
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup.tar");
    for command in [&["backup", "--to", backup.to_str().unwrap()][..], &["cluster", "status"]] {
        let done = run(&relay.url(), command, b"");
        assert!(!done.said.contains("upgrade the broker"), "{command:?} {done:?}");
    }
    assert!(backup.is_file());
}

#[test]
fn a_token_is_asked_for_and_never_shown() {
    const SECRET: &str = "a secret that is long enough for this";
    let fresh = Fresh::new(&[("JWT_ENABLED", "on"), ("JWT_SECRET", SECRET)]);
    let url = fresh.url();
    let token = |secret: &str, role: &str| {
        let key = EncodingKey::from_secret(secret.as_bytes()).unwrap();
        encode(&Header::default(), &json!({"sub": "me", "role": role}), &key).unwrap()
    };
    let ask = |token: &str, arguments: &[&str]| {
        let done = run_with(&[("QUEEN_URL", &url), ("QUEEN_TOKEN", token)], arguments, b"");
        if !token.is_empty() {
            assert!(!done.said.contains(token) && !done.out.contains(token), "{done:?}");
        }
        done
    };
    for command in COMMANDS {
        let done = ask("", command);
        assert!(done.failed().contains("requires a token (Authentication required)"), "{done:?}");
        let done = ask(&token("another secret that is long enough", "admin"), command);
        assert!(done.failed().contains("rejected the token"), "{done:?}");
    }
    let reader = token(SECRET, "read-only");
    assert_eq!(ask(&reader, &["queues"]).printed(), "no queues\n");
    let done = ask(&reader, &["push", "q", "1"]);
    assert!(done.failed().contains("denied permission (Insufficient permissions)"), "{done:?}");
    let worker = token(SECRET, "read-write");
    assert_eq!(ask(&worker, &["push", "q", "1"]).printed(), "pushed 1, duplicates 0\n");
    let done = run(&url, &["queues", "--token", &worker], b"");
    assert!(done.printed().contains("\nq "), "{done:?}");
    let broken = ask("two\nlines", &["queues"]);
    assert!(broken.failed().contains("contains invalid characters"), "{broken:?}");
    assert!(!ask(&worker, &["queues", "--help"]).out.contains("eyJ"));
}

#[test]
fn a_reader_that_goes_away_is_no_failure() {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "p", &["1"]);
    for arguments in [
        &["queues"][..],
        &["queues", "q", "--json"],
        &["push", "q", "2"],
        &["pop", "q"],
        &["tail", "q", "--from", "start"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = crate::command(arguments, &[("QUEEN_URL", &fresh.url())])
            .stdin(Stdio::null())
            .stdout(writer)
            .stderr(Stdio::piped())
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(0), "{arguments:?} {output:?}");
        assert!(output.stderr.is_empty(), "{arguments:?} {output:?}");
    }
    // What nobody saw is not settled.
    let queues = fresh.node.ask("GET", "/api/v1/resources/queues", "");
    assert!(
        queues.contains(r#""processing":2,"completed":0"#)
            || queues.contains(r#""processing":1,"completed":0"#),
        "{queues}"
    );
}

#[test]
fn https_is_spoken_with_the_certificates_of_the_system() {
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/../api/auth/tests/keys");
    let [certificate, key] = ["tls.crt.pem", "tls.pem"].map(|name| format!("{keys}/{name}"));
    let fresh = Fresh::new(&[("QUEEN_TLS_CERT_FILE", &certificate), ("QUEEN_TLS_KEY_FILE", &key)]);
    let url = fresh.url().replace("http://127.0.0.1", "https://localhost");
    let ask = |file: &str| {
        run_with(&[("QUEEN_URL", &url), ("SSL_CERT_FILE", file)], &["push", "q", "1"], b"")
    };
    assert_eq!(ask(&certificate).printed(), "pushed 1, duplicates 0\n");
    let none = ask(&key);
    assert!(none.failed().contains("no root certificates found"), "{none:?}");
    let unknown = run(&url, &["queues"], b"");
    assert!(unknown.failed().contains("ertificate"), "{unknown:?}");
}
