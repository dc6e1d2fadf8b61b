//! Operations on keys, read and checked: one that cannot be meant refuses its call before anything runs.

use std::borrow::Cow;
use std::collections::BTreeSet;

use queen_api::{Expiry, KvAction, KvOp, Number};
use queen_http_core::error::ApiError;
use queen_http_core::fields;
use queen_http_core::options::KvLimits;
use queen_http_core::read::{self, Fields, List, Object, Raw, Text, integer};
use serde::de::MapAccess;
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// Bytes of a key at most.
const KEY_BYTES_MAX: usize = 512;
/// Bytes of a namespace at most.
const NAMESPACE_BYTES_MAX: usize = 64;
/// Bytes that a stored key has for tenant, namespace and key, with two for the end of each of the first two.
const STORED_BYTES_MAX: usize = 511;
/// Bytes of a tenant's text and its end.
const TENANT_BYTES: usize = 36 + 2;
/// Seconds of a life at most: 3,168 years; what lives longer is forever.
const TTL_MAX: i64 = 100_000_000_000;
/// Rows of a page that names no number, and at most.
const PAGE_ROWS: i64 = 100;
const PAGE_ROWS_MAX: i64 = 1000;
/// Operations of one call whatever the setting says.
pub(crate) const OPS_READ_MAX: usize = 65_536;
/// A transaction may have this much, even if the settings allow a KV request less.
const RIDER_OPS_MIN: usize = 64;
const RIDER_KEYS_MIN: usize = 256;

/// What is wrong with an operation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Bad {
    is_too_large: bool,
    reason: &'static str,
    detail: Cow<'static, str>,
}

impl Bad {
    fn new(reason: &'static str, detail: impl Into<Cow<'static, str>>) -> Self {
        Self { is_too_large: false, reason, detail: detail.into() }
    }

    fn too_large(reason: &'static str, detail: String) -> Self {
        Self { is_too_large: true, reason, detail: detail.into() }
    }

    /// The refusal of its call.
    pub(crate) fn at(self, index: usize) -> ApiError {
        let text = format!("op {index}: {}", self.detail);
        if self.is_too_large {
            ApiError::kv_too_large(self.reason, text)
        } else {
            ApiError::bad_kv(self.reason, text)
        }
    }
}

/// Checked operations, and the name that each was sent under.
#[derive(Debug, Default)]
pub struct KvOps {
    pub ops: Vec<KvOp>,
    pub names: Vec<&'static str>,
}

/// Operations, unread.
pub(crate) type Ops<'a> = List<&'a RawValue, OPS_READ_MAX>;

/// Reads a body: an array of operations, or an object that has one.
///
/// # Errors
/// 400 and 413 with the reason.
pub(super) fn call(body: &[u8], limits: KvLimits) -> Result<KvOps, ApiError> {
    let ops = operations(body).map_err(|error| ApiError::bad_kv("kv_bad_body", error))?;
    checked(ops, limits, false)
}

/// The operations of a body: an array of them, or an object that has one.
///
/// # Errors
/// What else the body is.
pub(crate) fn operations(body: &[u8]) -> Result<Ops<'_>, String> {
    let text = std::str::from_utf8(body).map_err(|error| error.to_string())?;
    if text.trim_start().starts_with('[') {
        return serde_json::from_str(text).map_err(|error| error.to_string());
    }
    let top: Object<Top<'_>> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let none =
        || "the body must be an array of operations or an object with \"operations\"".to_owned();
    top.0.operations.ok_or_else(none)
}

/// Reads the operations that ride in a transaction.
///
/// # Errors
/// As `call`.
pub fn riders(raw: &RawValue, limits: KvLimits) -> Result<KvOps, ApiError> {
    let ops = serde_json::from_str::<Option<Ops<'_>>>(raw.get())
        .map_err(|error| ApiError::bad_kv("kv_bad_body", format!("kv: {error}")))?;
    let (ops_max, keys_max) =
        (limits.ops_max.max(RIDER_OPS_MIN), limits.keys_max.max(RIDER_KEYS_MIN));
    let limits = KvLimits { ops_max, keys_max, ..limits };
    let none = List { items: Vec::new(), is_too_long: false };
    checked(ops.unwrap_or(none), limits, true)
}

