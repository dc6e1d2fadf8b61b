//! A lease whose response does not reach the client is given back, without counting an attempt.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::client::{Client, rows};
use crate::cluster::trio::Trio;
use crate::program::{Program, close};

/// Far shorter than the leases, which last 60 s or more.
const WAIT: &str = "wait=true&timeout=20000";
pub(crate) const POP: &str = "/api/v1/pop/queue/q?leaseSeconds=600";

fn send(address: &str, method: &str, path: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let length = body.len();
    let text =
        format!("{method} {path} HTTP/1.1\r\nHost: q\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).unwrap();
    stream
}

/// Closes a connection after the status line of its response.
pub(crate) fn leave(mut stream: impl Read) {
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200");
}

/// Together more than the buffers of a loopback connection hold.
fn large_payloads() -> impl Iterator<Item = Value> {
    std::iter::repeat_n(json!("x".repeat(1_000_000)), 7)
}

pub(crate) fn large_push() -> Value {
    let item = |payload| json!({"queue": "q", "partition": "large", "payload": payload});
    json!({"items": large_payloads().map(item).collect::<Vec<_>>()})
}

fn push_one(client: &mut Client, partition: &str) {
    client.post(
        "/api/v1/push",
        &json!({"items": [{"queue": "q", "partition": partition, "payload": 1}]}),
    );
}

/// Pops the given number of messages as their first attempt, and returns the last.
fn expect_first_attempt(client: &mut Client, count: usize) -> Value {
    let mut popped = client.get(&format!("{POP}&{WAIT}"));
    assert_eq!(popped["messages"].as_array().map(Vec::len), Some(count), "the lease was kept");
    assert_eq!(popped["messages"][0]["deliveryAttempt"], 1);
    popped["messages"][count - 1].take()
}

fn ack_of(message: &Value) -> Value {
    json!({
        "transactionId": message["transactionId"], "partitionId": message["partitionId"],
        "leaseId": message["leaseId"], "status": "completed",
    })
}

/// The node finds the requests and the ends of their connections together, and the push right behind them.
fn closed_polls_keep_nothing(address: &str, signal: impl Fn(Signal)) {
    let mut client = Client::new(address);
    for round in 0..40 {
        // With the message there already, each poll races with the end of its own connection.
        let is_early = round % 2 == 1;
        if is_early {
            push_one(&mut client, &round.to_string());
        }
        signal(Signal::STOP);
        let poll = |_| send(address, "GET", &format!("{POP}&{WAIT}"), "");
        (0..100).map(poll).collect::<Vec<_>>().iter().for_each(close);
        signal(Signal::CONT);
        if !is_early {
            push_one(&mut client, &round.to_string());
        }
        let message = expect_first_attempt(&mut client, 1);
        assert_eq!(client.post("/api/v1/ack", &ack_of(&message))[0]["success"], true);
    }
}

#[test]
fn polls_that_closed_during_a_pause_keep_no_lease() {
    let node = Program::fresh(&[]);
    closed_polls_keep_nothing(node.address(), |signal| node.signal(signal));
}

#[test]
fn polls_that_closed_on_a_paused_follower_keep_no_lease() {
    let trio = Trio::start(&[]);
    let follower = (trio.leader() + 1) % 3;
    trio.wait_for_health(follower, 200);
    closed_polls_keep_nothing(&trio.http(follower), |signal| trio.signal(follower, signal));
}

fn every_route_gives_back(address: &str) {
    let mut client = Client::new(address);
    let mut small = Vec::new();
    for partition in ["a", "b"] {
        push_one(&mut client, partition);
        small.push(ack_of(&expect_first_attempt(&mut client, 1)));
    }
    client.post("/api/v1/configure", &json!({"queue": "q", "options": {"namespace": "n"}}));
    small[1]["type"] = json!("ack");
    let lease = "leaseSeconds=600";
    for (method, path, body) in [
        ("GET", format!("{POP}&{WAIT}"), String::new()),
        ("GET", format!("/api/v1/pop/queue/q/partition/large?{lease}&{WAIT}"), String::new()),
        ("GET", format!("/api/v1/pop?namespace=n&{lease}"), String::new()),
        ("POST", format!("/api/v1/ack/pop/q?{lease}"), small[0].to_string()),
        (
            "POST",
            format!("/api/v1/transaction/pop/q?{lease}"),
            json!({"operations": [small[1]]}).to_string(),
        ),
    ] {
        client.post("/api/v1/push", &large_push());
        let mut stream = send(address, method, &path, &body);
        // More than a response without messages has.
        stream.read_exact(&mut [0; 10_000]).unwrap_or_else(|error| panic!("{path}: {error}"));
        drop(stream);
        let last = expect_first_attempt(&mut client, 7);
        // That response was delivered, so its lease holds.
        assert_eq!(client.send("GET", POP, "").0, 204, "{path}");
        assert_eq!(client.post("/api/v1/ack", &ack_of(&last))[0]["success"], true);
    }

    let messages: Vec<Value> =
        large_payloads().map(|payload| json!({"payload": payload})).collect();
    let options = json!({"leaseSeconds": 600, "retryLimit": 1});
    client.post("/api/v1/ephemeral/configure", &json!({"queue": "e", "options": options}));
    client.post("/api/v1/ephemeral/push", &json!({"queue": "e", "messages": messages}));
    let pop = format!("/api/v1/ephemeral/pop?queue=e&batch=7&{WAIT}");
    leave(send(address, "GET", &pop, ""));
    let popped = client.get(&pop);
    let attempts = rows(&popped["messages"]).map(|it| &it["attempts"]);
    assert_eq!(attempts.collect::<Vec<_>>(), [1; 7]);
}

#[test]
fn a_response_that_is_cut_off_gives_its_lease_back() {
    let node = Program::fresh(&[]);
    every_route_gives_back(node.address());
}

#[test]
fn a_follower_returns_the_lease_of_a_response_that_is_cut_off() {
    let trio = Trio::start(&[]);
    let follower = (trio.leader() + 1) % 3;
    trio.wait_for_health(follower, 200);
    every_route_gives_back(&trio.http(follower));
}

/// Sends `GET path` as stream 1 of a new HTTP/2 connection, and reads frames until one has the given type and flags.
#[expect(clippy::big_endian_bytes, reason = "the byte order of HTTP/2")]
fn http2_get(address: &str, path: &str, (kind, flags): (u8, u8)) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let length = u8::try_from(path.len()).unwrap();
    // HPACK: GET, http, the authority `q`, and the path.
    let block = [&[0x82, 0x86, 0x01, 1, b'q', 0x04, length], path.as_bytes()].concat();
    let (settings, headers) = ([0, 0, 0, 4, 0, 0, 0, 0, 0], [0, 0, length + 7, 1, 5, 0, 0, 0, 1]);
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    stream.write_all(&[&preface[..], &settings, &headers, &block].concat()).unwrap();
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        stream.read_exact(&mut vec![0; length as usize]).unwrap();
        if head[3] == kind && head[4] & flags == flags {
            return stream;
        }
    }
}

