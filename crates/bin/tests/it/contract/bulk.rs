//! Bulk pushes that are consumed a few messages at a time, through the record cache.
#![expect(clippy::cast_precision_loss, reason = "metrics are floating point")]

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use queen_testkit::http;
use queen_testkit::wait::LIMIT;
use serde_json::{Value, json};

use super::compaction::EAGER;
use super::retention::fetch;
use super::{Rig, all_succeed};
use crate::cluster::trio::eventually;

/// The backlog is three times the cache, as 200 pushes of 500 kB are without a memory limit.
const PARTITIONS: u64 = 24;
const MESSAGES: u64 = 100;
const VALUE_BYTES: u64 = 5120;
const BACKLOG_BYTES: f64 = (PARTITIONS * MESSAGES * VALUE_BYTES) as f64;
const CACHE_BYTES: f64 = (4 << 20) as f64;
const MEMORY: (&str, &str) = ("QUEEN_MEMORY_LIMIT_BYTES", "134217728");
/// How far a reader moves in one request.
const STEP: u64 = 4;
const DECRYPTED: &str = "queen_encryption_total{outcome=\"opened\"}";
const ALL: &str = "subscriptionMode=all&autoAck=true";

/// Valid base64 that compresses to half its size.
fn value(partition: &str, offset: u64) -> String {
    let mut hasher = DefaultHasher::new();
    let words = (0..VALUE_BYTES / 16).map(|_| {
        (partition, offset).hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    });
    words.collect::<Vec<_>>().concat()
}

/// The offsets of popped or fetched messages, whose payloads it checks.
fn offsets(partition: &str, messages: &[Value]) -> Vec<u64> {
    let checked = messages.iter().map(|message| {
        let offset = message["offset"].as_u64().unwrap();
        let payload = message.get("data").unwrap_or(&message["payload"]);
        assert!(payload["v"] == value(partition, offset), "{partition} at {offset}");
        offset
    });
    checked.collect()
}

impl Rig {
    fn with_backlog(settings: &[(&str, &str)], options: &Value) -> Self {
        let mut rig = Self::with(&[&[MEMORY], settings].concat());
        rig.configure("q", options);
        for partition in 0..PARTITIONS {
            rig.push_bulk(&partition.to_string(), 0..MESSAGES);
        }
        rig
    }

    /// Ten messages in partition `p`, of which group `g` has consumed the first.
    fn with_warm_cache() -> Self {
        let mut rig = Self::with(&EAGER);
        rig.push_bulk("p", 0..10);
        assert_eq!(rig.pop_offsets("p", "consumerGroup=g&batch=1"), [0]);
        eventually(|| rig.cached_bytes() > 0.0);
        rig
    }

    /// Kafka envelopes, of which each pair has one key.
    fn push_bulk(&mut self, partition: &str, offsets: Range<u64>) {
        let item = |n: u64| {
            let payload =
                json!({"k": format!("{:08}", n / 2), "t": n % 2, "v": value(partition, n)});
            json!({"queue": "q", "partition": partition, "transactionId": n.to_string(), "payload": payload})
        };
        self.client.post("/api/v1/push", &json!({"items": offsets.map(item).collect::<Vec<_>>()}));
    }

    fn pop_offsets(&mut self, partition: &str, query: &str) -> Vec<u64> {
        offsets(
            partition,
            &self.pop(&format!("q/partition/{partition}"), &format!("{ALL}&{query}")),
        )
    }

    fn cached_bytes(&self) -> f64 {
        self.node.metric("queen_record_cache_bytes").unwrap_or(0.0)
    }

    fn loaded_bytes(&self) -> f64 {
        self.node.metric("queen_record_cache_loaded_bytes_total").unwrap_or(0.0)
    }

    /// Reads the backlog with the partitions taking turns. Each record may be read and decompressed
    /// `times_max` times, instead of once for each of its 25 requests.
    fn drain_in_turns(
        &mut self,
        times_max: f64,
        mut take: impl FnMut(&mut Self, &str, Range<u64>),
    ) {
        let (read, loaded) = (self.node.read_bytes(), self.loaded_bytes());
        for first in (0..MESSAGES / STEP).map(|turn| turn * STEP) {
            for partition in 0..PARTITIONS {
                take(self, &partition.to_string(), first..first + STEP);
            }
            assert!(self.cached_bytes() <= CACHE_BYTES);
        }
        let stored = self.node.metric("queen_raft_log_appended_bytes_total").unwrap();
        let times = (self.node.read_bytes() - read) as f64 / stored;
        assert!((1.0..times_max).contains(&times), "read {times} times");
        eventually(|| self.loaded_bytes() > loaded && self.cached_bytes() < CACHE_BYTES / 10.0);
        let times = (self.loaded_bytes() - loaded) / BACKLOG_BYTES;
        assert!((1.0..times_max).contains(&times), "decompressed {times} times");
    }

    fn pop_in_turns(&mut self, times_max: f64) {
        self.drain_in_turns(times_max, |rig, partition, wanted| {
            let popped = rig.pop_offsets(partition, &format!("consumerGroup=g&batch={STEP}"));
            assert_eq!(popped, wanted.collect::<Vec<_>>());
        });
    }

    /// Group `g`, a filtered group and a fetch must find these offsets after the first message.
    fn expect_rest(&mut self, expected: &[u64]) {
        let rest =
            json!({"queue": "q", "partition": "p", "offset": 1, "maxBytes": 2 * VALUE_BYTES + 200});
        let fetched = self.client.post("/api/v1/fetch", &json!({"entries": [rest]}));
        assert_eq!(
            offsets("p", fetched["entries"][0]["records"].as_array().unwrap()),
            expected[..2]
        );
        for &offset in expected {
            if offset % 2 == 1 {
                let query = "consumerGroup=odd&where=data.t%3D1&batch=1&wait=true";
                assert_eq!(self.pop_offsets("p", query), [offset]);
            }
            assert_eq!(self.pop_offsets("p", "consumerGroup=g&batch=1"), [offset]);
        }
        assert!(self.pop_offsets("p", "consumerGroup=g").is_empty());
    }
}

