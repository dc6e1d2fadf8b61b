//! Operations on timers, read and checked: one that cannot be meant refuses its call before anything runs.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use queen_api::{TimerAction, TimerChange, TimerOp};
use queen_http_core::error::ApiError;
use queen_http_core::headers::RequestHeaders;
use queen_http_core::options::TimerLimits;
use queen_http_core::read::{self, Fields, Object, Raw, Text};
use queen_record::compress::{content_size, decompress};
use serde::de::MapAccess;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::due::Due;
use crate::kv::read::{OPS_READ_MAX, Ops, operations};

/// Bytes of a transactionId at most.
const TRANSACTION_ID_BYTES_MAX: usize = 65_535;
/// The longest name as a JSON string, in which an escape takes six bytes.
const NAME_JSON_BYTES_MAX: usize = 6 * TRANSACTION_ID_BYTES_MAX + 2;
/// Bytes that the payloads of a call may have together when they are unpacked: what a body may have that is not packed.
const UNPACKED_MAX: u64 = 64 << 20;
/// Fields that only the broker writes.
const OWNED: [&str; 14] = [
    "producerSub",
    "producer_sub",
    "messageId",
    "message_id",
    "tenant",
    "tenantId",
    "tenant_id",
    "deliver_at",
    "delaySeconds",
    "delay_seconds",
    "attempts",
    "claimToken",
    "claim_token",
    "claimedUntil",
];

/// Checked operations, and the transactionId that each cancel was sent with.
#[derive(Debug, Default)]
pub struct TimerOps {
    pub ops: Vec<TimerChange>,
    pub(crate) sent: Vec<Option<String>>,
}

