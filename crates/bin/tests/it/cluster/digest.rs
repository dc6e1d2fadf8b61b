//! States of members, held against each other.

use std::path::Path;

use queen_state::Keyspace;
use queen_store::{Change, Checkpoint, LmdbOptions, LmdbStore};
use serde_json::Value;

use super::trio::{Trio, wait};
use super::{push, push_in_turn};

const DIGEST: &str = "/api/v1/system/raft/digest?timeoutMs=20000";

fn compare(trio: &Trio, node: usize) -> Value {
    trio.json(node, "POST", DIGEST, "")
}

/// Takes a key out of the checkpoint of a stopped node.
fn forget_key(dir: &Path) {
    let options = LmdbOptions::for_disk(dir).unwrap();
    let mut store = LmdbStore::open(&dir.join("store"), options).unwrap();
    let mut key = None;
    store
        .load(&mut |keyspace, found, _| {
            if keyspace == Keyspace::Kv {
                key = Some(found.to_vec());
            }
            Ok(())
        })
        .unwrap();
    let change = Change { keyspace: Keyspace::Kv, key: key.unwrap(), value: None };
    store.write(&mut std::iter::once(change)).unwrap();
}

#[test]
fn a_node_whose_rows_are_not_those_of_the_others_stops() {
    let mut trio = Trio::start(&[]);
    push_in_turn(&trio, 0..9);
    trio.ask_until_taken(1, "PUT", "/api/v1/kv/n/k", r#"{"value":1,"forever":true}"#);
    let same = compare(&trio, 2);
    let members = same["members"].as_array().unwrap();
    assert_eq!((&same["ok"], members.len()), (&Value::from(true), 3), "{same}");
    assert!(members.iter().all(|it| it["digest"] == members[0]["digest"]), "{same}");
    assert!(members[0]["digest"].is_string(), "{same}");

    trio.wait_until_equal();
    let odd = (trio.leader() + 1) % 3;
    trio.terminate(odd);
    forget_key(&trio.dir(odd));
    trio.restart(odd);
    trio.wait_until_equal();
    let other = compare(&trio, (odd + 1) % 3);
    assert_eq!(other["ok"], false, "{other}");
    wait(
        || trio.health(odd).1["raft"]["role"] == "stopped",
        || format!("it goes on: {:?}", trio.health(odd)),
    );
    let (status, health) = trio.health(odd);
    assert!(status == 503 && health["reason"].as_str().unwrap().contains("has diverged"));
    push(&trio, (odd + 1) % 3, 9);
    trio.kill(odd);
    trio.stop();
}
