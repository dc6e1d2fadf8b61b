//! A misspelt group gets a warning, or with `declaredGroupsOnly` a refusal.

use serde_json::json;

use super::input::assert_warns;
use super::{Rig, all_succeed};
use crate::cluster::trio::eventually;

const ALL: &str = "subscriptionMode=all";

#[test]
fn a_group_that_starts_on_completed_messages_is_warned_once() {
    let mut rig = Rig::with_queue("q", &json!({"preset": "recommended", "namespace": "shop"}));
    rig.push("q", "p", 0..2);
    for group in ["audit", "billing"] {
        rig.pop("q", &format!("consumerGroup={group}&autoAck=true"));
    }
    assert_eq!(rig.pop("q", "consumerGroup=biling").len(), 2);
    assert_warns(&rig, r#"group "biling" is new, and starts on messages that group "billing" has"#);
    eventually(|| {
        rig.node.logged().contains(r#"group="biling" completed_by=["audit", "billing"]"#)
    });
    for (path, warns) in [
        ("/queue/q?consumerGroup=biling", false),
        ("/queue/q?consumerGroup=a&subscriptionMode=new", false),
        ("/queue/q/partition/other?consumerGroup=b", false),
        ("/queue/q/partition/p?consumerGroup=c", true),
        ("/queue/q?consumerGroup=d&subscriptionFrom=2020-01-01", true),
        ("?namespace=shop&consumerGroup=e", true),
        ("/queue/q", true),
    ] {
        rig.client.get(&format!("/api/v1/pop{path}"));
        assert_eq!(rig.client.warnings.len(), usize::from(warns), "{path}");
    }
}

#[test]
fn a_group_whose_pops_get_nothing_is_warned_once_until_it_is_deleted() {
    let mut rig = Rig::with_queue("q", &json!({"preset": "recommended"}));
    rig.push("q", "p", 0..2);
    rig.pop("q", "consumerGroup=billing&autoAck=true");
    let warnings = |rig: &mut Rig| -> usize {
        let pop = |_| {
            rig.client.get("/api/v1/pop/queue/q/partition/p?consumerGroup=biling");
            rig.client.warnings.len()
        };
        (0..30).map(pop).sum()
    };
    let scope = json!({"queue": "q", "partition": "p"});
    rig.client.post("/api/v1/pause", &scope);
    assert_eq!(warnings(&mut rig), 1);
    rig.client.post("/api/v1/resume", &scope);
    assert_eq!(warnings(&mut rig), 0);
    assert_eq!(rig.client.send("DELETE", "/api/v1/consumer-groups/biling", "").0, 200);
    assert_eq!(warnings(&mut rig), 1);
}

#[test]
fn messages_that_no_group_has_completed_cause_no_warning() {
    let mut rig = Rig::with_messages("q", 0..1);
    let popped = rig.pop("q", &format!("consumerGroup=failing&{ALL}"));
    assert!(all_succeed(&rig.ack(Some("failing"), &popped, "dlq")));
    rig.pop("q", &format!("consumerGroup=skipping&{ALL}"));
    rig.client.post("/api/v1/consumer-groups/skipping/queues/q/seek", &json!({"toEnd": true}));
    assert_eq!(rig.pop("q", &format!("consumerGroup=first&{ALL}&autoAck=true")).len(), 1);
    assert_eq!(rig.client.warnings, [""; 0]);

    // The time of a message is shown in milliseconds.
    let (mut id, mut from) = (0, popped[0]["createdAt"].clone());
    while from == popped[0]["createdAt"] {
        id += 1;
        rig.push("q", "p", id..id + 1);
        from = rig.pop("q", &format!("consumerGroup=clock{id}&{ALL}"))[id as usize]["createdAt"]
            .take();
    }
    let query = format!("consumerGroup=later&subscriptionFrom={}", from.as_str().unwrap());
    assert_eq!(rig.pop("q", &query).len(), 1);
    assert_eq!(rig.client.warnings, [""; 0]);
}

#[test]
fn a_queue_can_refuse_groups_that_nobody_declared() {
    let mut rig = Rig::with_messages("q", 0..1);
    rig.pop("q", "consumerGroup=old");
    rig.configure("q", &json!({"declaredGroupsOnly": true, "namespace": "shop"}));
    let mut rig = rig.restarted(&[]);
    for path in [
        "/queue/q?consumerGroup=g",
        "/queue/q/partition/p?consumerGroup=g",
        "/queue/q?consumerGroup=g&where=data.id%3D0",
        "?namespace=shop&consumerGroup=g",
        "/queue/q",
    ] {
        let (status, body) = rig.client.send("GET", &format!("/api/v1/pop{path}"), "");
        assert_eq!((status, &body["code"]), (400, &json!("group_not_declared")), "{path}");
    }
    rig.configure("open", &json!({"namespace": "shop"}));
    rig.push("open", "p", 0..2);
    let popped =
        rig.client.get(&format!("/api/v1/pop?namespace=shop&consumerGroup=g&partitions=9&{ALL}"));
    assert_eq!(popped["messages"].as_array().unwrap().len(), 2);
    let declared =
        rig.client.send("PUT", "/api/v1/consumer-groups/g/queues/q", r#"{"start":"all"}"#);
    assert_eq!(declared.1["created"], true, "{declared:?}");
    assert_eq!(rig.pop("q", "consumerGroup=g").len(), 1);

    // A waiting pop does not bring a deleted group back.
    let mut other = rig.another();
    let path = format!("/api/v1/pop/queue/q?consumerGroup=old&{ALL}&wait=true&timeout=60000");
    let waiting = std::thread::spawn(move || other.send("GET", &path, ""));
    eventually(|| rig.node.metric("queen_parked_long_polls") == Some(1.0));
    assert_eq!(rig.client.send("DELETE", "/api/v1/consumer-groups/old", "").0, 200);
    rig.push("q", "p", 1..2);
    assert_eq!(waiting.join().unwrap().1["code"], "group_not_declared");
}
