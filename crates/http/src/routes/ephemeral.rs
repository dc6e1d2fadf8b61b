//! `/api/v1/ephemeral/…`: queues whose messages are in memory only.

mod read;

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::ephemeral::{Delivered, Depth, EphemeralPush, Outcome, Pop, QueueFigures, Settle};
use queen_api::offload::offload;
use queen_api::{Api, QUEUE_MODE, escaped_len};
use queen_model::{EphemeralOptions, FullPolicy};

use self::read::{Acks, Named, Push, check_name};
use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::query::Query;
use crate::read::{Object, Text, body as read_body};
use crate::routes::shared::wide;
use crate::routes::{Op, PARTITION_DEFAULT};

const BATCH_MAX: i64 = 10_000;
/// Milliseconds that a pop waits: when it does not say, and at most.
const WAIT_MS: i64 = 30_000;
const WAIT_MS_MAX: i64 = 300_000;
/// The longest that a pop of these waits.
pub(crate) const WAIT_MAX: Duration = Duration::from_mins(5);
/// Bytes of a message, a partition or a queue in an answer at most, names and payload aside.
const ROW_JSON_MAX: u64 = 512;

/// Whether a route is about these queues, so that its failures have their words.
pub(crate) fn is_about(op: Op) -> bool {
    matches!(op, Op::EphemeralPush | Op::EphemeralPop | Op::EphemeralAck | Op::EphemeralConfigure)
        || matches!(op, Op::EphemeralReset | Op::EphemeralDelete)
        || matches!(op, Op::EphemeralQueues | Op::EphemeralDepth)
}

/// The name of a queue in a body.
fn queue<'a>(name: Option<&'a Text<'_>>) -> Result<&'a str, ApiError> {
    let name = name.map_or("", |name| &*name.0);
    check_name("queue", name)?;
    Ok(name)
}

/// The group that a request names, or that of who names none.
fn group(name: Option<&str>) -> Result<&str, ApiError> {
    let name = name.unwrap_or(QUEUE_MODE);
    check_name("group", name)?;
    Ok(name)
}

/// Adds messages, all or none.
pub(crate) fn push<A: Api>(call: &Call<'_, A>, body: &Bytes) -> Result<Answer, ApiError> {
    let read = offload(body.len(), || Push::read(body))?;
    let queue = queue(read.queue.as_ref())?;
    let partition = read.partition.as_ref().map_or(PARTITION_DEFAULT, |name| &*name.0);
    check_name("partition", partition)?;
    let payloads = read.payloads();
    if !payloads.is_empty() {
        let push = EphemeralPush { tenant: call.tenant, queue, partition, payloads: &payloads };
        call.api()?.ephemeral_push(push)?;
    }
    let mut json = Json::new();
    json.raw("{").field("pushed").u64(wide(payloads.len())).raw("}");
    Ok(error::json(StatusCode::CREATED, json))
}

/// Takes messages; parked until there are some with `wait=true`.
pub(crate) async fn pop<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let query = &call.query;
    let name = |name| Ok::<_, ApiError>(query.text(name)?.map(Cow::into_owned));
    let queue = name("queue")?.unwrap_or_default();
    check_name("queue", &queue)?;
    let partition = name("partition")?;
    if let Some(partition) = &partition {
        check_name("partition", partition)?;
    }
    let group = group(name("group")?.as_deref())?.to_owned();
    let batch = crate::warning::clamp("batch", query.integer("batch")?.unwrap_or(1), 1, BATCH_MAX);
    let wait_ms = crate::warning::clamp(
        "timeout",
        query.integer("timeout")?.unwrap_or(WAIT_MS),
        0,
        WAIT_MS_MAX,
    );
    let wait = Duration::from_millis(wait_ms.unsigned_abs()).saturating_sub(call.waited);
    let waits = query.boolean("wait")?.unwrap_or(false);
    let commits = [query.boolean("autoAck")?, query.boolean("commitOnDelivery")?];
    let pop = Pop {
        tenant: call.tenant,
        queue: queue.clone(),
        partition,
        group,
        batch: usize::try_from(batch).unwrap_or(1),
        commits: commits.contains(&Some(true)),
    };
    call.some_room().await?;
    let messages = call.api()?.ephemeral_pop(pop, waits.then_some(wait)).await?;
    let message_len = |message: &Delivered| {
        ROW_JSON_MAX + 2 * escaped_len(&*message.partition) + wide(message.payload.len())
    };
    let bytes = ROW_JSON_MAX + escaped_len(&queue) + messages.iter().map(message_len).sum::<u64>();
    let room = call.room_for_done(bytes).await;
    Ok(error::ok_in(room, offload(bytes, || popped(&queue, &messages))))
}

