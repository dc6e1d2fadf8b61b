//! Dead letters beside messages that were cancelled or purged.

use serde_json::{Value, json};

use super::{Fresh, run};

fn pop(rig: &Fresh, group: &str, query: &str) -> Vec<Value> {
    let path = "/api/v1/pop/queue/q?subscriptionMode=all&batch=9&wait=true&timeout=20000";
    let popped = rig.node.get(&format!("{path}&consumerGroup={group}&{query}"));
    popped["messages"].as_array().unwrap().clone()
}

fn dead_letter(rig: &Fresh, group: &str, messages: &[Value]) {
    let acks = messages.iter().map(|it| {
        json!({"transactionId": it["transactionId"], "partitionId": it["partitionId"],
            "leaseId": it["leaseId"], "status": "dlq"})
    });
    let body = json!({"consumerGroup": group, "acknowledgments": acks.collect::<Vec<_>>()});
    let results = rig.node.post("/api/v1/ack/batch", &body);
    assert!(results.as_array().unwrap().iter().all(|it| it["success"] == true), "{results}");
}

fn letters(rig: &Fresh) -> usize {
    rig.node.get("/api/v1/dlq?queue=q")["messages"].as_array().unwrap().len()
}

#[test]
fn a_purged_message_replaces_a_dead_letter_only_if_its_group_received_it() {
    for query in ["conflation=true&where=data%3D1", "conflation=true"] {
        let rig = Fresh::new(&[]);
        let purge_and_replay = || {
            rig.cli("purge q --partition p --yes").warned("");
            rig.cli("dlq redrive q --all --failed-group-only --yes")
        };
        rig.push("q", "p", &["1"]);
        dead_letter(&rig, "g", &pop(&rig, "g", query));
        rig.push("q", "p", &["2"]);
        purge_and_replay().warned("");
        let copy = pop(&rig, "g", query);
        assert_eq!(copy[0]["data"], 1);

        dead_letter(&rig, "g", &copy);
        rig.push("q", "p", &["1"]);
        rig.ack(&pop(&rig, "g", query)[0], "completed");
        purge_and_replay().warned("");
        assert_eq!((letters(&rig), rig.drain("q", "other")), (0, json!({})));
        rig.push("q", "p", &["1"]);
        assert_eq!(pop(&rig, "g", query)[0]["offset"], 4);
    }
}

#[test]
fn a_cancelled_message_keeps_no_other_from_its_dead_letter() {
    for is_leased in [false, true] {
        let rig = Fresh::new(&[]);
        rig.push_ids("p", &["a", "b", "c"]);
        let leased = is_leased.then(|| pop(&rig, "g", ""));
        rig.cli("cancel q --partition p --id b --yes").warned("");
        let messages = leased.unwrap_or_else(|| pop(&rig, "g", "where=data!%3D'x'"));
        dead_letter(&rig, "g", &messages);
        assert_eq!((letters(&rig), rig.drain("q", "g")), (2, json!({})));
    }
}

#[test]
fn imported_dead_letters_of_one_message_share_a_copy() {
    let rig = Fresh::new(&[]);
    rig.push_ids("p", &["a", "b"]);
    for group in ["g", "h"] {
        dead_letter(&rig, group, &pop(&rig, group, ""));
    }
    rig.cli("purge q --partition p --yes").warned("");
    let export = rig.cli("export q --all").out;
    for (queue, steps) in [("together", &[""][..]), ("apart", &[" --group g", " --group h"])] {
        run(&rig.url(), &["import", "-", "--queue", queue, "--yes"], export.as_bytes()).warned("");
        for step in steps {
            rig.cli(&format!("dlq redrive {queue} --all --all-groups --yes{step}")).warned("");
        }
        for group in ["g", "h"] {
            assert_eq!(rig.drain(queue, group), json!({"p": ["a", "b"]}), "{queue}");
        }
    }
}

#[test]
fn an_imported_dead_letter_does_not_replace_a_newer_message() {
    let rig = Fresh::new(&[]);
    rig.push_ids("p", &["old"]);
    dead_letter(&rig, "g", &pop(&rig, "g", "conflation=true"));
    dead_letter(&rig, "plain", &pop(&rig, "plain", ""));
    rig.cli("purge q --partition p --yes").warned("");
    let export = rig.cli("export q --all").out;
    rig.cli("queue delete q --yes").warned("");
    run(&rig.url(), &["import", "-", "--yes"], export.as_bytes()).warned("");
    rig.push_ids("p", &["new"]);
    let own = rig.cli("dlq redrive q --all --group g --failed-group-only --yes");
    assert!(own.code == Some(1) && own.said.contains("conflates"), "{own:?}");
    rig.cli("dlq redrive q --all --group plain --all-groups --yes").warned("");
    assert_eq!(pop(&rig, "g", "conflation=true")[0]["data"], "new");
    assert_eq!((letters(&rig), rig.drain("q", "plain")), (1, json!({"p": ["new", "old"]})));
}
