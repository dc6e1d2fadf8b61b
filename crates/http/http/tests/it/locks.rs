//! Locks: which keys an operation takes.

use std::collections::BTreeSet;

use bytes::Bytes;
use queen_api::{KvAction, KvLost, KvOutcome, KvRead, KvResult};
use queen_record::ids::Micros;
use serde_json::{Value, json};

use crate::node::Node;

const LIMIT: u64 = 1000;

/// Acquires one of many permits, with these answers to what is asked of its keys.
async fn acquire(node: &Node, owner: &str, ends: Vec<KvResult>) -> (Value, Vec<KvAction>) {
    let ends = ends.into_iter().map(|end| Ok(KvOutcome::Done(vec![end])));
    node.fake.key_ends.lock().unwrap().extend(ends);
    let op = json!([{"op":"acquire","name":"s","ttlSeconds":9,"limit":LIMIT,"owner":owner}]);
    let reply = node.post("/api/v1/locks", &op.to_string()).await.expect_status(200);
    let asked = std::mem::take(&mut *node.fake.keys.lock().unwrap());
    let asked = asked.into_iter().flatten().map(|op| op.action).collect();
    (reply.json().pointer("/results/0").unwrap().clone(), asked)
}

fn written(asked: &[KvAction]) -> &str {
    match asked {
        [KvAction::GetPrefix { .. }, KvAction::Put { key, expect: Some(0), .. }, ..] => key,
        other => panic!("{other:?}"),
    }
}

/// Two calls of one owner that both find all permits free want the same one, and the second finds that it has it.
#[tokio::test]
async fn one_owner_that_asks_twice_at_once_gets_one_permit() {
    let node = Node::start().await;
    let none = || KvResult::Page { rows: Vec::new(), is_cut: false };
    let mut taken = BTreeSet::new();
    for owner in ["a", "b", "c", "d", "worker-1", "worker-2"] {
        let value = Some(Bytes::from(json!({ "owner": owner }).to_string()));
        let granted = KvResult::Judged { done: Ok(()), value: value.clone(), version: 7 };
        let (first, asked) = acquire(&node, owner, vec![none(), granted]).await;
        let key = written(&asked).to_owned();
        assert_eq!((&first["acquired"], &first["token"]), (&json!(true), &json!(7)));

        // The other call looked before the first had written.
        let lost = KvResult::Judged { done: Err(KvLost::Exists), value: value.clone(), version: 7 };
        let (updated, expires) = (Micros(5), Some(Micros(9)));
        let row = KvRead { key: key.clone(), value, version: 7, expires, updated };
        let held = KvResult::Page { rows: vec![row], is_cut: false };
        let (second, asked) = acquire(&node, owner, vec![none(), lost, held]).await;
        assert_eq!(written(&asked), key, "{owner}");
        assert_eq!((&second["already"], &second["slot"]), (&json!(true), &first["slot"]));
        taken.insert(key);
    }
    assert!(taken.len() > 1, "owners that ask at once try different permits: {taken:?}");
}
