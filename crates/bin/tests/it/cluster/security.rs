//! The Raft port's token and mutual TLS: rotation, migration and refusals.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use queen_tls::testing::{Authority, Issued};
use tempfile::TempDir;

use super::trio::{Trio, Writer, wait, wait_or};
use super::{EAGER, item, push};
use crate::client::{call_at, send_raw};

const OLD: &str = "the old token";
const NEW: &str = "the new token";
const TOKENS_RELOADED: &str = "reloaded the Raft tokens";
const REFUSED: &str = "refused a member's connection";

/// Certificate and token files.
struct Secrets {
    dir: TempDir,
    settings: Vec<(&'static str, String)>,
}

impl Secrets {
    fn new(issued: &Issued, token: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let files = [
            ("QUEEN_RAFT_TLS_CA_FILE", "node-ca.crt"),
            ("QUEEN_RAFT_TLS_CERT_FILE", "node.crt"),
            ("QUEEN_RAFT_TLS_KEY_FILE", "node.key"),
            ("QUEEN_RAFT_TOKEN_FILE", "token"),
            ("QUEEN_RAFT_TOKEN_ACCEPT_FILE", "accept"),
        ];
        let settings =
            files.map(|(name, file)| (name, dir.path().join(file).display().to_string()));
        let secrets = Self { settings: settings.into(), dir };
        secrets.set_certificate(issued);
        secrets.set_tokens(token, "");
        secrets
    }

    fn set_certificate(&self, issued: &Issued) {
        issued.write(self.dir.path(), "node").unwrap();
    }

    fn set_tokens(&self, token: &str, accept: &str) {
        std::fs::write(self.dir.path().join("token"), token).unwrap();
        std::fs::write(self.dir.path().join("accept"), accept).unwrap();
    }

