//! Keys and their values: `POST /api/v1/kv`, one key under its path, and looking through them.
//!
//! The status says how the call went, never what an operation came to: a lost condition and a missing key are 200.

pub(super) mod browse;
pub mod read;
pub mod show;

use std::time::Instant;

use hyper::header::{ETAG, HeaderValue};
use queen_api::{KvAction, KvOp, KvOutcome, KvResult};
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::routes;
use queen_http_core::shared::wide;
use queen_http_core::wire::{self, ErrorResponse};
use serde::Serialize;
use utoipa::ToSchema;

use crate::kv::show::{KvOperationResult, KvPrecondition};
use crate::schemas::{KvCondition, KvPutRequest, KvRequest};
pub use read::{KvOps, riders};
pub(crate) use read::{check_key, check_namespace};
pub use show::{operation_result, ops_json_max, precondition};

routes! {
    call(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Bulk,
        errors: ErrorFormat::Kv, switch: Some(Flag::Kv), refusals: Some(Refusals::Kv),
    }
    get(namespace, key).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: Light,
        errors: ErrorFormat::Kv, switch: Some(Flag::Kv), refusals: Some(Refusals::Kv), any_query: true,
    }
    put(namespace, key, body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Stores,
        errors: ErrorFormat::Kv, switch: Some(Flag::Kv), refusals: Some(Refusals::Kv), any_query: true,
    }
    delete(namespace, key, body).await {
        access: ReadWrite, scope: Granted, effect: DeletesOne, retry: Safe, locality: Leader, load: Light,
        errors: ErrorFormat::Kv, refusals: Some(Refusals::Kv), any_query: true,
    }
}

/// Run KV operations.
///
/// Runs a list of reads and conditional writes atomically.
///
/// - Every `put`, `putIfAbsent` and `incr` must set `ttlSeconds` or `forever: true`, so that no KV key is kept forever by accident.
///   Otherwise the request fails with `kv_expiry_not_specified`.
/// - `expect` is the version that the KV key must have, or 0 if it must not exist. On a mismatch the operation is skipped and
///   returns the current value. With `required: true`, a mismatch cancels the whole request.
/// - `incr` uses exact arithmetic for both integers and decimals.
#[utoipa::path(
    post, path = "/api/v1/kv", tag = "kv", operation_id = "Kv",
    request_body = KvRequest<'static>,
    responses(
        (status = 200, body = KvResponse<'static>, description = "The result of each operation, in request order. If a required condition failed, that failure is returned and nothing was changed"),
        (status = 400, body = ErrorResponse, description = "Invalid operation. `reason` identifies the problem"),
    ),
)]
async fn call(call: &Call<'_>, body: &[u8]) -> Handled {
    let KvOps { ops, names } = read::call(body, call.options.kv)?;
    if ops.is_empty() {
        return wire::ok(&KvResults { results: Vec::new() });
    }
    call.count_keys(ops.iter().any(KvOp::is_write))?;
    call.some_room().await?;
    let keys: Vec<_> = ops.iter().map(|op| (op.namespace.clone(), op.key().to_owned())).collect();
    let (metrics, asked) = (&call.options.metrics, Instant::now());
    let outcome = call.api()?.kv(call.tenant, ops, call.request, call.deadline()).await?;
    let results = match outcome {
        KvOutcome::Done(results) => results,
        KvOutcome::Refused(refused) => {
            let name = names.get(refused.at).copied().unwrap_or_default();
            metrics.key_refused(name, asked.elapsed());
            let room = call.room_for_done(show::refused_json_len(&refused)).await;
            return wire::ok_in(room, &KvResponse::Refused(precondition(&refused, refused.at)));
        }
    };
    let bytes = show::results_json_len(&results);
    let is_changed =
        results.iter().any(|result| matches!(result, KvResult::Judged { done: Ok(()), .. }));
    // What changed nothing can still be refused.
    let room = if is_changed { call.room_for_done(bytes).await } else { call.room(bytes).await? };
    let results = results.iter().zip(names.iter().zip(&keys)).enumerate().map(
        |(index, (found, (name, (namespace, key))))| {
            metrics.key(name, found, asked.elapsed());
            KvIndexedResult { index, result: operation_result(call, name, (namespace, key), found) }
        },
    );
    let json = Json::of(&KvResponse::Done(KvResults { results: results.collect() }))?;
    metrics.key_bytes(body.len(), json.as_slice().len());
    Ok(error::ok_in(room, json))
}

#[derive(Serialize, ToSchema)]
pub(crate) struct KvIndexedResult<'a> {
    index: usize,
    #[serde(flatten)]
    result: KvOperationResult<'a>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct KvResults<'a> {
    results: Vec<KvIndexedResult<'a>>,
}