#[test]
fn pops_and_fetches_read_a_record_a_few_times() {
    let mut rig = Rig::with_backlog(&[], &json!({}));
    rig.pop_in_turns(5.0);
    // The Kafka listener reads through the same fetch.
    rig.drain_in_turns(5.0, |rig, partition, wanted| {
        let entry = json!({"queue": "q", "partition": partition, "offset": wanted.start,
            "maxBytes": STEP * (VALUE_BYTES + 100)});
        let fetched = rig.client.post("/api/v1/fetch", &json!({"entries": [entry]}));
        let records = fetched["entries"][0]["records"].as_array().unwrap();
        assert_eq!(offsets(partition, records), wanted.collect::<Vec<_>>());
    });
    let mut framed = http::Client::new(rig.node.address().parse().unwrap(), LIMIT);
    rig.drain_in_turns(5.0, |_, partition, mut wanted| {
        let query = format!("{ALL}&consumerGroup=framed&frames=true&batch={STEP}");
        let popped = framed.get(&format!("/api/v1/pop/queue/q/partition/{partition}?{query}"));
        let body = popped.unwrap().body;
        assert!(body.starts_with(b"QPF1"));
        // The last messages of a record may come in the stored record.
        let text = String::from_utf8_lossy(&body);
        assert!(wanted.end == MESSAGES || wanted.all(|at| text.contains(&value(partition, at))));
    });
    rig.drain_in_turns(6.0, |rig, partition, wanted| {
        let query = format!("consumerGroup=odd&where=data.t%3D1&wait=true&batch={}", STEP / 2);
        let odd: Vec<_> = wanted.filter(|offset| offset % 2 == 1).collect();
        assert_eq!(rig.pop_offsets(partition, &query), odd);
    });
}

#[test]
fn an_uncompressed_record_is_read_a_few_times() {
    Rig::with_backlog(&[("QUEEN_RAFT_QLOG_ZSTD_LEVEL", "0")], &json!({})).pop_in_turns(5.0);
}

#[test]
fn encrypted_messages_are_cached_encrypted() {
    let key = "0f".repeat(32);
    let options = json!({"encryptionEnabled": true});
    let mut rig = Rig::with_backlog(&[("QUEEN_ENCRYPTION_KEY", &key)], &options);
    // Encryption adds a third to each message.
    rig.pop_in_turns(8.0);
    let (decrypted, loaded) = (rig.node.metric(DECRYPTED).unwrap(), rig.loaded_bytes());
    for group in ["a", "b", "c"] {
        assert_eq!(rig.pop_offsets("0", &format!("consumerGroup={group}&batch=1")), [0]);
    }
    assert!(rig.loaded_bytes() - loaded < 2.0 * BACKLOG_BYTES / PARTITIONS as f64);
    assert_eq!(rig.node.metric(DECRYPTED), Some(decrypted + 3.0));
}

#[test]
fn a_cached_message_can_be_cancelled_or_dead_lettered() {
    let mut rig = Rig::with_warm_cache();
    let popped = rig.pop("q", "consumerGroup=failing&subscriptionMode=all&batch=1");
    assert!(all_succeed(&rig.ack(Some("failing"), &popped, "dlq")));
    assert!(rig.letters("q")[0]["data"]["v"] == value("p", 0));
    for id in ["2", "3", "9"] {
        let body = json!({"queue": "q", "partition": "p", "transactionId": id});
        rig.client.post("/api/v1/cancel", &body);
    }
    rig.expect_rest(&[1, 4, 5, 6, 7, 8]);
}

#[test]
fn compaction_removes_cached_messages() {
    let mut rig = Rig::with_warm_cache();
    rig.configure("q", &json!({"compaction": true}));
    eventually(|| rig.client.get("/api/v1/resources/queues/q")["totals"]["total"] == 5);
    assert!(rig.cached_bytes() > 0.0);
    rig.expect_rest(&[1, 3, 5, 7, 9]);
}

#[test]
fn removed_messages_leave_the_cache() {
    let removals = [
        ("DELETE", "/api/v1/resources/queues/q", ""),
        ("POST", "/api/v1/purge", r#"{"queue":"q","partition":"p"}"#),
        ("POST", "/api/v1/erasures", r#"{"queue":"q","partition":"p"}"#),
    ];
    let rigs = removals.map(|(method, path, body)| {
        let mut rig = Rig::with_warm_cache();
        assert!((200..300).contains(&rig.client.send(method, path, body).0), "{path}");
        rig
    });
    eventually(|| rigs.iter().all(|rig| rig.cached_bytes() < 1.0));
}

#[test]
fn an_erased_message_is_not_served_from_the_cache() {
    let mut rig = Rig::with_warm_cache();
    let begun = rig.client.post("/api/v1/erasures", &json!({"queue": "q", "partition": "p"}));
    let status = format!("/api/v1/erasures/{}", begun["id"].as_str().unwrap());
    eventually(|| rig.client.get(&status)["status"] == "done");
    assert!(rig.pop_offsets("p", "consumerGroup=g").is_empty());
    assert_eq!(fetch(&mut rig, "q", 1)["records"], json!([]));
    rig.push("q", "p", 0..3);
    let popped = rig.pop("q", &format!("{ALL}&consumerGroup=g&batch=10"));
    assert_eq!(super::numbers(&popped), [0, 1, 2]);
}
