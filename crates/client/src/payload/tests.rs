//! Tests of what a kind refuses, through the recording client.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::time::Duration;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use crate::testing::{self, Recording};
use crate::{JobKind, Push};

/// Enqueues through a kind that has a handler. Returns the recorded JSON, or the error's text.
async fn enqueue<P>(payload: &P) -> Result<Value, String>
where
    P: Serialize + DeserializeOwned + Send + 'static,
{
    let kind = JobKind::<P>::new("pay", "payments");
    let recording = Recording::default();
    match recording.client().unwrap().enqueue_job(kind.job(payload)).await {
        Ok(_) => Ok(recording.jobs().remove(0).payload),
        Err(error) => {
            assert_eq!(error.code.as_deref(), Some("invalid_payload"), "{error}");
            assert!(recording.jobs().is_empty());
            Err(error.message)
        }
    }
}

#[track_caller]
fn assert_names<T: Debug>(result: Result<T, String>, field: &str) {
    let error = result.unwrap_err();
    let names = |end| format!(": {error}").contains(&format!(": {field}{end}"));
    assert!(names(" ") || names(":"), "{error:?} does not name {field}");
    assert!(!error.contains("4711"), "{error:?} quotes a value");
}

#[derive(Serialize, Deserialize)]
struct One<T> {
    field: T,
}

#[derive(Serialize, Deserialize)]
struct Charge {
    cents: u32,
}

#[derive(Serialize, Deserialize)]
struct Refund {
    cents: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Payment {
    Charge(Charge),
    Refund(Refund),
}

#[tokio::test]
async fn another_variant_is_refused() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Alike {
        Charge { cents: u32 },
        Refund { cents: u32 },
    }
    let refund = || Payment::Refund(Refund { cents: 4711 });
    assert_names(enqueue(&refund()).await, "payload");
    assert_names(enqueue(&One { field: vec![refund()] }).await, "payload.field[0]");
    assert_names(enqueue(&Alike::Refund { cents: 4711 }).await, "payload");
    assert_eq!(enqueue(&Payment::Charge(Charge { cents: 5 })).await, Ok(json!({"cents": 5})));
}

#[tokio::test]
async fn a_value_that_json_loses_is_refused() {
    assert_names(enqueue(&One { field: Some(None::<u8>) }).await, "payload.field");
    assert_names(enqueue(&One { field: Some(f64::NAN) }).await, "payload.field");
    let rates = BTreeMap::from([("eur".to_owned(), [1.0, f32::INFINITY])]);
    assert_names(enqueue(&rates).await, "payload.eur[1]");
}