/// The answer that there is nothing.
pub(crate) fn nothing(query: &Query<'_>) -> Result<Answer, ApiError> {
    Ok(error::ok(popped(&query.text("queue")?.unwrap_or_default(), &[])))
}

fn popped(queue: &str, messages: &[Delivered]) -> Json {
    let mut json = Json::new();
    json.raw("{").field("queue").string(queue).field("messages").raw("[");
    for message in messages {
        json.next().raw("{").field("id").string(&message.id().to_string());
        json.field("partition").string(&message.partition);
        json.field("attempts").u64(message.attempts.into());
        json.field("payload").verbatim(&message.payload).raw("}");
    }
    json.raw("]}");
    json
}

/// Settles messages.
pub(crate) async fn ack<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let read = offload(body.len(), || Acks::read(body))?;
    let queue = queue(read.queue.as_ref())?;
    let group = group(read.group.as_ref().map(|name| &*name.0))?;
    let verdicts = read.verdicts();
    let bytes = verdicts.iter().map(|(id, _)| ROW_JSON_MAX + escaped_len(id)).sum();
    let room = call.mirror_room(bytes).await?;
    let settle = Settle { tenant: call.tenant, queue, group, verdicts: &verdicts };
    let outcomes = offload(bytes, || Ok::<_, ApiError>(call.api()?.ephemeral_settle(settle)?))?;
    let mut json = Json::new();
    json.raw("{").field("results").raw("[");
    for ((id, _), outcome) in verdicts.iter().zip(outcomes) {
        json.next().raw("{").field("id").string(id).field("outcome").string(match outcome {
            Outcome::Acked => "acked",
            Outcome::Redelivered => "redelivered",
            Outcome::Stale => "stale",
            Outcome::Unknown => "unknown",
        });
        json.raw("}");
    }
    json.raw("]}");
    Ok(error::ok_in(room, json))
}

/// Declares a queue.
pub(crate) async fn configure<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let named = read_body::<Object<Named<'_>>>(body)?.0;
    let queue = queue(named.queue.as_ref())?;
    let (tenant, name, given) = (call.tenant, queue.to_owned(), named.given());
    let done = call.api()?.ephemeral_configure(tenant, name, given, call.deadline()).await?;
    let mut json = Json::new();
    json.raw("{").field("queue").string(queue);
    options(json.field("options"), &done).field("declared").bool(true).raw("}");
    Ok(error::json(StatusCode::CREATED, json))
}

fn options<'j>(json: &'j mut Json, options: &EphemeralOptions) -> &'j mut Json {
    let number = |json: &mut Json, name: &str, value: u64| {
        json.field(name).u64(value);
    };
    json.raw("{");
    number(json, "maxBytes", options.bytes_max);
    number(json, "maxLength", options.length_max.into());
    json.field("policy").string(match options.policy {
        FullPolicy::Reject => "reject",
        FullPolicy::DropOldest => "dropOldest",
    });
    json.field("ttlSeconds").option(options.ttl_s, |json, ttl| json.u64(ttl.into()));
    number(json, "leaseSeconds", options.lease_s.into());
    number(json, "retryLimit", options.retry_limit.into());
    json.field("windowBuffer").option(options.window, |json, window| {
        json.raw("{").field("ms").u64(window.ms.into());
        json.field("count").u64(window.count.into()).raw("}")
    });
    json.raw("}")
}

