//! No process of a job runs once another job can have its partition.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::super::relay::Fate;
use super::super::{Fresh, Running};
use super::{arguments, next_delivery, remark_with};
use crate::cluster::trio::wait_or;

/// Prints its own ID and that of a daemon in another session. Both ignore SIGTERM.
const STUBBORN: &str = "trap '' TERM; (setsid sh -c 'echo $$; exec sleep 40' &); echo $$; sleep 40";

fn is_running(id: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn one_message() -> Fresh {
    let fresh = Fresh::new(&[]);
    fresh.push("q", "p", &["1"]);
    fresh
}

#[test]
fn a_silent_network_ends_the_job_before_its_lease_expires() {
    let fresh = one_message();
    let relay = fresh.node.relay("/api/v1/lease/", &[Fate::Held]);
    let work = Running::start(&relay.url(), &arguments(&["--lease", "4s"], STUBBORN));
    let processes = [work.line(), work.line()];
    while !relay.next_answered().unwrap().path.ends_with("/extend") {}
    relay.set_silent(true);
    next_delivery(&fresh);
    assert_eq!(processes.map(|id| is_running(&id)), [false; 2]);
}

#[test]
fn a_message_whose_response_outlasted_its_lease_is_not_started() {
    let fresh = one_message();
    let (relay, gate) = fresh.node.holding_relay("/api/v1/pop/");
    let work = Running::start(&relay.url(), &arguments(&["--lease", "1s"], "echo started"));
    while !relay.next_answered().unwrap().path.starts_with("/api/v1/pop/") {}
    next_delivery(&fresh);
    gate.open();
    assert!(work.remark().contains("was lost"));
    work.child.signal(Signal::TERM).unwrap();
    assert_eq!(work.end().1, [""; 0]);
}

#[test]
fn the_job_of_a_stopped_or_killed_worker_ends_before_its_lease_expires() {
    for signal in [Signal::STOP, Signal::KILL] {
        let fresh = one_message();
        let work = Running::start(&fresh.url(), &arguments(&["--lease", "5s"], STUBBORN));
        let processes = [work.line(), work.line()];
        work.child.signal(signal).unwrap();
        next_delivery(&fresh);
        assert_eq!(processes.map(|id| is_running(&id)), [false; 2], "{signal:?}");
    }
}

#[test]
fn processes_that_outlive_the_command_end_before_the_next_job() {
    let fresh = Fresh::new(&[]);
    // More than a pipe holds, so that the writer of the input blocks.
    fresh.push("q", "p", &[&format!("\"{}\"", "x".repeat(200_000)), "2"]);
    let script = "if [ $QUEEN_MESSAGE_OFFSET = 0 ]; then exec 3<&0; sleep 40 & echo $!; \
                  setsid sleep 40 & echo $!; else echo next; fi";
    let work = Running::start(&fresh.url(), &arguments(&["--drain"], script));
    let processes = [work.line(), work.line()];
    assert_eq!(work.line(), "next");
    assert_eq!(processes.map(|id| is_running(&id)), [false; 2]);
    remark_with(&work, "exited before its child processes (sleep)");
    remark_with(&work, "completed 2, failed 0");
}

#[test]
fn a_timeout_kills_the_children_that_ignore_sigterm() {
    let fresh = one_message();
    fresh.cli("queue configure q --retry-limit 0").printed();
    let script = "(trap '' TERM; exec setsid sleep 40) & echo $!; wait";
    let work = Running::start(&fresh.url(), &arguments(&["--timeout", "1s"], script));
    let child = work.line();
    remark_with(&work, "timed out");
    assert!(!is_running(&child));
}

#[test]
fn the_job_of_a_killed_supervisor_is_ended_and_released() {
    let fresh = one_message();
    let script = format!("echo $PPID; {STUBBORN}");
    let work = Running::start(&fresh.url(), &arguments(&[], &script));
    let parent = Pid::from_raw(work.line().parse().unwrap()).unwrap();
    let processes = [work.line(), work.line()];
    kill_process(parent, Signal::KILL).unwrap();
    assert_eq!(next_delivery(&fresh)["deliveryAttempt"], 1);
    assert_eq!(processes.map(|id| is_running(&id)), [false; 2]);
    remark_with(&work, "the job supervisor failed");
    assert_eq!(work.end().0.code(), Some(1));
}

#[test]
fn a_partition_that_returns_after_a_seek_waits_for_its_old_job() {
    let fresh = one_message();
    let flags = ["--concurrency", "2", "--lease", "10m"];
    let work = Running::start(&fresh.url(), &arguments(&flags, "echo $$; exec sleep 40"));
    let first = work.line();
    fresh.cli("group seek g q --to start --yes").printed();
    let second = work.line();
    assert!(!is_running(&first) && is_running(&second));
    drop(work);
    wait_or("the job outlives its worker", || !is_running(&second));
}

#[test]
fn the_jobs_of_an_unordered_partition_run_side_by_side() {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --unordered-spread true").printed();
    fresh.push("q", "spread-0", &["1", "2", "3"]);
    let flags = ["--partition", "spread-0", "--concurrency", "3"];
    let work = Running::start(&fresh.url(), &arguments(&flags, "echo $$; exec sleep 40"));
    let processes = [work.line(), work.line(), work.line()];
    assert_eq!(processes.map(|id| is_running(&id)), [true; 3]);
}

#[test]
fn one_pop_takes_several_jobs_of_a_line_and_each_ends_on_its_own() {
    let fresh = Fresh::new(&[]);
    let ids = ["1", "2", "3"];
    let jobs = ids.map(|id| {
        json!({"queue": "q", "kind": "bill", "key": "acme", "transactionId": id, "payload": id})
    });
    fresh.node.post("/api/v1/jobs/enqueue", &json!({"jobs": jobs}));
    let relay = fresh.node.relay("/api/v1/lease/", &[]);
    let script = "read n; echo $n; test $n = 3 || exec sleep 600";
    let work = Running::start(&relay.url(), &arguments(&["--concurrency", "3", "--text"], script));
    let mut started = [work.line(), work.line(), work.line()];
    started.sort();
    assert_eq!(started, ids);
    assert!(relay.seen("/pop/")[0].path.contains("partitions=3"));

    let state = |id: &str| {
        let job = json!({"queue": "q", "consumerGroup": "g", "key": "acme", "transactionId": id});
        fresh.node.post("/api/v1/jobs/read", &json!({"jobs": [job]}))["jobs"][0]["state"].take()
    };
    wait_or("the last job does not complete", || state("3") == "completed");
    assert_eq!(["1", "2"].map(state), ["running"; 2]);
}