#[tokio::test]
async fn a_field_that_is_read_differently_is_refused() {
    fn hundredfold<'de, D: Deserializer<'de>>(json: D) -> Result<u32, D::Error> {
        u32::deserialize(json).map(|it| it * 100)
    }
    #[derive(Default, Serialize, Deserialize)]
    struct Order {
        #[serde(default, rename(serialize = "dryRun"))]
        dry_run: bool,
        #[serde(deserialize_with = "hundredfold")]
        cents: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct Unreadable {
        #[serde(rename(serialize = "oneTimeCode"))]
        code: u32,
    }
    assert_names(enqueue(&Order { dry_run: true, cents: 0 }).await, "payload.dryRun");
    assert_names(enqueue(&Order { dry_run: false, cents: 4711 }).await, "payload.cents");
    assert_names(enqueue(&One { field: Unreadable { code: 4711 } }).await, "payload.field");
}

/// The README says which of these are found. Serde shows no serializer a field that it never writes.
#[tokio::test]
async fn a_skipped_field_is_compared_only_if_it_is_written() {
    #[derive(Serialize, Deserialize)]
    struct Unread {
        #[serde(skip_deserializing)]
        code: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct Required {
        #[serde(rename = "code", skip_serializing)]
        _code: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct Optional {
        #[serde(rename = "code", skip_serializing)]
        _code: Option<u32>,
    }
    assert_names(enqueue(&Unread { code: 4711 }).await, "payload.code");
    assert_names(enqueue(&Required { _code: 4711 }).await, "payload");
    assert_eq!(enqueue(&Optional { _code: Some(4711) }).await, Ok(json!({})));
}

#[tokio::test]
async fn what_arrives_unchanged_keeps_its_json() {
    #[expect(clippy::option_option, reason = "a missing field and null differ")]
    fn present<'de, D: Deserializer<'de>>(json: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(json).map(Some)
    }
    #[derive(Serialize, Deserialize)]
    #[expect(clippy::option_option, reason = "a missing field and null differ")]
    struct Rich {
        #[serde(skip)]
        _cache: u32,
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
        cleared: Option<Option<u8>>,
        set: HashSet<String>,
        map: HashMap<i64, (f32, char, u128)>,
        floats: Vec<f64>,
        outcome: Result<(), String>,
        #[serde(rename = "other")]
        value: Value,
    }
    let rich = Rich {
        _cache: 7,
        cleared: Some(None),
        set: (0..50).map(|n| n.to_string()).collect(),
        map: (0..50_i8).map(|n| (-i64::from(n), (f32::from(n) / 7.0, 'é', 1))).collect(),
        floats: (-20_000..20_000).map(|n| (f64::from(n) / 30.0).exp()).collect(),
        outcome: Ok(()),
        value: json!({"list": [1, -1, 5.0, -0.0, null]}),
    };
    let text = serde_json::to_string(&rich).unwrap();
    assert_eq!(enqueue(&rich).await, Ok(serde_json::from_str(&text).unwrap()));
}

#[test]
fn a_float_keeps_its_last_bits() {
    for sent in (1..1000).map(|n| f64::from(n) / 7e3) {
        let read: f64 = super::decode(&json!(sent).to_string(), "payload").unwrap();
        assert_eq!(read.to_bits(), sent.to_bits(), "{sent}");
    }
}

#[tokio::test]
async fn a_repair_refuses_a_number_that_json_lacks() {
    let client = Recording::default().client().unwrap();
    let repaired = client.dead_letters("q", "g").repair("id", &One { field: f64::NAN }).await;
    assert_names(repaired.map_err(|it| it.message), "payload.field");
}

/// What a worker would store for a handler that returns this.
async fn stored<R>(kind: JobKind<(), R>, result: fn() -> R) -> Result<Value, String>
where
    R: Serialize + Send + 'static,
{
    let job = testing::job_of(kind.job(&()), 1).unwrap();
    let handler = kind.handle(move |_, ()| std::future::ready(Ok(result()))).handler;
    handler.handle(job.clone()).await.unwrap();
    testing::take_writes(&job).map(|it| it.result).map_err(|it| it.message)
}

#[tokio::test]
async fn only_a_stored_result_is_checked() {
    const TTL: Duration = Duration::from_mins(1);
    let nan = || One { field: f64::NAN };
    assert_names(stored(JobKind::new("k", "q").result_ttl(TTL), nan).await, "result.field");
    assert_eq!(stored(JobKind::new("k", "q"), nan).await, Ok(json!({"field": null})));
    let refund = || Payment::Refund(Refund { cents: 4711 });
    assert_names(stored(JobKind::new("k", "q").result_ttl(TTL), refund).await, "result");
}

#[test]
fn an_error_in_a_worker_names_the_field_and_no_value() {
    #[derive(Debug, Deserialize)]
    enum Plan {
        Free,
    }
    #[derive(Debug)]
    struct Code;
    impl<'de> Deserialize<'de> for Code {
        fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
            Err(D::Error::custom(format!("bad code {}", Value::deserialize(json)?)))
        }
    }
    fn read<T: DeserializeOwned>(field: Value) -> Result<T, String> {
        let job = testing::job(Push::new("q", &One { field }), 1).unwrap();
        job.data::<One<T>>().map(|it| it.field).map_err(|it| it.message)
    }
    assert_names(read::<u32>(json!("4711, expected 4711")), "payload.field");
    assert_names(read::<u8>(json!(4711)), "payload.field");
    assert_names(read::<Vec<String>>(json!(["a", 4711.5])), "payload.field[1]");
    assert_names(read::<Plan>(json!("4711")), "payload.field");
    assert_names(read::<Code>(json!("4711")), "payload.field");
    let error = read::<u32>(json!("4711")).unwrap_err();
    let expected = "invalid payload: payload.field: invalid type: string, expected u32";
    assert!(error.starts_with(expected), "{error}");
}
