//! Groups that only look, pop by name, or are deleted or renamed, under default retention.

use serde_json::{Value, json};

use super::Fresh;
use crate::cluster::trio::eventually;

const SETTINGS: [(&str, &str); 2] =
    [("QUEEN_DEFAULT_CONSUMED_RETENTION_S", "1"), ("RETENTION_INTERVAL", "20")];

fn retained(rig: &Fresh, queue: &str) -> Value {
    rig.node.get(&format!("/api/v1/resources/queues/{queue}"))["totals"]["total"].take()
}

/// Consumes from the oldest message on. `source` is a queue, or `QUEUE/partition/NAME`.
fn consume(rig: &Fresh, source: &str, group: &str) -> usize {
    rig.received(source, &format!("{group}&subscriptionMode=all&partitions=9"))
}

/// Waits until retention has removed a message that is newer than all others.
fn let_retention_pass(rig: &Fresh) {
    rig.push("probe", "p", &["1"]);
    assert_eq!(consume(rig, "probe", "g"), 1);
    eventually(|| retained(rig, "probe") == 0);
}

#[test]
fn a_look_at_a_backlog_starts_neither_retention() {
    let rig = Fresh::new(&SETTINGS);
    let queues = ["filter", "new", "seek", "own"];
    rig.cli("queue create own --completed-retention 1s").warned("");
    // A deleted queue of the same name does not count.
    rig.push("new", "p", &["0"]);
    assert_eq!(consume(&rig, "new", "g"), 1);
    rig.cli("queue delete new --yes").warned("");
    for queue in queues {
        rig.push(queue, "p", &["1", "2"]);
    }
    assert_eq!(consume(&rig, "filter", "look&where=data%3E9"), 0);
    assert_eq!(["new", "own"].map(|queue| rig.received(queue, "look")), [0; 2]);
    rig.apply(&[], "queues.seek.groups.look.start = 'all'").printed();
    rig.cli("group seek look seek --to end --yes").printed();
    let_retention_pass(&rig);
    assert_eq!(queues.map(|queue| retained(&rig, queue)), [2; 4]);
    let usage = rig.cli("usage --json").out;
    assert!(usage.contains("noGroup") && !usage.contains("completed-retention"), "{usage}");
    for queue in queues {
        assert_eq!(consume(&rig, queue, "work"), 2);
        eventually(|| retained(&rig, queue) == 0);
    }
}

#[test]
fn the_start_of_the_default_retention_outlives_the_group_and_the_process() {
    let rig = Fresh::new(&[]);
    let queues = ["acked", "deleted", "position"];
    for queue in queues {
        rig.push(queue, "p", &["1"]);
        assert_eq!(rig.received(queue, "look"), 0);
        // As in data of an earlier release, only the cursor records this.
        if queue != "position" {
            assert_eq!(consume(&rig, queue, "g"), 1);
        }
        rig.node
            .post("/api/v1/configure", &json!({"queue": queue, "consumedRetentionSeconds": 600}));
    }
    let position =
        json!({"queue": "position", "partition": "p", "consumerGroup": "g", "offset": 1});
    rig.node.post("/api/v1/transaction", &json!({"positions": [position]}));
    rig.cli("group delete g --queue deleted --yes").warned("");
    // Its successor consumes nothing, so only the earlier start lets it release the message.
    rig.apply(&[], "queues.deleted.groups.h.start = 'all'").printed();
    rig.cli("group seek h deleted --to end --yes").printed();
    let rig = Fresh { node: rig.node.restarted(&SETTINGS) };
    let usage = rig.cli("usage --json").out;
    assert_eq!(usage.matches("consumedRetentionSeconds=300").count(), 3, "{usage}");
    for queue in queues {
        rig.cli(&format!("queue configure --set=consumedRetentionSeconds=1 {queue} --yes"))
            .warned("");
        eventually(|| retained(&rig, queue) == 0);
    }
}

#[test]
fn a_group_that_pops_by_name_holds_all_partitions_only_if_it_is_declared() {
    let rig = Fresh::new(&SETTINGS);
    rig.apply(&[], "queues.before.groups.named.start = 'all'").printed();
    let queues = ["before", "after", "devices"];
    for queue in queues {
        rig.push(queue, "a", &["1"]);
        rig.push(queue, "b", &["2"]);
        assert_eq!(consume(&rig, &format!("{queue}/partition/a"), "named"), 1);
    }
    let file = "queues.after.groups.named.start = 'all'";
    rig.apply(&[], file).warned("only in the partitions");
    for queue in queues {
        assert_eq!(consume(&rig, &format!("{queue}/partition/b"), "other"), 1);
    }
    let_retention_pass(&rig);
    eventually(|| retained(&rig, "devices") == 0);
    for queue in ["before", "after"] {
        assert_eq!(consume(&rig, &format!("{queue}/partition/b"), "named"), 1, "{queue}");
    }
    assert_eq!(rig.apply(&["--check"], file).printed(), "nothing differs\n");
    let report = rig.cli("check").out;
    let notes = report.lines().filter(|line| line.starts_with("note: the retention of queue"));
    let names: Vec<_> = notes.filter_map(|line| line.rsplit(": ").next()).collect();
    assert_eq!(names, ["other", "other", "named, other"], "{report}");
}

