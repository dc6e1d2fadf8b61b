//! Message headers in every HTTP path that stores or shows a message.

use queen_record::compress::PayloadCompressor;
use queen_testkit::http;
use queen_testkit::wait::LIMIT;
use serde_json::{Value, json};

use super::Rig;
use crate::commands::run;
use crate::program::Program;

const KEY: (&str, &str) =
    ("QUEEN_ENCRYPTION_KEY", "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f");
/// `{"a":"","type":"é"}`
const BLOCK: &[u8] = b"\x02\x00\x01a\x00\x00\x04type\x02\x00\xc3\xa9";

fn sample() -> Value {
    json!({"type": "refund", "x.y_z-1": "é \"<b>\n\u{0}", "empty": ""})
}

fn item(queue: &str, id: &str, headers: &Value) -> Value {
    json!({"queue": queue, "transactionId": id, "payload": {"text": "needle"}, "headers": headers})
}

fn push(rig: &mut Rig, items: &[Value]) -> Value {
    rig.client.post("/api/v1/push", &json!({ "items": items }))
}

fn timer(queue: &str, delay_ms: u64, headers: &Value) -> Value {
    json!({"op": "schedule", "queue": queue, "timerKey": "k", "txn": "t", "delayMs": delay_ms,
        "payload": "MQ==", "headers": headers})
}

/// The `headers` field of each message, if it has one.
fn headers_of(messages: &Value) -> Vec<Option<Value>> {
    messages.as_array().unwrap().iter().map(|message| message.get("headers").cloned()).collect()
}

/// A framed push of one message, written out as the format describes it.
fn framed(queue: &str, id: &str, block: Option<&[u8]>) -> Vec<u8> {
    let short = |bytes: &[u8]| [&u16::try_from(bytes.len()).unwrap().to_le_bytes(), bytes].concat();
    let long = |bytes: &[u8]| [&u32::try_from(bytes.len()).unwrap().to_le_bytes(), bytes].concat();
    let flags = if block.is_some() { 8 } else { 0 };
    let message_id = queen_record::ids::Uuid::v7(1_790_000_000_000, 1, 2).0;
    let (headers, payload) =
        (block.map(short).unwrap_or_default(), json!("x".repeat(2000)).to_string());
    let body =
        [&[flags][..], &message_id, &short(id.as_bytes()), &headers, payload.as_bytes()].concat();
    let packed = PayloadCompressor::new(1).unwrap().compress(&long(&body)).unwrap();
    let one = 1_u32.to_le_bytes();
    [&b"QPB1\x08"[..], &one, &short(queue.as_bytes()), &short(b"p"), &one, &long(&packed)].concat()
}

#[test]
fn every_read_shows_headers_and_omits_them_if_there_are_none() {
    for is_encrypted in [false, true] {
        let settings = if is_encrypted { &[KEY][..] } else { &[] };
        let mut rig = Rig::with(settings);
        rig.configure("q", &json!({"encryptionEnabled": is_encrypted}));
        push(
            &mut rig,
            &[item("q", "a", &sample()), item("q", "b", &json!({})), item("q", "c", &Value::Null)],
        );
        assert_eq!(
            push(&mut rig, &[item("q", "a", &json!({"type": "other"}))])[0]["status"],
            "duplicate"
        );
        let mut rig = Rig::over(rig.node.crashed_and_restarted(settings));
        let expected = [Some(sample()), None, None];
        let popped = json!(rig.pop("q", "batch=3"));
        assert_eq!(headers_of(&popped), expected);
        assert_eq!(popped[0]["data"], json!({"text": "needle"}));
        let fetched = rig.client.post("/api/v1/fetch", &json!({"entries": [{"queue": "q"}]}));
        assert_eq!(headers_of(&fetched["entries"][0]["records"]), expected);
        let found = rig.client.get("/api/v1/messages/search?queue=q&text=needle");
        assert_eq!(headers_of(&found["messages"]), expected);
        let listed = rig.client.get("/api/v1/messages?queue=q");
        assert_eq!(headers_of(&listed["messages"]), [None, None, Some(sample())]);
        let partition = popped[0]["partitionId"].as_str().unwrap();
        let one = rig.client.get(&format!("/api/v1/messages/{partition}/a"));
        assert_eq!((&one["headers"], &one["isEncrypted"]), (&sample(), &json!(is_encrypted)));
    }
}