#[test]
fn an_http2_stream_that_is_reset_gives_its_lease_back() {
    const DATA: u8 = 0;
    const END_STREAM: u8 = 1;
    const CANCEL: [u8; 13] = [0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 8];
    let node = Program::fresh(&[]);
    let mut client = Client::new(node.address());
    // A small response is copied into the connection's buffer, and a larger one is not.
    for size in [1, 30_000] {
        let item =
            json!({"queue": "q", "partition": size.to_string(), "payload": "x".repeat(size)});
        client.post("/api/v1/push", &json!({"items": [item]}));
        drop(http2_get(node.address(), POP, (DATA, END_STREAM)));
    }
    client.post("/api/v1/push", &large_push());
    // The flow-control window holds the rest back. The first connection closes, and the second stays open.
    drop(http2_get(node.address(), POP, (DATA, 0)));
    let mut stream = http2_get(node.address(), &format!("{POP}&{WAIT}"), (DATA, 0));
    stream.write_all(&CANCEL).unwrap();
    expect_first_attempt(&mut client, 7);
    assert_eq!(client.send("GET", POP, "").0, 204, "a delivered lease was taken back");
}

#[test]
fn a_stream_claim_whose_client_left_holds_nothing() {
    let node = Program::fresh(&[]);
    let mut client = Client::new(node.address());
    let query = json!({"name": "s", "source_queue": "q", "config_hash": "h"});
    let query = client.post("/streams/v1/queries", &query)["query_id"].take();
    push_one(&mut client, "p");
    let pop = format!("/api/v1/pop/queue/q?consumerGroup=streams.s&subscriptionMode=all&{WAIT}");
    let first = client.get(&format!("{pop}&autoAck=true"));
    let ids = [&first["partitionId"]];
    let claim = json!({"query_id": query, "partition_ids": ids, "lease_seconds": 600}).to_string();
    for _ in 0..5 {
        // Each client leaves while its claim waits for the sync, or soon after.
        for _ in 0..20 {
            node.signal(Signal::STOP);
            drop(send(node.address(), "POST", "/streams/v1/claim", &claim));
            node.signal(Signal::CONT);
            client.get("/health");
        }
        push_one(&mut client, "p");
        assert_eq!(client.get(&format!("{pop}&autoAck=true"))["partition"], "p");
    }
}