fn checked(raw: Ops<'_>, limits: KvLimits, rides: bool) -> Result<KvOps, ApiError> {
    if raw.is_too_long || raw.items.len() > limits.ops_max {
        let text = format!("too many operations: the limit is {} per request", limits.ops_max);
        return Err(ApiError::bad_kv("kv_too_many_ops", text));
    }
    let (mut ops, mut names) = (Vec::new(), Vec::new());
    let (mut keys, mut written) = (0, BTreeSet::new());
    for (at, raw) in raw.items.into_iter().enumerate() {
        let (op, name) = operation(raw, limits, rides).map_err(|bad| bad.at(at))?;
        keys += match &op.action {
            KvAction::GetMany { keys } => keys.len(),
            KvAction::GetPrefix { limit, .. } => *limit,
            _ => 1,
        };
        let place = (op.namespace.clone(), op.key().to_owned());
        if op.is_write() && !written.insert(place) {
            let text = "a key can be written or checked only once per request";
            return Err(Bad::new("kv_duplicate_key_in_call", text).at(at));
        }
        ops.push(op);
        names.push(name);
    }
    if keys > limits.keys_max {
        let text =
            format!("too many keys: the limit is {} per request, got {keys}", limits.keys_max);
        return Err(ApiError::bad_kv("kv_too_many_keys", text));
    }
    Ok(KvOps { ops, names })
}

#[derive(Debug, Default)]
struct Top<'a> {
    operations: Option<Ops<'a>>,
}

fields!(Top<'de>, "an array of operations, or an object with \"operations\"", {
    "operations" => operations as Some,
});

/// The fields of an operation depend on `op`:
///
/// | `op` | required | optional |
/// | --- | --- | --- |
/// | `get`, `delete` | `key` | |
/// | `getMany` | `keys` | |
/// | `getPrefix` | `prefix` | `after`, `limit`, `keysOnly` |
/// | `put`, `putIfAbsent` | `key`, `value`, and `ttlSeconds` or `forever` | |
/// | `incr` | `key`, `delta`, and `ttlSeconds` or `forever` | `min`, `max` |
/// | `check` | `key`, `expect` | |
#[derive(Debug, Default, ToSchema)]
pub struct KvOperation<'a> {
    #[schema(value_type = String)]
    op: Option<&'a RawValue>,
    #[serde(rename = "ns")]
    #[schema(value_type = String)]
    namespace: Option<&'a RawValue>,
    #[schema(value_type = Option<String>)]
    key: Option<&'a RawValue>,
    #[schema(value_type = Option<Vec<String>>)]
    keys: Option<&'a RawValue>,
    #[schema(value_type = Option<String>)]
    prefix: Option<&'a RawValue>,
    #[schema(value_type = Option<String>)]
    after: Option<&'a RawValue>,
    #[schema(value_type = Option<i64>)]
    limit: Option<&'a RawValue>,
    #[serde(rename = "keysOnly")]
    #[schema(value_type = Option<bool>)]
    keys_only: Option<&'a RawValue>,
    #[schema(value_type = Option<serde_json::Value>)]
    value: Option<&'a RawValue>,
    #[serde(rename = "ttlSeconds")]
    #[schema(value_type = Option<i64>)]
    ttl_seconds: Option<&'a RawValue>,
    #[schema(value_type = Option<bool>)]
    forever: Option<&'a RawValue>,
    #[schema(value_type = Option<u64>)]
    expect: Option<&'a RawValue>,
    #[schema(value_type = Option<bool>)]
    required: Option<&'a RawValue>,
    #[schema(value_type = Option<f64>)]
    delta: Option<&'a RawValue>,
    #[schema(value_type = Option<f64>)]
    min: Option<&'a RawValue>,
    #[schema(value_type = Option<f64>)]
    max: Option<&'a RawValue>,
    #[serde(skip)]
    names_tenant: bool,
    #[serde(skip)]
    names_place: bool,
}

