//! Keys and their values: `POST /api/v1/kv`, one key under its path, and looking through them.
//!
//! The status says how the call went, never what an operation came to: a lost condition and a missing key are 200.

mod browse;
pub(crate) mod read;
mod show;

use std::time::Instant;

use hyper::StatusCode;
use hyper::header::{ETAG, HeaderValue};
use queen_api::{Api, KvAction, KvOp, KvOutcome, KvResult};

use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::Op;
use crate::routes::shared::wide;
pub(crate) use browse::{list, namespaces};
pub(crate) use read::{KvOps, check_key, check_namespace, riders};
pub(crate) use show::{ops_json_max, precondition, result_fields};

/// Whether a route is about keys, so that its failures have their words.
pub(crate) fn is_about(op: Op) -> bool {
    let is_browse = matches!(op, Op::KvNamespaces | Op::KvList);
    matches!(op, Op::Kv | Op::KvGet | Op::KvPut | Op::KvDelete | Op::Locks) || is_browse
}

/// Carries out the operations of a body.
pub(crate) async fn call<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let KvOps { ops, names } = read::call(body, call.options.kv)?;
    if ops.is_empty() {
        let mut json = Json::new();
        json.raw("{").field("results").raw("[]}");
        return Ok(error::ok(json));
    }
    call.count_keys(ops.iter().any(KvOp::is_write))?;
    call.some_room().await?;
    let keys: Vec<String> = ops.iter().map(|op| op.key().to_owned()).collect();
    let (metrics, asked) = (&call.options.metrics, Instant::now());
    let outcome = call.api()?.kv(call.tenant, ops, call.request, call.deadline()).await?;
    let results = match outcome {
        KvOutcome::Done(results) => results,
        KvOutcome::Refused(refused) => {
            let name = names.get(refused.at).copied().unwrap_or_default();
            metrics.key_refused(name, asked.elapsed());
            let room = call.room_for_done(show::refused_json_len(&refused)).await;
            let mut json = Json::new();
            json.raw("{");
            precondition(&mut json, &refused, refused.at);
            json.raw("}");
            return Ok(error::ok_in(room, json));
        }
    };
    let bytes = show::results_json_len(&results);
    let is_changed =
        results.iter().any(|result| matches!(result, KvResult::Judged { done: Ok(()), .. }));
    // What changed nothing can still be refused.
    let room = if is_changed { call.room_for_done(bytes).await } else { call.room(bytes).await? };
    let mut json = Json::new();
    json.raw("{").field("results").raw("[");
    for (at, found) in results.iter().enumerate() {
        let name = names.get(at).copied().unwrap_or_default();
        metrics.key(name, found, asked.elapsed());
        let key = keys.get(at).map_or("", String::as_str);
        json.next().raw("{").field("index").u64(wide(at));
        result_fields(&mut json, name, key, found);
        json.raw("}");
    }
    json.raw("]}");
    metrics.key_bytes(body.len(), json.as_slice().len());
    Ok(error::ok_in(room, json))
}

/// Reads one key; its version is the entity tag.
pub(crate) async fn get<A: Api>(
    call: &Call<'_, A>,
    namespace: String,
    key: String,
) -> Result<Answer, ApiError> {
    let op = of_path(call, namespace, KvAction::Get { key })?;
    let (result, mut answer) = one(call, op, "get").await?;
    if let KvResult::Got(Some(row)) = result
        && let Ok(tag) = HeaderValue::try_from(format!("\"{}\"", row.version))
    {
        answer.headers_mut().insert(ETAG, tag);
    }
    Ok(answer)
}

/// Writes one key.
pub(crate) async fn put<A: Api>(
    call: &Call<'_, A>,
    namespace: String,
    key: String,
    body: &[u8],
) -> Result<Answer, ApiError> {
    check_path(call, &namespace, &key)?;
    let op = read::put_of_path(namespace, key, body, call.options.kv)?;
    Ok(one(call, op, "put").await?.1)
}

/// Removes one key.
pub(crate) async fn delete<A: Api>(
    call: &Call<'_, A>,
    namespace: String,
    key: String,
    body: &[u8],
) -> Result<Answer, ApiError> {
    check_path(call, &namespace, &key)?;
    let op = read::delete_of_path(namespace, key, body)?;
    Ok(one(call, op, "delete").await?.1)
}

fn of_path<A: Api>(
    call: &Call<'_, A>,
    namespace: String,
    action: KvAction,
) -> Result<KvOp, ApiError> {
    let op = KvOp { namespace, action, is_required: false };
    check_path(call, &op.namespace, op.key())?;
    Ok(op)
}

/// A condition in a query string would be a fence that nobody sees fall.
fn check_path<A: Api>(call: &Call<'_, A>, namespace: &str, key: &str) -> Result<(), ApiError> {
    if !call.query.is_empty() {
        let text = "this route takes no query string: put conditions into the body";
        return Err(ApiError::bad_kv("kv_no_query_string", text));
    }
    check_namespace(namespace).and_then(|()| check_key(namespace, key)).map_err(|bad| bad.at(0))
}

/// Carries out one operation, which is answered as its own element.
async fn one<A: Api>(
    call: &Call<'_, A>,
    op: KvOp,
    name: &str,
) -> Result<(KvResult, Answer), ApiError> {
    call.count_keys(op.is_write())?;
    call.some_room().await?;
    let key = op.key().to_owned();
    let (ops, asked) = (vec![op], Instant::now());
    let outcome = call.api()?.kv(call.tenant, ops, call.request, call.deadline()).await?;
    let mut json = Json::new();
    json.raw("{");
    let (result, bytes) = match outcome {
        KvOutcome::Refused(refused) => {
            call.options.metrics.key_refused(name, asked.elapsed());
            precondition(&mut json, &refused, 0);
            (KvResult::Got(None), show::refused_json_len(&refused))
        }
        KvOutcome::Done(results) => {
            let bytes = show::results_json_len(&results);
            let result = results.into_iter().next().ok_or_else(ApiError::panicked)?;
            call.options.metrics.key(name, &result, asked.elapsed());
            json.field("index").u64(0);
            result_fields(&mut json, name, &key, &result);
            (result, bytes)
        }
    };
    json.raw("}");
    let room = call.room_for_done(bytes).await;
    Ok((result, error::json_in(StatusCode::OK, room, json)))
}
