//! Dead letters: filters, bulk replay, limits and memory.

use serde_json::{Value, json};

use super::{Rig, all_succeed, numbers};
use crate::cluster::trio::wait;

const ALL: &str = "subscriptionMode=all&batch=1000&partitions=8";

/// Group `g` dead-letters everything that it has not consumed.
fn fail_all(rig: &mut Rig) {
    let messages = rig.pop("q", &format!("consumerGroup=g&{ALL}"));
    assert!(all_succeed(&rig.ack(Some("g"), &messages, "dlq")));
}

fn drain(rig: &mut Rig, query: &str) -> Vec<u64> {
    let batches =
        std::iter::repeat_with(|| numbers(&rig.pop("q", &format!("{ALL}&autoAck=true&{query}"))));
    batches.take_while(|batch| !batch.is_empty()).flatten().collect()
}

#[test]
fn a_delete_removes_exactly_what_the_same_get_lists() {
    let mut rig = Rig::new();
    for (partition, ids) in [("a", 0..2), ("b", 2..8), ("c", 8..9)] {
        rig.push("q", partition, ids);
        fail_all(&mut rig);
    }
    for filter in ["partition=", "from=", "to=soon", "limit=0"] {
        assert_eq!(
            rig.client.send("DELETE", &format!("/api/v1/dlq?queue=q&{filter}"), "").0,
            400,
            "{filter}"
        );
    }
    let newest = format!("from={}", rig.letters("q")[0]["failedAt"].as_str().unwrap());
    for (filter, count) in
        [("partition=a", 2), ("to=2020-01-01", 0), (&newest, 1), ("limit=2&offset=1", 2)]
    {
        let (path, mut kept) = (format!("/api/v1/dlq?queue=q&{filter}"), rig.letters("q"));
        let listed = rig.client.get(&path)["messages"].take();
        kept.retain(|letter| !listed.as_array().unwrap().contains(letter));
        assert_eq!(rig.client.send("DELETE", &path, "").1["deleted"], count, "{filter}");
        assert_eq!(rig.letters("q"), kept, "{filter}");
    }
}

#[test]
fn a_bulk_replay_keeps_the_order_and_reaches_only_the_failed_group() {
    let mut rig = Rig::with_messages("q", 0..5);
    fail_all(&mut rig);
    assert_eq!(drain(&mut rig, "consumerGroup=done"), [0, 1, 2, 3, 4]);
    assert_eq!(drain(&mut rig, "consumerGroup=late&subscriptionFrom=now"), [0; 0]);
    let mut rig = rig.restarted(&[]);
    let mut replay = |more: &str| {
        let done = rig
            .client
            .post(&format!("/api/v1/dlq/replay?queue=q&failedGroupOnly=true&{more}"), &json!({}));
        ["matched", "replayed", "remaining"].map(|name| done[name].as_u64().unwrap())
    };
    assert_eq!(
        [replay("dryRun=true"), replay("partition=other"), replay("max=2")],
        [[5, 0, 5], [0; 3], [5, 2, 3]]
    );
    rig.push("q", "p", 9..10);
    let url = rig.node.url();
    let cli = |line: &str| crate::commands::run(&url, &line.split(' ').collect::<Vec<_>>(), b"");
    assert_ne!(cli("dlq --limit 1 purge q --yes").code, Some(0));
    assert_eq!(rig.client.send("POST", "/api/v1/dlq/replay?queue=q&max=0", "").0, 400);
    rig.client.send("POST", "/api/v1/dlq/replay?queue=typo", "");
    assert_eq!(rig.client.warnings, [r#"queue "typo" does not exist"#]);
    let redrive = "dlq redrive --queue q --cg g --failed-group-only";
    assert_ne!(cli(redrive).code, Some(0));
    assert_eq!(cli(&format!("{redrive} --yes")).out, "replayed 3, remaining 0\n");

    let mut rig = rig.restarted(&[]);
    assert_eq!(rig.client.get("/api/v1/resources/queues/q/depth?group=done")["pending"], 1);
    assert_eq!(drain(&mut rig, "consumerGroup=g"), [0, 1, 9, 2, 3, 4]);
    assert_eq!(drain(&mut rig, "consumerGroup=done"), [9]);
    assert_eq!(drain(&mut rig, "consumerGroup=late"), [9]);
    assert_eq!(
        numbers(&rig.pop("q", "consumerGroup=newest&subscriptionMode=all&conflation=true")),
        [9]
    );
}

#[test]
fn a_replay_to_a_deleted_group_keeps_the_dead_letter() {
    let mut rig = Rig::with_messages("q", 0..2);
    fail_all(&mut rig);
    rig.client.send("DELETE", "/api/v1/consumer-groups/g", "");
    assert_eq!(
        rig.client.send("POST", "/api/v1/dlq/replay?queue=q&failedGroupOnly=true", "").0,
        409
    );
    assert_eq!(rig.letters("q").len(), 2);
}

#[test]
fn each_limit_deletes_the_oldest() {
    let mut rig = Rig::with_messages("q", 0..5);
    fail_all(&mut rig);
    let limits: [(_, &[u64]); 3] = [
        (("QUEEN_DLQ_MAX_ROWS_PER_QUEUE", "3"), &[4, 3, 2]),
        (("QUEEN_DLQ_MAX_BYTES_PER_QUEUE", "16"), &[4, 3]),
        (("QUEEN_DLQ_MAX_AGE_S", "1"), &[]),
    ];
    for (limit, kept) in limits {
        rig = rig.restarted(&[limit]);
        let is_cut = || {
            rig.pop("idle", "wait=true&timeout=20").is_empty() && numbers(&rig.letters("q")) == kept
        };
        wait(is_cut, || format!("{limit:?}"));
    }
}

#[test]
fn payloads_are_read_back_from_the_store() {
    let mut rig = Rig::new();
    let payloads: Vec<Value> = (0..3).map(|n| json!(n.to_string().repeat(100_000))).collect();
    for payload in &payloads {
        rig.push_payload("q", payload);
    }
    fail_all(&mut rig);
    let before = rig.letters("q");
    assert!(before.iter().rev().map(|letter| &letter["payload"]).eq(&payloads));
    let mut rig = rig.restarted(&[]);
    assert_eq!(rig.letters("q"), before);
    let [partition, id] =
        ["partitionId", "transactionId"].map(|name| before[0][name].as_str().unwrap());
    rig.client.post(
        &format!("/api/v1/messages/{partition}/{id}/retry"),
        &json!({"failedGroupOnly": true}),
    );
    assert_eq!(rig.pop("q", "consumerGroup=g")[0]["data"], payloads[2]);
}