impl<'de> Fields<'de> for KvOperation<'de> {
    const NAME: &'static str = "an operation object with \"op\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        self.names_place |= matches!(name, "op" | "ns" | "namespace" | "key");
        self.names_tenant |= matches!(name, "tenant" | "tenantId" | "_tenant");
        let slot = match name {
            "op" => &mut self.op,
            "ns" => &mut self.namespace,
            "key" => &mut self.key,
            "keys" => &mut self.keys,
            "prefix" => &mut self.prefix,
            "after" => &mut self.after,
            "limit" => &mut self.limit,
            "keysOnly" => &mut self.keys_only,
            "value" => &mut self.value,
            "ttlSeconds" => &mut self.ttl_seconds,
            "forever" => &mut self.forever,
            "expect" => &mut self.expect,
            "required" => &mut self.required,
            "delta" => &mut self.delta,
            "min" => &mut self.min,
            "max" => &mut self.max,
            _ => return read::unknown(name, &["expect", "required", "min", "max"], map),
        };
        *slot = Some(map.next_value()?);
        Ok(())
    }
}

fn operation(raw: &RawValue, limits: KvLimits, rides: bool) -> Result<(KvOp, &'static str), Bad> {
    let given = serde_json::from_str::<Object<KvOperation<'_>>>(raw.get());
    let given = given.map_err(|error| Bad::new("kv_bad_request", error.to_string()))?.0;
    let named = given.op.map(|raw| scalar(raw).unwrap_or_default()).unwrap_or_default();
    let known = ["get", "getMany", "getPrefix", "put", "putIfAbsent", "delete", "incr", "check"];
    let Some(name) = known.into_iter().find(|known| *known == named) else {
        let text = format!("unknown operation {named:?}: use one of {}", known.join(", "));
        return Err(Bad::new("kv_unknown_op", text));
    };
    if given.names_tenant {
        let text = "an operation cannot set the tenant: it is determined by the request";
        return Err(Bad::new("kv_tenant_not_an_input", text));
    }
    if name == "getPrefix" && rides {
        let text = "getPrefix is not allowed in a transaction: use POST /api/v1/kv";
        return Err(Bad::new("kv_get_prefix_not_allowed_in_transaction", text));
    }
    let prefix = given.prefix.and_then(scalar).unwrap_or_default();
    if name == "getPrefix" && prefix.is_empty() {
        return Err(Bad::new("kv_prefix_required", "getPrefix requires a non-empty prefix"));
    }
    let namespace = given.namespace.and_then(scalar).unwrap_or_default();
    check_namespace(&namespace)?;
    let is_required = match given.required {
        None => Ok(false),
        Some(raw) => boolean("required", raw),
    };
    let action = match name {
        "getMany" => KvAction::GetMany { keys: keys(&namespace, given.keys)? },
        "getPrefix" => {
            let after = given.after.map(|raw| {
                let text = "after must be a string: pass the last key of the previous page";
                scalar(raw).ok_or_else(|| Bad::new("kv_bad_request", text))
            });
            KvAction::GetPrefix {
                prefix: prefix.into_owned(),
                after: after.transpose()?.map(Cow::into_owned),
                limit: limit(given.limit)?,
                keys_only: given.keys_only.map_or(Ok(false), |raw| boolean("keysOnly", raw))?,
            }
        }
        _ => {
            let key = given.key.and_then(scalar).unwrap_or_default();
            check_key(&namespace, &key)?;
            single(name, key.into_owned(), &given, limits)?
        }
    };
    let namespace = namespace.into_owned();
    Ok((KvOp { namespace, action, is_required: is_required? }, name))
}

