//! The worker's own trouble costs a message neither a retry nor a delivery.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use queen_testkit::process;
use rustix::process::{Pid, Signal, kill_process_group};

use super::super::relay::Fate;
use super::super::{Fresh, LIMIT, Running, piped, run};
use super::{RELEASE, arguments, next_ack, next_delivery, remark_with};
use crate::cluster::trio::wait_or;

/// A queue on which one counted failure or delivery makes a dead letter.
fn strict_queue(payloads: &[&str]) -> Fresh {
    let fresh = Fresh::new(&[]);
    fresh.cli("queue create q --retry-limit 0 --max-deliveries 1").printed();
    fresh.push("q", "p", payloads);
    fresh
}

#[track_caller]
fn assert_uncounted(fresh: &Fresh) {
    assert_eq!(fresh.cli("dlq q").printed(), "no dead letters\n");
    let message = next_delivery(fresh);
    assert_eq!((&message["data"], &message["deliveryAttempt"]), (&1.into(), &1.into()));
}

#[test]
fn a_stream_that_closes_during_a_job_fails_no_message() {
    for stream in [1, 2] {
        let fresh = strict_queue(&["1", "2"]);
        let script = format!("while echo line >&{stream}; do :; done; exit 1");
        let mut command = piped(&[("QUEEN_URL", &fresh.url())], &arguments(&["--drain"], &script));
        let mut work = process::Running::start(&mut command).unwrap();
        let child = work.child();
        let mut reader: Box<dyn std::io::Read> = match stream {
            1 => Box::new(child.stdout.take().unwrap()),
            _ => Box::new(child.stderr.take().unwrap()),
        };
        reader.read_exact(&mut [0]).unwrap();
        drop(reader);
        assert_eq!(work.wait(LIMIT).unwrap().code(), Some(1));
        assert_uncounted(&fresh);
    }
}

#[test]
fn an_output_that_accepts_nothing_fails_no_message() {
    let closed = std::io::pipe().unwrap().1;
    let full = File::options().write(true).open("/dev/full").unwrap();
    let read_only = File::open("/dev/null").unwrap();
    for stdout in [Stdio::from(closed), full.into(), read_only.into()] {
        let fresh = strict_queue(&["1", "2"]);
        let mut command = piped(&[("QUEEN_URL", &fresh.url())], &arguments(&["--drain"], "cat"));
        crate::assert_fails(
            &command.stdout(stdout).output().unwrap(),
            "cannot write to standard output",
        );
        assert_uncounted(&fresh);
    }
}

#[test]
fn a_failed_start_counts_no_delivery() {
    let fresh = strict_queue(&["1"]);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("job");
    std::fs::write(&path, "#!/missing/interpreter\n").unwrap();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
    let direct =
        ["work", "q", "--group", "g", "--from", "start", "--drain", "--", path.to_str().unwrap()];
    for arguments in [&direct[..], &arguments(&["--drain"], "./missing")] {
        let done = fresh.run(arguments);
        assert!(done.code == Some(1) && done.said.contains("was released"), "{done:?}");
    }
    assert_uncounted(&fresh);
}

/// A queue on which one counted failure makes a dead letter.
fn queue_with_deliveries(max_deliveries: u32) -> Fresh {
    let fresh = strict_queue(&["1"]);
    fresh.cli(&format!("queue configure q --max-deliveries {max_deliveries}")).printed();
    fresh
}

#[track_caller]
fn assert_interrupted(fresh: &Fresh, max_deliveries: u32) {
    if max_deliveries == 1 {
        wait_or("no dead letter", || fresh.cli("dlq q").printed().contains("maxDeliveries"));
    } else {
        assert_uncounted(fresh);
    }
}

#[test]
fn a_service_stop_that_reaches_the_command_is_no_failure() {
    // The order in which a service manager signals the processes is not defined.
    for (is_worker_first, max_deliveries) in [(true, 2), (false, 2), (true, 1)] {
        let fresh = queue_with_deliveries(max_deliveries);
        let script = "trap 'exit 143' TERM; cut -d' ' -f5 /proc/$$/stat; sleep 40 & wait";
        let work = Running::start(&fresh.url(), &arguments(&[], script));
        let group = Pid::from_raw(work.line().parse().unwrap()).unwrap();
        if is_worker_first {
            work.child.signal(Signal::TERM).unwrap();
            remark_with(&work, "stopping");
        }
        kill_process_group(group, Signal::TERM).unwrap();
        if !is_worker_first {
            work.child.signal(Signal::TERM).unwrap();
        }
        assert!(work.end().0.success());
        assert_interrupted(&fresh, max_deliveries);
    }
}