    fn settings(&self, mode: &'static str) -> Vec<(&str, &str)> {
        let more = [
            ("QUEEN_RAFT_TLS", mode),
            ("QUEEN_RAFT_TOKEN", ""),
            ("QUEEN_TLS_RELOAD_INTERVAL_MS", "50"),
        ];
        self.settings.iter().map(|(name, value)| (*name, &**value)).chain(more).collect()
    }
}

fn issue(authority: &Authority) -> Issued {
    authority.issue(&["127.0.0.1"]).unwrap()
}

fn assert_has_all(trio: &Trio, node: usize, count: u64) {
    assert_eq!(super::drain(trio, &[node]), (0..count).collect::<Vec<_>>());
}

/// Makes a change, and waits until every node has logged `line` once more.
fn roll_out(trio: &Trio, line: &str, change: impl FnOnce()) {
    let before = [0, 1, 2].map(|node| trio.logged(node).matches(line).count());
    change();
    for (node, before) in before.into_iter().enumerate() {
        wait_or(&format!("node {node}: {line}"), || {
            trio.logged(node).matches(line).count() > before
        });
    }
}

#[test]
fn certificates_the_ca_and_the_token_are_rotated_without_a_failed_write() {
    let authorities = ["old", "new"].map(|name| Authority::new(name).unwrap());
    let [old, new] = authorities.each_ref().map(issue);
    let secrets = Secrets::new(&old, OLD);
    let mut trio = Trio::start(&secrets.settings("require"));
    let [leader, follower, other] = trio.leader_first();
    trio.wait_until_equal();
    let address = trio.http(follower);
    let writer = Writer::start(0, move |number| {
        let (status, body) = call_at(&address, "", ("POST", "/api/v1/push", &item(number)));
        assert_eq!(status, 201, "{body}");
        true
    });

    let both = format!("{}{}", old.ca, new.ca);
    let steps = [
        (Issued { ca: both.clone(), ..old.clone() }, OLD, NEW),
        (Issued { ca: both, ..new.clone() }, NEW, OLD),
        (new.clone(), NEW, ""),
    ];
    for (issued, token, accept) in steps {
        writer.advance();
        roll_out(&trio, "reloaded the TLS certificates", || secrets.set_certificate(&issued));
        writer.advance();
        roll_out(&trio, TOKENS_RELOADED, || secrets.set_tokens(token, accept));
    }
    trio.expect_log(leader, "INFO", &["token=unchanged accept=none", TOKENS_RELOADED]);
    // An emptied file does not turn authentication off.
    roll_out(&trio, "cannot reload the Raft tokens", || secrets.set_tokens("", ""));
    secrets.set_tokens(NEW, "");

    // New connections work with the new secrets only.
    let old_token = Secrets::new(&new, OLD);
    trio.crash_and_restart(other, &old_token.settings("require"));
    let different = format!("node {} has a different QUEEN_RAFT_TOKEN", other + 1);
    trio.expect_log(leader, "WARN", &[&different, REFUSED]);
    let old_ca = Secrets::new(&Issued { ca: format!("{}{}", old.ca, new.ca), ..old }, NEW);
    trio.crash_and_restart(other, &old_ca.settings("require"));
    trio.expect_log(leader, "WARN", &["the TLS handshake with", "UnknownIssuer"]);
    trio.crash_and_restart(other, &[]);
    writer.advance();
    let count = writer.finish();
    trio.wait_until_equal();
    for node in 0..3 {
        let log = trio.logged(node);
        assert!(!log.contains(OLD) && !log.contains(NEW), "{log}");
    }
    trio.kill(leader);
    push(&trio, other, count);
    assert_has_all(&trio, follower, count + 1);
    trio.stop();
}

#[test]
fn a_plaintext_cluster_moves_to_tls_node_by_node() {
    let secrets = Secrets::new(&issue(&Authority::new("ca").unwrap()), "one of three");
    let mut trio = Trio::start(&[]);
    let mut count = 0;
    for mode in ["accept", "prefer", "require"] {
        for node in 0..3 {
            let writer = Writer::through(vec![trio.http((node + 1) % 3)], count);
            trio.terminate(node);
            trio.restart_with(node, &secrets.settings(mode));
            trio.wait_for_health(node, 200);
            writer.advance();
            count = writer.finish();
            trio.wait_until_equal();
            assert!(!trio.logged(node).contains(REFUSED), "{mode}");
        }
    }
    assert_has_all(&trio, (trio.leader() + 1) % 3, count);
    trio.stop();
}

#[test]
fn both_sides_log_why_tls_fails() {
    let authority = Authority::new("ca").unwrap();
    let secrets = Secrets::new(&issue(&authority), OLD);
    let mut trio = Trio::new(&[]);
    trio.restart_with(0, &secrets.settings("require"));

    let other_ca = Secrets::new(&issue(&Authority::new("other").unwrap()), OLD);
    trio.crash_and_restart(1, &other_ca.settings("require"));
    for node in [0, 1] {
        trio.expect_log(
            node,
            "WARN",
            &["failed: invalid peer certificate: UnknownIssuer", "TLS with node"],
        );
        trio.expect_log(node, "WARN", &["failed: received fatal alert: UnknownCA", REFUSED]);
    }

    // Node 2 believes that it has another address, so it starts with a certificate for that one.
    let other_name = Secrets::new(&authority.issue(&["localhost"]).unwrap(), OLD);
    let peers = format!("2={}/{}", trio.raft(1), trio.http(1)).replace("127.0.0.1", "localhost");
    let listed = [("QUEEN_RAFT_PEERS", &*peers), ("QUEEN_RAFT_JOIN", "true")];
    trio.crash_and_restart(1, &[&other_name.settings("require")[..], &listed].concat());
    trio.expect_log(0, "WARN", &["certificate not valid for name", "TLS with node 2"]);
    trio.expect_log(1, "WARN", &["received fatal alert: BadCertificate", REFUSED]);

    trio.crash_and_restart(1, &[]);
    trio.expect_log(
        0,
        "WARN",
        &["connection: the connection has no TLS", "QUEEN_RAFT_TLS=require"],
    );
    trio.expect_log(1, "WARN", &["failed: the connection has no TLS", "TLS with node 1"]);
    trio.expect_log(0, "WARN", &["that node responds without TLS", "TLS with node 2"]);
    trio.expect_log(1, "WARN", &["QUEEN_RAFT_TLS=off", REFUSED]);
}

#[test]
fn a_snapshot_is_sent_over_tls_while_handshakes_stall() {
    let secrets = Secrets::new(&issue(&Authority::new("ca").unwrap()), OLD);
    let mut trio = Trio::start(&[&secrets.settings("require")[..], &EAGER].concat());
    let leader = trio.leader();
    trio.wait_until_equal();
    let away = (leader + 1) % 3;
    let held = trio.applied(away);
    trio.kill(away);
    let mut count = 0;
    let is_purged = || {
        push(&trio, leader, count);
        count += 1;
        trio.purged(leader) > held
    };
    wait(is_purged, || "the leader keeps its log".to_owned());
    trio.restart(away);
    assert_eq!(trio.wait_for_end(away).0, Some(75));

    // More than may wait at once: the oldest are closed, and the member gets through.
    let stall = |_| send_raw(trio.raft(leader), &[0x16, 3, 1, 1, 0]);
    let mut stalled: Vec<TcpStream> = (0..300).map(stall).collect();
    assert_eq!(stalled[0].read(&mut [0]).unwrap_or(0), 0);
    trio.restart(away);
    push(&trio, away, count);
    assert_has_all(&trio, away, count + 1);
    trio.stop();
}

/// Refuses connections as release 0.1.0 does, until `stop` is set. Returns the frames that it received.
fn pose_as_old_build(listener: &TcpListener, stop: &AtomicBool) -> Vec<u8> {
    let body = b"\x42this is no greeting of this version";
    let length = u32::try_from(body.len()).unwrap().to_le_bytes();
    let refusal = [&length[..], &xxhash_rust::xxh3::xxh3_64(body).to_le_bytes(), body].concat();
    let mut received = Vec::new();
    while !stop.load(Ordering::SeqCst) {
        let (mut stream, _) = listener.accept().unwrap();
        // A node that is killed resets its connections.
        drop(stream.write_all(&refusal).and_then(|()| stream.read_to_end(&mut received)));
    }
    received
}

#[test]
fn a_listener_at_a_members_address_never_sees_the_token() {
    let settings = [("QUEEN_RAFT_TOKEN", OLD), ("QUEEN_RAFT_DURABLE_EVERY_MS", "3600000")];
    let mut trio = Trio::start(&settings);
    trio.kill(2);
    let (listener, stop) = (TcpListener::bind(trio.raft(2)).unwrap(), Arc::<AtomicBool>::default());
    let stopped = stop.clone();
    let mock = std::thread::spawn(move || pose_as_old_build(&listener, &stopped));
    let refusal = ["runs a release before", "upgrade node 3"];
    trio.expect_log(trio.leader(), "WARN", &refusal);

    // As after a power cut: no checkpoint, no commit hint, and no other member to learn the version from.
    trio.kill(0);
    trio.kill(1);
    std::fs::remove_file(trio.dir(0).join("raft/committed.json")).unwrap();
    trio.restart(0);
    trio.expect_log(0, "WARN", &refusal);

    stop.store(true, Ordering::SeqCst);
    // Wakes the mock, unless a node already has.
    drop(TcpStream::connect(trio.raft(2)));
    let received = mock.join().unwrap();
    let has = |text: &str| received.windows(text.len()).any(|bytes| bytes == text.as_bytes());
    assert!(has("QNRAFT2") && !has(OLD));
}
