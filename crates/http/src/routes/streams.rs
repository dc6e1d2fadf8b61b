//! `/streams/v1`: what stream processors register, keep and commit.

pub(super) mod quiet;
mod read;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::offload::offload;
use queen_api::{
    Api, CycleAnswer, CycleDone, PushAnswer, PushBatch, PushItem, PushStatus, QueryStateQuery,
    QueryStateRow, Registered, RollbackReason, escaped_len,
};

use self::read::{Asked, Given};
use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::shared::wide;

/// Bytes of an answer's element at most, names and values aside.
const ELEMENT_JSON_MAX: u64 = 320;
/// Bytes of a row of a query's state in an answer at most, its key and value aside.
const ROW_JSON_MAX: u64 = 80;

/// Registers a query.
pub(crate) async fn register<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let query = read::registration(body)?;
    let (name, hash) = (query.name.clone(), query.config_hash.clone());
    let done = call.api()?.register(call.tenant, query, call.deadline()).await?;
    let (id, status) = match done {
        Registered::Differs(id) => (id, StatusCode::CONFLICT),
        Registered::Fresh(id) | Registered::Known(id) | Registered::Reset(id) => {
            (id, StatusCode::OK)
        }
    };
    let mut json = Json::new();
    json.raw("{").field("success").bool(status == StatusCode::OK);
    json.field("query_id").uuid(&id).field("name").string(&name);
    if status == StatusCode::OK {
        json.field("config_hash").string(&hash);
        json.field("fresh").bool(matches!(done, Registered::Fresh(_)));
        json.field("reset").bool(matches!(done, Registered::Reset(_)));
    } else {
        let text = "config_hash mismatch: the query is known and did something else before; reset it, which \
                    removes all that it keeps, or give this one another name";
        json.field("error").string(text);
    }
    json.raw("}");
    Ok(error::json(status, json))
}

/// Shows what a query keeps for a partition.
pub(crate) async fn state<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let Asked { of, keys, prefix, ripe_until } = read::question(body)?;
    let missing = || ApiError::not_found("not found");
    let (query, partition) = of.ok_or_else(missing)?;
    let query = QueryStateQuery { tenant: call.tenant, query, partition, keys, prefix };
    let mut rows = call.api()?.query_state(query).await?.ok_or_else(missing)?;
    if let Some(until) = ripe_until {
        let bytes = rows.iter().map(|row| row.value.len()).sum::<usize>();
        offload(bytes, || rows.retain(|row| read::is_ripe(&row.value, until)));
    }
    let row_json =
        |row: &QueryStateRow| ROW_JSON_MAX + escaped_len(&row.key) + wide(row.value.len());
    let room = call.mirror_room(rows.iter().map(row_json).sum()).await?;
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("rows").raw("[");
    for row in &rows {
        json.next().raw("{").field("key").string(&row.key);
        json.field("value").verbatim(&row.value).field("updated_at").iso6(row.updated).raw("}");
    }
    json.raw("]}");
    Ok(error::ok_in(room, json))
}

/// Commits what a query keeps, pushes and has consumed, all or nothing.
pub(crate) async fn cycle<A: Api>(call: &Call<'_, A>, body: &Bytes) -> Result<Answer, ApiError> {
    let given = offload(body.len(), || Given::read(body))?;
    let mut items = given.outputs()?;
    for item in &mut items {
        item.producer_sub = call.sub;
    }
    let (ops, count) = (given.ops()?, given.op_count());
    let (query, partition) = match given.place()? {
        (Some(query), Some(partition)) => (query, partition),
        (None, _) => return Err(ApiError::unsuccessful_missing(NO_QUERY)),
        (_, None) => return Err(ApiError::unsuccessful_missing(NO_PARTITION)),
    };
    let cycle = given.cycle((query, partition), ops)?;
    let output = |item: &PushItem<'_>| {
        ELEMENT_JSON_MAX + escaped_len(item.queue) + item.transaction_id.map_or(0, escaped_len)
    };
    let room = call.mirror_room(items.iter().map(output).sum()).await?;
    let (pushes, request) = (PushBatch::Items(&items), call.request);
    let answer = call.api()?.cycle(call.tenant, cycle, pushes, request, call.deadline()).await?;
    let mut json = Json::new();
    json.raw("{");
    match answer {
        CycleAnswer::NoQuery => return Err(ApiError::unsuccessful_missing(NO_QUERY)),
        CycleAnswer::NoPartition => return Err(ApiError::unsuccessful_missing(NO_PARTITION)),
        CycleAnswer::RolledBack(rollback) => {
            json.field("success").bool(false).field("error").string(&rollback.error);
            let lost_claim = rollback.reason == RollbackReason::RejectedAck && given.ends_claim();
            json.field("reason").string(if lost_claim {
                "bad_lease"
            } else {
                rollback.reason.code()
            });
        }
        CycleAnswer::Committed { done, pushes } => {
            call.count(|stats| &stats.push_messages, pushes.len());
            json.field("success").bool(true).field("query_id").uuid(&query);
            json.field("partition_id").string(&partition.to_string());
            json.field("queueName").string(&done.queue);
            json.field("state_ops_applied").u64(wide(count)).field("push_results").raw("[");
            for (item, push) in items.iter().zip(&pushes) {
                pushed(json.next(), item, push);
            }
            json.raw("]").field("ack_result");
            settled(&mut json, &done);
        }
    }
    json.raw("}");
    Ok(error::ok_in(room, json))
}

const NO_QUERY: &str = "there is no such query: register it first";
const NO_PARTITION: &str = "there is no such partition";

fn pushed(json: &mut Json, item: &PushItem<'_>, push: &PushAnswer) {
    json.raw("{").field("queueName").string(item.queue);
    json.field("messageId").uuid(&push.message_id).field("transactionId");
    match item.transaction_id {
        Some(id) => json.string(id),
        None => json.uuid(&push.message_id),
    };
    json.field("status").string(match &push.status {
        PushStatus::Queued(_) => "created",
        PushStatus::Duplicate(_) => "duplicate",
        PushStatus::Refused(_) => "refused",
    });
    json.raw("}");
}

fn settled(json: &mut Json, done: &CycleDone) {
    json.option(done.settled.as_ref(), |json, settled| {
        json.raw("{").field("success").bool(true).field("count").u64(settled.count);
        json.field("lease_released").bool(settled.released).field("dlq").bool(false).raw("}")
    });
}
