//! What an import does to groups and dead letters.

use serde_json::{Value, json};

use crate::client::{Client, rows};
use crate::commands::Fresh;

impl Fresh {
    /// Consumes a partition by its name. A group without a position there starts now.
    pub(super) fn drain_by_name(&self, queue: &str, partition: &str, group: &str) -> Vec<Value> {
        let path = format!(
            "/api/v1/pop/queue/{queue}/partition/{partition}?consumerGroup={group}&subscriptionMode=new&batch=1000&commitOnDelivery=true"
        );
        Client::new(self.node.address()).drain(&path).iter().map(|it| it["data"].clone()).collect()
    }

    fn complete(&self, partition: &str, count: usize) {
        self.ack(&self.pop_from(partition, count)["messages"][count - 1], "completed");
    }

    fn letter_count(&self, queue: &str) -> usize {
        rows(&self.node.get(&format!("/api/v1/dlq?queue={queue}"))["messages"]).count()
    }
}

#[test]
fn a_group_that_pops_by_name_keeps_its_positions_and_gains_no_partition() {
    let rig = Fresh::new(&[]);
    for partition in ["behind", "idle"] {
        rig.push_ids(partition, &["1"]);
        rig.complete(partition, 1);
    }
    rig.cli("purge q --all -y").printed();
    rig.push_ids("behind", &["2", "3"]);
    rig.push_ids("other", &["4"]);
    let export = rig.cli("export q --all").out;
    rig.cli("queue delete q -y").printed();
    let imported = rig.import("", &export);
    rig.push_ids("idle", &["5"]);
    let received = ["behind", "idle", "other"].map(|name| rig.drain_by_name("q", name, "g"));
    assert_eq!(json!(received), json!([["2", "3"], ["5"], []]));
    assert!(imported.printed().contains("; created group g"), "{imported:?}");
}