#[test]
fn transactions_cycles_and_ephemeral_queues_carry_headers() {
    let mut rig = Rig::with_messages("in", 0..1);
    let mut inline = item("out", "a", &sample());
    inline["type"] = json!("push");
    let listed = json!({"type": "push", "items": [item("out", "b", &sample())]});
    let done = rig.client.post("/api/v1/transaction", &json!({"operations": [inline, listed]}));
    assert_eq!(done["success"], true, "{done}");
    let query = json!({"name": "s", "source_queue": "in", "sink_queue": "out", "config_hash": "h"});
    let query = rig.client.post("/streams/v1/queries", &query);
    let cycle = json!({"query_id": query["query_id"], "partition_id": rig.pop("in", "")[0]["partitionId"],
        "push_items": [item("out", "c", &sample())]});
    assert_eq!(rig.client.post("/streams/v1/cycle", &cycle)["success"], true);
    assert_eq!(headers_of(&json!(rig.pop("out", ""))), vec![Some(sample()); 3]);

    let messages = json!([{"payload": "\u{0}", "headers": sample()}, {"payload": null}]);
    rig.client.post("/api/v1/ephemeral/push", &json!({"queue": "e", "messages": messages}));
    let popped = rig.client.get("/api/v1/ephemeral/pop?queue=e&batch=2");
    assert_eq!(headers_of(&popped["messages"]), [Some(sample()), None]);
    assert_eq!(popped["messages"][0]["payload"], "\u{0}");
}

#[test]
fn timers_keep_headers_through_a_restart_and_when_they_fire() {
    let mut rig = Rig::new();
    rig.client.post(
        "/api/v1/timers",
        &json!([timer("later", 3_600_000, &sample()), timer("a", 0, &sample())]),
    );
    rig.client.post(
        "/api/v1/transaction",
        &json!({"operations": [], "timers": [timer("b", 0, &sample())]}),
    );
    let mut rig = rig.restarted(&[]);
    assert_eq!(rig.client.get("/api/v1/timers/later/k")["headers"], sample());
    for queue in ["a", "b"] {
        assert_eq!(rig.pop(queue, "wait=true&timeout=60000")[0]["headers"], sample());
    }
    rig.client.post("/api/v1/timers", &json!([timer("later", 0, &Value::Null)]));
    assert_eq!(headers_of(&json!(rig.pop("later", "wait=true&timeout=60000"))), [None]);
}

#[test]
fn dead_letters_keep_headers_through_a_backup_and_a_replay_under_lower_limits() {
    let mut rig = Rig::new();
    push(
        &mut rig,
        &[
            item("q", "a", &sample()),
            item("q", "b", &json!({"n": "2"})),
            item("q", "c", &Value::Null),
        ],
    );
    let popped = rig.pop("q", "");
    rig.ack(None, &popped, "dlq");
    let by_id = |rig: &mut Rig| {
        let mut letters = rig.letters("q");
        letters.sort_by_key(|letter| letter["offset"].as_u64());
        json!(letters)
    };
    let expected = [Some(sample()), Some(json!({"n": "2"})), None];
    assert_eq!(headers_of(&by_id(&mut rig)), expected);
    // The dead letters are now read from the checkpoint.
    let rig = rig.restarted(&[]);
    let root = tempfile::tempdir().unwrap();
    let [backup, copy] = ["b.tar", "copy"].map(|name| root.path().join(name).display().to_string());
    let commands: [&[&str]; 3] = [
        &["backup", "--to", &backup],
        &["restore", "--from", &backup, "--to", &copy],
        &["doctor", &copy],
    ];
    for arguments in commands {
        let done = run(&rig.node.url(), arguments, b"");
        assert_eq!(done.code, Some(0), "{done:?}");
    }
    let mut rig = Rig::over(Program::start(copy.as_ref(), &[("QUEEN_MAX_HEADERS", "1")]).unwrap());
    let letters = by_id(&mut rig);
    assert_eq!(headers_of(&letters), expected);
    for letter in letters.as_array().unwrap() {
        rig.client
            .post(&format!("/api/v1/dlq/{}/replay", letter["id"].as_str().unwrap()), &json!({}));
    }
    assert_eq!(headers_of(&json!(rig.pop("q", ""))), expected);
}