/// Why an operation cannot be meant.
pub(super) enum Bad {
    Request(&'static str, String),
    TooFar(String),
    TooLarge(String),
    Headers(String),
}

pub(super) fn bad<T>(reason: &'static str, detail: impl Into<String>) -> Result<T, Bad> {
    Err(Bad::Request(reason, detail.into()))
}

/// Reads a body: an array of operations, or an object that has one.
///
/// # Errors
/// 400, 403 and 413 with the reason.
pub(super) fn call(body: &[u8], limits: TimerLimits) -> Result<TimerOps, ApiError> {
    let ops = operations(body).map_err(|error| ApiError::bad_timers("timers_bad_body", error))?;
    checked(ops, Some(limits))
}

/// Reads the operations that ride in a transaction.
///
/// # Errors
/// As `call`.
pub fn riders(raw: &RawValue) -> Result<TimerOps, ApiError> {
    let ops = serde_json::from_str::<Option<Ops<'_>>>(raw.get())
        .map_err(|error| ApiError::bad_timers("timers_bad_body", format!("timers: {error}")))?;
    ops.map_or(Ok(TimerOps::default()), |ops| checked(ops, None))
}

fn checked(raw: Ops<'_>, limits: Option<TimerLimits>) -> Result<TimerOps, ApiError> {
    let most = limits.map_or(usize::MAX, |limits| limits.ops_max);
    if raw.is_too_long || raw.items.len() > most {
        let text =
            format!("too many operations: the limit is {} per request", most.min(OPS_READ_MAX));
        return Err(ApiError::bad_timers("timers_too_many_ops", text));
    }
    let (mut read, mut places, mut left) = (TimerOps::default(), BTreeSet::new(), UNPACKED_MAX);
    for (at, raw) in raw.items.into_iter().enumerate() {
        let refuse = |bad: Bad| match bad {
            Bad::Request(reason, text) => ApiError::bad_timers(reason, format!("op {at}: {text}")),
            Bad::Headers(text) => ApiError::bad_request(format!("op {at}: {text}")),
            Bad::TooFar(text) => ApiError::timer_too_far(format!("op {at}: {text}")),
            Bad::TooLarge(text) => {
                ApiError::kv_too_large("timers_payload_too_large", format!("op {at}: {text}"))
            }
        };
        let (change, sent) = operation(raw, limits, &mut left).map_err(refuse)?;
        if !places.insert((change.op.queue.clone(), change.op.key.clone())) {
            let text = "a timer can appear only once per request".to_owned();
            return Err(refuse(Bad::Request("timers_duplicate_key_in_call", text)));
        }
        read.ops.push(change);
        read.sent.push(sent);
    }
    Ok(read)
}

/// `op` is `schedule`, `reschedule`, `cancel` or `run`. The first two require `payload`, and one of `delayMs`, `deliverAt` and `cron`.
/// Without `cron`, they also require `txn`.
#[derive(Debug, Default, ToSchema)]
pub struct TimerOperation<'a> {
    #[schema(value_type = String)]
    op: Option<&'a RawValue>,
    #[schema(value_type = String)]
    queue: Option<&'a RawValue>,
    #[serde(rename = "timerKey")]
    #[schema(value_type = String)]
    key: Option<&'a RawValue>,
    #[serde(rename = "delayMs")]
    #[schema(value_type = Option<f64>)]
    pub(super) delay: Option<&'a RawValue>,
    /// With `delayMs`, the longest time from the creation of the timer that this one replaces.
    #[serde(rename = "maxWaitMs")]
    #[schema(value_type = Option<u64>)]
    max_wait: Option<&'a RawValue>,
    /// When to push the message, in RFC 3339.
    #[serde(rename = "deliverAt")]
    #[schema(value_type = Option<String>)]
    pub(super) at: Option<&'a RawValue>,
    /// Makes the timer recurring: five fields, six with seconds first, or a name such as `@daily`.
    #[schema(value_type = Option<String>)]
    pub(super) cron: Option<&'a RawValue>,
    /// The IANA time zone of `cron`. Default: `UTC`.
    #[schema(value_type = Option<String>)]
    pub(super) timezone: Option<&'a RawValue>,
    #[schema(value_type = Option<String>)]
    txn: Option<&'a RawValue>,
    #[schema(value_type = Option<serde_json::Value>)]
    payload: Option<&'a RawValue>,
    /// `json` or `base64`. Default: `base64` if `payload` is a string, and otherwise `json`.
    #[serde(rename = "payloadEncoding")]
    #[schema(value_type = Option<String>)]
    encoding: Option<&'a RawValue>,
    #[schema(value_type = Option<String>)]
    partition: Option<&'a RawValue>,
    #[schema(value_type = Option<RequestHeaders>)]
    headers: Option<&'a RawValue>,
    #[serde(rename = "payloadZstd")]
    #[schema(value_type = Option<bool>)]
    zstd: Option<&'a RawValue>,
    #[schema(value_type = Option<bool>)]
    encrypted: Option<&'a RawValue>,
    #[serde(skip)]
    owned: Option<String>,
    #[serde(skip)]
    pub(super) has_misspelled_zone: bool,
}

impl<'de> Fields<'de> for TimerOperation<'de> {
    const NAME: &'static str = "an operation object with \"op\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        if OWNED.contains(&name) || name.starts_with('_') {
            self.owned = Some(name.to_owned());
        }
        let slot = match name {
            "op" => &mut self.op,
            "queue" => &mut self.queue,
            "timerKey" => &mut self.key,
            "delayMs" => &mut self.delay,
            "maxWaitMs" => &mut self.max_wait,
            "deliverAt" => &mut self.at,
            "cron" => &mut self.cron,
            "timezone" => &mut self.timezone,
            "payloadEncoding" => &mut self.encoding,
            "txn" => &mut self.txn,
            "payload" => &mut self.payload,
            "partition" => &mut self.partition,
            "headers" => &mut self.headers,
            "payloadZstd" => &mut self.zstd,
            "encrypted" => &mut self.encrypted,
            _ => {
                let letters = name.replace(['_', '-'], "").to_lowercase();
                self.has_misspelled_zone |= matches!(&*letters, "timezone" | "tz" | "zone");
                return read::unknown(name, &["partition", "headers", "cron"], map);
            }
        };
        *slot = Some(map.next_value()?);
        Ok(())
    }
}

pub(super) fn text(raw: Option<&RawValue>) -> Option<String> {
    let text: Text<'_> = serde_json::from_str(raw?.get()).ok()?;
    Some(text.0.into_owned())
}

