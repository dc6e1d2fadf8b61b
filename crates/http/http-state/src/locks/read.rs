//! Operations on locks, read and checked: one that cannot be meant refuses its call before anything runs.

use std::collections::BTreeSet;

use queen_http_core::error::ApiError;
use queen_http_core::read::{self, Fields, Object, Text};
use serde::de::MapAccess;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::kv::read::{Ops, operations, whole};

/// Operations of one call at most.
const OPS_MAX: usize = 64;
/// Slots that one call may have to read.
const SLOTS_READ_MAX: u64 = 4096;
/// Slots of a semaphore at most.
pub(super) const SLOTS_MAX: u16 = 1024;
/// What a read of all holders counts.
const SLOTS_OF_GET: u64 = 1000;
/// Bytes of a lock's name, and of an owner's.
const TEXT_BYTES_MAX: usize = 256;

/// One operation.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LockOp {
    pub(super) name: String,
    pub(super) action: LockAction,
}

/// What it does.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LockAction {
    Acquire { ttl: i64, owner: Option<String>, limit: u16 },
    Renew { token: u64, ttl: i64, slot: u16, owner: Option<String> },
    Release { token: u64, slot: u16 },
    Get,
}

/// Why an operation cannot be meant.
type Bad = (&'static str, String);

fn bad<T>(reason: &'static str, detail: impl Into<String>) -> Result<T, Bad> {
    Err((reason, detail.into()))
}

/// Reads a body: an array of operations, or an object that has one.
///
/// # Errors
/// 400 with the reason.
pub(super) fn call(body: &[u8]) -> Result<Vec<LockOp>, ApiError> {
    let ops: Ops<'_> =
        operations(body).map_err(|error| ApiError::bad_locks("locks_bad_body", error))?;
    if ops.is_too_long || ops.items.len() > OPS_MAX {
        let text = format!("too many operations: the limit is {OPS_MAX} per request");
        return Err(ApiError::bad_locks("locks_too_many_ops", text));
    }
    let (mut read, mut names, mut slots) = (Vec::new(), BTreeSet::new(), 0);
    for (at, raw) in ops.items.into_iter().enumerate() {
        let refuse =
            |(reason, detail): Bad| ApiError::bad_locks(reason, format!("op {at}: {detail}"));
        let op = operation(raw).map_err(refuse)?;
        slots += match &op.action {
            LockAction::Acquire { limit, .. } => u64::from(*limit),
            LockAction::Get => SLOTS_OF_GET,
            LockAction::Renew { .. } | LockAction::Release { .. } => 1,
        };
        if !names.insert(op.name.clone()) {
            let text = "a lock can appear only once per request";
            return Err(refuse(("locks_duplicate_in_call", text.to_owned())));
        }
        read.push(op);
    }
    if slots > SLOTS_READ_MAX {
        let text = format!("the request would read {slots} slots: the limit is {SLOTS_READ_MAX}");
        return Err(ApiError::bad_locks("locks_too_many_keys", text));
    }
    Ok(read)
}

/// The fields of an operation depend on `op`:
///
/// | `op` | required | optional |
/// | --- | --- | --- |
/// | `acquire` | `name`, `ttlSeconds` | `owner`, `limit` |
/// | `renew` | `name`, `token`, `ttlSeconds` | `slot`, `owner` |
/// | `release` | `name`, `token` | `slot` |
/// | `get` | `name` | |
#[derive(Debug, Default, ToSchema)]
pub(crate) struct LockOperation<'a> {
    #[schema(value_type = String)]
    op: Option<&'a RawValue>,
    #[schema(value_type = String)]
    name: Option<&'a RawValue>,
    #[serde(rename = "ttlSeconds")]
    #[schema(value_type = Option<i64>)]
    ttl: Option<&'a RawValue>,
    #[serde(skip)]
    forever: Option<&'a RawValue>,
    #[schema(value_type = Option<String>)]
    owner: Option<&'a RawValue>,
    #[schema(value_type = Option<i64>)]
    limit: Option<&'a RawValue>,
    #[schema(value_type = Option<u64>)]
    token: Option<&'a RawValue>,
    #[schema(value_type = Option<i64>)]
    slot: Option<&'a RawValue>,
    #[serde(skip)]
    names_tenant: bool,
}

