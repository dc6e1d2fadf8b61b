//! Results about keys as JSON.

use queen_api::{KV_READ_BYTES_MAX as READ_BYTES_MAX, KvAction, KvOp, KvRead, KvRefused, KvResult};
use queen_http_core::call::Call;
use queen_http_core::shared::wide;
use queen_http_core::wire::{Payload, TimeOffset};
use queen_record::ids::Micros;
use serde::Serialize;
use utoipa::ToSchema;

/// Bytes of an element's names and numbers at most.
const ELEMENT_BYTES: u64 = 256;
/// Bytes of one in a JSON text at most.
const ESCAPED: u64 = 6;

/// Bytes of the elements of these results at most, keys of single ones aside: they came with the request.
pub(crate) fn results_json_len(results: &[KvResult]) -> u64 {
    let row = |row: &KvRead| {
        let value = row.value.as_ref().map_or(0, |value| wide(value.len()));
        ELEMENT_BYTES + value + ESCAPED * wide(row.key.len())
    };
    let one = |result: &KvResult| {
        ELEMENT_BYTES
            + match result {
                KvResult::Judged { value, .. } => {
                    value.as_ref().map_or(0, |value| wide(value.len()))
                }
                KvResult::Got(found) => found.as_ref().map_or(0, row),
                KvResult::Many { rows, missing, .. } => {
                    let missing = missing.iter().map(|key| 3 + ESCAPED * wide(key.len()));
                    rows.iter().map(row).sum::<u64>() + missing.sum::<u64>()
                }
                KvResult::Page { rows, .. } => rows.iter().map(row).sum(),
            }
    };
    results.iter().map(one).sum()
}

/// Bytes of the elements of these operations at most, before they are carried out.
pub fn ops_json_max(ops: &[KvOp], value_bytes_max: usize) -> u64 {
    let value = wide(value_bytes_max);
    let of = |op: &KvOp| match &op.action {
        KvAction::GetMany { keys } => {
            let keys = keys.iter().map(|key| ELEMENT_BYTES + ESCAPED * wide(key.len()));
            keys.sum::<u64>()
        }
        _ => value,
    };
    let reads = ops.iter().any(|op| matches!(op.action, KvAction::GetMany { .. }));
    let read = if reads { wide(READ_BYTES_MAX) } else { 0 };
    ops.iter().map(|op| ELEMENT_BYTES + ESCAPED * wide(op.key().len()) + of(op)).sum::<u64>() + read
}

/// The same of a refusal.
pub(super) fn refused_json_len(refused: &KvRefused) -> u64 {
    ELEMENT_BYTES + refused.value.as_ref().map_or(0, |value| wide(value.len()))
}

/// The fields of a call that a lost condition refused; `at` is the place of the operation.
pub fn precondition(refused: &KvRefused, at: usize) -> KvPrecondition<'_> {
    KvPrecondition {
        ok: false,
        reason: "kv_precondition",
        failed_index: at,
        kv_reason: refused.lost.code(),
        version: refused.version,
        value: Payload(refused.value.as_deref().unwrap_or_default()),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KvPrecondition<'a> {
    ok: bool,
    reason: &'static str,
    failed_index: usize,
    kv_reason: &'static str,
    version: u64,
    value: Payload<'a>,
}

/// The fields of one result, behind its index.
pub fn operation_result<'a>(
    call: &Call<'_>,
    op: &'a str,
    (namespace, key): (&str, &'a str),
    result: &'a KvResult,
) -> KvOperationResult<'a> {
    let expiry = |version| call.api().ok()?.kv_expiry(call.tenant, namespace, key, version);
    with_expiry((op, key), result, &expiry)
}

pub(crate) fn with_expiry<'a>(
    (op, key): (&'a str, &'a str),
    result: &'a KvResult,
    expiry: &dyn Fn(u64) -> Option<Micros>,
) -> KvOperationResult<'a> {
    match result {
        KvResult::Judged { done, value, version } => KvOperationResult::Written(KvWritten {
            op,
            applied: done.is_ok(),
            reason: done.err().map(queen_api::KvLost::code),
            key,
            value: Payload(value.as_deref().unwrap_or_default()),
            version: *version,
            expires_at: done.ok().and_then(|()| expiry(*version)).map(TimeOffset),
        }),
        KvResult::Got(None) => KvOperationResult::Absent(KvAbsent { op, found: false, key }),
        KvResult::Got(Some(row)) => {
            KvOperationResult::Found(KvFound { op, found: true, row: fields(row) })
        }
        KvResult::Many { rows, missing, is_cut } => KvOperationResult::Many(KvMany {
            op,
            rows: rows.iter().map(fields).collect(),
            missing,
            truncated: *is_cut,
        }),
        KvResult::Page { rows, is_cut } => KvOperationResult::Page(KvPage {
            op,
            rows: rows.iter().map(fields).collect(),
            truncated: *is_cut,
            next_after: rows.last().filter(|_| *is_cut).map(|row| &*row.key),
        }),
    }
}

/// If the write was not applied, `reason` is `exists`, `absent`, `version`, `limit` or `type`.
#[derive(Serialize, ToSchema)]
pub struct KvWritten<'a> {
    op: &'a str,
    applied: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    key: &'a str,
    value: Payload<'a>,
    version: u64,
    /// When the written key expires. Absent if it does not, or if it has already been replaced or removed.
    #[serde(rename = "expiresAt", skip_serializing_if = "Option::is_none")]
    expires_at: Option<TimeOffset>,
}

#[derive(Serialize, ToSchema)]
pub struct KvAbsent<'a> {
    op: &'a str,
    found: bool,
    key: &'a str,
}

#[derive(Serialize, ToSchema)]
pub struct KvFound<'a> {
    op: &'a str,
    found: bool,
    #[serde(flatten)]
    row: KvRow<'a>,
}

#[derive(Serialize, ToSchema)]
pub struct KvMany<'a> {
    op: &'a str,
    rows: Vec<KvRow<'a>>,
    missing: &'a [String],
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KvPage<'a> {
    op: &'a str,
    rows: Vec<KvRow<'a>>,
    truncated: bool,
    #[schema(required)]
    next_after: Option<&'a str>,
}

fn fields(row: &KvRead) -> KvRow<'_> {
    KvRow {
        key: &row.key,
        value: row.value.as_deref().map(Payload),
        version: row.version,
        expires_at: row.expires.map(TimeOffset),
        updated_at: TimeOffset(row.updated),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KvRow<'a> {
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Payload<'a>>,
    version: u64,
    #[schema(required)]
    expires_at: Option<TimeOffset>,
    updated_at: TimeOffset,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub enum KvOperationResult<'a> {
    Written(KvWritten<'a>),
    Absent(KvAbsent<'a>),
    Found(KvFound<'a>),
    Many(KvMany<'a>),
    Page(KvPage<'a>),
}
