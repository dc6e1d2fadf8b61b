//! Three programs that are one broker.

mod alone;
mod catch_up;
mod cli;
mod digest;
mod encryption;
mod ephemeral;
mod first_start;
mod full;
mod headers;
mod identity;
mod ipv6;
mod layouts;
mod leaving;
mod members;
mod paths;
mod polls;
mod restart;
mod retention;
mod security;
mod skip;
mod status;
mod switches;
mod too_new;
mod transfer;
pub(crate) mod trio;
mod urls;

use std::collections::BTreeSet;
use std::io::Read;
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use serde_json::Value;
use trio::Trio;

use crate::client::{call_at, rows, send_raw};
use crate::logs::assert_logged;
use crate::program::Program;

/// Pushes a message through a node until it is taken; its payload is the number.
fn push(trio: &Trio, node: usize, number: u64) {
    trio.ask_until_taken(node, "POST", "/api/v1/push", &item(number));
}

fn push_each(trio: &Trio, node: usize, numbers: std::ops::Range<u64>) {
    numbers.for_each(|number| push(trio, node, number));
}

/// Pushes each number through the node that is its remainder by three.
fn push_in_turn(trio: &Trio, numbers: std::ops::Range<u64>) {
    numbers.for_each(|number| push(trio, (number % 3) as usize, number));
}

