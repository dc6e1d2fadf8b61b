//! Reads of a few messages out of large records.
#![cfg(target_os = "linux")]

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
