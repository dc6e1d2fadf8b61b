//! `queen work`.

mod outages;
mod post;
mod processes;
mod releases;

use queen_testkit::relay::Relay;
use rustix::process::Signal;
use serde_json::Value;

use super::relay::Fate;
use super::{Fresh, Running, run};
use crate::cluster::trio::wait;

const ACK_AND_POP: &str = "/api/v1/ack/pop/q?";
const ACK: &str = "/api/v1/ack/batch";
/// Also the start of a renewal, which is not due in the tests that use it.
const RELEASE: &str = "/api/v1/lease/";

fn arguments<'a>(flags: &[&'a str], script: &'a str) -> Vec<&'a str> {
    [&["work", "q", "--group", "g", "--from", "start"], flags, &["--", "/bin/sh", "-c", script]]
        .concat()
}

/// Skips the lines of standard error up to one that contains `text`.
#[track_caller]
fn remark_with(work: &Running, text: &str) {
    while !work.remark().contains(text) {}
}

/// Waits until another consumer of the group receives a message.
#[track_caller]
fn next_delivery(fresh: &Fresh) -> Value {
    let path =
        "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=1&wait=true&timeout=20000";
    fresh.node.get(path)["messages"][0].take()
}

#[test]
fn the_exit_code_decides_and_partitions_stay_in_order() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --retry-limit 1").printed();
    for partition in ["a", "$(b)"] {
        fresh.push("q", partition, &["1", "2", "3"]);
    }
    let script = r#"read n; echo "$QUEEN_MESSAGE_PARTITION$n"; test $n != 2"#;
    let done = fresh.run(&arguments(&["--drain", "--concurrency", "3"], script));
    for partition in ["a", "$(b)"] {
        let lines = done.warned("completed 4, failed 4").lines();
        let order: String = lines.filter_map(|line| line.strip_prefix(partition)).collect();
        assert_eq!(order, "1223");
    }
    assert_eq!(
        fresh.cli("dlq q --json").json()[1]["errorMessage"],
        "the command exited with code 1"
    );
}

#[test]
fn the_end_of_standard_error_can_be_added_to_the_error() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --retry-limit 0").printed();
    fresh.push("q", "p", &["1", "2"]);
    let script = r#"read n; test $n = 1 && seq 30000 >&2; echo "no card $n" >&2; exit 3"#;
    let done = fresh.run(&arguments(&["--drain", "--capture-stderr"], script));
    assert!(done.said.starts_with("1\n2\n") && done.said.contains("\n30000\nno card 1\n"));
    let letters = fresh.cli("dlq q --json").json();
    let mut errors = [0, 1].map(|at| letters[at]["errorMessage"].as_str().unwrap());
    errors.sort_by_key(|error| error.len());
    assert_eq!(errors[0], "the command exited with code 3: no card 2");
    assert!(errors[1].ends_with("\n30000\nno card 1") && errors[1].len() < 2100, "{}", errors[1]);
}

#[test]
fn a_command_that_cannot_start_fails_no_message() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --retry-limit 0").printed();
    fresh.push("q", "p", &["1", "2"]);
    assert!(fresh.cli("work q --group g -- ./missing").failed().starts_with("cannot start"));
    let done = fresh.run(&arguments(&[], "./missing"));
    assert!(done.code == Some(1) && done.said.contains("was released"), "{done:?}");
    assert_eq!(fresh.cli("dlq q").printed(), "no dead letters\n");
    assert_eq!(fresh.cli("pop q --group g --batch 9").printed().lines().count(), 2);
}

#[test]
fn the_lease_is_renewed_and_a_signal_lets_the_command_finish() {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "p", &["1", "2"]);
    let dir = tempfile::tempdir().unwrap();
    let gate = dir.path().join("gate");
    let script = format!("echo started; until test -e {}; do sleep 0.02; done", gate.display());
    let work = Running::start(&fresh.url(), &arguments(&["--lease", "3s"], &script));
    assert_eq!(work.line(), "started");
    let expiry = || fresh.cli("lag --json").json()[0]["until"].clone();
    let first = expiry();
    wait(|| expiry().as_str() > first.as_str(), || "the lease is not renewed".to_owned());
    work.child.signal(Signal::TERM).unwrap();
    assert!(work.remark().contains("stopping"));
    std::fs::write(gate, "").unwrap();
    assert!(work.end().0.success());
    assert_eq!(fresh.cli("pop q --group g --json").json()["data"], 2);
}