/// Drops all that a queue holds.
pub(crate) fn reset<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let named = read_body::<Object<Named<'_>>>(body)?.0;
    let queue = queue(named.queue.as_ref())?;
    let dropped = call.api()?.ephemeral_reset(call.tenant, queue)?;
    let mut json = Json::new();
    json.raw("{").field("queue").string(queue).field("dropped").u64(dropped).raw("}");
    Ok(error::ok(json))
}

/// Removes a queue with its declaration.
pub(crate) async fn delete<A: Api>(call: &Call<'_, A>, queue: String) -> Result<Answer, ApiError> {
    check_name("queue", &queue)?;
    let (tenant, name) = (call.tenant, queue.clone());
    let removed = call.api()?.ephemeral_delete(tenant, name, call.deadline()).await?;
    let mut json = Json::new();
    json.raw("{").field("queue").string(&queue).field("deleted").bool(removed.existed);
    json.field("declared").bool(removed.was_declared).raw("}");
    Ok(error::ok(json))
}

/// The queues, with how much they hold.
pub(crate) async fn queues<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let list = call.api()?.ephemeral_queues(call.tenant).await?;
    let row_len = |row: &QueueFigures| 2 * ROW_JSON_MAX + escaped_len(&*row.queue);
    let bytes = ROW_JSON_MAX + list.queues.iter().map(row_len).sum::<u64>();
    let room = call.room(bytes).await?;
    let mut json = Json::new();
    json.raw("{").field("queues").raw("[");
    for row in &list.queues {
        json.next().raw("{").field("queue").string(&row.queue);
        json.field("tier").string(tier(row.is_declared));
        json.field("depth").u64(row.length).field("bytes").u64(row.bytes);
        json.field("partitions").u64(row.partitions).field("groups").u64(row.groups);
        json.field("drops").raw("{").field("bounds").u64(row.drops.bounds);
        json.field("ttl").u64(row.drops.ttl).field("retry").u64(row.drops.retry).raw("}");
        options(json.field("options"), &row.options).raw("}");
    }
    json.raw("]").field("count").u64(wide(list.queues.len()));
    json.field("cellBytes").u64(list.node_bytes).raw("}");
    Ok(error::ok_in(room, json))
}

fn tier(is_declared: bool) -> &'static str {
    if is_declared { "declared" } else { "implicit" }
}

/// What is left in a queue, for one group or for all.
pub(crate) async fn depth<A: Api>(call: &Call<'_, A>, queue: String) -> Result<Answer, ApiError> {
    check_name("queue", &queue)?;
    let group = call.query.filled("group")?.map(Cow::into_owned);
    let found = call.api()?.ephemeral_depth(call.tenant, queue.clone(), group.clone()).await?;
    let Some(depth) = found else { return Err(ApiError::no_ephemeral_queue(&queue)) };
    let names = depth.partitions.iter().map(|row| &row.partition);
    let names = names.chain(depth.groups.iter().map(|row| &row.group));
    let bytes = names.map(|name| ROW_JSON_MAX + escaped_len(&**name)).sum::<u64>();
    let room = call.room(2 * ROW_JSON_MAX + escaped_len(&queue) + bytes).await?;
    let json = offload(bytes, || shown(&queue, group.as_deref(), &depth));
    Ok(error::ok_in(room, json))
}

fn shown(queue: &str, group: Option<&str>, depth: &Depth) -> Json {
    let mut json = Json::new();
    json.raw("{").field("queue").string(queue).field("group").option(group, Json::string);
    json.field("tier").string(tier(depth.is_declared)).field("pending").u64(depth.pending);
    let with_some = depth.partitions.iter().filter(|row| row.pending > 0).count();
    json.field("partitionsPending").u64(wide(with_some)).field("bytes").u64(depth.bytes);
    json.field("partitions").raw("[");
    for row in &depth.partitions {
        json.next().raw("{").field("partition").string(&row.partition);
        json.field("pending").u64(row.pending).field("bytes").u64(row.bytes).raw("}");
    }
    json.raw("]").field("groups").raw("[");
    for row in &depth.groups {
        json.next().raw("{").field("group").string(&row.group);
        json.field("pending").u64(row.pending).field("skipped").u64(row.skipped).raw("}");
    }
    json.raw("]}");
    json
}
