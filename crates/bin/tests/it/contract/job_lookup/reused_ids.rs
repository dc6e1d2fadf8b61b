//! Jobs that have the same ID and partition do not share a timeline.

use serde_json::{Value, json};

use super::{Rig, await_events, rows, settle, steps};

fn rig() -> Rig {
    Rig::with_queue("q", &json!({"timeline": true, "dedupWindowSeconds": 0}))
}

fn trace(rig: &mut Rig, message: &Value, name: &str, names_message: bool) {
    let body = json!({"transactionId": "p-0", "partitionId": message["partitionId"],
        "eventType": name, "messageId": names_message.then_some(&message["id"])});
    rig.client.post("/api/v1/traces", &body);
}

/// The status and the timeline of each match.
fn outlines(rig: &mut Rig) -> Vec<String> {
    let outline = |job: &Value| {
        let names = rows(&job["timeline"])
            .filter_map(|it| it["eventType"].as_str().or(it["type"].as_str()));
        job["status"].as_str().into_iter().chain(names).collect::<Vec<_>>().join(" ")
    };
    steps(rig, "p-0").0.iter().map(outline).collect()
}

#[test]
fn each_job_has_its_own_timeline_and_a_replay_continues_one() {
    let mut rig = rig();
    rig.push("q", "p", 0..1);
    let old = settle(&mut rig, json!({"status": "dlq"}));
    trace(&mut rig, &old, "early", false);
    rig.push("q", "p", 0..1);
    let new = settle(&mut rig, json!({"status": "completed"}));
    trace(&mut rig, &old, "late", true);
    trace(&mut rig, &new, "paid", false);
    await_events(&rig, 1);
    assert_eq!(outlines(&mut rig), ["completed paid", "dead_letter deadLettered early late"]);

    rig.client.post("/api/v1/dlq/replay?queue=q", &json!({}));
    settle(&mut rig, json!({"status": "completed"}));
    await_events(&rig, 3);
    let replay = "completed deadLettered early late replayed completed";
    assert_eq!(outlines(&mut rig), [replay, "completed paid", "replayed"]);
}

#[test]
fn a_removed_job_keeps_its_timeline_from_the_next() {
    let mut rig = rig();
    rig.push("q", "p", 0..1);
    let old = settle(&mut rig, json!({"status": "failed"}));
    trace(&mut rig, &old, "declined", true);
    await_events(&rig, 1);
    rig.client.post("/api/v1/purge", &json!({"queue": "q", "partition": "p"}));
    rig.push("q", "p", 0..1);
    assert_eq!(outlines(&mut rig), ["pending", "not_stored failed declined"]);
}

#[test]
fn the_timelines_stay_apart_over_several_steps() {
    let mut rig = rig();
    for n in 0..70 {
        rig.push("q", "p", 0..1);
        let message = settle(&mut rig, json!({"status": "dlq"}));
        trace(&mut rig, &message, &n.to_string(), n % 2 == 0);
    }
    await_events(&rig, 70);
    assert_eq!(steps(&mut rig, "p-0").1, 2);
    let expected: Vec<_> = (0..70).rev().map(|n| format!("dead_letter deadLettered {n}")).collect();
    assert_eq!(outlines(&mut rig), expected);
}