#[test]
fn a_second_signal_releases_the_message_and_a_timeout_fails_it() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --retry-limit 0").printed();
    fresh.push("q", "p", &["1"]);
    let script = "echo started; sleep 100";
    let work = Running::start(&fresh.url(), &arguments(&[], script));
    assert_eq!(work.line(), "started");
    for expected in ["stopping", "ending"] {
        work.child.signal(Signal::INT).unwrap();
        assert!(work.remark().contains(expected));
    }
    assert!(work.end().0.success());
    let done = run(&fresh.url(), &arguments(&["--drain", "--timeout", "1s"], script), b"");
    done.warned("is now a dead letter: the command timed out");
}

#[test]
fn a_command_does_not_outlive_a_killed_worker() {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "p", &["1"]);
    let work =
        Running::start(&fresh.url(), &arguments(&[], "echo started; sleep 20; echo survived"));
    assert_eq!(work.line(), "started");
    work.child.signal(Signal::KILL).unwrap();
    // The output ends when the last process that holds the pipe has exited.
    assert_eq!(work.end().1, [""; 0]);
}

#[test]
fn a_drain_waits_for_retries() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --retry-delay 500ms").printed();
    fresh.push("q", "p", &["1"]);
    let done = fresh.run(&arguments(&["--drain"], "test $QUEEN_MESSAGE_ATTEMPT = 2"));
    done.warned("completed 1, failed 1");
}

/// The path of the next ack or release that passed the relay.
fn next_ack(relay: &Relay) -> String {
    let mut paths = std::iter::repeat_with(|| relay.next_answered().unwrap().path);
    paths
        .find(|path| {
            path.starts_with("/api/v1/ack")
                || (path.starts_with(RELEASE) && path.ends_with("/release"))
        })
        .unwrap()
}

#[test]
fn an_ack_pops_the_next_message() {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "other", &["9"]);
    fresh.push("q", "p/1", &["1", "2", "3"]);
    let relay = fresh.node.relay(ACK_AND_POP, &[]);
    let done = run(&relay.url(), &arguments(&["--drain", "--partition", "p/1"], "cat"), b"");
    assert_eq!(done.warned("completed 3, failed 0"), "1\n2\n3\n");
    for _ in 0..3 {
        let path = next_ack(&relay);
        assert!(path.starts_with(ACK_AND_POP), "{path}");
    }
}

#[test]
fn a_message_that_arrives_after_a_signal_is_released() {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "p", &["1", "2"]);
    let (relay, gate) = fresh.node.holding_relay(ACK_AND_POP);
    let work = Running::start(&relay.url(), &arguments(&[], "cat"));
    assert!(next_ack(&relay).starts_with(ACK_AND_POP));
    work.child.signal(Signal::TERM).unwrap();
    assert!(work.remark().contains("stopping"));
    gate.open();
    let (status, lines) = work.end();
    assert!(status.success() && lines == ["1"], "{status}: {lines:?}");
    assert!(next_ack(&relay).starts_with(RELEASE));
    assert_eq!(fresh.cli("pop q --group g --json").json()["data"], 2);
}

#[test]
fn a_drain_waits_for_the_message_in_a_lost_response() {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "p", &["1", "2"]);
    let relay = fresh.node.relay(ACK_AND_POP, &[Fate::Busy(503)]);
    let done = run(&relay.url(), &arguments(&["--drain", "--lease", "2s"], "cat"), b"");
    assert_eq!(done.warned("completed 2, failed 0"), "1\n2\n");
    assert!(next_ack(&relay).starts_with(ACK_AND_POP));
    assert!(next_ack(&relay).starts_with(ACK));
}

#[test]
fn a_new_group_starts_at_the_oldest_message() {
    let fresh = Fresh::new(&[]);
    fresh.push("waiting", "p", &["1", "2"]);
    fresh.cli("work waiting --group new --drain -- true").warned("completed 2,");
}
