//! `queen export` and `queen import`.

mod batches;
mod files;
mod groups;
mod jobs;
mod outcomes;
mod random;

use std::process::Command;

use serde_json::{Value, json};

use super::{Done, Fresh, run, run_with};
use crate::client::{parse, rows};

impl Fresh {
    fn import(&self, flags: &str, lines: &str) -> Done {
        run(
            &self.url(),
            &["import", "-", "-y"].into_iter().chain(flags.split_whitespace()).collect::<Vec<_>>(),
            lines.as_bytes(),
        )
    }

    /// The items of an export, without what an import changes.
    fn items(&self, queue: &str) -> Vec<Value> {
        let lines = self.cli(&format!("export {queue} --all")).out;
        let mut items: Vec<_> =
            lines.lines().map(parse).filter(|it| it["partition"].is_string()).collect();
        for item in &mut items {
            (item["createdAt"], item["offset"]) = (Value::Null, Value::Null);
        }
        items
    }
}

#[test]
fn the_flights_come_back_from_a_backup_and_the_group_gets_the_other_half() {
    let unpack = "import lzma, sys; sys.stdout.buffer.write(lzma.open(sys.argv[1]).read())";
    let packed = concat!(env!("CARGO_MANIFEST_DIR"), "/../../data/flights-2013-01.jsonl.xz");
    let flights = Command::new("python3").args(["-c", unpack, packed]).output().unwrap().stdout;
    let key = "5a".repeat(32);
    let (rig, dir) = (Fresh::new(&[("QUEEN_ENCRYPTION_KEY", &key)]), tempfile::tempdir().unwrap());
    let options = rig.node.post(
        "/api/v1/configure",
        &json!({"queue": "q", "options": {"encryptionEnabled": true, "retryBackoff": 1.5}}),
    )["options"]
        .clone();
    assert_eq!(
        run(&rig.url(), &["push", "q", "--partition-field", "tailnum"], &flights).code,
        Some(0)
    );
    let (mut left, total) = (rig.drain("q", "all"), crate::text(&flights).lines().count());
    let mut consumed = 0;
    while consumed < total / 2 {
        let path = "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=192&partitions=64&perPartition=3&commitOnDelivery=true";
        for message in rows(&rig.node.get(path)["messages"]) {
            left[message["partition"].as_str().unwrap()].as_array_mut().unwrap().remove(0);
            consumed += 1;
        }
    }
    left.as_object_mut().unwrap().retain(|_, list| *list != json!([]));
    let (backup, file) = (dir.path().join("b.tar"), dir.path().join("q.jsonl"));
    let (backup, file) = (backup.to_str().unwrap(), file.to_str().unwrap());
    assert_eq!(rig.run(&["backup", "--to", backup]).code, Some(0));
    rig.cli("queue delete q -y").printed();
    let export = ["export", "q", "--all", "--backup", backup, "--to", file];
    assert_eq!(run_with(&[], &export, b"").code, Some(1));
    run_with(&[("QUEEN_ENCRYPTION_KEY", &key)], &export, b"")
        .warned(&format!("exported {total} messages"));
    assert_eq!(rig.run(&["import", file, "-y"]).code, Some(0));
    assert!(rig.drain("q", "g") == left && rig.drain("q", "all") == json!({}));
    assert_eq!(
        rig.node.post("/api/v1/configure", &json!({"queue": "q", "options": {}}))["options"],
        options
    );
}