#[test]
fn the_stop_timeout_kills_a_command_and_then_releases_its_message() {
    check_stop_timeout(2);
}

#[test]
fn with_one_delivery_the_stop_timeout_makes_a_dead_letter() {
    check_stop_timeout(1);
}

fn check_stop_timeout(max_deliveries: u32) {
    // The release has two seconds, so a run on a stalled host is repeated.
    wait_or("no stop has succeeded", || {
        let fresh = queue_with_deliveries(max_deliveries);
        let script = "trap '' TERM; echo $$; exec sleep 600";
        let work = Running::start(&fresh.url(), &arguments(&["--stop-timeout", "1s"], script));
        let command = Pid::from_raw(work.line().parse().unwrap()).unwrap();
        work.child.signal(Signal::TERM).unwrap();
        let is_released = std::iter::repeat_with(|| work.remark())
            .find(|line| line.contains("completed 0"))
            .is_some_and(|summary| summary.contains("released 1"));
        if is_released {
            assert!(rustix::process::test_kill_process(command).is_err());
            assert!(work.end().0.success());
            assert_interrupted(&fresh, max_deliveries);
        }
        is_released
    });
}

#[test]
fn the_poll_timeout_limits_a_poll() {
    let fresh = strict_queue(&["1"]);
    let relay = fresh.node.relay(RELEASE, &[]);
    let _work = Running::start(&relay.url(), &arguments(&["--poll-timeout", "2s"], "true"));
    wait_or("no poll lasts 2 s", || {
        relay.seen("/pop/").iter().any(|poll| poll.path.ends_with("timeout=2000"))
    });
}

#[test]
fn exit_code_143_without_a_stop_is_a_failure() {
    let fresh = strict_queue(&["1"]);
    fresh
        .run(&arguments(&["--drain"], "exit 143"))
        .warned("dead letter: the command exited with code 143");
}

#[test]
fn the_last_poll_of_an_idle_worker_counts_no_delivery() {
    let fresh = strict_queue(&["1"]);
    let (relay, gate) = fresh.node.holding_relay("/api/v1/pop/");
    let work = Running::start(&relay.url(), &arguments(&[], "cat"));
    while !relay.next_answered().unwrap().path.starts_with("/api/v1/pop/") {}
    work.child.signal(Signal::TERM).unwrap();
    remark_with(&work, "stopping");
    gate.open();
    let (status, lines) = work.end();
    assert!(status.success() && lines.is_empty(), "{status}: {lines:?}");
    assert_uncounted(&fresh);
}

#[test]
fn a_release_that_fails_is_repeated() {
    for fate in [Fate::Page(404), Fate::Refused(503)] {
        let fresh = Fresh::new(&[]);
        fresh.push("q", "p", &["1"]);
        let relay = fresh.node.relay(RELEASE, &[fate]);
        let done = run(&relay.url(), &arguments(&[], "exit 127"), b"");
        assert!(done.said.contains("was released"), "{done:?}");
        assert!(next_ack(&relay).starts_with(RELEASE) && next_ack(&relay).starts_with(RELEASE));
        assert_eq!(next_delivery(&fresh)["deliveryAttempt"], 1);
    }
}

#[test]
fn the_lease_names_its_holder() {
    let fresh = strict_queue(&["1", "2"]);
    // The second message arrives with the ack of the first.
    let work =
        Running::start(&fresh.url(), &arguments(&[], "read n; test $n = 1 || { echo; sleep 40; }"));
    work.line();
    let host = rustix::system::uname().nodename().to_str().unwrap().to_owned();
    let name = format!("{host}:{}", work.child.id());
    wait_or("the holder is not shown", || fresh.cli("lag --json").out.contains(&name));
}