/// The operations on one key.
fn single(
    name: &'static str,
    key: String,
    given: &KvOperation<'_>,
    limits: KvLimits,
) -> Result<KvAction, Bad> {
    Ok(match name {
        "get" => KvAction::Get { key },
        "delete" => KvAction::Delete { key, expect: expect(given)? },
        "check" => {
            let Some(expect) = expect(given)? else {
                return Err(Bad::new(
                    "kv_bad_expect",
                    "check requires expect: a version, or 0 if the key must not exist",
                ));
            };
            KvAction::Check { key, expect }
        }
        "incr" => {
            let expires = expiry(given)?;
            if given.expect.is_some() {
                let text = "incr does not support expect: use min and max to limit the value";
                return Err(Bad::new("kv_bad_request", text));
            }
            let number = |name: &str, raw: Option<&RawValue>| match raw {
                None => Ok(None),
                Some(raw) => Number::parse(raw.get()).map(Some).ok_or_else(|| {
                    let text = format!("{name} must be a number of at most 1000 digits");
                    Bad::new("kv_bad_request", text)
                }),
            };
            let Some(delta) = number("delta", given.delta)? else {
                return Err(Bad::new("kv_bad_request", "incr requires a numeric delta"));
            };
            let (min, max) = (number("min", given.min)?, number("max", given.max)?);
            KvAction::Incr { key, delta, min, max, expires }
        }
        put => {
            let expires = expiry(given)?;
            let value = value(given, limits)?.into();
            let mut expect = expect(given)?;
            if put == "putIfAbsent" {
                if expect.is_some_and(|expect| expect != 0) {
                    let text = "putIfAbsent requires that the key does not exist: remove expect, or use put";
                    return Err(Bad::new("kv_bad_expect", text));
                }
                expect = Some(0);
            }
            KvAction::Put { key, value, expires, expect }
        }
    })
}

/// The put of a path and its body.
///
/// # Errors
/// 400 and 413 with the reason.
pub(super) fn put_of_path(
    namespace: String,
    key: String,
    body: &[u8],
    limits: KvLimits,
) -> Result<KvOp, ApiError> {
    let given = body_of_path(body)?;
    let read = || {
        let expires = expiry(&given)?;
        let value = value(&given, limits)?.into();
        let action = KvAction::Put { key, value, expires, expect: expect(&given)? };
        let is_required = given.required.map_or(Ok(false), |raw| boolean("required", raw))?;
        Ok(KvOp { namespace, action, is_required })
    };
    read().map_err(|bad: Bad| bad.at(0))
}

/// The delete of a path and its body, which may be missing.
///
/// # Errors
/// As [`put_of_path`].
pub(super) fn delete_of_path(
    namespace: String,
    key: String,
    body: &[u8],
) -> Result<KvOp, ApiError> {
    let is_none = body.trim_ascii().is_empty() || body.trim_ascii() == b"null";
    let given = if is_none { KvOperation::default() } else { body_of_path(body)? };
    let read = || {
        let action = KvAction::Delete { key, expect: expect(&given)? };
        let is_required = given.required.map_or(Ok(false), |raw| boolean("required", raw))?;
        Ok(KvOp { namespace, action, is_required })
    };
    read().map_err(|bad: Bad| bad.at(0))
}

fn body_of_path(body: &[u8]) -> Result<KvOperation<'_>, ApiError> {
    let bad = |text: String| ApiError::bad_kv("kv_bad_body", text);
    let text = std::str::from_utf8(body).map_err(|error| bad(error.to_string()))?;
    let given = serde_json::from_str::<Object<KvOperation<'_>>>(text);
    let given =
        given.map_err(|error| bad(format!("the request body must be a JSON object: {error}")))?.0;
    if given.names_place {
        let text = "the body must not set the namespace, key or operation: they come from the path and the method";
        return Err(ApiError::bad_kv("kv_field_in_path", text));
    }
    Ok(given)
}

/// Refuses what is no namespace.
pub(crate) fn check_namespace(namespace: &str) -> Result<(), Bad> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let mut bytes = namespace.bytes();
    let is_good = bytes.next().is_some_and(is_plain)
        && bytes.all(|byte| is_plain(byte) || b"._-".contains(&byte))
        && namespace.len() <= NAMESPACE_BYTES_MAX;
    if is_good {
        return Ok(());
    }
    let text = "ns must match [a-z0-9][a-z0-9._-]{0,63}";
    Err(Bad::new("kv_bad_namespace", text))
}

