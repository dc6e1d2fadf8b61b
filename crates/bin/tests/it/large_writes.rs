//! Writes that need more memory than the node may have.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::client::{Client, send_raw};
use crate::cluster::trio::wait_healthy;
use crate::program::Program;

fn member(limit: &str, more: &[(&str, &str)]) -> Program {
    let own = [("QUEEN_RAFT_REPLICATOR", "openraft"), ("QUEEN_MEMORY_LIMIT_BYTES", limit)];
    let node = Program::fresh(&[&own, more].concat());
    wait_healthy(node.address());
    node
}

/// A megabyte of text that hardly compresses.
fn noise() -> String {
    let states = std::iter::successors(Some(1_u64), |state| {
        Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1))
    });
    STANDARD.encode(states.take(750_000).map(|it| it.to_le_bytes()[7]).collect::<Vec<_>>())
}

fn items(payload: &str, count: usize) -> String {
    let item = format!(r#"{{"queue":"q","payload":"{payload}"}}"#);
    format!(r#""items":[{}]"#, vec![item; count].join(","))
}

#[test]
fn a_member_with_256_mib_refuses_58_mb_in_every_form() {
    let node = member("256MiB", &[]);
    let noise = noise();
    let items = items(&noise, 58);
    let push = format!("{{{items}}}");
    let refused = |path: &str, body: &[u8]| {
        let (status, error) = Client::new(node.address()).send_bytes("POST", path, body);
        assert_eq!(status, 413, "{path}");
        assert!(error.to_string().contains("memory limit of 268435456 bytes"), "{error}");
    };
    refused("/api/v1/push", push.as_bytes());
    let transaction = format!(r#"{{"operations":[{{"type":"push",{items}}}]}}"#);
    refused("/api/v1/transaction", transaction.as_bytes());
    let line = format!(r#"{{"type":"message","partition":"p","payload":"{noise}"}}"#) + "\n";
    let import = "/api/v1/imports/00000000-0000-0000-0000-000000000001/lines?queue=q&to=1";
    refused(import, line.repeat(58).as_bytes());

    // A million tiny messages compress to a few hundred bytes.
    let count = 1_000_000_u32.to_le_bytes();
    let content =
        [b"\x01\0\0\0\x01\0q\x01\0p", &count[..], &b"\x01\0\0\x001".repeat(1_000_000)].concat();
    let length = u32::try_from(content.len()).unwrap().to_le_bytes();
    let packed = zstd::bulk::compress(&content, 1).unwrap();
    refused("/api/v1/push", &[b"QPB1\x03", &length[..], &packed].concat());

    let head = "POST /api/v1/push HTTP/1.1\r\nHost: q\r\nConnection: close\r\n\
                Transfer-Encoding: chunked\r\n\r\n";
    let mut chunked = send_raw(node.address(), head.as_bytes());
    write!(chunked, "{:x}\r\n{push}\r\n0\r\n\r\n", push.len()).unwrap();
    assert!(std::io::read_to_string(chunked).unwrap().starts_with("HTTP/1.1 413"));
}

#[test]
fn a_push_that_fits_passes_and_an_explicit_limit_wins() {
    let push = |node: &Program, payload: &str| {
        node.call("POST", "/api/v1/push", &format!("{{{}}}", items(payload, 30))).0
    };
    assert_eq!(push(&member("160MiB", &[]), &noise()), 413);
    assert_eq!(push(&member("160MiB", &[]), &"x".repeat(1_000_000)), 201);
    // The memory guard may still respond 503.
    let explicit = [("QUEEN_MAX_BODY_BYTES", "64MiB")];
    assert_ne!(push(&member("160MiB", &explicit), &noise()), 413);
}

#[test]
#[cfg(target_os = "linux")]
fn many_jobs_are_refused_within_the_memory_limit() {
    let node = Program::fresh(&[("QUEEN_MEMORY_LIMIT_BYTES", "256MiB")]);
    let list = |count, element: &str| format!("[{}]", vec![element; count].join(","));
    let delayed = r#"{"queue":"q","kind":"k","payload":1,"delayMs":3600000}"#;
    let batch = |parts| format!(r#"{{"queue":"q","kind":"k","batch":{{"parts":{parts}}}}}"#);
    let nested = batch(list(10_000, &batch(list(100, r#"{"queue":"q","kind":"k"}"#))));
    let enqueue = |count| format!(r#"{{"jobs":{}}}"#, list(count, delayed));
    for (path, body) in [("/api/v1/jobs/enqueue", enqueue(100_000)), ("/api/v1/jobs/batch", nested)]
    {
        let (status, error) = Client::new(node.address()).send_bytes("POST", path, body.as_bytes());
        assert_eq!(status, 413, "{path}");
        assert!(error.to_string().contains("memory limit"), "{error}");
    }
    node.ask("POST", "/api/v1/jobs/enqueue", &enqueue(10_000));
    let peak = node.peak_resident_bytes();
    assert!(peak < 256 << 20, "{peak}");
}