#[test]
fn a_filter_is_lifted_without_a_loss_and_a_deletion_says_what_it_releases() {
    let rig = Fresh::new(&SETTINGS);
    rig.apply(&[], "[queues.q.groups]\nkept.where = 'data > 1'\ngone.where = 'data > 1'")
        .warned("");
    rig.push("q", "p", &["1", "2", "3"]);
    rig.run(&["group", "filter", "kept", "q", "--where", "partition exists"]).printed();
    rig.push("q", "p", &["0"]);
    assert_eq!(consume(&rig, "q", "work"), 4);
    let_retention_pass(&rig);
    assert_eq!(rig.received("q", "kept"), 3);
    let asked = rig.cli("group delete gone");
    assert!(asked.failed().contains("retention could then permanently remove 2"), "{asked:?}");
    rig.cli("group delete gone --yes").warned("is released");
    eventually(|| retained(&rig, "q") == 0);
}

#[test]
fn a_renamed_group_needs_a_confirmation() {
    let rig = Fresh::new(&[]);
    let file = |group| format!("queues.q.groups.{group}.start = 'all'\n");
    rig.apply(&[], &file("old")).printed();
    rig.push("q", "p", &["1"]);
    assert_eq!(rig.received("q", "old"), 1);
    rig.apply(&[], &[file("old"), file("added")].concat()).printed();
    let refused = rig.apply(&[], &file("scripted"));
    assert!(refused.failed().contains("--yes") && refused.out.contains("if it replaces old,"));
    assert!(!rig.state().contains("scripted"));
    for (line, exists) in [("n", false), ("y", true)] {
        rig.apply_and_answer(&file("asked"), line);
        assert_eq!(rig.state().contains("asked"), exists);
    }
}

#[test]
fn a_look_that_takes_a_message_leaves_the_unread_ones() {
    let long = [("QUEEN_DEFAULT_CONSUMED_RETENTION_S", "600"), SETTINGS[1]];
    let rig = Fresh::new(&long);
    let queues = ["filter", "end", "named", "newest", "deleted"];
    for queue in queues {
        rig.push(queue, "p", &["1", "2", "3"]);
    }
    for queue in ["filter", "deleted"] {
        let look = rig.run(&["pop", queue, "--group=look", "--from=start", "--where=data = 2"]);
        assert_eq!(look.out.lines().count(), 1, "{look:?}");
    }
    rig.cli("group delete look --queue deleted --yes").warned("");
    assert_eq!(rig.received("deleted", "late"), 0);
    assert_eq!(rig.received("end", "look"), 0);
    rig.push("end", "p", &["4"]);
    assert_eq!(rig.received("end", "look"), 1);
    std::thread::scope(|scope| {
        let look = scope.spawn(|| rig.received("named/partition/p", "look&wait=true"));
        eventually(|| {
            rig.push("named", "p", &["4"]);
            look.is_finished()
        });
    });
    let path = "/api/v1/pop/queue/newest?consumerGroup=look&subscriptionMode=all&conflation=true";
    let message = rig.node.get(path)["messages"][0].take();
    let ack = json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"],
        "leaseId": message["leaseId"], "consumerGroup": "look", "status": "completed"});
    assert_eq!(rig.node.post("/api/v1/ack", &ack)[0]["success"], true);

    let rig = Fresh { node: rig.node.restarted(&SETTINGS) };
    let before = queues.map(|queue| retained(&rig, queue));
    for queue in queues {
        rig.cli(&format!("queue configure --set=consumedRetentionSeconds=1 {queue} --yes"))
            .warned("");
    }
    let_retention_pass(&rig);
    let_retention_pass(&rig);
    assert_eq!(queues.map(|queue| retained(&rig, queue)), before);

    // A group that keeps polling is a real reader.
    for queue in ["filter", "end"] {
        eventually(|| rig.received(queue, "look") == 0 && retained(&rig, queue) == 0);
    }
}

#[test]
fn a_group_that_was_there_before_the_first_push_starts_the_default_retention() {
    let rig = Fresh::new(&SETTINGS);
    assert_eq!(rig.received("q", "early"), 0);
    rig.push("q", "p", &["1"]);
    assert_eq!(rig.received("q", "early"), 1);
    eventually(|| retained(&rig, "q") == 0);
}