/// Refuses a huge name before it is copied. The exact limits are checked later.
fn check_name_lengths(given: &TimerOperation<'_>) -> Result<(), Bad> {
    let names =
        [("op", given.op), ("queue", given.queue), ("timerKey", given.key), ("txn", given.txn)];
    for (name, raw) in names {
        if raw.is_some_and(|raw| raw.get().len() > NAME_JSON_BYTES_MAX) {
            return bad(
                "timers_bad_op",
                format!("{name} is longer than {TRANSACTION_ID_BYTES_MAX} bytes"),
            );
        }
    }
    Ok(())
}

fn operation(
    raw: &RawValue,
    limits: Option<TimerLimits>,
    left: &mut u64,
) -> Result<(TimerChange, Option<String>), Bad> {
    let given = match serde_json::from_str::<Object<TimerOperation<'_>>>(raw.get()) {
        Ok(given) => given.0,
        Err(error) => return bad("timers_bad_op", error.to_string()),
    };
    if let Some(name) = &given.owned {
        let text = match &**name {
            "deliver_at" | "delaySeconds" | "delay_seconds" => {
                format!("{name} is not supported: use delayMs or deliverAt")
            }
            _ => format!("{name} is set by the broker: remove it"),
        };
        return bad("timers_server_owned_field", text);
    }
    check_name_lengths(&given)?;
    let named = text(given.op).unwrap_or_default();
    if !["schedule", "reschedule", "cancel", "run"].contains(&&*named) {
        let text = format!("unknown operation {named:?}: use schedule, reschedule, cancel or run");
        return bad("timers_bad_op", text);
    }
    let is_named = |name: &String| !name.is_empty() && !name.contains('\0');
    let Some(queue) = text(given.queue).filter(is_named) else {
        return bad("timers_queue_required", "queue must be a non-empty string");
    };
    let Some(key) = text(given.key).filter(is_named) else {
        return bad("timers_bad_op", "timerKey must be a non-empty string");
    };
    let txn = text(given.txn);
    if named == "cancel" {
        return Ok((TimerOp { queue, key, action: TimerAction::Cancel }.into(), txn));
    }
    if named == "run" {
        let is_valid = |txn: &String| (1..=TRANSACTION_ID_BYTES_MAX).contains(&txn.len());
        if present(given.txn).is_some() && !txn.as_ref().is_some_and(is_valid) {
            let text = format!("txn must be a string of 1 to {TRANSACTION_ID_BYTES_MAX} bytes");
            return bad("timers_bad_op", text);
        }
        return Ok((
            TimerOp { queue, key, action: TimerAction::Run { transaction_id: txn } }.into(),
            None,
        ));
    }
    let Due { delay_us, at, schedule } = Due::of(&given, limits)?;
    let suffix = schedule.as_ref().map_or(0, |_| queen_time::OCCURRENCE_SUFFIX_BYTES);
    let txn =
        if schedule.is_some() && present(given.txn).is_none() { Some(key.clone()) } else { txn };
    let Some(transaction_id) = txn.filter(|txn| !txn.is_empty()) else {
        return bad(
            "timers_bad_op",
            "txn must be a non-empty string: it becomes the transactionId of the message",
        );
    };
    if transaction_id.len() + suffix > TRANSACTION_ID_BYTES_MAX {
        let text = format!("txn must be at most {} bytes long", TRANSACTION_ID_BYTES_MAX - suffix);
        return bad("timers_bad_op", text);
    }
    for (name, raw) in [("payloadZstd", given.zstd), ("encrypted", given.encrypted)] {
        if !matches!(raw.map(RawValue::get), None | Some("null" | "true" | "false")) {
            return bad("timers_bad_op", format!("{name} must be true or false"));
        }
    }
    if given.encrypted.is_some_and(|raw| raw.get() == "true") {
        let text =
            "a timer cannot be marked as encrypted: set encryptionEnabled on the queue instead";
        return bad("timers_encrypted_conflict", text);
    }
    let (payload, is_raw) = payload(&given, limits, left)?;
    let partition = match given.partition {
        Some(raw) if raw.get() != "null" => {
            let Some(name) = text(Some(raw)).filter(is_named) else {
                return bad("timers_bad_op", "partition must be a non-empty string");
            };
            Some(name)
        }
        _ => None,
    };
    let action = TimerAction::Set {
        delay_us,
        partition: partition.unwrap_or_else(|| "Default".to_owned()),
        payload,
        encrypted: false,
        is_raw,
        transaction_id,
        producer_sub: None,
    };
    let mut change = TimerChange::from(TimerOp { queue, key, action });
    (change.at, change.options.schedule) = (at, schedule);
    change.max_wait_us = max_wait_us(&given)?;
    if let Some(raw) = present(given.headers) {
        let headers = serde_json::from_str::<RequestHeaders>(raw.get());
        change.options.headers = headers.map_err(|error| Bad::Headers(error.to_string()))?.0;
    }
    Ok((change, None))
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn max_wait_us(given: &TimerOperation<'_>) -> Result<Option<i64>, Bad> {
    let Some(raw) = present(given.max_wait) else { return Ok(None) };
    match raw.get().parse::<f64>() {
        _ if present(given.delay).is_none() => bad("timers_bad_op", "maxWaitMs needs delayMs"),
        Ok(millis) if millis >= 0.0 => Ok(Some((millis * 1000.0) as i64)),
        _ => bad("timers_bad_op", "maxWaitMs must be a number of at least 0"),
    }
}

