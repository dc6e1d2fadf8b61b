//! What depends on the caller in replays, partition IDs and idempotency keys.

use serde_json::{Value, json};

use super::{AUTH, Caller, DEVICE, ack_of, push, start};
use crate::cluster::trio::wait_or;

#[test]
fn a_copy_keeps_its_producer_and_trace_after_retention_has_removed_the_original() {
    const TRACE: &str = "01a16d65-4e4f-7001-bf27-b56a9334d445";
    let key = "0123456789abcdef".repeat(4);
    let settings = [
        ("QUEEN_ENCRYPTION_KEY", &*key),
        ("RETENTION_INTERVAL", "100"),
        ("QUEEN_RAFT_TXN_WINDOW_MIN_S", "0"),
    ];
    let node = start(&settings);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    let configure = |admin: &Caller, seconds: u32| {
        let options = json!({"encryptionEnabled": true, "dedupWindowSeconds": 0, "maxDeliveries": 1, "maxWaitTimeSeconds": seconds});
        admin.ok(&format!("POST /api/v1/configure {}", json!({"queue": "q", "options": options})));
    };
    configure(&admin, 0);
    let item =
        |n: u32| json!({"queue": "q", "partition": "d1", "payload": {"n": n}, "traceId": TRACE});
    let items: Vec<Value> = (0..3).map(item).collect();
    device.ok(&format!(
        "POST /api/v1/transaction {}",
        json!({"operations": [{"type": "push", "items": items}]})
    ));
    // One dead letter comes from an ack, one from a transaction, and one from the delivery limit.
    let mut originals = Vec::new();
    for (path, status) in [("ack", "dlq"), ("transaction", "dlq"), ("ack", "retry")] {
        originals.push(admin.pop("q", "d1"));
        let mut ack = ack_of(originals.last().unwrap());
        ack["status"] = json!(status);
        let body = if path == "ack" { ack } else { json!({"operations": [ack]}) };
        admin.ok(&format!("POST /api/v1/{path} {body}"));
    }
    wait_or("a dead letter is missing", || admin.ok("GET /api/v1/dlq")["total"] == 3);
    configure(&admin, 1);
    wait_or("the originals stay", || admin.ok("GET /api/v1/messages")["total"] == 0);
    configure(&admin, 0);

    let node = node.restarted(&[&AUTH[..], &settings].concat());
    let admin = Caller::admin(node.address());
    admin.ok("POST /api/v1/dlq/replay?queue=q");
    let copies = admin.ok("GET /api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all");
    for (at, original) in originals.iter().enumerate() {
        assert_eq!([&original["producerSub"], &original["traceId"]], ["d1", TRACE]);
        for field in ["transactionId", "producerSub", "traceId", "data"] {
            assert_eq!(copies["messages"][at][field], original[field], "{field} of {at}");
        }
    }
}

#[test]
fn a_uuid_needs_the_same_grant_as_a_number() {
    let node = start(&[]);
    let (admin, device) = (Caller::admin(node.address()), Caller::granted(node.address(), DEVICE));
    admin.ok(&push(&[("q", "d1"), ("q", "other")]));
    let ack = |partition: &str| {
        ack_of(&admin.ok(&format!("GET /api/v1/messages?partition={partition}"))["messages"][0])
    };
    assert_eq!(device.ok(&format!("POST /api/v1/ack {}", ack("d1")))[0]["success"], true);
    device.refused(&format!("POST /api/v1/ack {}", ack("other")));
    device.refused(&format!("POST /api/v1/transaction {}", json!({"operations": [ack("other")]})));
}

#[test]
fn each_tenant_and_each_limited_caller_has_its_own_idempotency_keys() {
    let node = start(&[("JWT_TENANT_CLAIM", "tenant")]);
    let claims = [
        json!({"tenant": "a", "sub": "d1", "queen_grants": "produce queue=q"}),
        json!({"tenant": "a", "sub": "d2", "queen_grants": "produce queue=q"}),
        json!({"tenant": "a", "sub": "d1", "queen_grants": "produce queue=q*"}),
        json!({"tenant": "a", "sub": "d1", "role": "read-write"}),
        json!({"tenant": "b", "sub": "d1", "role": "read-write"}),
    ];
    for (payload, claims) in claims.iter().enumerate() {
        let push = json!({"type": "push", "items": [{"queue": "q", "payload": payload}]});
        let request = format!(
            "POST /api/v1/transaction {}",
            json!({"idempotencyKey": "k", "operations": [push]})
        );
        let first = Caller::new(node.address(), claims).ok(&request);
        assert_eq!(first["success"], true, "{claims}: {first}");
        assert_eq!(Caller::new(node.address(), claims).ok(&request), first, "{claims}");
    }
}