/// Refuses a key that cannot be stored under its namespace.
pub(crate) fn check_key(namespace: &str, key: &str) -> Result<(), Bad> {
    if key.is_empty() || key.contains('\0') {
        return Err(Bad::new(
            "kv_bad_key",
            "key must be 1 to 512 bytes long and contain no NUL character",
        ));
    }
    let max = KEY_BYTES_MAX.min(STORED_BYTES_MAX - TENANT_BYTES - namespace.len() - 2);
    if key.len() > max {
        let text = format!("key is {} bytes long: the limit in this namespace is {max}", key.len());
        return Err(Bad::too_large("kv_key_too_large", text));
    }
    Ok(())
}

fn keys(namespace: &str, raw: Option<&RawValue>) -> Result<Vec<String>, Bad> {
    let Some(raw) = raw else { return Ok(Vec::new()) };
    let bad = || Bad::new("kv_bad_request", "keys must be an array of strings");
    let list: List<&RawValue, OPS_READ_MAX> = serde_json::from_str(raw.get()).map_err(|_| bad())?;
    if list.is_too_long {
        return Err(Bad::new(
            "kv_too_many_keys",
            format!("too many keys: the limit is {OPS_READ_MAX}"),
        ));
    }
    let mut keys = Vec::with_capacity(list.items.len());
    for raw in list.items {
        let key = scalar(raw).ok_or_else(bad)?;
        check_key(namespace, &key)?;
        keys.push(key.into_owned());
    }
    Ok(keys)
}

fn limit(raw: Option<&RawValue>) -> Result<usize, Bad> {
    let limit = match raw.map(RawValue::get) {
        None | Some("null") => PAGE_ROWS,
        // One that is too large is as good as the largest.
        Some(text) => Number::parse(text)
            .and_then(|number| integer(&number.text()))
            .ok_or_else(|| Bad::new("kv_bad_request", "limit must be an integer"))?,
    };
    Ok(usize::try_from(limit.clamp(1, PAGE_ROWS_MAX)).unwrap_or(1))
}

fn expiry(given: &KvOperation<'_>) -> Result<Expiry, Bad> {
    let forever = given.forever.is_some_and(|raw| raw.get() == "true");
    match (given.ttl_seconds.map(RawValue::get), forever) {
        (None | Some("null"), true) => Ok(Expiry::Never),
        (Some(text), false) if text != "null" => {
            let seconds = whole(text).filter(|seconds| (1..=TTL_MAX).contains(seconds));
            seconds.map(Expiry::After).ok_or_else(|| {
                let text = format!("ttlSeconds must be an integer from 1 to {TTL_MAX}");
                Bad::new("kv_bad_ttl", text)
            })
        }
        _ => {
            let text = "specify the key's expiry: set either ttlSeconds or \"forever\":true";
            Err(Bad::new("kv_expiry_not_specified", text))
        }
    }
}

fn expect(given: &KvOperation<'_>) -> Result<Option<u64>, Bad> {
    let Some(raw) = given.expect else { return Ok(None) };
    let number = whole(raw.get()).and_then(|number| u64::try_from(number).ok());
    match number {
        Some(number) => Ok(Some(number)),
        None => Err(Bad::new(
            "kv_bad_expect",
            format!(
                "invalid expect {}: use a version, or 0 if the key must not exist",
                queen_http_core::warning::quoted(raw.get())
            ),
        )),
    }
}

fn boolean(name: &str, raw: &RawValue) -> Result<bool, Bad> {
    match raw.get() {
        "true" => Ok(true),
        "false" => Ok(false),
        _ => Err(Bad::new("kv_bad_request", format!("{name} must be true or false"))),
    }
}

