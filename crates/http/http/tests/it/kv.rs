//! Keys: what the routes take, and how results, refusals and failures look.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use queen_api::{
    CallError, Expiry, KvAction, KvLost, KvNamespace, KvOutcome, KvPage, KvRead, KvRefused,
    KvResult, KvRow,
};
use queen_record::ids::Micros;
use serde_json::{Value, json};

use crate::node::Node;

const UPDATED: Micros = Micros(1_790_932_443_512_800);

fn judged(done: Result<(), KvLost>, value: &'static str, version: u64) -> KvResult {
    let value = Some(Bytes::from_static(value.as_bytes())).filter(|value| !value.is_empty());
    KvResult::Judged { done, value, version }
}

fn read(key: &str, value: &'static str, expires: Option<Micros>) -> KvRead {
    let value = Some(Bytes::from_static(value.as_bytes()));
    KvRead { key: key.into(), value, version: 77, expires, updated: UPDATED }
}

fn ends(node: &Node, outcome: KvOutcome) {
    node.fake.key_ends.lock().unwrap().push_back(Ok(outcome));
}

#[tokio::test]
async fn results_have_the_shape_of_their_operation() {
    let node = Node::start().await;
    let expires = Some(Micros(UPDATED.0 + 60_000_000));
    ends(
        &node,
        KvOutcome::Done(vec![
            judged(Ok(()), r#"{"n":1}"#, 90),
            judged(Err(KvLost::Absent), "", 0),
            judged(Ok(()), "", 7),
            KvResult::Got(Some(read("g", "null", expires))),
            KvResult::Got(None),
            KvResult::Many {
                rows: vec![read("a", "1", None)],
                missing: vec!["nope".into()],
                is_cut: false,
            },
            KvResult::Page {
                rows: vec![KvRead { value: None, ..read("w:1", "", None) }],
                is_cut: true,
            },
        ]),
    );
    let body = r#"[{"op":"putIfAbsent","ns":"n","key":"k","value":{"n":1},"ttlSeconds":5},
        {"op":"delete","ns":"n","key":"d"},{"op":"check","ns":"n","key":"c","expect":7},
        {"op":"get","ns":"n","key":"g"},{"op":"get","ns":"n","key":"h"},
        {"op":"getMany","ns":"n","keys":["a","nope"]},
        {"op":"getPrefix","ns":"n","prefix":"w","keysOnly":true}]"#;
    let reply = node.post("/api/v1/kv", body).await.expect_status(200);
    let updated = "2026-10-02T09:14:03.5128+00:00";
    assert_eq!(
        reply.json(),
        json!({"results":[
            {"index":0,"op":"putIfAbsent","applied":true,"key":"k","value":{"n":1},"version":90},
            {"index":1,"op":"delete","applied":false,"reason":"absent","key":"d","value":null,"version":0},
            {"index":2,"op":"check","applied":true,"key":"c","value":null,"version":7},
            {"index":3,"op":"get","found":true,"key":"g","value":null,"version":77,
             "expiresAt":"2026-10-02T09:15:03.5128+00:00","updatedAt":updated},
            {"index":4,"op":"get","found":false,"key":"h"},
            {"index":5,"op":"getMany","rows":[{"key":"a","value":1,"version":77,"expiresAt":null,"updatedAt":updated}],
             "missing":["nope"],"truncated":false},
            {"index":6,"op":"getPrefix","rows":[{"key":"w:1","version":77,"expiresAt":null,"updatedAt":updated}],
             "truncated":true,"nextAfter":"w:1"}]})
    );
    assert_eq!(node.post("/api/v1/kv", r#"{"operations":[]}"#).await.json(), json!({"results":[]}));
    assert_eq!(node.fake.keys.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_lost_condition_that_is_required_refuses_the_call_with_200() {
    let node = Node::start().await;
    let value = Some(Bytes::from_static(br#"{"by":3}"#));
    let refused = KvRefused { at: 1, lost: KvLost::Exists, version: 77, value };
    ends(&node, KvOutcome::Refused(refused));
    let body = r#"[{"op":"get","ns":"n","key":"k"},
        {"op":"putIfAbsent","ns":"n","key":"k","value":1,"forever":true,"required":true}]"#;
    let expected = json!({"ok":false,"reason":"kv_precondition","failedIndex":1,"kvReason":"exists",
        "version":77,"value":{"by":3}});
    node.post("/api/v1/kv", body).await.assert_json(200, &expected);
}

#[tokio::test]
async fn the_probe_of_an_operator() {
    let node = Node::start().await;
    ends(&node, KvOutcome::Done(vec![judged(Ok(()), r#""probe""#, 1042)]));
    let body = r#"{"value":"probe","ttlSeconds":60}"#;
    let reply = node.send("PUT", "/api/v1/kv/ops/probe", body).await;
    let expected =
        r#"{"index":0,"op":"put","applied":true,"key":"probe","value":"probe","version":1042}"#;
    assert_eq!((reply.status, &*reply.body), (200, expected));
    let ops = node.fake.keys.lock().unwrap().pop().unwrap();
    let value = Bytes::from_static(br#""probe""#);
    let (key, expires) = ("probe".to_owned(), Expiry::After(60));
    assert_eq!(ops[0].action, KvAction::Put { key, value, expires, expect: None });
    assert_eq!(ops[0].namespace, "ops");
}

#[tokio::test]
async fn one_key_under_its_path() {
    let node = Node::start().await;
    ends(&node, KvOutcome::Done(vec![KvResult::Got(Some(read("a/b c", "1", None)))]));
    let reply = node.get("/api/v1/kv/n/a/b%20c").await;
    assert!(reply.has_header("etag: \"77\""), "{reply:?}");
    assert_eq!(reply.json()["found"], json!(true));
    node.send("DELETE", "/api/v1/kv/n/a%2Fb", "").await.expect_status(200);
    let keys: Vec<String> =
        node.fake.keys.lock().unwrap().iter().map(|ops| ops[0].key().to_owned()).collect();
    assert_eq!(keys, ["a/b c", "a/b"]);
    for (method, path, body, status, reason) in [
        ("GET", "/api/v1/kv/n/k?expect=1", "", 400, "kv_no_query_string"),
        ("PUT", "/api/v1/kv/n/k?x", r#"{"value":1,"forever":true}"#, 400, "kv_no_query_string"),
        (
            "PUT",
            "/api/v1/kv/n/k",
            r#"{"value":1,"forever":true,"key":"k"}"#,
            400,
            "kv_field_in_path",
        ),
        ("DELETE", "/api/v1/kv/n/k", r#"{"op":"delete"}"#, 400, "kv_field_in_path"),
        ("PUT", "/api/v1/kv/n/k", "[]", 400, "kv_bad_body"),
        ("PUT", "/api/v1/kv/n/k", "", 400, "kv_bad_body"),
        ("PUT", "/api/v1/kv/n/k", r#"{"value":1}"#, 400, "kv_expiry_not_specified"),
        ("GET", "/api/v1/kv/N/k", "", 400, "kv_bad_namespace"),
        ("GET", "/api/v1/kv/n/%00", "", 400, "kv_bad_key"),
    ] {
        let reply = node.send(method, path, body).await;
        let found = reply.json();
        assert_eq!(reply.status, status, "{method} {path} {body}");
        assert_eq!(found["reason"], json!(reason), "{method} {path} {body}");
        assert_eq!(found["error"], "kv_bad_request", "{found}");
    }
    let long = format!("/api/v1/kv/n/{}", "k".repeat(513));
    let reply = node.get(&long).await;
    assert_eq!((reply.status, &reply.json()["error"]), (413, &json!("payload_too_large")));
    assert_eq!(node.fake.keys.lock().unwrap().len(), 2);
}

/// Clients read the machine's word from `code` where there is one, so these bodies must have none.
#[tokio::test]
async fn failures_are_told_in_the_words_of_keys() {
    let node = Node::start().await;
    for (failure, status, error, reason) in [
        (CallError::Timeout(Duration::from_secs(1)), 503, "kv_unavailable", "kv_timeout"),
        (CallError::NoLeader, 503, "kv_unavailable", "kv_no_leader"),
        (CallError::not_serving("loading"), 503, "kv_unavailable", "kv_retry"),
        (CallError::StorageFull, 507, "storage_full", "storage_full"),
        (CallError::Overloaded { retry_after_s: 1 }, 429, "overloaded", "overloaded"),
    ] {
        node.fake.key_ends.lock().unwrap().push_back(Err(failure));
        let reply = node.get("/api/v1/kv/n/k").await;
        let found = reply.json();
        assert_eq!(reply.status, status, "{found}");
        assert_eq!((&found["error"], &found["reason"]), (&json!(error), &json!(reason)), "{found}");
        let fields: BTreeSet<&str> =
            found.as_object().unwrap().keys().map(String::as_str).collect();
        assert_eq!(fields, BTreeSet::from(["detail", "error", "reason"]));
    }
}

#[tokio::test]
async fn looking_through_keys() {
    let node = Node::start().await;
    *node.fake.reads.namespaces.lock().unwrap() = vec![KvNamespace { name: "n".into(), keys: 12 }];
    let reply = node.get("/api/v1/resources/kv/namespaces").await;
    assert_eq!(reply.json(), json!({"namespaces":[{"namespace":"n","keys":12}]}));
    let row = KvRow {
        key: "k".into(),
        value: Some(Bytes::from_static(b"[1]")),
        version: 3,
        expires: None,
        updated: UPDATED,
        is_expired: false,
    };
    *node.fake.reads.keys.lock().unwrap() =
        Some(KvPage { rows: vec![row], is_cut: true, bytes: 4 });
    let list = "/api/v1/resources/kv/list";
    let page = node.post(list, r#"{"namespace":"n","after":"","limit":5000}"#).await.json();
    let updated = "2026-10-02T09:14:03.512800Z";
    let mut row = json!({"key":"k","value":[1],"version":3,"expiresAt":null,"updatedAt":updated});
    let expected = |row: &Value| json!({"rows":[row],"truncated":true,"nextAfter":"k","bytes":4});
    assert_eq!(page, expected(&row));
    let body = r#"{"namespace":"n","prefix":"p","includeExpired":true,"keysOnly":true}"#;
    row["expired"] = json!(false);
    assert_eq!(node.post(list, body).await.json(), expected(&row));
    let queries = node.fake.reads.key_queries.lock().unwrap().clone();
    assert_eq!((queries[0].limit, &queries[0].after, queries[0].keys_only), (1000, &None, false));
    assert_eq!((&*queries[1].prefix, queries[1].include_expired), ("p", true));
    for (body, reason) in [("{}", "kv_bad_namespace"), ("1", "kv_bad_body")] {
        let reply = node.post(list, body).await;
        assert_eq!((reply.status, &reply.json()["reason"]), (400, &json!(reason)), "{body}");
    }
}