#[test]
fn an_import_resumes_by_position_and_keeps_repeated_ids() {
    let mut rig = Fresh::new(&[]);
    rig.node
        .post("/api/v1/configure", &json!({"queue": "q", "options": {"dedupWindowSeconds": 0}}));
    for _ in 0..2500 / 100 {
        let item = |n| json!({"queue": "q", "partition": "a", "transactionId": format!("id-{n}"), "headers": {"h": "1"}, "payload": n});
        rig.node.post("/api/v1/push", &json!({"items": (0..100).map(item).collect::<Vec<_>>()}));
    }
    let export = rig.cli("export q --all --to -").out;
    let cut: Vec<_> = export.lines().take(1500).collect();
    assert!(
        rig.import("--queue copy", &cut.join("\n"))
            .failed()
            .contains("incomplete (1000 lines stored")
    );
    rig.node = rig.node.crashed_and_restarted(&[]);
    assert!(
        rig.import("--queue copy", &export.replacen(r#""payload":7"#, r#""payload":8"#, 1))
            .failed()
            .contains("other lines")
    );
    assert!(rig.import("--queue copy", &export).printed().starts_with("imported 1500 messages"));
    assert!(rig.import("--queue copy", &export).printed().starts_with("imported 0 messages"));
    assert!(rig.items("copy") == rig.items("q"));
}

#[test]
fn a_purged_partition_with_gaps_and_dead_letters_is_restored_despite_its_hashes_and_its_age() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1", "2", "3", "4", "5"]);
    rig.cli("cancel q --partition a --id 4 -y").printed();
    rig.ack(&rig.pop_from("a", 2)["messages"][1], "dlq");
    let (items, mut export) = (rig.items("q"), rig.cli("export q --partition a").out);
    assert_eq!(
        items.iter().map(|it| it["transactionId"].as_str().unwrap()).collect::<Vec<_>>(),
        ["1", "2", "2", "3", "5"]
    );
    assert!(rig.import("", &export).failed().contains("has messages that group"));
    assert!(
        rig.import("--queue twice", &export).code == Some(0)
            && rig.import("--queue twice --again --redeliver", &export).code == Some(0)
    );
    assert_eq!(rig.drain("twice", "g"), json!({"a": ["3", "5", "1", "2", "3", "5"]}));

    rig.cli("purge q --all -y").printed();
    rig.node.ask("DELETE", "/api/v1/dlq?queue=q", "");
    let options = json!({"retentionEnabled": true, "retentionSeconds": 3600});
    rig.node.post("/api/v1/configure", &json!({"queue": "q", "options": options}));
    export = export.replace(r#""createdAt":"20"#, r#""createdAt":"19"#);
    rig.import("", &export).printed();
    assert_eq!(rig.items("q"), items);
    let listed = rig.node.get("/api/v1/messages?queue=q&status=dead_letter")["messages"][0].clone();
    assert!(
        listed["transactionId"] == "2" && listed["createdAt"].as_str().unwrap().starts_with("20"),
        "{listed}"
    );
    assert_eq!(rig.drain("q", "g"), json!({"a": ["3", "5"]}));
}

#[test]
fn pages_end_anywhere_and_filters_and_replays_come_along() {
    let rig = Fresh::new(&[]);
    let large = json!("x".repeat(1 << 20)).to_string();
    rig.push("q", "a", &[&*large; 7]);
    rig.push("q", "b", &["{\n}"]);
    for _ in 0..6 {
        rig.ack(&rig.pop_from("a", 1)["messages"][0], "dlq");
    }
    let letter = rig.node.get("/api/v1/dlq?limit=1")["messages"][0]["id"].clone();
    rig.node.post(
        &format!("/api/v1/dlq/{}/replay", letter.as_str().unwrap()),
        &json!({"failedGroupOnly": true}),
    );
    rig.node.get("/api/v1/pop/queue/q?consumerGroup=f&subscriptionMode=all&where=partition%3D%27b%27&leaseSeconds=1");
    rig.import("--queue copy", &rig.cli("export q --all").out).printed();
    assert!(rig.items("q").len() == 14 && rig.items("copy") == rig.items("q"));
    assert_eq!(rig.drain("copy", "f"), json!({"b": [{}]}));
    assert_eq!(
        [rig.drain("copy", "g"), rig.drain("copy", "new")].map(|it| rows(&it["a"]).count()),
        [2, 7]
    );
}

#[test]
fn an_import_changes_no_options_unasked_and_stores_nothing_unencrypted() {
    let rig = Fresh::new(&[("QUEEN_ENCRYPTION_KEY", &"5a".repeat(32))]);
    let options = |queue: &str, options: Value| {
        rig.node.post("/api/v1/configure", &json!({"queue": queue, "options": options}))["options"]
            .clone()
    };
    options("q", json!({"encryptionEnabled": true, "leaseTime": 7}));
    rig.push_ids("a", &["1"]);
    let (export, plain) = (rig.cli("export q --all").out, options("plain", json!({})));
    assert!(rig.import("--queue plain", &export).failed().contains("in plain text"));
    assert_eq!(options("plain", json!({})), plain);
    let secret = options("secret", json!({"encryptionEnabled": true}));
    let export = export.replacen(r#""encryptionEnabled":true"#, r#""retryLimit":9"#, 1);
    rig.import("--queue secret", &export).warned("does not get the options");
    assert_eq!(options("secret", json!({})), secret);
    rig.import("--queue secret --again --replace-options", &export).printed();
    let replaced = options("secret", json!({}));
    assert_eq!((&replaced["leaseTime"], &replaced["encryptionEnabled"]), (&json!(7), &json!(true)));

    rig.cli("quota --max-partitions 2").printed();
    assert!(rig.import("--queue third", &export).failed().contains("quota_exceeded"));
}