#[test]
fn the_positions_of_many_empty_partitions_are_imported_and_stay_in_the_scope() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a/0", &["1"]);
    let partitions: Vec<_> = (1..=1001).map(|number| format!("a/{number}")).collect();
    let groups = format!(r#""groups":{}"#, json!([{"name": "g", "partitions": partitions}]));
    let export = rig.cli("export q --prefix a/").out.replace(r#""groups":[]"#, &groups);
    let outside = export.replace("a/7", "b/7");
    assert!(rig.import("--queue copy", &outside).failed().contains("not in the scope"));
    rig.import("--queue copy", &export).printed();
    rig.push("copy", "a/1001", &["7"]);
    assert_eq!(rig.drain_by_name("copy", "a%2F1001", "g"), [7]);
}

#[test]
fn an_export_has_no_new_field_where_consumed_by_shows_the_positions() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1", "2"]);
    rig.complete("a", 1);
    let export = rig.cli("export q --all").out;
    assert!(export.contains(r#""groups":[]"#) && !export.contains("pendingFor"), "{export}");
    rig.import("--queue copy", &export).printed();
    assert_eq!(rig.drain_by_name("copy", "a", "g"), ["2"]);
}

#[test]
fn a_message_without_consumed_by_is_delivered_wherever_it_is() {
    let rig = Fresh::new(&[]);
    rig.push("q", "a", &["0"; 1002]);
    rig.drain("q", "g");
    let export = rig.cli("export q --all").out;
    // The last is at the end of a batch.
    for offset in [0, 1, 999] {
        let edit = |line: &str| {
            let is_edited = line.contains(&format!(r#""offset":{offset},"#));
            line.replace(if is_edited { r#""consumedBy":["g"],"# } else { "\n" }, "") + "\n"
        };
        let edited: String = export.lines().map(edit).collect();
        let imported = rig.import(&format!("--queue copy{offset}"), &edited);
        assert_eq!(rig.drain_by_name(&format!("copy{offset}"), "a", "g").len(), 1002 - offset);
        imported.warned(&format!("line {}: group \"g\"", offset + 3));
    }

    let header = export.lines().next().unwrap().replace(r#""queue":"q""#, r#""queue":"http""#);
    rig.node.ask("POST", "/api/v1/imports", &header);
    let line = |number: u8, groups: &[&str]| json!({"type": "message", "partition": "a", "transactionId": "t", "consumedBy": groups, "payload": number});
    let id = crate::program::field(&header, "id");
    let lines = format!("{}\r{}\r{}", line(1, &["g"]), line(2, &[]), line(3, &["g"]));
    rig.node.ask("POST", &format!("/api/v1/imports/{id}/lines?queue=http&to=3"), &lines);
    assert_eq!(rig.drain("http", "g"), json!({"a": [2, 3]}));
}

#[test]
fn a_dead_letter_that_outlasted_a_purge_is_there_once() {
    let rig = Fresh::new(&[]);
    for ids in [["1"], ["2"]] {
        rig.push_ids("a", &ids);
        rig.ack(&rig.pop_from("a", 1)["messages"][0], "dlq");
        // The first dead letter has no message in the export.
        if ids == ["1"] {
            rig.cli("purge q --all -y").printed();
        }
    }
    let export = rig.cli("export q --all").out;
    for flags in ["", "--again"] {
        rig.cli("purge q --all -y").printed();
        let imported = rig.import(flags, &export);
        assert_eq!(rig.letter_count("q"), 2);
        assert!(imported.printed().contains("it had 2 dead letters already"), "{imported:?}");
        let listed = rig.node.get("/api/v1/messages?queue=q&status=dead_letter");
        assert_eq!(listed["messages"][0]["transactionId"], "2");
    }
    let letter = export.lines().find(|line| line.contains("deadLetter\"")).unwrap();
    rig.import("--queue copy", &export.replace(letter, &[letter; 2].join("\n"))).printed();
    assert_eq!(rig.letter_count("copy"), 3);
}

#[test]
fn a_live_queue_gets_no_group_unless_the_import_says_so() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1"]);
    rig.ack(&rig.pop_from("a", 1)["messages"][0], "dlq");
    // The group's dead letter is stored a batch before its last position.
    rig.push("q", "a", &vec!["0"; 1100]);
    rig.drain("q", "g");
    rig.push("live", "b", &["0"]);
    rig.drain("live", "own");
    rig.cli("limits set live --max-backlog 2").printed();
    let imported = rig.import("--queue live", &rig.cli("export q --partition a").out);
    for _ in 0..3 {
        rig.drain("live", "own");
        rig.push("live", "a", &["0"]);
    }
    assert!(imported.out.contains("; skipped group g"), "{imported:?}");

    let imported =
        rig.import("--queue live", &rig.cli("export q --all").out.replace(r#""a""#, r#""c""#));
    assert!(imported.warned(r#"has created group "g""#).contains("; created group g"));
}

#[test]
fn a_dead_letter_of_queue_mode_creates_no_group() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1"]);
    rig.ack(&rig.pop_from("a", 1)["messages"][0], "dlq");
    rig.push("q", "a", &vec!["0"; 1100]);
    rig.drain("q", "g");
    rig.push("live", "b", &["0"]);
    let export = rig.cli("export q --partition a").out.replace(r#""g""#, r#""__QUEUE_MODE__""#);
    let imported = rig.import("--queue live", &export);
    let groups = rig.node.ask("GET", "/api/v1/consumer-groups", "");
    assert!(!groups.contains(r#""live""#), "{groups}");
    assert_eq!((imported.code, rig.letter_count("live")), (Some(0), 1), "{imported:?}");
}

#[test]
fn a_group_that_lost_its_only_partition_gets_its_position_back() {
    let rig = Fresh::new(&[]);
    rig.push_ids("a", &["1", "2"]);
    rig.push_ids("b", &["3"]);
    rig.complete("a", 1);
    let export = rig.cli("export q --partition a").out;
    assert_eq!(rig.cli("erase q --partition a -y").code, Some(0));
    rig.import("", &export).printed();
    assert_eq!(rig.drain_by_name("q", "a", "g"), ["2"]);
}

#[test]
fn a_message_that_matched_an_earlier_filter_is_still_delivered() {
    let rig = Fresh::new(&[]);
    rig.push("q", "a", &["0"]);
    for filter in ["data = 1", "data = 2"] {
        let change = json!({"queue": "q", "where": filter});
        rig.node.post("/api/v1/consumer-groups/f/subscription", &change);
        rig.push("q", "a", &["0", &filter[7..]]);
    }
    rig.import("--queue copy", &rig.cli("export q --all").out).printed();
    rig.import("--queue third", &rig.cli("export copy --all").out).printed();
    for queue in ["q", "copy", "third"] {
        assert_eq!(rig.drain(queue, "f"), json!({"a": [1, 2]}), "{queue}");
    }
}

#[test]
fn unordered_jobs_stay_open_or_finished() {
    let rig = Fresh::new(&[]);
    rig.node.ask(
        "POST",
        "/api/v1/configure",
        r#"{"queue":"q","unorderedSpread":true,"retryDelay":600000}"#,
    );
    let ids: Vec<_> = (0..1004).map(|number| number.to_string()).collect();
    rig.push_ids("spread-0", &ids.iter().map(String::as_str).collect::<Vec<_>>());
    // The second run of finished jobs is longer than a batch of the import.
    for finished in [1, 999, 1] {
        rig.complete("spread-0", finished);
        rig.ack(&rig.pop_from("spread-0", 1)["messages"][0], "failed");
    }
    let export = rig.cli("export q --all").out;
    rig.import("--queue copy", &export).printed();
    assert_eq!(rig.drain_by_name("copy", "spread-0", "g"), ["1", "1001", "1003"]);
    let ordered = export.replace("spread-0", "a");
    assert!(rig.import("--queue other", &ordered).failed().contains("cannot have settledBy"));
}