/// The value without blanks.
fn value(given: &KvOperation<'_>, limits: KvLimits) -> Result<Vec<u8>, Bad> {
    let Some(raw) = given.value else {
        return Err(Bad::new("kv_bad_request", "value is required (null is allowed)"));
    };
    let max = limits.value_bytes_max;
    let too_large = |bytes: usize| {
        Bad::too_large(
            "kv_value_too_large",
            format!("value is {bytes} bytes long: the limit is {max}"),
        )
    };
    if raw.get().len() > max {
        return Err(too_large(raw.get().len()));
    }
    // Read once more for its depth only.
    let raw: Raw<'_> = serde_json::from_str(raw.get())
        .map_err(|error| Bad::new("kv_bad_request", format!("value: {error}")))?;
    Ok(compact(raw.0))
}

/// Valid JSON without the blanks between its parts.
fn compact(json: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(json.len());
    let (mut in_string, mut is_escaped) = (false, false);
    for byte in json.bytes() {
        if in_string {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => in_string = false,
                _ => {}
            }
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            in_string = byte == b'"';
        }
        out.push(byte);
    }
    out
}

/// A JSON scalar as its text; nothing for null, an array or an object.
fn scalar(raw: &RawValue) -> Option<Cow<'_, str>> {
    let text = raw.get();
    match text.as_bytes().first() {
        Some(b'"') => serde_json::from_str::<Text<'_>>(text).ok().map(|text| text.0),
        Some(b'-' | b'0'..=b'9' | b't' | b'f') => Some(Cow::Borrowed(text)),
        _ => None,
    }
}

