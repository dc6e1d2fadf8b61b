//! The worker outlives proxies, certificates and memory pressure, and can always be stopped.

use std::io::Read;
use std::net::TcpListener;

use queen_testkit::process;
use queen_testkit::proxy::Proxy;
use queen_tls::testing::{Authority, LOOPBACK};
use rustix::process::Signal;

use super::super::relay::Fate;
use super::super::{Fresh, LIMIT, Running, piped, run};
use super::{ACK_AND_POP, arguments, next_ack, remark_with};
use crate::cluster::trio::wait_or;
use crate::tls::name;

const PRESSURE: [(&str, &str); 1] = [("QUEEN_MEMORY_LIMIT_BYTES", "100000")];

#[test]
fn a_proxy_response_does_not_end_the_worker() {
    let fresh = Fresh::new(&[]);
    let pages = [502, 503, 504, 500, 404, 403, 302, 200].map(Fate::Page);
    for (prefix, fates) in [
        ("/api", &pages[..3]),
        ("/health", &pages[..3]),
        ("/api/v1/consumer-groups", &pages[..]),
        ("/api/v1/pop/", &pages),
        ("/api/v1/ack", &pages),
        ("/api/v1/resources/partition-lag", &pages),
    ] {
        fresh.push("q", "p", &["1", "2"]);
        let relay = fresh.node.relay(prefix, fates);
        let done = run(&relay.url(), &arguments(&["--drain"], "cat"), b"");
        assert_eq!(done.warned("completed 2, failed 0"), "1\n2\n", "{prefix}");
    }
}

#[test]
fn a_request_that_can_never_succeed_ends_the_worker() {
    let fresh = Fresh::new(&[]);
    for (bytes, reason) in [(2_000, "names are too long"), (70_000, "cannot send the request")] {
        let work =
            Running::start(&fresh.url(), &arguments(&["--partition", &"p".repeat(bytes)], "cat"));
        remark_with(&work, reason);
        assert_eq!(work.end().0.code(), Some(1));
    }
}

#[test]
fn rotated_certificates_are_named_and_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let issue = |ca: &Authority, name| ca.issue(LOOPBACK).unwrap().write(dir.path(), name).unwrap();
    let old = Authority::new("old").unwrap();
    let (node, client) = (issue(&old, "node"), issue(&old, "client"));
    let fresh = Fresh::new(&[
        ("QUEEN_TLS_CERT_FILE", name(&node.certificate)),
        ("QUEEN_TLS_KEY_FILE", name(&node.key)),
        ("QUEEN_TLS_CLIENT_CA_FILE", name(&node.ca)),
        ("QUEEN_TLS_RELOAD_INTERVAL_MS", "100"),
    ]);
    let files = [
        ["--ca-file", name(&client.ca)],
        ["--cert-file", name(&client.certificate)],
        ["--key-file", name(&client.key)],
    ]
    .concat();
    let mut proxy = Proxy::default();
    let url = format!("https://{}", proxy.listen(fresh.node.address().parse().unwrap()).unwrap());
    let push = |payload| run(&url, &[&["push", "q", payload], &files[..]].concat(), b"");
    push("1").printed();
    let work = Running::start(&url, &arguments(&[&files[..], &["--lease", "5s"]].concat(), "cat"));
    assert_eq!(work.line(), "1");
    // The worker replaces an idle connection without a report.
    wait_or("no outage is reported", || {
        proxy.cut();
        work.said.try_iter().any(|line| line.contains("stopped responding"))
    });

    let new = Authority::new("new").unwrap();
    issue(&new, "node");
    wait_or("the node keeps its certificate", || push("0").said.contains("is not trusted"));
    proxy.cut();
    remark_with(&work, "the node's certificate is not trusted");
    issue(&new, "client");
    push("2").printed();
    while work.line() != "2" {}
}

#[test]
fn a_drain_under_memory_pressure_waits_for_retries_and_ends() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --retry-delay 500ms").printed();
    fresh.push("q", "p", &["1"]);
    let fresh = Fresh { node: fresh.node.restarted(&PRESSURE) };
    assert!(fresh.cli("groups").failed().contains("503"));
    fresh
        .run(&arguments(&["--drain"], "test $QUEEN_MESSAGE_ATTEMPT = 2"))
        .warned("completed 1, failed 1");
}

#[test]
fn commands_that_relieve_memory_pressure_need_no_listing() {
    let fresh = Fresh::new(&[]);
    fresh.kill_message("q", "dead", "0");
    fresh.push("q", "p", &["1", "2", "3"]);
    let fresh = Fresh { node: fresh.node.restarted(&PRESSURE) };
    assert!(fresh.cli("groups").failed().contains("503"));
    let popped = fresh.cli("pop q --group g --keep --json").json();
    let [id, partition, lease] =
        ["transactionId", "partitionId", "leaseId"].map(|field| popped[field].as_str().unwrap());
    let ack = format!("ack {id} --partition-id {partition} --lease {lease} --group g");
    for (line, printed) in [
        (&*ack, "acknowledged 1"),
        ("group seek g q --to end --yes", "moved group g"),
        ("dlq purge q --yes", "deleted 1"),
        ("queue configure q --set maxWaitTimeSeconds=3600 --yes", "maxWaitTimeSeconds: 3600"),
        ("group delete g --yes", "deleted group g from queue q"),
    ] {
        let done = fresh.cli(line);
        assert!(done.code == Some(0) && done.out.contains(printed), "{line}: {done:?}");
    }
    for line in [
        "dlq purge q",
        "queue delete q",
        "group delete g",
        "queue configure q --set maxWaitTimeSeconds=1",
    ] {
        assert!(fresh.cli(line).failed().ends_with("confirm with --yes\n"), "{line}");
    }
    assert!(fresh.cli("queue delete q --yes").printed().starts_with("deleted queue q"));
    for line in ["queue delete q --yes", "group delete g --yes"] {
        assert!(fresh.cli(line).failed().contains("not found"), "{line}");
    }
}

/// Sends SIGINT twice, and requires an exit long before any request times out.
fn assert_stops(mut work: Running) {
    for expected in ["stopping", "ending"] {
        work.child.signal(Signal::INT).unwrap();
        remark_with(&work, expected);
    }
    assert_eq!(work.child.wait(LIMIT / 3).unwrap().code(), Some(1));
}

#[test]
fn a_second_signal_stops_a_worker_that_waits_for_the_network() {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "p", &["1"]);
    let relay = fresh.node.relay(ACK_AND_POP, &[Fate::Held]);
    let work = Running::start(&relay.url(), &arguments(&["--lease", "10m"], "cat"));
    next_ack(&relay);
    assert_stops(work);

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let work =
        Running::start(&format!("http://{}", silent.local_addr().unwrap()), &arguments(&[], "cat"));
    let _connection = silent.accept().unwrap();
    assert_stops(work);
}

#[test]
fn signals_stop_a_worker_whose_standard_error_is_full() {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "p", &["1"]);
    let script = "yes >&2 & echo; wait";
    let mut command = piped(&[("QUEEN_URL", &fresh.url())], &arguments(&[], script));
    let mut work = process::Running::start(&mut command).unwrap();
    work.child().stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    // Different signals, because the kernel merges equal ones that are pending.
    work.signal(Signal::TERM).unwrap();
    work.signal(Signal::INT).unwrap();
    work.wait(LIMIT / 2).unwrap();
}