/// A push of one message whose payload is the number.
pub(crate) fn item(number: u64) -> String {
    format!(r#"{{"items":[{{"queue":"q","transactionId":"t{number}","payload":{number}}}]}}"#)
}

/// Everything in the queue, in order, taken and acknowledged through the nodes in turn.
fn drain(trio: &Trio, nodes: &[usize]) -> Vec<u64> {
    let mut found = Vec::new();
    for turn in 0.. {
        let node = nodes[turn % nodes.len()];
        // Small batches at first, so that every node takes part.
        let batch = if turn < 20 { 7 } else { 1000 };
        let path = format!("/api/v1/pop/queue/q?batch={batch}&autoAck=true");
        let answer = trio.ask_until_taken(node, "GET", &path, "");
        if answer.is_empty() {
            return found;
        }
        let answer: Value = serde_json::from_str(&answer).unwrap();
        let messages = answer["messages"].as_array().unwrap().clone();
        found.extend(messages.iter().map(|message| message["data"].as_u64().unwrap()));
    }
    unreachable!("a queue ends")
}

#[test]
fn a_message_goes_in_and_out_through_any_node() {
    let trio = Trio::start(&[]);
    trio.ask_until_taken(0, "POST", "/api/v1/push", r#"{"items":[{"queue":"q","payload":1}]}"#);
    let popped = trio.json(1, "GET", "/api/v1/pop/queue/q?batch=1", "");
    let (message, lease) = (&popped["messages"][0], &popped["leaseId"]);
    assert_eq!(message["data"], 1);
    let ack = format!(
        r#"{{"transactionId":{},"partitionId":{},"leaseId":{lease},"status":"completed"}}"#,
        message["transactionId"], message["partitionId"]
    );
    let acked = trio.ask_until_taken(2, "POST", "/api/v1/ack", &ack);
    assert!(acked.contains("\"success\":true"), "{acked}");
    assert!(drain(&trio, &[0, 1, 2]).is_empty());

    let follower = (trio.leader() + 1) % 3;
    let send = |method, path, body: &str| -> Value { trio.json(follower, method, path, body) };
    let ack_of = |popped: &Value, number: u64| {
        let message = &popped["messages"][0];
        assert_eq!(message["data"], number, "{popped}");
        serde_json::json!({"type": "ack", "transactionId": message["transactionId"],
            "partitionId": message["partitionId"], "leaseId": message["leaseId"]})
    };
    push_each(&trio, follower, 2..5);
    let popped = send("GET", "/api/v1/pop/queue/q?batch=1", "");
    let acked = send("POST", "/api/v1/ack/pop/q?batch=1", &ack_of(&popped, 2).to_string());
    let body = format!(r#"{{"operations":[{}]}}"#, ack_of(&acked["next"], 3));
    let done = send("POST", "/api/v1/transaction/pop/q?batch=1", &body);
    let last = send("POST", "/api/v1/ack/pop/q", &ack_of(&done["next"], 4).to_string());
    assert!(last["result"][0]["success"] == true && last["next"].is_null(), "{last}");
    trio.stop();
}

#[test]
fn a_forwarded_response_says_so() {
    let trio = Trio::with_message(&[]);
    let push = r#"{"items":[{"queue":"q","payload":1}]}"#;
    for (route, body) in [("GET /api/v1/pop/queue/q", ""), ("POST /api/v1/push", push)] {
        let head = "Host: localhost\r\nConnection: close\r\nContent-Type: application/json";
        let request =
            format!("{route} HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let is_forwarded = |node: usize| {
            let mut response = String::new();
            send_raw(trio.http(node), request.as_bytes()).read_to_string(&mut response).unwrap();
            response.contains("\r\nqueen-forwarded: true\r\n")
        };
        trio::eventually(|| trio.leader_first().map(is_forwarded) == [false, true, true]);
    }
}

#[test]
fn the_transactions_of_a_forwarded_batch_commit_once_through_a_failover() {
    let mut trio = Trio::with_message(&[]);
    let [leader, follower, _] = trio.leader_first();
    let add = r#"{"kv":[{"op":"incr","ns":"n","key":"count","delta":1,"forever":true}]}"#;
    let body = format!(r#"{{"transactions":[{}]}}"#, [add; 5].join(","));
    let (address, unknown) = (trio.http(follower), Arc::new(AtomicU64::new(0)));
    let counted = Arc::clone(&unknown);
    let writer = trio::Writer::start(0, move |_| {
        let (_, text) = call_at(&address, "", ("POST", "/api/v1/transaction/batch", &body));
        let is_committed = text.matches(r#""status":200"#).count() == 5;
        counted.fetch_add((!is_committed).into(), SeqCst);
        is_committed
    });
    writer.advance();
    trio.kill(leader);
    writer.advance();
    let committed = writer.finish();
    let count = trio.json(follower, "GET", "/api/v1/kv/n/count", "")["value"].as_u64().unwrap();
    let expected = committed * 5..=(committed + unknown.load(SeqCst)) * 5;
    assert!(expected.contains(&count), "{count} is not in {expected:?}");
}

#[test]
fn a_leader_that_fails_is_followed_by_another_one() {
    let mut trio = Trio::with_message(&[("QUEEN_RAFT_SEGMENT_BYTES", "65536")]);
    let leader = trio.leader();
    // The next file of a log cannot be made there: what makes it ahead fails, and with it the node. Nothing is proposed
    // that could fail in the consensus library.
    for log in std::fs::read_dir(trio.dir(leader).join("qlog")).unwrap() {
        let log = log.unwrap().path();
        if log.is_dir() {
            std::fs::create_dir(log.join("r00000002.qlog")).unwrap();
        }
    }
    // More than half a file also when it is compressed.
    let mut text = String::new();
    for n in 0..6_000u64 {
        text.push_str(&n.wrapping_mul(2_654_435_761).to_string());
    }
    let body = format!(r#"{{"items":[{{"queue":"q","transactionId":"t1","payload":"{text}"}}]}}"#);
    let (status, answer) = trio.call(leader, "POST", "/api/v1/push", &body);
    // The node may fail before it can answer.
    assert!(status == 201 || status == 503, "{answer}");
    trio::wait(|| trio.health(leader).1["raft"]["role"] == "stopped", || "it goes on".to_owned());
    let next = trio.leader();
    assert_ne!(next, leader);
    push(&trio, next, 2);
    push(&trio, 3 - next - leader, 3);
    trio.kill(leader);
    trio.stop();
}

#[test]
fn what_was_answered_outlives_each_node_in_turn() {
    let mut trio = Trio::start(&[("QUEEN_RAFT_SEGMENT_BYTES", "65536")]);
    let mut number = 0;
    for round in 0..3 {
        for _ in 0..20 {
            push(&trio, number % 3, number as u64);
            number += 1;
        }
        let leader = trio.leader();
        trio.kill(if round == 2 { (leader + 1) % 3 } else { leader });
        for _ in 0..20 {
            push(&trio, trio.any_running(number), number as u64);
            number += 1;
        }
        trio.restart_stopped();
        trio.wait_until_equal();
    }
    let all: Vec<u64> = (0..number as u64).collect();
    assert_eq!(drain(&trio, &[0, 1, 2]), all);
    trio.stop();
}

#[test]
fn a_node_that_was_away_reads_what_it_missed_from_the_logs_of_another() {
    let settings = [("QUEEN_RAFT_SEGMENT_BYTES", "65536"), ("QUEEN_RAFT_LOG_CACHE_MB", "1")];
    let mut trio = Trio::with_message(&settings);
    let away = (trio.leader() + 1) % 3;
    trio.kill(away);
    // More than memory keeps, over many files.
    let text = "x".repeat(40_000);
    for number in 0..60 {
        let body = format!(
            r#"{{"items":[{{"queue":"large{}","transactionId":"{number}","payload":"{number} {text}"}}]}}"#,
            number % 3
        );
        trio.ask_until_taken(trio.any_running(number), "POST", "/api/v1/push", &body);
    }
    trio.restart_stopped();
    trio.wait_until_equal();
    // It serves alone what it was sent, when the one that sent it is gone.
    let leader = trio.leader();
    trio.kill(leader);
    let mut found = BTreeSet::new();
    for queue in 0..3 {
        loop {
            let path = format!("/api/v1/pop/queue/large{queue}?batch=10&autoAck=true");
            let answer = trio.ask_until_taken(away, "GET", &path, "");
            if answer.is_empty() {
                break;
            }
            let answer: Value = serde_json::from_str(&answer).unwrap();
            for message in answer["messages"].as_array().unwrap() {
                let data = message["data"].as_str().unwrap();
                assert_eq!(data.len() - text.len(), data.find('x').unwrap());
                found.insert(data.split(' ').next().unwrap().parse::<u64>().unwrap());
            }
        }
    }
    assert_eq!(found, (0..60).collect());
    trio.stop();
}

/// Damages a record in the first file of the queue's log.
fn damage(dir: &Path) {
    let logs = std::fs::read_dir(dir.join("qlog")).unwrap();
    let mut files = logs.map(|log| log.unwrap().path().join("r00000001.qlog"));
    // The log for the rest has no messages.
    let is_of_queue = |file: &PathBuf| file.metadata().is_ok_and(|found| found.len() > 30_100);
    let damaged = files.find(is_of_queue).unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(&damaged).unwrap();
    file.write_all_at(b"!", 30_000).unwrap();
}

/// Pushes a message with a text of this length that cannot be compressed much.
fn push_noise(trio: &Trio, node: usize, number: u64, len: usize) {
    let mut rng = queen_testkit::rng::Rng::new(number);
    let text: String =
        std::iter::repeat_with(|| format!("{:016x}", rng.next())).take(len / 16).collect();
    let item =
        serde_json::json!({"queue": "q", "transactionId": format!("t{number}"), "payload": text});
    trio.ask_until_taken(node, "POST", "/api/v1/push", &format!(r#"{{"items":[{item}]}}"#));
}

#[test]
fn a_copy_of_a_damaged_directory_is_not_sent_while_another_voter_has_a_sound_one() {
    let mut trio = Trio::start(&EAGER);
    let leader = trio.leader();
    for number in 0..40 {
        push_noise(&trio, leader, number, 4000);
    }
    trio.wait_until_equal();
    damage(&trio.dir(leader));
    let lost = (leader + 1) % 3;
    let sound = (leader + 2) % 3;
    // Whoever leads: its log begins too late for a node that comes back empty.
    let is_purged = || [leader, sound].iter().all(|node| trio.purged(*node) > 10);
    trio::wait(is_purged, || "nothing is purged".to_owned());
    trio.wipe(lost);
    members::changed(&trio, sound, "DELETE", &format!("/members/{}", lost + 1), &Value::Null);
    trio.restart_with(lost, &[("QUEEN_RAFT_JOIN", "true")]);
    members::changed(&trio, sound, "POST", "/learners", &members::at(&trio, lost));
    trio.wait_for_snapshot(lost);
    trio.restart(lost);
    members::add_voter(&trio, sound, lost);
    let entry =
        r#"{"entries":[{"queue":"q","partition":"Default","offset":0,"maxBytes":4000000}]}"#;
    let read = trio.json(lost, "POST", "/api/v1/fetch", entry);
    assert_eq!(read["entries"][0]["records"].as_array().unwrap().len(), 40);
    trio.stop();
}

#[test]
fn a_leader_that_cannot_read_what_another_node_needs_gives_the_lead_away() {
    let settings = [("QUEEN_RAFT_SEGMENT_BYTES", "65536"), ("QUEEN_RAFT_LOG_CACHE_MB", "1")];
    let mut trio = Trio::with_message(&settings);
    trio.wait_until_equal();
    let [leader, away, _] = trio.leader_first();
    trio.kill(away);
    // More than memory keeps, over many files, and nothing that gets smaller.
    for number in 1..100 {
        push_noise(&trio, leader, number, 40_000);
    }
    damage(&trio.dir(leader));
    let last = trio.applied(leader);
    trio.restart_stopped();
    trio::wait(|| trio.applied(away) >= last, || format!("node {away} stays behind"));
    // The one that could not send it is a member as before.
    push(&trio, leader, 100);
    // Its own log is sound, whoever leads.
    let mut read = 0;
    while read < 101 {
        let entry =
            format!(r#"{{"queue":"q","partition":"Default","offset":{read},"maxBytes":1000000}}"#);
        let body = format!(r#"{{"entries":[{entry}]}}"#);
        let answer = trio.json(away, "POST", "/api/v1/fetch", &body);
        assert_eq!(answer["entries"][0]["error"], Value::Null);
        read += answer["entries"][0]["records"].as_array().unwrap().len();
    }
    trio.stop();
}

#[test]
fn a_leader_that_cannot_read_a_message_lets_another_one_deliver_it() {
    let trio = Trio::start(&[]);
    let leader = trio.leader();
    for number in 0..40 {
        push_noise(&trio, leader, number, 4000);
    }
    trio.wait_until_equal();
    damage(&trio.dir(leader));
    // Through the damaged node itself, and through one that hands the call on.
    for (group, node) in [("a", leader), ("b", (leader + 1) % 3)] {
        let mut found = Vec::new();
        let path = format!(
            "/api/v1/pop/queue/q?batch=50&autoAck=true&consumerGroup={group}&subscriptionMode=all"
        );
        while found.len() < 40 {
            let (status, answer) = trio.call(node, "GET", &path, "");
            assert_eq!(status, 200, "{answer}");
            let answer: Value = serde_json::from_str(&answer).unwrap();
            let ids = rows(&answer["messages"]);
            found.extend(ids.map(|message| message["transactionId"].as_str().unwrap().to_owned()));
        }
        assert_eq!(found, (0..40).map(|number| format!("t{number}")).collect::<Vec<_>>());
    }
    assert_ne!(trio.leader(), leader);
    trio.stop();
}

/// Few entries are kept, for members that were heard of within two seconds.
pub(crate) const EAGER: [(&str, &str); 4] = [
    ("QUEEN_RAFT_LOG_KEEP", "8"),
    ("QUEEN_RAFT_PURGE_HOLD_S", "1"),
    ("QUEEN_RAFT_DURABLE_EVERY_MS", "50"),
    ("QUEEN_RAFT_SEGMENT_BYTES", "65536"),
];

#[test]
fn a_node_that_was_away_too_long_is_sent_a_snapshot_and_holds_everything() {
    let mut trio = Trio::start(&EAGER);
    push_each(&trio, 0, 0..10);
    trio.wait_until_equal();
    let [leader, away, _] = trio.leader_first();
    let held = trio.applied(away);
    trio.kill(away);
    let mut number = 10;
    // Each push is an entry, so that there is something to purge.
    trio::wait_or("the leader keeps what the member lacks", || {
        push(&trio, leader, number);
        number += 1;
        trio.purged(leader) > held
    });
    trio.restart(away);
    let log = trio.wait_for_snapshot(away);
    assert!(log.contains("snapshot staged: restarting to load it"), "{log}");
    assert_logged(&log, "ERROR", &["the process exits to load a received snapshot"]);
    assert!(!log.contains("FATAL"), "{log}");
    let report = crate::succeeds(&["doctor", trio.dir(away).to_str().unwrap()]);
    assert!(
        report.contains("snapshot.pending") && report.contains("is loaded at startup"),
        "{report}"
    );
    push(&trio, leader, number);
    number += 1;
    trio.restart(away);
    trio.wait_until_equal();
    assert!(trio.purged(away) >= held);
    let names = std::fs::read_dir(trio.dir(away)).unwrap();
    let names: Vec<String> =
        names.map(|name| name.unwrap().file_name().into_string().unwrap()).collect();
    assert!(!names.iter().any(|name| name.starts_with("snapshot")), "{names:?}");
    // It knows the messages' ids too, and serves alone what it was sent.
    let leader = trio.leader();
    trio.kill(if leader == away { (away + 1) % 3 } else { leader });
    push(&trio, away, 3);
    assert_eq!(drain(&trio, &[away]), (0..number).collect::<Vec<u64>>());
    trio.restart_stopped();
    trio.wait_until_equal();
    trio.stop();
}

#[test]
fn what_retention_removed_gives_its_space_back_on_every_node() {
    let more = [
        ("RETENTION_INTERVAL", "100"),
        ("QUEEN_RAFT_TXN_WINDOW_MIN_S", "0"),
        ("QUEEN_RAFT_QLOG_ZSTD_LEVEL", "0"),
        ("QUEEN_RAFT_QLOG_PREALLOC_KB", "0"),
    ];
    let trio = Trio::start(&[&EAGER[..], &more].concat());
    let options = r#"{"queue":"aging","options":{"retentionEnabled":true,"retentionSeconds":1,"dedupWindowSeconds":1}}"#;
    trio.ask_until_taken(0, "POST", "/api/v1/configure", options);
    let text = "x".repeat(20_000);
    for number in 0..60 {
        let body = format!(r#"{{"items":[{{"queue":"aging","payload":"{number} {text}"}}]}}"#);
        trio.ask_until_taken(number % 3, "POST", "/api/v1/push", &body);
    }
    let mut number = 0;
    trio::wait_or("the logs keep what is gone", || {
        // The floor follows what is written.
        push(&trio, 0, number);
        number += 1;
        (0..3).all(|node| trio.log_bytes(node) < 600_000)
    });
    assert_eq!(drain(&trio, &[0, 1, 2]), (0..number).collect::<Vec<u64>>());
    trio.stop();
}

#[test]
fn without_a_majority_nothing_is_taken_and_the_next_write_is_when_it_is_back() {
    let mut trio = Trio::with_message(&[("DEFAULT_TIMEOUT", "3000")]);
    let left = trio.leader();
    trio.kill((left + 1) % 3);
    trio.kill((left + 2) % 3);
    trio.wait_for_health(left, 503);
    trio.expect_log(left, "WARN", &["no quorum acknowledgement"]);
    let body = r#"{"items":[{"queue":"q","payload":9}]}"#;
    let (status, answer) = trio.call(left, "POST", "/api/v1/push", body);
    assert_eq!(status, 503, "{answer}");
    assert!(answer.contains("timeout"), "{answer}");
    trio.restart((left + 1) % 3);
    push(&trio, left, 1);
    push(&trio, (left + 1) % 3, 2);
    trio.wait_for_health(left, 200);
    trio.stop();
}

#[test]
fn a_leader_that_is_stopped_hands_over_first() {
    let mut trio = Trio::with_message(&[]);
    let leader = trio.leader();
    let messages = r#"{"queue":"e","messages":[{"payload":1},{"payload":2}]}"#;
    trio.ask_until_taken(leader, "POST", "/api/v1/ephemeral/push", messages);
    let log = trio.terminate(leader);
    assert_logged(&log, "INFO", &["leadership handed off", " to=", " ms="]);
    assert_logged(&log, "INFO", &["ephemeral rings handed over", "rings=1 delivered=0 lost=2"]);
    push(&trio, trio.any_running(0), 1);
    assert_eq!(drain(&trio, &[trio.any_running(1)]), [0, 1]);
    trio.stop();
}

#[test]
fn a_node_with_another_token_is_refused() {
    let mut trio = Trio::with_message(&[]);
    let odd = (trio.leader() + 1) % 3;
    trio.crash_and_restart(odd, &[("QUEEN_RAFT_TOKEN", "another")]);
    trio.wait_for_health(odd, 503);
    push(&trio, trio.leader(), 1);
    trio.expect_log(odd, "WARN", &["refused this node's QUEEN_RAFT_TOKEN"]);
    trio.expect_log(odd, "WARN", &["refused a member's connection"]);
    trio.kill(odd);
    trio.restart_stopped();
    trio.wait_until_equal();
    trio.stop();
}

#[test]
fn strangers_at_the_raft_port_get_nothing_and_disturb_nobody() {
    let trio = Trio::with_message(&[]);
    let before = trio.health(0).1["raft"]["term"].clone();
    let mut greeting = 40_u32.to_le_bytes().to_vec();
    greeting.extend([7; 48]);
    for bytes in [
        b"GET /health HTTP/1.1\r\nhost: a\r\n\r\n".to_vec(),
        vec![0; 4096],
        // A frame of 4 GiB, and one with a wrong sum.
        vec![0xFF; 64],
        greeting,
    ] {
        let mut stranger = send_raw(trio.raft(0), &bytes);
        let mut answer = Vec::new();
        // Refused by an end or a reset; of what the cluster holds nothing comes.
        drop(stranger.read_to_end(&mut answer));
        assert!(answer.len() < 200, "{answer:?}");
    }
    // More than may be silent at once: the members go on, and each stranger is sent away.
    let silent: Vec<TcpStream> =
        (0..300).map(|_| TcpStream::connect(trio.raft(0)).unwrap()).collect();
    push_in_turn(&trio, 1..10);
    for mut stranger in silent {
        assert_eq!(stranger.read(&mut [0; 1]).unwrap_or(0), 0);
    }
    trio.wait_until_equal();
    assert_eq!(trio.health(0).1["raft"]["term"], before);
    assert_eq!(drain(&trio, &[0, 1, 2]), (0..10).collect::<Vec<u64>>());
    trio.stop();
}

#[test]
fn a_directory_stays_with_the_replicator_that_made_it() {
    let trio = Trio::with_message(&[]);
    let trio = trio.stop();
    let dir = trio.dir(0);
    let refused = Program::start(&dir, &[]).unwrap_err();
    assert!(refused.contains("written by the openraft replicator"), "{refused}");
    let other = [("QUEEN_RAFT_REPLICATOR", "openraft"), ("QUEEN_RAFT_NODE_ID", "7")];
    let refused = Program::start(&dir, &other).unwrap_err();
    assert!(refused.contains("belongs to node 1, but this is node 7"), "{refused}");

    let to = dir.with_file_name("anew");
    let (from, to) = (dir.to_str().unwrap(), to.to_str().unwrap());
    let relayout = crate::queen(&["relayout", "--from", from, "--to", to, "--shards", "2"], &[]);
    let said = crate::text(&relayout.stderr);
    assert!(!relayout.status.success() && said.contains("belongs to a cluster member"), "{said}");

    let local = tempfile::tempdir().unwrap();
    let node = Program::start(local.path(), &[("QUEEN_RAFT_DURABLE_EVERY_MS", "1")]).unwrap();
    node.ask("POST", "/api/v1/push", r#"{"items":[{"queue":"q","payload":1}]}"#);
    node.stop();
    let member = [("QUEEN_RAFT_REPLICATOR", "openraft")];
    let refused = Program::start(local.path(), &member).unwrap_err();
    assert!(refused.contains("a single-node directory or a restored backup"), "{refused}");
}

/// Entries of the cluster's own are in its log, and files beside it.
#[test]
fn the_doctor_and_the_dumps_know_a_members_directory() {
    let trio = Trio::with_message(&[]);
    trio.wait_until_equal();
    let trio = trio.stop();
    for dir in (0..3).map(|node| trio.dir(node)) {
        let doctor = crate::queen(&["doctor", dir.to_str().unwrap()], &[]);
        let said = crate::text(&doctor.stdout) + &crate::text(&doctor.stderr);
        assert!(doctor.status.success(), "{said}");
        assert!(!said.contains("unknown file; ignored"), "{said}");
        let file = dir.join("qlog/q0/r00000001.qlog");
        let said = crate::succeeds(&["log", "dump", file.to_str().unwrap()]);
        assert!(said.contains("blank") && said.contains("membership"), "{said}");
    }
}

/// More than its core is given at once.
#[test]
fn a_start_carries_out_all_that_was_committed_behind_the_last_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let member =
        [("QUEEN_RAFT_REPLICATOR", "openraft"), ("QUEEN_RAFT_DURABLE_EVERY_MS", "3600000")];
    let node = Program::start(dir.path(), &member).unwrap();
    trio::wait_healthy(node.address());
    for number in 0..1100 {
        node.ask("POST", "/api/v1/push", &item(number));
    }
    node.kill();
    let node = Program::start(dir.path(), &member).unwrap();
    trio::wait_healthy(node.address());
    let popped = node.get("/api/v1/pop/queue/q?batch=2000");
    assert_eq!(popped["messages"].as_array().unwrap().len(), 1100);
}

#[test]
fn one_voter_without_a_network_is_a_cluster_too() {
    let dir = tempfile::tempdir().unwrap();
    let member = [("QUEEN_RAFT_REPLICATOR", "openraft")];
    for round in 0..3u64 {
        let node = Program::start(dir.path(), &member).unwrap();
        trio::wait_healthy(node.address());
        let body = format!(r#"{{"items":[{{"queue":"q","payload":{round}}}]}}"#);
        node.ask("POST", "/api/v1/push", &body);
        node.stop();
    }
    let node = Program::start(dir.path(), &member).unwrap();
    trio::wait_healthy(node.address());
    let popped = node.get("/api/v1/pop/queue/q?batch=10");
    let data: Vec<u64> = rows(&popped["messages"]).map(|m| m["data"].as_u64().unwrap()).collect();
    assert_eq!(data, [0, 1, 2]);
}
