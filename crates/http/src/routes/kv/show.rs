//! Results about keys as JSON.

use queen_api::{KV_READ_BYTES_MAX as READ_BYTES_MAX, KvAction, KvOp, KvRead, KvRefused, KvResult};

use crate::json::Json;
use crate::routes::shared::wide;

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
pub(crate) fn ops_json_max(ops: &[KvOp], value_bytes_max: usize) -> u64 {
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
pub(crate) fn precondition(json: &mut Json, refused: &KvRefused, at: usize) {
    json.field("ok").bool(false);
    json.field("reason").string("kv_precondition").field("failedIndex").u64(wide(at));
    json.field("kvReason").string(refused.lost.code());
    json.field("version").u64(refused.version);
    json.field("value").verbatim(refused.value.as_deref().unwrap_or_default());
}

/// The fields of one result, behind its index.
pub(crate) fn result_fields(json: &mut Json, name: &str, key: &str, result: &KvResult) {
    json.field("op").string(name);
    match result {
        KvResult::Judged { done, value, version } => {
            json.field("applied").bool(done.is_ok());
            if let Err(lost) = done {
                json.field("reason").string(lost.code());
            }
            json.field("key").string(key);
            json.field("value").verbatim(value.as_deref().unwrap_or_default());
            json.field("version").u64(*version);
        }
        KvResult::Got(None) => {
            json.field("found").bool(false).field("key").string(key);
        }
        KvResult::Got(Some(row)) => {
            json.field("found").bool(true);
            fields(json, row);
        }
        KvResult::Many { rows: found, missing, is_cut } => {
            rows(json, found);
            json.field("missing").raw("[");
            for key in missing {
                json.next().string(key);
            }
            json.raw("]").field("truncated").bool(*is_cut);
        }
        KvResult::Page { rows: found, is_cut } => {
            rows(json, found);
            json.field("truncated").bool(*is_cut);
            let last = found.last().filter(|_| *is_cut);
            json.field("nextAfter").option(last, |json, row| json.string(&row.key));
        }
    }
}

fn rows(json: &mut Json, rows: &[KvRead]) {
    json.field("rows").raw("[");
    for row in rows {
        json.next().raw("{");
        fields(json, row);
        json.raw("}");
    }
    json.raw("]");
}

fn fields(json: &mut Json, row: &KvRead) {
    json.field("key").string(&row.key);
    if let Some(value) = &row.value {
        json.field("value").verbatim(value);
    }
    json.field("version").u64(row.version);
    json.field("expiresAt").option(row.expires, Json::iso_offset);
    json.field("updatedAt").iso_offset(row.updated);
}