/// A field that is given and not null.
pub(super) fn present(raw: Option<&RawValue>) -> Option<&RawValue> {
    raw.filter(|raw| raw.get() != "null")
}

/// The bytes that `payload` stands for.
fn decoded(given: &TimerOperation<'_>) -> Result<Vec<u8>, Bad> {
    let is_json = match present(given.encoding).map(|raw| text(Some(raw))) {
        None => present(given.payload).is_some_and(|raw| !raw.get().starts_with('"')),
        Some(Some(name)) if name == "json" || name == "base64" => name == "json",
        Some(_) => return bad("timers_bad_op", "payloadEncoding must be json or base64"),
    };
    match given.payload.filter(|_| is_json) {
        Some(_) if given.zstd.is_some_and(|raw| raw.get() == "true") => {
            bad("timers_bad_op", "payloadZstd needs a base64 payload")
        }
        Some(json) => Ok(json.get().into()),
        None => {
            let Some(encoded) = text(given.payload) else {
                let text = "payload must be a base64 string, or JSON with payloadEncoding json";
                return bad("timers_payload_required", text);
            };
            let text =
                "payload is not valid base64: to send a JSON string, set payloadEncoding to json";
            STANDARD.decode(encoded).or_else(|_| bad("timers_payload_not_base64", text))
        }
    }
}

