//! A rolling restart: connections drain, and `queen cluster wait` says when to go on.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::item;
use super::trio::{Trio, wait};
use crate::client::Client;
use crate::commands::Done;

#[test]
fn a_stopping_member_serves_one_more_request_on_an_idle_connection() {
    let mut trio = Trio::start(&[]);
    let leader = trio.leader();
    let mut idle = TcpStream::connect(trio.http(leader)).unwrap();
    let mut client = Client::over(idle.try_clone().unwrap());
    client.get("/health");
    trio.signal(leader, Signal::TERM);
    trio.wait_for_line(leader, "leadership handed off");
    wait(|| TcpStream::connect(trio.http(leader)).is_err(), || "the port stays open".to_owned());
    let body = item(1);
    let head =
        format!("POST /api/v1/push HTTP/1.1\r\nHost: q\r\nContent-Length: {}\r\n\r\n", body.len());
    idle.write_all(format!("{head}{body}").as_bytes()).unwrap();
    let mut response = String::new();
    idle.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 201"), "{response}");
    assert!(response.contains("connection: close\r\n"), "{response}");
    assert_eq!(trio.wait_for_end(leader).0, Some(0));
}

fn cluster_wait(trio: &Trio, through: usize, options: &str) -> Done {
    super::cli::cluster(trio, through, &format!("wait {options}"))
}

#[test]
fn wait_returns_once_every_member_has_been_healthy_for_a_while() {
    let mut trio = Trio::new(&[("QUEEN_RAFT_GROUPS", "2")]);
    trio.restart_stopped();
    let done = cluster_wait(&trio, 0, "--healthy-for 0s --timeout 1m");
    assert_eq!(done.out, "all 3 members are healthy: the next node may be stopped\n", "{done:?}");
    assert!(cluster_wait(&trio, 0, "--timeout 6s").failed().contains("--healthy-for"));

    // The lag is small, but a member lacks committed entries of the second group.
    let wait_while_behind = || {
        let done =
            super::cli::cluster_seeing(&trio, 0, "wait --healthy-for 0s --timeout 1s", |body| {
                body["groups"][1]["body"]["membership"]["members"][2]["matched"] = 1.into();
            });
        assert_eq!(done.code, Some(1), "{done:?}");
        done.said
    };
    wait(|| wait_while_behind().contains("node 3 is at entry 1 of"), wait_while_behind);

    trio.terminate(2);
    for (through, reason) in [(0, "timed out after 2s"), (2, &*trio.http(2))] {
        let failed = cluster_wait(&trio, through, "--healthy-for 0s --timeout 2s");
        assert!(failed.code == Some(1) && failed.said.contains(reason), "{failed:?}");
    }
    let started = Instant::now();
    trio.restart(2);
    let done = cluster_wait(&trio, 2, "--healthy-for 2s --timeout 1m");
    assert!(done.code == Some(0) && started.elapsed() >= Duration::from_secs(2), "{done:?}");
    assert!((0..3).all(|node| trio.health(node).0 == 200));
}
