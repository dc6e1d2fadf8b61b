//! Counts the commits from a push to a waiting pop.

use serde_json::json;

use super::{Rig, numbers};
use crate::cluster::trio::eventually;

const KEY: &str = "abababababababababababababababababababababababababababababababab";

/// Pushes the message `id` while a pop waits.
fn commits(rig: &mut Rig, query: &str, partition: &str, id: u32) -> u64 {
    let applied = |rig: &Rig| rig.node.get("/health")["raft"]["applied"].as_u64().unwrap();
    assert!(rig.pop("q", query).is_empty());
    let parked = |count| rig.node.metric("queen_parked_long_polls") == Some(count);
    eventually(|| parked(0.0));
    let mut client = rig.another();
    let query = format!("{query}&wait=true&timeout=60000");
    let waiter = std::thread::spawn(move || super::pop(&mut client, "q", &query));
    eventually(|| parked(1.0));
    let before = applied(rig);
    rig.push("q", partition, id..id + 1);
    let messages = waiter.join().unwrap();
    assert_eq!(numbers(&messages), [u64::from(id)]);
    assert_eq!(messages[0]["partition"], partition);
    applied(rig) - before
}

/// A background job may add an entry to one of the attempts.
fn fewest(attempt: impl FnMut(u32) -> u64) -> u64 {
    (0..3).map(attempt).min().unwrap()
}

#[test]
fn the_first_message_of_a_partition_takes_one_commit() {
    let mut rig = Rig::new();
    let created = fewest(|n| commits(&mut rig, "leaseSeconds=600", &format!("p{n}"), n));
    let without_cursor = fewest(|n| {
        commits(&mut rig, &format!("consumerGroup=g{n}&subscriptionMode=new"), "p0", 10 + n)
    });
    assert_eq!([created, without_cursor], [1, 1]);
}

#[test]
fn a_node_with_a_key_takes_one_commit() {
    let mut rig = Rig::with(&[("QUEEN_ENCRYPTION_KEY", KEY)]);
    let plain = fewest(|n| commits(&mut rig, "autoAck=true", "p", n));
    rig.configure("q", &json!({"encryptionEnabled": true}));
    let encrypted = fewest(|n| commits(&mut rig, "autoAck=true", "p", 10 + n));
    // The response is JSON, because frames cannot carry an encrypted message.
    let framed = fewest(|n| commits(&mut rig, "frames=true", &format!("p{n}"), 20 + n));
    assert_eq!([plain, encrypted, framed], [1, 1, 1]);
}
