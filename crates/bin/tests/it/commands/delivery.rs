//! `queen lag`, `unblock`, `pause` and `resume` on partitions that have stopped.

use serde_json::json;

use super::Fresh;

#[test]
fn held_partitions_are_explained_and_unblocked() {
    let rig = Fresh::new(&[]);
    rig.cli("queue create jobs --retry-limit 0 --on-retries-exhausted hold").printed();
    for partition in ["a", "b", "c"] {
        rig.push("jobs", partition, &["1"]);
        let mut ack =
            rig.node.get("/api/v1/pop/queue/jobs?consumerGroup=g&subscriptionMode=all")["messages"]
                [0]
            .take();
        ack = json!({"transactionId": ack["transactionId"], "partitionId": ack["partitionId"], "consumerGroup": "g",
            "status": "failed", "error": "card \u{1b}[31mdeclined"});
        rig.node.post("/api/v1/ack", &ack);
    }
    let lag = rig.cli("lag jobs --partition a");
    assert!(
        lag.printed().contains("Offset 0 failed on delivery 1 at 20")
            && lag.out.contains(r"card \u{1b}[31mdeclined"),
        "{lag:?}"
    );
    assert!(
        rig.cli("unblock jobs --group g --partition a dlq")
            .printed()
            .starts_with("dead-lettered the message at offset 0")
    );
    assert!(
        rig.cli("unblock jobs --group g --partition a dlq").failed().contains("has not failed")
    );
    assert!(rig.cli("unblock jobs --all retry").failed().contains("some are for g"));
    assert!(
        rig.cli("unblock jobs --group g --all retry")
            .printed()
            .starts_with("unblocked 2 held partitions")
    );
    rig.node.get("/api/v1/pop/queue/jobs/partition/b?consumerGroup=g");
    assert!(rig.cli("lag jobs --partition b").printed().contains("The holder is 127."));
}

#[test]
fn a_resume_that_leaves_its_scope_paused_fails() {
    let rig = Fresh::new(&[]);
    rig.push("jobs", "a", &["1"]);
    assert_eq!(rig.cli("pause jobs").printed(), "paused queue jobs\n");
    rig.cli("pause jobs --partition b").warned("the queue has no partition");
    assert_eq!(rig.cli("pauses").printed().lines().count(), 3);
    let narrow = rig.cli("resume jobs --partition b");
    assert!(
        narrow.code == Some(1) && narrow.said.contains("because queue jobs is paused"),
        "{narrow:?}"
    );
    assert_eq!(rig.cli("resume jobs").printed(), "ended the pause of queue jobs\n");
    assert_eq!(rig.node.get("/api/v1/pop/queue/jobs")["messages"][0]["data"], 1);
}