/// The payload as JSON, and whether it was none; what it has unpacked is taken from `left`.
fn payload(
    given: &TimerOperation<'_>,
    limits: Option<TimerLimits>,
    left: &mut u64,
) -> Result<(Bytes, bool), Bad> {
    let mut bytes = decoded(given)?;
    let most = limits.map_or(usize::MAX, |limits| limits.payload_bytes_max);
    let too_large = |bytes: u64| {
        Err(Bad::TooLarge(format!(
            "payload is {bytes} bytes long: the limit is {most} (QUEEN_TIMERS_MAX_PAYLOAD_BYTES)"
        )))
    };
    if given.zstd.is_some_and(|raw| raw.get() == "true") {
        let size = content_size(&bytes)
            .map_err(|error| Bad::Request("timers_payload_not_base64", error.to_string()))?;
        if size > most as u64 {
            return too_large(size);
        }
        let Some(rest) = left.checked_sub(size) else {
            return Err(Bad::TooLarge(format!(
                "the decompressed payloads exceed {UNPACKED_MAX} bytes: split the request"
            )));
        };
        *left = rest;
        bytes = decompress(&bytes)
            .map_err(|error| Bad::Request("timers_payload_not_base64", error.to_string()))?;
    }
    if bytes.len() > most {
        return too_large(bytes.len() as u64);
    }
    if serde_json::from_slice::<Raw<'_>>(&bytes).is_ok() {
        return Ok((bytes.into(), false));
    }
    // Every message is JSON: what is none stands in one, as it does in a dead letter.
    Ok((format!("{{\"_raw_b64\":\"{}\"}}", STANDARD.encode(&bytes)).into(), true))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: TimerLimits = TimerLimits { payload_bytes_max: 20, horizon_s: 60, ops_max: 3 };

    fn refused(op: &str) -> String {
        let error = call(format!("[{op}]").as_bytes(), LIMITS).unwrap_err();
        let text = format!("{error:?}");
        text.split("Reasoned(").nth(1).and_then(|rest| rest.split('"').nth(3)).unwrap().to_owned()
    }

    #[test]
    fn what_cannot_be_meant_is_refused_by_its_reason() {
        let set = |rest: &str| {
            format!(
                r#"{{"op":"schedule","queue":"q","timerKey":"k","txn":"t","delayMs":1,{rest}}}"#
            )
        };
        let good = set(r#""payload":"MQ==""#);
        for (op, reason) in [
            ("1".to_owned(), "timers_bad_op"),
            (r#"{"op":"fire"}"#.to_owned(), "timers_bad_op"),
            (set(r#""payload":"MQ==","deliverAt":1"#), "timers_server_owned_field"),
            (set(r#""payload":"MQ==","_x":1"#), "timers_server_owned_field"),
            (good.replace(r#""q""#, r#""""#), "timers_queue_required"),
            (good.replace(r#""k""#, "null"), "timers_bad_op"),
            (good.replace(r#""t""#, "null"), "timers_bad_op"),
            (good.replace(r#""delayMs":1"#, r#""delayMs":"1""#), "timers_delay_required"),
            (good.replace(r#""delayMs":1"#, r#""delayMs":1e300"#), "timers_delay_required"),
            (good.replace(r#""delayMs":1"#, r#""delayMs":60001"#), "timers_horizon"),
            (set(r#""payload":"MQ==","partition":5"#), "timers_bad_op"),
            (set(r#""payload":"MQ==","partition":"""#), "timers_bad_op"),
            (set(r#""payload":"MQ==","payloadZstd":1"#), "timers_bad_op"),
            (set(r#""payload":"MQ==","encrypted":"x""#), "timers_bad_op"),
            (set(r#""payload":null"#), "timers_payload_required"),
            (set(r#""payload":"?""#), "timers_payload_not_base64"),
            (set(r#""payload":"MTExMTExMTExMTExMTExMTExMTExMTEx""#), "timers_payload_too_large"),
            (set(r#""payload":"MQ==","payloadZstd":true"#), "timers_payload_not_base64"),
            (set(r#""payload":"MQ==","encrypted":true"#), "timers_encrypted_conflict"),
            (format!("{good},{good}"), "timers_duplicate_key_in_call"),
            (format!("{good},{good},{good},{good}"), "timers_too_many_ops"),
        ] {
            assert_eq!(refused(&op), reason, "{op}");
        }
    }

    #[test]
    fn delays_and_payloads_are_read_as_they_are_meant() {
        let set = |delay: &str, payload: &str| {
            let op = format!(
                r#"[{{"op":"reschedule","queue":"q","timerKey":"k","txn":"t","delayMs":{delay},"payload":"{payload}"}}]"#
            );
            let ops = call(op.as_bytes(), LIMITS).unwrap().ops;
            let TimerAction::Set { delay_us, payload, is_raw, partition, .. } =
                ops.into_iter().next().unwrap().op.action
            else {
                panic!("it is a cancel")
            };
            assert_eq!(partition, "Default");
            (delay_us, payload, is_raw)
        };
        assert_eq!(set("0.5", "eyJhIjoxfQ=="), (500, Bytes::from_static(br#"{"a":1}"#), false));
        let (delay, payload, is_raw) = set("-10000", "AAE=");
        assert_eq!((delay, is_raw), (-10_000_000, true));
        assert_eq!(payload, Bytes::from_static(br#"{"_raw_b64":"AAE="}"#));
    }
}
