//! Requests between nodes.

use queen_tls::testing::{Authority, Paths};
use tempfile::TempDir;

use super::{connect, name, request};
use crate::client::call_at;
use crate::cluster::trio::{Trio, wait};
use crate::{queen, text};

const PUSH: &str = r#"{"items":[{"queue":"q","payload":1}]}"#;

/// A certificate for the address of this test's nodes, from a new CA.
fn certificate(home: &TempDir, name: &str) -> Paths {
    Authority::new(name).unwrap().issue(&["127.0.0.1"]).unwrap().write(home.path(), name).unwrap()
}

fn cluster_settings(paths: &Paths) -> Vec<(&str, &str)> {
    vec![
        ("QUEEN_RAFT_TLS_CA_FILE", name(&paths.ca)),
        ("QUEEN_RAFT_TLS_CERT_FILE", name(&paths.certificate)),
        ("QUEEN_RAFT_TLS_KEY_FILE", name(&paths.key)),
    ]
}

#[test]
fn requests_are_forwarded_at_every_step_from_off_to_require() {
    let home = tempfile::tempdir().unwrap();
    let paths = certificate(&home, "cluster");
    let mut trio = Trio::start(&[]);
    for mode in ["accept", "prefer", "require"] {
        let settings = [cluster_settings(&paths), vec![("QUEEN_RAFT_TLS", mode)]].concat();
        for node in 0..3 {
            trio.terminate(node);
            trio.restart_with(node, &settings);
            trio.wait_until_equal();
            for through in 0..3 {
                trio.ask_until_taken(through, "POST", "/api/v1/configure", r#"{"queue":"q"}"#);
            }
        }
    }
    // A follower rejects a request with this header instead of forwarding it, unless the header is ignored.
    let follower = trio.http((trio.leader() + 1) % 3);
    let pop = ("GET", "/api/v1/pop/queue/q", "");
    assert_eq!(call_at(&follower, "x-queen-forwarded: 1\r\n", pop).0, 204);

    let url = format!("https://{follower}");
    let output = queen(&["queues", "--url", &url, "--ca-file", name(&paths.ca)], &[]);
    assert!(text(&output.stderr).contains("does not serve TLS"), "{output:?}");
}

#[test]
fn the_client_policy_of_a_tls_only_cluster_is_independent_of_the_cluster_ca() {
    let home = tempfile::tempdir().unwrap();
    let (public, private) = (certificate(&home, "public"), certificate(&home, "cluster"));
    let mut settings = cluster_settings(&private);
    settings.extend([
        ("QUEEN_TLS_CERT_FILE", name(&public.certificate)),
        ("QUEEN_TLS_KEY_FILE", name(&public.key)),
        ("QUEEN_TLS_CLIENT_CA_FILE", name(&public.ca)),
    ]);
    let mut trio = Trio::new(&settings);
    trio.restart_stopped();
    let push = |node, identity| {
        let stream = connect(&trio.http(node), public.client(Some(identity)).unwrap());
        request(stream, "POST /api/v1/push", "", PUSH)
    };
    for node in 0..3 {
        let is_taken = || push(node, &public).unwrap().starts_with("HTTP/1.1 201");
        wait(is_taken, || format!("{:?}", push(node, &public)));
    }
    push(0, &private).unwrap_err();

    let url = format!("https://{}", trio.http(0));
    let client = [
        ("QUEEN_URL", &*url),
        ("QUEEN_CA_FILE", name(&public.ca)),
        ("QUEEN_CERT_FILE", name(&public.certificate)),
        ("QUEEN_KEY_FILE", name(&public.key)),
    ];
    let status = || queen(&["cluster", "status"], &client);
    wait(|| status().status.success(), || format!("{:?}", status()));
    trio.terminate(2);
    wait(|| text(&status().stdout).contains("leader"), || format!("{:?}", status()));

    // Forced recovery must see the other nodes, or say that it cannot.
    let forced = ("QUEEN_RAFT_FORCE_RECOVER", "3");
    let log = trio.refused_start(2, &[forced]);
    assert!(log.contains("is running and has a leader"), "{log}");
    let without_tls = [forced, ("QUEEN_RAFT_TLS", "off"), ("QUEEN_TLS_ALLOW_PLAINTEXT", "true")];
    let log = trio.refused_start(2, &without_tls);
    assert!(log.contains("its health cannot be checked over TLS"), "{log}");

    // The command probes the new node with the scheme and certificates of --url.
    let removed = queen(&["cluster", "remove", "3", "--yes"], &client);
    assert!(removed.status.success(), "{removed:?}");
    trio.wipe(2);
    trio.restart_with(2, &[("QUEEN_RAFT_JOIN", "true")]);
    let (raft, http) = (trio.raft(2), trio.http(2));
    let added = queen(&["cluster", "add", "3", "--raft", &raft, "--http", &http], &client);
    assert!(added.status.success(), "{added:?}");
}