#[test]
fn invalid_headers_are_refused_on_every_route_and_nothing_is_stored() {
    let mut rig = Rig::with(&[("QUEEN_MAX_HEADERS", "2"), ("QUEEN_MAX_HEADER_BYTES", "100")]);
    for (headers, reason) in [
        (json!({"Type": "a"}), "\"Type\""),
        (json!({"": "a"}), "1 to 64 bytes"),
        (json!({"n".repeat(65): ""}), "1 to 64 bytes"),
        (json!({"queen-id": "a"}), "reserved"),
        (json!({"count": 1}), "\"count\" must be a string"),
        (json!({"count": null}), "must be a string"),
        (json!(["a"]), "expected an object"),
        (json!({"a": "", "b": "", "c": ""}), "QUEEN_MAX_HEADERS"),
        (json!({"a": "v".repeat(95)}), "QUEEN_MAX_HEADER_BYTES"),
        (json!({"a": "v".repeat(70_000)}), "QUEEN_MAX_HEADER_BYTES"),
    ] {
        let items = json!([item("q", "good", &Value::Null), item("q", "bad", &headers)]);
        let messages = json!([{"payload": 1}, {"payload": 1, "headers": headers}]);
        for (path, body) in [
            ("/api/v1/push", json!({ "items": items })),
            ("/api/v1/transaction", json!({"operations": [{"type": "push", "items": items}]})),
            ("/api/v1/transaction", json!({"operations": [], "timers": [timer("q", 0, &headers)]})),
            ("/api/v1/timers", json!([timer("q", 0, &headers)])),
            (
                "/streams/v1/cycle",
                json!({"query_id": "q", "partition_id": "1", "push_items": items}),
            ),
            ("/api/v1/ephemeral/push", json!({"queue": "q", "messages": messages})),
        ] {
            let (status, refusal) = rig.client.send("POST", path, &body.to_string());
            let (code, error) = match path {
                "/api/v1/timers" => (refusal["error"] == "timers_bad_request", &refusal["detail"]),
                "/api/v1/ephemeral/push" => {
                    (refusal["code"] == "ephemeral_bad_request", &refusal["error"])
                }
                _ => (refusal["code"] == "bad_request", &refusal["error"]),
            };
            assert!(status == 400 && code, "{path}: {status} {refusal}");
            let error = error.as_str().unwrap();
            assert!(error.contains("invalid headers") && error.contains(reason), "{path}: {error}");
        }
    }
    let repeated = r#"{"items":[{"queue":"q","payload":1,"headers":{"a":"1","a":"2"}}]}"#;
    assert_eq!(rig.client.send("POST", "/api/v1/push", repeated).0, 400);
    let three = b"\x03\x00\x01a\x00\x00\x01b\x00\x00\x01c\x00\x00";
    for block in [&b""[..], b"\x00\x00", b"\x01\x00\x07queen-a\x00\x00", &BLOCK[..8], three] {
        let (status, refusal) =
            rig.client.send_bytes("POST", "/api/v1/push", &framed("q", "t", Some(block)));
        assert_eq!((status, &refusal["code"]), (400, &json!("bad_request")), "{refusal}");
    }
    assert_eq!(rig.client.get("/api/v1/resources/queues")["queues"], json!([]));
    assert_eq!(rig.client.get("/api/v1/ephemeral/queues")["count"], 0);
    let at_the_limit = json!({"a": "v".repeat(94)});
    assert_eq!(push(&mut rig, &[item("q", "a", &at_the_limit)])[0]["status"], "queued");
}

#[test]
fn a_framed_pop_falls_back_to_json_only_for_records_with_headers() {
    for settings in [&[][..], &[KEY]] {
        let mut rig = Rig::with(settings);
        rig.configure("sealed", &json!({"encryptionEnabled": !settings.is_empty()}));
        let headers = json!({"a": "", "type": "é"});
        let mut large = item("compressed", "t", &headers);
        large["payload"] = json!("x".repeat(2000));
        push(&mut rig, &[item("small", "t", &headers), large]);
        for (queue, block) in [("framed", Some(BLOCK)), ("sealed", Some(BLOCK)), ("plain", None)] {
            assert_eq!(
                rig.client.send_bytes("POST", "/api/v1/push", &framed(queue, "t", block)).0,
                201
            );
        }
        // The records are first in memory, and then only on disk.
        for group in ["before", "after"] {
            let query = format!("frames=true&consumerGroup={group}&subscriptionMode=all");
            for queue in ["small", "compressed", "framed", "sealed"] {
                assert_eq!(rig.pop(queue, &query)[0]["headers"], headers, "{queue}");
            }
            let mut client = http::Client::new(rig.node.address().parse().unwrap(), LIMIT);
            let plain = client.call("GET", &format!("/api/v1/pop/queue/plain?{query}"), b"");
            assert!(plain.unwrap().body.starts_with(b"QPF1"));
            drop(client);
            rig = rig.restarted(settings);
        }
        let mut client = rig.another();
        let waiting = std::thread::spawn(move || {
            super::pop(&mut client, "waited", "frames=true&wait=true&timeout=60000")
        });
        crate::cluster::trio::eventually(|| {
            rig.client.send("GET", "/api/v1/resources/queues/waited", "").0 == 200
        });
        push(&mut rig, &[item("waited", "t", &headers)]);
        assert_eq!(waiting.join().unwrap()[0]["headers"], headers);
    }
}

#[test]
fn headers_count_towards_the_size_of_a_pop() {
    let mut rig = Rig::new();
    // Each takes 48 kB as JSON.
    let headers = json!({"a": "\u{1}".repeat(8000)});
    let items: Vec<_> = (0..200).map(|id| item("q", &id.to_string(), &headers)).collect();
    push(&mut rig, &items);
    for query in ["consumerGroup=json", "consumerGroup=framed&frames=true"] {
        let path = format!("/api/v1/pop/queue/q?subscriptionMode=all&{query}");
        let bytes = rig.node.ask("GET", &path, "").len();
        assert!((7 << 20..(8 << 20) + 50_000).contains(&bytes), "{query}: {bytes}");
    }
}
