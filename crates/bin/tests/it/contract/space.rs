//! Disk space comes back, deduplication stays whole, and an operator can see what holds the rest.

use std::path::Path;

use serde_json::{Value, json};

use super::{Rig, all_succeed};
use crate::cluster::trio::eventually;
use crate::commands::run;
use crate::program::Program;

const SMALL_FILES: [(&str, &str); 3] = [
    ("RETENTION_INTERVAL", "100"),
    ("QUEEN_RAFT_SEGMENT_BYTES", "65536"),
    ("QUEEN_RAFT_DURABLE_EVERY_MS", "100"),
];
const G: &str = "consumerGroup=g&subscriptionMode=all&batch=1000&partitions=100&wait=false";

/// Text that zstd can only halve.
fn noise(seed: u64, bytes: usize) -> String {
    let words =
        (0..bytes as u64 / 32).map(|at| queen_record::hash::tx_hash(&format!("{seed} {at}")).0);
    words.map(|word| format!("{:032x}", u128::from_le_bytes(word))).collect::<Vec<_>>().concat()
}

/// The files with this extension in the logs of a data directory.
fn files(dir: &Path, extension: &str) -> Vec<std::path::PathBuf> {
    let paths = crate::dirs::paths(&dir.join("qlog")).into_iter();
    paths.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
}

impl Rig {
    /// Pushes one message of 20 kB, and returns the result.
    fn push_large(&mut self, partition: &str, id: u64) -> Value {
        let item = json!({"queue": "q", "partition": partition, "transactionId": format!("t{id}"), "payload": noise(id, 20_000)});
        self.client.post("/api/v1/push", &json!({"items": [item]}))[0].take()
    }

    /// Without the active file, which is allocated ahead.
    fn sealed_bytes(&self) -> u64 {
        let sealed = files(&self.node.data_dir(), "qidx")
            .into_iter()
            .map(|index| index.with_extension("qlog"));
        sealed.filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum()
    }

    fn usage_of(&mut self, held_by: &str) -> Value {
        let usage = self.client.get("/api/v1/resources/usage");
        let mut parts = usage["queues"][0]["parts"].as_array().unwrap().iter();
        parts.find(|part| part["heldBy"] == held_by).cloned().unwrap_or_default()
    }
}

#[test]
fn payloads_leave_and_duplicates_still_get_the_original() {
    for options in [json!({"retentionSeconds": 1}), json!({"retentionBytes": 1})] {
        let mut rig = Rig::with(&SMALL_FILES);
        rig.configure(
            "q",
            &json!({"retentionEnabled": true, "completedRetentionSeconds": 604_800}),
        );
        let originals: Vec<Value> = (0..100).map(|id| rig.push_large("p", id)).collect();
        eventually(|| rig.sealed_bytes() > 800_000);
        rig.configure("q", &options);
        eventually(|| {
            rig.sealed_bytes() < 100_000 && files(&rig.node.data_dir(), "qidx").len() <= 4
        });
        eventually(|| rig.usage_of("deduplication")["diskBytes"].as_u64() > Some(0));
        for round in 0..3 {
            for (id, original) in (0..).zip(&originals) {
                let again = rig.push_large("p", id);
                assert_eq!(again["status"], "duplicate", "{round} {id}");
                assert_eq!(
                    (&again["message_id"], &again["offset"]),
                    (&original["message_id"], &original["offset"])
                );
            }
            rig = Rig::over(rig.node.restarted_after(&SMALL_FILES, |dir| {
                let sides = files(dir, "qidx").into_iter().chain(files(dir, "qhsh"));
                sides.filter(|_| round == 1).for_each(|side| std::fs::remove_file(side).unwrap());
            }));
        }
    }
}

#[test]
fn a_leased_message_keeps_its_payload() {
    let mut rig = Rig::with(&SMALL_FILES);
    rig.configure("q", &json!({"leaseTime": 600}));
    rig.push_large("held", 0);
    let popped = rig.pop("q", G);
    (1..50).for_each(|id| drop(rig.push_large("p", id)));
    eventually(|| rig.sealed_bytes() > 400_000);
    rig.configure("q", &json!({"retentionEnabled": true, "retentionSeconds": 1}));
    eventually(|| rig.sealed_bytes() < 50_000);
    assert!(all_succeed(&rig.ack(Some("g"), &popped, "dlq")));
    assert_eq!(rig.letters("q")[0]["data"], noise(0, 20_000));
}

#[test]
fn the_store_shrinks_after_dead_letters_are_deleted() {
    let mut rig = Rig::with(&SMALL_FILES);
    let item = |id: u64| json!({"queue": "q", "partition": id.to_string(), "payload": "x".repeat(1 << 20)});
    for id in 0..80 {
        rig.client.post("/api/v1/push", &json!({"items": [item(id)]}));
        let popped = rig.pop("q", G);
        assert!(all_succeed(&rig.ack(Some("g"), &popped, "dlq")));
    }
    let store = rig.node.data_dir().join("store/data.mdb");
    eventually(|| store.metadata().unwrap().len() > 80 << 20);
    rig.push("kept", "p", 0..1);
    assert_eq!(run(&rig.node.url(), &["dlq", "purge", "--yes", "q"], b"").code, Some(0));
    eventually(|| store.metadata().unwrap().len() < 1 << 20);
    rig.push("kept", "p", 1..2);
    assert_eq!(rig.restarted(&[]).pop("kept", G).len(), 2);
}