/// A number without a fraction, however it is written, in 63 bits.
pub(crate) fn whole(text: &str) -> Option<i64> {
    let plain = Number::parse(text)?.text();
    plain.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(ops: &str) -> Result<KvOps, (u16, String)> {
        call(ops.as_bytes(), KvLimits::default()).map_err(|error| {
            let text = format!("{error:?}");
            let reason = text.split("Reasoned(").nth(1).and_then(|rest| rest.split('"').nth(3));
            (error.into_answer().status().as_u16(), reason.unwrap_or_default().to_owned())
        })
    }

    #[test]
    fn what_cannot_be_meant_is_refused_by_its_reason() {
        let long = format!(r#"{{"op":"get","ns":"n","key":"{}"}}"#, "k".repeat(471));
        let large = format!(
            r#"{{"op":"put","ns":"n","key":"k","forever":true,"value":"{}"}}"#,
            "v".repeat(65_535)
        );
        let on_key = |op: &str, rest: &str| format!(r#"{{"op":"{op}","ns":"n","key":"k",{rest}}}"#);
        for (op, reason) in [
            ("1", "kv_bad_request"),
            ("{}", "kv_unknown_op"),
            (r#"{"op":"Put"}"#, "kv_unknown_op"),
            (&on_key("get", r#""tenant":"t""#), "kv_tenant_not_an_input"),
            (r#"{"op":"getPrefix","ns":"n"}"#, "kv_prefix_required"),
            (r#"{"op":"getPrefix","ns":"n","prefix":""}"#, "kv_prefix_required"),
            (r#"{"op":"getPrefix","ns":"n","prefix":"p","limit":1.5}"#, "kv_bad_request"),
            (r#"{"op":"get","ns":"NOT A NAMESPACE","key":"k"}"#, "kv_bad_namespace"),
            (r#"{"op":"get","key":"k"}"#, "kv_bad_namespace"),
            (r#"{"op":"get","ns":"n"}"#, "kv_bad_key"),
            (r#"{"op":"get","ns":"n","key":"a\u0000"}"#, "kv_bad_key"),
            (&long, "kv_key_too_large"),
            (r#"{"op":"getMany","ns":"n","keys":"k"}"#, "kv_bad_request"),
            (r#"{"op":"getMany","ns":"n","keys":[""]}"#, "kv_bad_key"),
            (&on_key("put", r#""value":1"#), "kv_expiry_not_specified"),
            (
                &on_key("put", r#""value":1,"ttlSeconds":1,"forever":true"#),
                "kv_expiry_not_specified",
            ),
            (&on_key("put", r#""value":1,"forever":false"#), "kv_expiry_not_specified"),
            (&on_key("put", r#""value":1,"ttlSeconds":0"#), "kv_bad_ttl"),
            (&on_key("put", r#""value":1,"ttlSeconds":1.5"#), "kv_bad_ttl"),
            (&on_key("put", r#""value":1,"ttlSeconds":1e300"#), "kv_bad_ttl"),
            (&on_key("put", r#""forever":true"#), "kv_bad_request"),
            (&large, "kv_value_too_large"),
            (&on_key("put", r#""forever":true,"value":1,"expect":null"#), "kv_bad_expect"),
            (&on_key("delete", r#""expect":-1"#), "kv_bad_expect"),
            (r#"{"op":"check","ns":"n","key":"k"}"#, "kv_bad_expect"),
            (&on_key("putIfAbsent", r#""forever":true,"value":1,"expect":2"#), "kv_bad_expect"),
            (&on_key("incr", r#""forever":true,"delta":1,"expect":0"#), "kv_bad_request"),
            (&on_key("incr", r#""forever":true,"delta":"1""#), "kv_bad_request"),
            (&on_key("incr", r#""forever":true"#), "kv_bad_request"),
            (&on_key("get", r#""required":1"#), "kv_bad_request"),
            (
                r#"{"op":"check","ns":"n","key":"k","expect":1},{"op":"delete","ns":"n","key":"k"}"#,
                "kv_duplicate_key_in_call",
            ),
        ] {
            let status = if reason.ends_with("_too_large") { 413 } else { 400 };
            let found = read(&format!("[{op}]")).map(|read| read.ops);
            assert_eq!(found, Err((status, reason.to_owned())), "{op}");
        }
        for body in ["", "1", "{}", "{\"operations\":null}", "[", "\"x\""] {
            assert_eq!(
                read(body).map(|read| read.ops),
                Err((400, "kv_bad_body".to_owned())),
                "{body}"
            );
        }
        let many = vec![r#"{"op":"get","ns":"n","key":"k"}"#; 257].join(",");
        assert_eq!(read(&format!("[{many}]")).unwrap_err().1, "kv_too_many_ops");
        let pages = [r#"{"op":"getPrefix","ns":"n","prefix":"k","limit":9999}"#; 2].join(",");
        assert_eq!(read(&format!("[{pages}]")).unwrap_err().1, "kv_too_many_keys");
    }

    #[test]
    fn lenient_forms_are_taken() {
        let found = read(
            r#"{"operations":[{"op":"put","ns":"n","key":7,"value":{"a": [1, "x y"]},"ttlSeconds":60.0,"extra":{}},
                {"op":"getPrefix","ns":"n","prefix":"p","limit":null,"after":""},
                {"op":"getMany","ns":"n"},
                {"op":"get","ns":"n","key":"7"}]}"#,
        )
        .unwrap();
        let KvAction::Put { key, value, expires, expect } = &found.ops[0].action else { panic!() };
        assert_eq!((key.as_str(), &value[..]), ("7", &br#"{"a":[1,"x y"]}"#[..]));
        assert_eq!((*expires, *expect), (Expiry::After(60), None));
        let KvAction::GetPrefix { limit, keys_only, .. } = &found.ops[1].action else { panic!() };
        assert_eq!((*limit, *keys_only), (100, false));
        assert_eq!(found.names, ["put", "getPrefix", "getMany", "get"]);
    }

    proptest::proptest! {
        #[test]
        fn a_compact_value_is_the_same_value(text in "[\\[\\]{}:,\"\\\\ \n\ta-z0-9]{0,40}") {
            if let Ok(parsed) = serde_json::from_str::<serde_json::Value>(&text) {
                let again: serde_json::Value = serde_json::from_slice(&compact(&text)).unwrap();
                proptest::prop_assert_eq!(again, parsed);
            }
        }
    }
}
