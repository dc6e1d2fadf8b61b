//! A token for one partition leaves the subscriptions of its queue alone, and a stream worker the queries of others.

use serde_json::{Value, json};

use super::{Caller, ack_of, push, start};
use crate::client::rows;

const DEVICE: &str = "consume queue=q partition={sub}";

fn offsets(popped: &Value) -> Vec<u64> {
    rows(&popped["messages"]).map(|message| message["offset"].as_u64().unwrap()).collect()
}

#[test]
fn conflation_applies_only_to_the_partition_of_the_device_that_asks() {
    let node = start(&[]);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    let neighbour = Caller::new(node.address(), &json!({"sub": "d2", "queen_grants": DEVICE}));
    admin.ok(&push(&[("q", "d1"), ("q", "d2")].repeat(3)));
    let pop = |name| {
        format!("GET /api/v1/pop/queue/q/partition/{name}?consumerGroup=g&subscriptionMode=all")
    };
    let newest = device.ok(&format!("{}&conflation=true", pop("d1")));
    assert_eq!((offsets(&newest), &newest["conflation"]), (vec![2], &json!(true)));
    assert_eq!(offsets(&neighbour.ok(&pop("d2"))), [0, 1, 2]);
    assert_eq!(
        device.ok(&format!("POST /api/v1/ack {}", ack_of(&newest["messages"][0])))[0]["success"],
        true
    );
    assert_eq!(device.send(&pop("d1")).0, 204);
}

#[test]
fn a_device_subscribes_no_group() {
    let node = start(&[]);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    admin.ok(&push(&[("q", "d2")]));
    for query in ["", "consumerGroup=g&conflation=true&subscriptionFrom=2999-01-01"] {
        device.ok(&format!("GET /api/v1/pop/queue/q/partition/d1?{query}"));
    }
    let position = json!({"queue": "q", "partition": "d1", "consumerGroup": "g", "offset": 0, "subscriptionMode": "new"});
    let refusal =
        device.refused(&format!("POST /api/v1/transaction {}", json!({"positions": [position]})));
    assert!(refusal.contains("subscriptionMode"), "{refusal}");
    assert_eq!(admin.ok("GET /api/v1/consumer-groups"), json!([]));
}

#[test]
fn an_ephemeral_queue_keeps_for_a_device_only_its_own_messages() {
    let node = start(&[]);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    let pop = "GET /api/v1/ephemeral/pop?queue=q&autoAck=true&batch=9";
    let own = format!("{pop}&partition=d1&group=own");
    device.ok(&own);
    for partition in ["d1", "d2"] {
        let body = json!({"queue": "q", "partition": partition, "messages": [{"payload": 1}]});
        admin.ok(&format!("POST /api/v1/ephemeral/push {body}"));
    }
    let depth = || admin.ok("GET /api/v1/ephemeral/queues")["queues"][0]["depth"].clone();
    assert_eq!((rows(&admin.ok(pop)["messages"]).len(), depth()), (2, json!(1)));
    assert_eq!((rows(&device.ok(&own)["messages"]).len(), depth()), (1, json!(0)));
}

#[test]
fn a_cycle_needs_the_source_of_its_query() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    admin.ok(&push(&[("q", "p")]));
    let query = admin
        .ok(r#"POST /streams/v1/queries {"name":"n","source_queue":"other","config_hash":"h"}"#);
    let cycle = json!({"query_id": query["query_id"], "partition_id": admin.pop("q", "p")["partitionId"],
        "state_ops": [{"type": "upsert", "key": "k", "value": 1}]});
    Caller::granted(node.address(), "consume queue=q")
        .refused(&format!("POST /streams/v1/cycle {cycle}"));
}

#[test]
fn only_a_token_for_all_partitions_of_a_key_can_delay_it() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    admin.ok(r#"PUT /api/v1/limits/q {"perKey":{"separator":"/"}}"#);
    admin.ok(&push(&[("q", "a/1"), ("q", "a/2"), ("q", "a/3")]));
    let mut ack = ack_of(&admin.pop("q", "a%2F1"));
    (ack["status"], ack["delayMs"], ack["delayKey"]) =
        (json!("retry"), json!(3_600_000), json!(true));
    let requests = [
        format!("POST /api/v1/transaction {}", json!({"operations": [ack]})),
        format!("POST /api/v1/ack {ack}"),
    ];
    for request in &requests {
        let error =
            Caller::granted(node.address(), "consume queue=q partition=a/1").refused(request);
        assert!(error.contains("delayKey"), "{error}");
    }
    assert_eq!(admin.pop("q", "a%2F2")["offset"], 0);
    Caller::granted(node.address(), "consume queue=q partition=a/*").ok(&requests[1]);
    assert_eq!(admin.pop("q", "a%2F3"), Value::Null);
}

#[test]
fn only_a_token_for_the_whole_queue_can_store_a_filter() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    admin.ok(&push(&[("q", "a"), ("q", "b")]));
    let confined = Caller::granted(node.address(), "consume queue=q partition=a");
    let pop = "GET /api/v1/pop/queue/q/partition/a?consumerGroup=g&where=data%20exists";
    let change =
        r#"POST /api/v1/consumer-groups/g/subscription {"queue":"q","where":"data exists"}"#;
    assert!(confined.refused(pop).contains("where"));
    confined.refused(change);
    assert_eq!(admin.ok("GET /api/v1/consumer-groups"), json!([]));
    Caller::granted(node.address(), "consume queue=q group=g").ok(change);
    assert_eq!(confined.ok(pop)["filtered"], true);
    confined.refused(change);
}

#[test]
fn the_warning_of_a_second_run_names_only_a_group_that_the_token_may_see() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    admin.ok(&push(&[("q", "d1")]));
    admin.ok("GET /api/v1/pop/queue/q?consumerGroup=billing&subscriptionMode=all&autoAck=true");
    for (group, grants, other) in
        [("a", "consume queue=q group=a", "another group"), ("b", "consume queue=q", "\"billing\"")]
    {
        let header = Caller::granted(node.address(), grants).header;
        let mut client = crate::client::Client::new(node.address()).with_headers(&header);
        client.get(&format!("/api/v1/pop/queue/q?consumerGroup={group}&subscriptionMode=all"));
        let warning = client.warnings.concat();
        assert!(warning.contains(&format!("{other} has completed")), "{warning}");
    }
}