impl<'de> Fields<'de> for LockOperation<'de> {
    const NAME: &'static str = "an operation object with \"op\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        self.names_tenant |= matches!(name, "tenant" | "tenantId" | "_tenant");
        let slot = match name {
            "op" => &mut self.op,
            "name" => &mut self.name,
            "ttlSeconds" => &mut self.ttl,
            "forever" => &mut self.forever,
            "owner" => &mut self.owner,
            "limit" => &mut self.limit,
            "token" => &mut self.token,
            "slot" => &mut self.slot,
            _ => return read::unknown(name, &["owner"], map),
        };
        *slot = Some(map.next_value()?);
        Ok(())
    }
}

fn operation(raw: &RawValue) -> Result<LockOp, Bad> {
    let given = match serde_json::from_str::<Object<LockOperation<'_>>>(raw.get()) {
        Ok(given) => given.0,
        Err(error) => return bad("locks_bad_request", error.to_string()),
    };
    if given.names_tenant {
        let text = "an operation cannot set the tenant: it is determined by the request";
        return bad("locks_tenant_not_an_input", text);
    }
    let named = given.op.and_then(text).unwrap_or_default();
    if !["acquire", "renew", "release", "get"].contains(&&*named) {
        let text = format!("unknown operation {named:?}: use acquire, renew, release or get");
        return bad("locks_unknown_op", text);
    }
    let name = given.name.and_then(text).unwrap_or_default();
    if !is_text(&name) || name.contains('#') {
        let text = format!(
            "name must be 1 to {TEXT_BYTES_MAX} bytes long and contain no # or control characters"
        );
        return bad("locks_bad_name", text);
    }
    let action = match &*named {
        "acquire" => LockAction::Acquire {
            ttl: ttl(&given)?,
            owner: owner(&given)?,
            limit: number("limit", given.limit, (1, SLOTS_MAX), "locks_bad_limit")?,
        },
        "renew" => LockAction::Renew {
            token: token(&given)?,
            ttl: ttl(&given)?,
            slot: slot(&given)?,
            owner: owner(&given)?,
        },
        "release" => LockAction::Release { token: token(&given)?, slot: slot(&given)? },
        _ => LockAction::Get,
    };
    Ok(LockOp { name, action })
}

fn text(raw: &RawValue) -> Option<String> {
    serde_json::from_str::<Text<'_>>(raw.get()).ok().map(|text| text.0.into_owned())
}

fn is_text(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
}

fn is_given(raw: Option<&RawValue>) -> Option<&RawValue> {
    raw.filter(|raw| raw.get() != "null")
}

fn ttl(given: &LockOperation<'_>) -> Result<i64, Bad> {
    let Some(raw) = is_given(given.ttl).filter(|_| given.forever.is_none()) else {
        let text = "ttlSeconds is required: every lock expires unless it is renewed";
        return bad("locks_ttl_required", text);
    };
    match whole(raw.get()).filter(|seconds| (1..=i64::from(u32::MAX)).contains(seconds)) {
        Some(seconds) => Ok(seconds),
        None => bad(
            "locks_bad_ttl",
            format!(
                "ttlSeconds must be an integer from 1 to 4294967295, got {}",
                queen_http_core::warning::quoted(raw.get())
            ),
        ),
    }
}

fn owner(given: &LockOperation<'_>) -> Result<Option<String>, Bad> {
    let Some(raw) = is_given(given.owner) else { return Ok(None) };
    if let Some(owner) = text(raw).filter(|owner| is_text(owner)) {
        return Ok(Some(owner));
    }
    let text =
        format!("owner must be a string of 1 to {TEXT_BYTES_MAX} bytes without control characters");
    bad("locks_bad_owner", text)
}

fn token(given: &LockOperation<'_>) -> Result<u64, Bad> {
    let Some(raw) = is_given(given.token) else {
        return bad(
            "locks_token_required",
            "token is required: use the token returned by acquire or renew",
        );
    };
    match whole(raw.get()).and_then(|token| u64::try_from(token).ok()).filter(|token| *token > 0) {
        Some(token) => Ok(token),
        None => bad("locks_bad_token", "token must be a positive integer"),
    }
}