/// Get a KV key.
///
/// A namespace must match `[a-z0-9][a-z0-9._-]{0,63}`.
#[utoipa::path(
    get, path = "/api/v1/kv/{namespace}/{*key}", tag = "kv", operation_id = "KvGet",
    responses(
        (status = 200, body = KeyResponse<'static>, description = "The value. `found` is false if the KV key does not exist"),
        (status = 400, body = ErrorResponse, description = "The request is invalid or has a query string. `reason` identifies the problem"),
    ),
)]
async fn get(call: &Call<'_>, namespace: String, key: String) -> Handled {
    check_path(call, &namespace, &key)?;
    let op = KvOp { namespace, action: KvAction::Get { key }, is_required: false };
    let (result, mut answer) = one(call, op, "get").await?;
    if let KvResult::Got(Some(row)) = result
        && let Ok(tag) = HeaderValue::try_from(format!("\"{}\"", row.version))
    {
        answer.headers_mut().insert(ETAG, tag);
    }
    Ok(answer)
}

/// Set a KV key.
///
/// The body must set `ttlSeconds` or `forever: true`.
#[utoipa::path(
    put, path = "/api/v1/kv/{namespace}/{*key}", tag = "kv", operation_id = "KvPut",
    request_body = KvPutRequest,
    responses(
        (status = 200, body = KeyResponse<'static>, description = "The result. `applied` is false if `expect` did not match"),
        (status = 400, body = ErrorResponse, description = "The request is invalid or has a query string. `reason` identifies the problem"),
    ),
)]
async fn put(call: &Call<'_>, namespace: String, key: String, body: &[u8]) -> Handled {
    check_path(call, &namespace, &key)?;
    let op = read::put_of_path(namespace, key, body, call.options.kv)?;
    Ok(one(call, op, "put").await?.1)
}

/// Delete a KV key.
#[utoipa::path(
    delete, path = "/api/v1/kv/{namespace}/{*key}", tag = "kv", operation_id = "KvDelete",
    request_body = Option<KvCondition>,
    responses(
        (status = 200, body = KeyResponse<'static>, description = "The result. `applied` is false if `expect` did not match"),
        (status = 400, body = ErrorResponse, description = "The request is invalid or has a query string. `reason` identifies the problem"),
    ),
)]
async fn delete(call: &Call<'_>, namespace: String, key: String, body: &[u8]) -> Handled {
    check_path(call, &namespace, &key)?;
    let op = read::delete_of_path(namespace, key, body)?;
    Ok(one(call, op, "delete").await?.1)
}

/// A condition in a query string would be a fence that nobody sees fall.
fn check_path(call: &Call<'_>, namespace: &str, key: &str) -> Result<(), ApiError> {
    if !call.query.is_empty() {
        let text = "this route does not accept a query string: put conditions in the request body";
        return Err(ApiError::bad_kv("kv_no_query_string", text));
    }
    check_namespace(namespace).and_then(|()| check_key(namespace, key)).map_err(|bad| bad.at(0))
}

/// Carries out one operation, which is answered as its own element.
async fn one(call: &Call<'_>, op: KvOp, name: &str) -> Result<(KvResult, Answer), ApiError> {
    call.count_keys(op.is_write())?;
    call.some_room().await?;
    let (namespace, key) = (op.namespace.clone(), op.key().to_owned());
    let (ops, asked) = (vec![op], Instant::now());
    let outcome = call.api()?.kv(call.tenant, ops, call.request, call.deadline()).await?;
    let (result, json) = match outcome {
        KvOutcome::Refused(refused) => {
            call.options.metrics.key_refused(name, asked.elapsed());
            (KvResult::Got(None), Json::of(&KeyResponse::Refused(precondition(&refused, 0)))?)
        }
        KvOutcome::Done(results) => {
            let result = results.into_iter().next().ok_or_else(ApiError::panicked)?;
            call.options.metrics.key(name, &result, asked.elapsed());
            let done = KvIndexedResult {
                index: 0,
                result: operation_result(call, name, (&namespace, &key), &result),
            };
            let json = Json::of(&KeyResponse::Done(done))?;
            (result, json)
        }
    };
    let room = call.room_for_done(wide(json.as_slice().len())).await;
    Ok((result, error::ok_in(room, json)))
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum KvResponse<'a> {
    Done(KvResults<'a>),
    Refused(KvPrecondition<'a>),
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum KeyResponse<'a> {
    Done(KvIndexedResult<'a>),
    Refused(KvPrecondition<'a>),
}
