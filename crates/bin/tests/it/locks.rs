//! Locks and semaphores of a running node, and what their tokens fence.

use serde_json::{Value, json};

use crate::cluster::trio::eventually;
use crate::program::Program;

/// The answers to operations on locks.
fn locks(node: &Program, ops: &Value) -> Vec<Value> {
    let answer = node.post("/api/v1/locks", ops);
    answer["results"].as_array().unwrap().clone()
}

fn lock(node: &Program, op: &Value) -> Value {
    locks(node, &json!([op])).remove(0)
}

#[test]
fn a_lock_has_one_holder_and_tokens_that_rise() {
    let node = Program::fresh(&[]);
    let acquire = |owner: Value| {
        lock(&node, &json!({"op":"acquire","name":"job","ttlSeconds":60,"owner":owner}))
    };
    let first = acquire(json!("me"));
    let token = first["token"].as_u64().unwrap();
    let guard =
        json!({"op":"check","ns":"queen-locks","key":"job#0","expect":token,"required":true});
    assert_eq!(
        first,
        json!({"index":0,"op":"acquire","name":"job","acquired":true,"slot":0,"token":token,"owner":"me","guard":guard})
    );
    let again = acquire(json!("me"));
    assert_eq!((&again["token"], &again["already"]), (&json!(token), &json!(true)));
    for owner in [json!("other"), Value::Null] {
        let refused = acquire(owner);
        assert_eq!(
            refused,
            json!({"index":0,"op":"acquire","name":"job","acquired":false,"reason":"held",
                "holders":[{"slot":0,"owner":"me"}]})
        );
    }

    let renew = |token: u64, owner: Value| {
        let op = json!({"op":"renew","name":"job","token":token,"ttlSeconds":60,"owner":owner});
        lock(&node, &op)
    };
    let second = renew(token, json!("me"))["token"].as_u64().unwrap();
    // The answer to a renewal that was lost: the old token is still the owner's.
    let third = renew(token, json!("me"))["token"].as_u64().unwrap();
    assert!(token < second && second < third);
    let lost = renew(token, json!("other"));
    assert_eq!((&lost["renewed"], &lost["reason"]), (&json!(false), &json!("lost")));
    assert_eq!(lost["holders"], json!([{"slot":0,"owner":"me"}]));

    let held = lock(&node, &json!({"op":"get","name":"job"}));
    let holder = &held["holders"][0];
    assert_eq!((&held["held"], &holder["token"]), (&json!(true), &json!(third)));
    assert!(holder["since"].as_str().unwrap() < holder["renewedAt"].as_str().unwrap(), "{holder}");
    assert!(holder["renewedAt"].as_str().unwrap() < holder["expiresAt"].as_str().unwrap());

    let release = |token: u64| lock(&node, &json!({"op":"release","name":"job","token":token}));
    assert_eq!(release(second)["released"], false);
    assert_eq!(
        release(third),
        json!({"index":0,"op":"release","name":"job","released":true,"slot":0})
    );
    assert_eq!(release(third)["holders"], json!([]));
    assert_eq!(lock(&node, &json!({"op":"get","name":"job"}))["held"], false);
    assert!(acquire(json!("other"))["token"].as_u64().unwrap() > third);
    node.stop();
}

#[test]
fn a_semaphore_fills_its_slots_and_no_more() {
    let node = Program::fresh(&[]);
    let acquire = |owner: u64| {
        let owner = format!("o{owner}");
        let op = json!({"op":"acquire","name":"s","ttlSeconds":60,"limit":3,"owner":owner});
        lock(&node, &op)
    };
    let mut slots: Vec<u64> =
        (0..3).map(|owner| acquire(owner)["slot"].as_u64().unwrap()).collect();
    let freed = slots[1];
    slots.sort_unstable();
    assert_eq!(slots, [0, 1, 2]);
    let refused = acquire(3);
    assert_eq!(refused["reason"], "held");
    assert_eq!(refused["holders"].as_array().unwrap().len(), 3);
    assert_eq!(acquire(1)["already"], true);
    let token = acquire(1)["token"].clone();
    lock(&node, &json!({"op":"release","name":"s","slot":freed,"token":token}));
    assert_eq!(acquire(3)["slot"], freed);
    // Independent of each other, in one call.
    let both = locks(
        &node,
        &json!([{"op":"acquire","name":"s","ttlSeconds":9,"limit":3,"owner":"late"},
            {"op":"acquire","name":"t","ttlSeconds":9,"owner":"late"}]),
    );
    assert_eq!((&both[0]["acquired"], &both[1]["acquired"]), (&json!(false), &json!(true)));
    node.stop();
}

#[test]
fn who_has_lost_its_lock_changes_nothing_any_more() {
    let node = Program::fresh(&[]);
    let acquire = |owner: &str| {
        lock(&node, &json!({"op":"acquire","name":"job","ttlSeconds":1,"owner":owner}))
    };
    let first = acquire("first");
    let mut second = Value::Null;
    eventually(|| {
        second = acquire("second");
        second["acquired"] == true
    });
    assert!(second["token"].as_u64().unwrap() > first["token"].as_u64().unwrap());
    let push = |guard: &Value, payload: &str| -> Value {
        let body = json!({"operations":[{"type":"push","items":[{"queue":"q","payload":payload}]}],
            "requiredLeases":[],"kv":[guard]});
        node.post("/api/v1/transaction", &body)
    };
    let lost = push(&first["guard"], "late");
    assert_eq!((&lost["success"], &lost["reason"]), (&json!(false), &json!("kv_precondition")));
    assert_eq!((&lost["failedIndex"], &lost["kvReason"]), (&json!(1), &json!("version")));
    assert_eq!(lost["value"]["owner"], "second");
    assert_eq!(push(&second["guard"], "in time")["success"], true);
    let popped = node.get("/api/v1/pop/queue/q?batch=9&autoAck=true");
    assert_eq!(popped["messages"][0]["data"], "in time");
    assert_eq!(popped["messages"][1], Value::Null);
    node.stop();
}