#[test]
fn usage_names_what_holds_each_part_and_its_command_frees_it() {
    let mut rig = Rig::with(&SMALL_FILES);
    rig.push_large("it's paused", 0);
    rig.push_large("done", 1);
    assert!(rig.usage_of("noGroup")["diskBytes"].as_u64() > Some(10_000));
    rig.client.post("/api/v1/pause", &json!({"queue": "q", "partition": "it's paused"}));
    let popped = rig.pop("q", G);
    assert!(all_succeed(&rig.ack(Some("g"), &popped, "completed")));
    rig.push_large("behind", 2);
    for (held_by, command) in [
        ("noRetention", "queen queue configure --completed-retention=1d q"),
        ("pause", r#"queen resume --partition="it's paused" q"#),
    ] {
        let part = rig.usage_of(held_by);
        assert!(part["command"] == command && part["diskBytes"].as_u64() > Some(5000), "{part}");
        assert!(run(&rig.node.url(), &["usage"], b"").out.contains(command));
        let words = command
            .replace(r#""it's paused""#, "it's\0paused")
            .split(' ')
            .skip(1)
            .map(|word| word.replace('\0', " "))
            .collect::<Vec<_>>();
        let arguments: Vec<&str> = words
            .iter()
            .map(String::as_str)
            .chain((held_by != "pause").then_some("--yes"))
            .collect();
        assert_eq!(run(&rig.node.url(), &arguments, b"").code, Some(0));
        assert_eq!(rig.usage_of(held_by), Value::Null);
    }
    // The group has just polled.
    assert_eq!(rig.usage_of("group")["command"], "queen group info --queue=q g");
    assert_eq!(run(&rig.node.url(), &["group", "delete", "g", "--yes"], b"").code, Some(0));
    assert_eq!(rig.usage_of("group"), Value::Null);
}

#[test]
fn a_restore_suspends_the_expiry_of_its_backlog_until_it_is_resumed() {
    let never = [("QUEEN_RAFT_RETENTION_SCAN", "false")];
    let mut rig = Rig::with(&never);
    for queue in ["q", "consumed"] {
        rig.configure(queue, &json!({"retentionEnabled": true, "retentionSeconds": 1}));
        rig.push(queue, "p", 0..3);
    }
    let popped = rig.pop("consumed", G);
    rig.ack(Some("g"), &popped, "completed");
    rig.push("clock", "p", 0..1);
    eventually(|| rig.node.metric("queen_queue_oldest_wait_seconds{queue=\"clock\"}") > Some(1.0));
    let home = tempfile::tempdir().unwrap();
    let (archive, to) = (home.path().join("backup.tar"), home.path().join("data"));
    let (archive, to) = (archive.to_str().unwrap(), to.to_str().unwrap());
    assert_eq!(run(&rig.node.url(), &["backup", "--to", archive], b"").code, Some(0));
    let said = run("", &["restore", "--from", archive, "--to", to], b"").out;
    assert!(
        said.contains("queue q: 3 unconsumed messages") && !said.contains("queue consumed"),
        "{said}"
    );

    let start = || {
        Rig::over(Program::start(home.path(), &[SMALL_FILES[0], ("QUEEN_RAFT_DIR", to)]).unwrap())
    };
    let total = |rig: &mut Rig, queue: &str| {
        let entry = json!({"queue": queue, "partition": "p", "offset": 0});
        3 - rig.client.post("/api/v1/fetch", &json!({"entries": [entry], "minBytes": 0}))["entries"]
            [0]["logStartOffset"]
            .as_u64()
            .unwrap()
    };
    let mut rig = start();
    eventually(|| total(&mut rig, "consumed") == 0);
    rig.node.kill();
    let mut rig = start();
    assert_eq!(
        (total(&mut rig, "q"), &rig.client.get("/health")["expirySuspended"]),
        (3, &json!(1))
    );
    assert_eq!(rig.node.metric("queen_expiry_suspended{queue=\"q\"}"), Some(1.0));
    run(&rig.node.url(), &["usage"], b"").warned("expiry of q is suspended");
    for body in ["{}", r#"{"queue":""}"#, r#"{"all":false}"#, r#"{"queue":"q","all":true}"#] {
        assert_eq!(rig.client.send("POST", "/api/v1/expiry/resume", body).0, 400, "{body}");
    }
    assert_eq!(
        run(&rig.node.url(), &["resume-expiry", "q"], b"").out,
        "resumed the expiry of 1 queue\n"
    );
    eventually(|| total(&mut rig, "q") == 0);
    assert_eq!(rig.client.get("/health")["expirySuspended"], Value::Null);
}

#[test]
fn messages_beyond_the_size_limit_count_as_removed_by_retention() {
    let mut rig = Rig::with(&SMALL_FILES);
    rig.configure("q", &json!({"retentionBytes": 1}));
    for id in 0..10 {
        rig.push_large("p", id);
    }
    eventually(|| rig.node.metric("queen_retention_messages_total") == Some(9.0));
    assert!(rig.node.metric("queen_retention_bytes_total") > Some(9.0 * 10_000.0));
}
