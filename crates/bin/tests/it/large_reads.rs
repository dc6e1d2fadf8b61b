//! The memory of reads: of a few messages out of large records, and of large messages.
#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;

use crate::program::Program;

const PARTITIONS: usize = 16;
const JOBS: usize = 10_000;

#[test]
fn reads_keep_only_what_they_deliver_and_share_a_budget() {
    let node = Program::fresh(&[]);
    let payload = "x".repeat(1000);
    for partition in 0..PARTITIONS {
        let item = format!(r#"{{"queue":"q","partition":"{partition}","payload":"{payload}"}}"#);
        node.ask(
            "POST",
            "/api/v1/push",
            &format!(r#"{{"items":[{}]}}"#, vec![item; JOBS].join(",")),
        );
        let position = json!({"queue": "q", "partition": partition.to_string(), "consumerGroup": "g", "offset": JOBS - 1});
        node.post("/api/v1/transaction", &json!({"positions": [position]}));
    }
    // The allocator's delay would add freed pages to the peak, by an amount that depends on scheduling.
    let node =
        node.restarted(&[("QUEEN_MEMORY_LIMIT_BYTES", "128MiB"), ("MIMALLOC_PURGE_DELAY", "0")]);
    let before = node.peak_resident_bytes();
    let grown_mib = || (node.peak_resident_bytes() - before) >> 20;

    let popped = node.get("/api/v1/pop/queue/q?consumerGroup=g&partitions=16&batch=16");
    assert_eq!(popped["messages"].as_array().unwrap().len(), PARTITIONS);
    assert!(grown_mib() < 64, "a pop took {} MiB", grown_mib());

    std::thread::scope(|scope| {
        for partition in (0..PARTITIONS).cycle().take(64) {
            let entry =
                json!({"queue": "q", "partition": partition.to_string(), "offset": JOBS - 1});
            let (node, request) = (&node, json!({"entries": [entry], "maxWaitMs": 1000}));
            scope.spawn(move || {
                assert!(node.post("/api/v1/fetch", &request).to_string().contains("xxx"));
            });
        }
    });
    assert!(grown_mib() < 64, "fetches took {} MiB", grown_mib());
}

#[test]
fn responses_with_single_messages_obey_the_budget() {
    let node = Program::fresh(&[]);
    let item = json!({"queue": "q", "transactionId": "m", "payload": "x".repeat(6 << 20)});
    node.post("/api/v1/push", &json!({"items": [item]}));
    let node =
        node.restarted(&[("QUEEN_MEMORY_LIMIT_BYTES", "256MiB"), ("MIMALLOC_PURGE_DELAY", "0")]);
    let before = node.peak_resident_bytes();
    // They read only the status, so each response stays in the node.
    let ask = || {
        let mut socket = TcpStream::connect(node.address()).unwrap();
        socket.write_all(b"GET /api/v1/messages/1/m HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        socket
    };
    let sockets: Vec<_> = (0..48).map(|_| ask()).collect();
    let status = |mut socket: &TcpStream| {
        let mut line = [0; 12];
        socket.read_exact(&mut line).map(|()| line[9..].to_vec()).unwrap_or_default()
    };
    let statuses: Vec<_> = sockets.iter().map(status).collect();
    assert!(statuses.iter().any(|it| it == b"200"), "{statuses:?}");
    let grown_mib = (node.peak_resident_bytes() - before) >> 20;
    assert!(grown_mib < 200, "the responses took {grown_mib} MiB");
}