fn slot(given: &LockOperation<'_>) -> Result<u16, Bad> {
    let Some(raw) = is_given(given.slot) else { return Ok(0) };
    number("slot", Some(raw), (0, SLOTS_MAX - 1), "locks_bad_slot")
}

fn number(
    name: &str,
    raw: Option<&RawValue>,
    (least, most): (u16, u16),
    reason: &'static str,
) -> Result<u16, Bad> {
    let Some(raw) = is_given(raw) else { return Ok(least) };
    let number = whole(raw.get()).and_then(|number| u16::try_from(number).ok());
    match number.filter(|number| (least..=most).contains(number)) {
        Some(number) => Ok(number),
        None => bad(reason, format!("{name} must be an integer from {least} to {most}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(ops: &str) -> String {
        let error = call(ops.as_bytes()).unwrap_err();
        let text = format!("{error:?}");
        text.split("Reasoned(").nth(1).and_then(|rest| rest.split('"').nth(3)).unwrap().to_owned()
    }

    #[test]
    fn what_cannot_be_meant_is_refused_by_its_reason() {
        for (op, expected) in [
            ("1", "locks_bad_request"),
            (r#"{"op":"steal","name":"n"}"#, "locks_unknown_op"),
            (r#"{"op":"get","name":"n","tenant":"t"}"#, "locks_tenant_not_an_input"),
            (r#"{"op":"get"}"#, "locks_bad_name"),
            (r#"{"op":"get","name":"a#b"}"#, "locks_bad_name"),
            (r#"{"op":"get","name":"a\u0085"}"#, "locks_bad_name"),
            (r#"{"op":"acquire","name":"n"}"#, "locks_ttl_required"),
            (r#"{"op":"acquire","name":"n","ttlSeconds":1,"forever":false}"#, "locks_ttl_required"),
            (r#"{"op":"acquire","name":"n","ttlSeconds":0}"#, "locks_bad_ttl"),
            (r#"{"op":"acquire","name":"n","ttlSeconds":1.5}"#, "locks_bad_ttl"),
            (r#"{"op":"acquire","name":"n","ttlSeconds":1,"owner":""}"#, "locks_bad_owner"),
            (r#"{"op":"acquire","name":"n","ttlSeconds":1,"owner":7}"#, "locks_bad_owner"),
            (r#"{"op":"acquire","name":"n","ttlSeconds":1,"limit":0}"#, "locks_bad_limit"),
            (r#"{"op":"acquire","name":"n","ttlSeconds":1,"limit":1025}"#, "locks_bad_limit"),
            (r#"{"op":"renew","name":"n","ttlSeconds":1}"#, "locks_token_required"),
            (r#"{"op":"renew","name":"n","ttlSeconds":1,"token":0}"#, "locks_bad_token"),
            (r#"{"op":"release","name":"n","token":1,"slot":1024}"#, "locks_bad_slot"),
            (r#"{"op":"get","name":"n"},{"op":"get","name":"n"}"#, "locks_duplicate_in_call"),
        ] {
            assert_eq!(reason(&format!("[{op}]")), expected, "{op}");
        }
        for body in ["", "{}", "7", "[", r#"{"operations":null}"#] {
            assert_eq!(reason(body), "locks_bad_body", "{body}");
        }
        let gets: Vec<String> =
            (0..65).map(|n| format!(r#"{{"op":"get","name":"n{n}"}}"#)).collect();
        assert_eq!(reason(&format!("[{}]", gets.join(","))), "locks_too_many_ops");
        assert_eq!(reason(&format!("[{}]", gets[..5].join(","))), "locks_too_many_keys");
    }

    #[test]
    fn what_is_left_out_has_its_default() {
        let ops = br#"{"operations":[{"op":"acquire","name":"a","ttlSeconds":5,"owner":null},
            {"op":"renew","name":"b","token":7,"ttlSeconds":5,"slot":null,"owner":"me"}]}"#;
        let [acquire, renew] = <[LockOp; 2]>::try_from(call(ops).unwrap()).unwrap();
        assert_eq!(acquire.action, LockAction::Acquire { ttl: 5, owner: None, limit: 1 });
        let owner = Some("me".to_owned());
        assert_eq!(renew.action, LockAction::Renew { token: 7, ttl: 5, slot: 0, owner });
    }
}
