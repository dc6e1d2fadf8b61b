//! Items of earlier releases.

use queen_api::KvResult;

use crate::kv::show::{KvOperationResult, with_expiry};

/// Replaced by [`operation_result`](crate::kv::operation_result), which adds `expiresAt`.
pub fn result_fields<'a>(op: &'a str, key: &'a str, result: &'a KvResult) -> KvOperationResult<'a> {
    with_expiry((op, key), result, &|_| None)
}
