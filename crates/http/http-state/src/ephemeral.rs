//! `/api/v1/ephemeral/…`: queues whose messages are in memory only.

pub(super) mod read;

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::ephemeral::split_headers;
use queen_api::ephemeral::{
    Delivered, Depth, EphemeralPop, EphemeralPush, Outcome, Pop, QueueFigures, Settle,
};
use queen_api::offload::offload;
use queen_api::{QUEUE_MODE, escaped_len};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::headers::ShownHeaders;
use queen_http_core::query::Query;
use queen_http_core::read::{Object, Text, body as read_body};
use queen_http_core::routes;
use queen_http_core::shared::{PARTITION_DEFAULT, wide};
use queen_http_core::wire::{self, ErrorResponse, Payload};
use queen_model::{EphemeralOptions, FullPolicy};
use serde::Serialize;
use utoipa::{IntoResponses, ToSchema};

use self::read::{EphemeralAckRequest, EphemeralPushRequest, EphemeralQueueRequest, check_name};

const BATCH_MAX: i64 = 10_000;
/// Milliseconds that a pop waits: when it does not say, and at most.
const WAIT_MS: i64 = 30_000;
const WAIT_MS_MAX: i64 = 300_000;
/// The longest that a pop of these waits.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// Bytes of a message, a partition or a queue in an answer at most, names and payload aside.
const ROW_JSON_MAX: u64 = 512;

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

/// How any request about one ephemeral queue can fail.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "it only describes the responses")]
enum QueueFailure {
    #[response(status = 400, description = "`ephemeral_bad_request`: invalid request")]
    Invalid(ErrorResponse),
    #[response(
        status = 503,
        description = "`ephemeral_unavailable`: the memory limit for ephemeral queues is reached. `owner_moved`: the leader changed and the messages were lost. `ephemeral_forward_failed`: the leader did not respond. `ephemeral_disabled`: the feature is disabled. The common 503 errors also apply"
    )]
    Unavailable(ErrorResponse),
}

routes! {
    push(body) {
        access: WriteOnly, scope: Granted, effect: Changes, retry: Never, locality: Leader, load: Stores,
        errors: ErrorFormat::Ephemeral,
    }
    pop().await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Never, locality: Leader, load: Light,
        errors: ErrorFormat::Ephemeral, leases: true, long_poll: Some(LongPoll { empty: nothing, extra_wait: WAIT_MAX }),
    }
    ack(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Never, locality: Leader, load: Bulk,
        errors: ErrorFormat::Ephemeral,
    }
    configure(body).await {
        access: ReadWrite, scope: Granted, effect: Configures, retry: Safe, locality: Leader, load: Light,
        errors: ErrorFormat::Ephemeral,
    }
    reset(body), delete(queue).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
        errors: ErrorFormat::Ephemeral,
    }
    queues().await, depth(queue).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: Light,
        errors: ErrorFormat::Ephemeral,
    }
}

/// Push ephemeral messages.
///
/// Appends up to 10,000 messages to one partition, atomically.
///
/// An ephemeral queue keeps its messages in the memory of one node, which in a cluster is the leader. There is no persistence,
/// replication, deduplication or dead-letter queue. Messages are lost on shutdown, crash or leader change. Only the options set
/// with `configure` are durable.
///
/// A queue is created on first use, and removed after it has been empty and idle for `QUEEN_EPHEMERAL_IMPLICIT_IDLE_S`.
#[utoipa::path(
    post, path = "/api/v1/ephemeral/push", tag = "ephemeral queues", operation_id = "EphemeralPush",
    request_body = EphemeralPushRequest<'static>,
    responses(
        (status = 201, body = EphemeralPushed, description = "The messages were added"),
        (status = 429, body = ErrorResponse, description = "`queue_full`: the queue's size limit is reached. `rate_limited`: the limit on messages per second is exceeded"),
        QueueFailure,
    ),
)]
fn push(call: &Call<'_>, body: &Bytes) -> Handled {
    let read = offload(body.len(), || EphemeralPushRequest::read(body))?;
    let queue = queue(read.queue.as_ref())?;
    let partition = read.partition.as_ref().map_or(PARTITION_DEFAULT, |name| &*name.0);
    check_name("partition", partition)?;
    let payloads = read.payloads(call.header_limits)?;
    let payloads: Vec<&[u8]> = payloads.iter().map(AsRef::as_ref).collect();
    if !payloads.is_empty() {
        let push = EphemeralPush { tenant: call.tenant, queue, partition, payloads: &payloads };
        call.api()?.ephemeral_push(push)?;
    }
    wire::with_status(StatusCode::CREATED, &EphemeralPushed { pushed: payloads.len() })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralPushed {
    pushed: usize,
}

/// Pop ephemeral messages.
///
/// Every group receives every message, and the consumers in a group share them. A new group starts at the oldest remaining message.
///
/// A message is removed once every group that has ever popped from the queue is done with it. If there is no group, only the
/// queue's size limits and `ttlSeconds` remove messages. A message that is not acknowledged within `leaseSeconds` is redelivered with
/// `attempts` incremented, up to `retryLimit` deliveries. A response has at most 8 MiB of payloads plus one message.
#[utoipa::path(
    get, path = "/api/v1/ephemeral/pop", tag = "ephemeral queues", operation_id = "EphemeralPop",
    params(
        ("queue" = Option<String>, Query, description = "Queue name. The queue is created if it does not exist"),
        ("partition" = Option<String>, Query, description = "Pop only from this partition. Default: all partitions, in name order"),
        ("group" = Option<String>, Query, description = "Consumer group. Default: queue mode"),
        ("batch" = Option<i64>, Query, description = "Maximum number of messages, 1 to 10000. Default: 1"),
        ("wait" = Option<bool>, Query, description = "Long-poll until a message is available"),
        ("timeout" = Option<i64>, Query, description = "Long-poll timeout in milliseconds, up to 300000. Default: 30000"),
        ("autoAck" = Option<bool>, Query, description = "Complete messages on delivery, so that no ack is needed"),
        ("commitOnDelivery" = Option<bool>, Query, description = "Alias of `autoAck`"),
    ),
    responses((status = 200, body = EphemeralPopped<'static>, description = "The messages. The list can be empty"), QueueFailure),
)]
async fn pop(call: &Call<'_>) -> Handled {
    let query = &call.query;
    let name = |name| Ok::<_, ApiError>(query.text(name)?.map(Cow::into_owned));
    let queue = name("queue")?.unwrap_or_default();
    check_name("queue", &queue)?;
    let partition = name("partition")?;
    if let Some(partition) = &partition {
        check_name("partition", partition)?;
    }
    let group = group(name("group")?.as_deref())?.to_owned();
    let batch = queen_http_core::warning::clamp(
        "batch",
        query.integer("batch")?.unwrap_or(1),
        1,
        BATCH_MAX,
    );
    let wait_ms = queen_http_core::warning::clamp(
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
    let request = EphemeralPop::new(pop.clone(), waits.then_some(wait));
    let messages = call.api()?.ephemeral_pop(request).await?;
    let receipt = receipt(call, pop, &messages);
    let message_len = |message: &Delivered| {
        let headers = queen_api::headers_json_len(split_headers(&message.payload).1);
        ROW_JSON_MAX + 2 * escaped_len(&*message.partition) + wide(message.payload.len()) + headers
    };
    let bytes = ROW_JSON_MAX + escaped_len(&queue) + messages.iter().map(message_len).sum::<u64>();
    let room = call.room_for_done(bytes).await;
    let response = offload(bytes, || wire::ok_in(room, &popped(&queue, &messages)))?;
    Ok(queen_http_core::receipt::attach(response, receipt))
}

/// A pop has one lease for each partition, which the partition's last message identifies.
fn receipt(
    call: &Call<'_>,
    pop: Pop,
    messages: &[Delivered],
) -> Option<queen_http_core::receipt::Receipt> {
    if pop.commits || messages.is_empty() {
        return None;
    }
    let last = messages.chunk_by(|a, b| a.partition == b.partition).filter_map(<[_]>::last);
    let leases: Vec<Delivered> =
        last.map(|last| Delivered { payload: Bytes::new(), ..last.clone() }).collect();
    call.receipt(leases.len(), move |api| api.ephemeral.ephemeral_give_back(&pop, &leases))
}

/// The answer that there is nothing.
fn nothing(query: &Query<'_>) -> Handled {
    wire::ok(&popped(&query.text("queue")?.unwrap_or_default(), &[]))
}

fn popped<'a>(queue: &'a str, messages: &'a [Delivered]) -> EphemeralPopped<'a> {
    EphemeralPopped {
        queue,
        messages: messages
            .iter()
            .map(|message| (message, split_headers(&message.payload)))
            .map(|(message, (payload, headers))| EphemeralMessage {
                id: message.id().to_string(),
                partition: &message.partition,
                attempts: message.attempts.into(),
                payload: Payload(payload),
                headers: ShownHeaders::of_block(headers),
            })
            .collect(),
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralPopped<'a> {
    queue: &'a str,
    messages: Vec<EphemeralMessage<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralMessage<'a> {
    id: String,
    partition: &'a str,
    attempts: u64,
    payload: Payload<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<ShownHeaders<'a>>,
}

/// Acknowledge ephemeral messages.
///
/// The statuses `failed` and `retry` cause a redelivery. A message that has already been delivered `retryLimit` times is dropped
/// instead, with the outcome `acked`.
///
/// The outcome `stale` means that the ID predates a restart or leader change. `unknown` means that the group has no lease on the
/// message. No outcome makes the request fail.
#[utoipa::path(
    post, path = "/api/v1/ephemeral/ack", tag = "ephemeral queues", operation_id = "EphemeralAck",
    request_body = EphemeralAckRequest<'static>,
    responses((status = 200, body = EphemeralAcked<'static>, description = "The outcome of each ack, in request order"), QueueFailure),
)]
async fn ack(call: &Call<'_>, body: &[u8]) -> Handled {
    let read = offload(body.len(), || EphemeralAckRequest::read(body))?;
    let queue = queue(read.queue.as_ref())?;
    let group = group(read.group.as_ref().map(|name| &*name.0))?;
    let verdicts = read.verdicts();
    let bytes = verdicts.iter().map(|(id, _)| ROW_JSON_MAX + escaped_len(id)).sum();
    let room = call.mirror_room(bytes).await?;
    let settle = Settle { tenant: call.tenant, queue, group, verdicts: &verdicts };
    let outcomes = offload(bytes, || Ok::<_, ApiError>(call.api()?.ephemeral_settle(settle)?))?;
    let response = EphemeralAcked {
        results: verdicts
            .iter()
            .zip(outcomes)
            .map(|((id, _), outcome)| EphemeralAckResult {
                id,
                outcome: match outcome {
                    Outcome::Acked => AckOutcome::Acked,
                    Outcome::Redelivered => AckOutcome::Redelivered,
                    Outcome::Stale => AckOutcome::Stale,
                    Outcome::Unknown => AckOutcome::Unknown,
                },
            })
            .collect(),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralAcked<'a> {
    results: Vec<EphemeralAckResult<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralAckResult<'a> {
    id: &'a str,
    outcome: AckOutcome,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum AckOutcome {
    Acked,
    Redelivered,
    Stale,
    Unknown,
}

/// Configure an ephemeral queue.
///
/// Declares the queue and replaces all of its options: omitted options are reset to their defaults. Out-of-range numbers are
/// clamped. An unknown option is an error.
///
/// | option | default | maximum | description |
/// | --- | --- | --- | --- |
/// | `maxBytes` | `QUEEN_EPHEMERAL_QUEUE_MAX_BYTES` | the default | Limit on payload bytes in the queue. |
/// | `maxLength` | `QUEEN_EPHEMERAL_QUEUE_MAX_LENGTH` | the default | Limit on messages in the queue. |
/// | `policy` | `reject` | | When a push would exceed a limit, `reject` fails it and `dropOldest` drops the oldest messages of its partition. |
/// | `ttlSeconds` | none | | Drop messages older than this, consumed or not. 0 disables it. |
/// | `leaseSeconds` | `QUEEN_EPHEMERAL_LEASE_S` | 86400 | Lease duration of a pop. |
/// | `retryLimit` | `QUEEN_EPHEMERAL_RETRY_LIMIT` | 1000 | Maximum deliveries of a message to one group. |
/// | `windowBuffer` | none | 60000 `ms`, 10000 `count` | A long poll that finds fewer than `count` messages waits `ms` milliseconds for more. |
#[utoipa::path(
    post, path = "/api/v1/ephemeral/configure", tag = "ephemeral queues", operation_id = "EphemeralConfigure",
    request_body = EphemeralQueueRequest<'static>,
    responses((status = 201, body = EphemeralConfigured<'static>, description = "The queue with all of its options"), QueueFailure),
)]
async fn configure(call: &Call<'_>, body: &[u8]) -> Handled {
    let named = read_body::<Object<EphemeralQueueRequest<'_>>>(body)?.0;
    let queue = queue(named.queue.as_ref())?;
    let (tenant, name, given) = (call.tenant, queue.to_owned(), named.given());
    let done = call.api()?.ephemeral_configure(tenant, name, given, call.deadline()).await?;
    wire::with_status(
        StatusCode::CREATED,
        &EphemeralConfigured { queue, options: options(&done), declared: true },
    )
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralConfigured<'a> {
    queue: &'a str,
    options: EphemeralConfig,
    declared: bool,
}

fn options(options: &EphemeralOptions) -> EphemeralConfig {
    EphemeralConfig {
        max_bytes: options.bytes_max,
        max_length: options.length_max,
        policy: match options.policy {
            FullPolicy::Reject => OverflowPolicy::Reject,
            FullPolicy::DropOldest => OverflowPolicy::DropOldest,
        },
        ttl_seconds: options.ttl_s,
        lease_seconds: options.lease_s,
        retry_limit: options.retry_limit,
        window_buffer: options
            .window
            .map(|window| WindowBuffer { ms: window.ms, count: window.count }),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EphemeralConfig {
    max_bytes: u64,
    max_length: u32,
    policy: OverflowPolicy,
    #[schema(required)]
    ttl_seconds: Option<u32>,
    lease_seconds: u32,
    retry_limit: u32,
    #[schema(required)]
    window_buffer: Option<WindowBuffer>,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum OverflowPolicy {
    Reject,
    DropOldest,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct WindowBuffer {
    ms: u32,
    count: u32,
}

/// Clear an ephemeral queue.
///
/// Drops all messages and keeps the configuration.
#[utoipa::path(
    post, path = "/api/v1/ephemeral/reset", tag = "ephemeral queues", operation_id = "EphemeralReset",
    request_body = EphemeralQueueRequest<'static>,
    responses((status = 200, body = EphemeralReset<'static>, description = "The number of dropped messages"), QueueFailure),
)]
fn reset(call: &Call<'_>, body: &[u8]) -> Handled {
    let named = read_body::<Object<EphemeralQueueRequest<'_>>>(body)?.0;
    let queue = queue(named.queue.as_ref())?;
    let dropped = call.api()?.ephemeral_reset(call.tenant, queue)?;
    wire::ok(&EphemeralReset { queue, dropped })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralReset<'a> {
    queue: &'a str,
    dropped: u64,
}

/// Delete an ephemeral queue.
///
/// Deletes the messages and the configuration.
#[utoipa::path(
    delete, path = "/api/v1/ephemeral/queue/{queue}", tag = "ephemeral queues", operation_id = "EphemeralDelete",
    responses((status = 200, body = EphemeralDeleted, description = "Whether the queue existed, and whether it was declared with `configure`"), QueueFailure),
)]
async fn delete(call: &Call<'_>, queue: String) -> Handled {
    check_name("queue", &queue)?;
    let (tenant, name) = (call.tenant, queue.clone());
    let removed = call.api()?.ephemeral_delete(tenant, name, call.deadline()).await?;
    wire::ok(&EphemeralDeleted { queue, deleted: removed.existed, declared: removed.was_declared })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralDeleted {
    queue: String,
    deleted: bool,
    declared: bool,
}

/// List ephemeral queues.
#[utoipa::path(
    get, path = "/api/v1/ephemeral/queues", tag = "ephemeral queues", operation_id = "EphemeralQueues",
    responses(
        (status = 200, body = EphemeralQueueList<'static>, description = "The queues, ordered by name. `cellBytes` is the memory used by all ephemeral queues on the node"),
        (status = 503, body = ErrorResponse, description = "`ephemeral_unavailable`: the memory limit for ephemeral queues is reached. `owner_moved`: the leader changed and the messages were lost. `ephemeral_forward_failed`: the leader did not respond. `ephemeral_disabled`: the feature is disabled. The common 503 errors also apply"),
    ),
)]
async fn queues(call: &Call<'_>) -> Handled {
    let list = call.api()?.ephemeral_queues(call.tenant).await?;
    let row_len = |row: &QueueFigures| 2 * ROW_JSON_MAX + escaped_len(&*row.queue);
    let bytes = ROW_JSON_MAX + list.queues.iter().map(row_len).sum::<u64>();
    let room = call.room(bytes).await?;
    let response = EphemeralQueueList {
        queues: list
            .queues
            .iter()
            .map(|row| EphemeralQueue {
                queue: &row.queue,
                tier: tier(row.is_declared),
                depth: row.length,
                bytes: row.bytes,
                partitions: row.partitions,
                groups: row.groups,
                drops: DropCounts {
                    bounds: row.drops.bounds,
                    ttl: row.drops.ttl,
                    retry: row.drops.retry,
                },
                options: options(&row.options),
            })
            .collect(),
        count: list.queues.len(),
        cell_bytes: list.node_bytes,
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EphemeralQueueList<'a> {
    queues: Vec<EphemeralQueue<'a>>,
    count: usize,
    cell_bytes: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralQueue<'a> {
    queue: &'a str,
    tier: Tier,
    depth: u64,
    bytes: u64,
    partitions: u64,
    groups: u64,
    drops: DropCounts,
    options: EphemeralConfig,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DropCounts {
    bounds: u64,
    ttl: u64,
    retry: u64,
}

fn tier(is_declared: bool) -> Tier {
    if is_declared { Tier::Declared } else { Tier::Implicit }
}

/// Get the backlog of an ephemeral queue.
///
/// `skipped` counts messages that were dropped before the group reached them. This is the only ephemeral route that returns 404.
#[utoipa::path(
    get, path = "/api/v1/ephemeral/queues/{queue}/depth", tag = "ephemeral queues", operation_id = "EphemeralDepth",
    params(("group" = Option<String>, Query, description = "Consumer group. Default: count all messages in the queue")),
    responses(
        (status = 200, body = EphemeralDepth<'static>, description = "The non-empty partitions, and every group that has popped from the queue"),
        (status = 404, body = ErrorResponse, description = "`ephemeral_queue_not_found`: the queue does not exist"),
        QueueFailure,
    ),
)]
async fn depth(call: &Call<'_>, queue: String) -> Handled {
    check_name("queue", &queue)?;
    let group = call.query.filled("group")?.map(Cow::into_owned);
    let found = call.api()?.ephemeral_depth(call.tenant, queue.clone(), group.clone()).await?;
    let Some(depth) = found else { return Err(ApiError::no_ephemeral_queue(&queue)) };
    let names = depth.partitions.iter().map(|row| &row.partition);
    let names = names.chain(depth.groups.iter().map(|row| &row.group));
    let bytes = names.map(|name| ROW_JSON_MAX + escaped_len(&**name)).sum::<u64>();
    let room = call.room(2 * ROW_JSON_MAX + escaped_len(&queue) + bytes).await?;
    offload(bytes, || wire::ok_in(room, &shown(&queue, group.as_deref(), &depth)))
}

fn shown<'a>(queue: &'a str, group: Option<&'a str>, depth: &'a Depth) -> EphemeralDepth<'a> {
    EphemeralDepth {
        queue,
        group,
        tier: tier(depth.is_declared),
        pending: depth.pending,
        partitions_pending: depth.partitions.iter().filter(|row| row.pending > 0).count(),
        bytes: depth.bytes,
        partitions: depth
            .partitions
            .iter()
            .map(|row| EphemeralPartition {
                partition: &row.partition,
                pending: row.pending,
                bytes: row.bytes,
            })
            .collect(),
        groups: depth
            .groups
            .iter()
            .map(|row| EphemeralGroup {
                group: &row.group,
                pending: row.pending,
                skipped: row.skipped,
            })
            .collect(),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EphemeralDepth<'a> {
    queue: &'a str,
    #[schema(required)]
    group: Option<&'a str>,
    tier: Tier,
    pending: u64,
    partitions_pending: usize,
    bytes: u64,
    partitions: Vec<EphemeralPartition<'a>>,
    groups: Vec<EphemeralGroup<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralPartition<'a> {
    partition: &'a str,
    pending: u64,
    bytes: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct EphemeralGroup<'a> {
    group: &'a str,
    pending: u64,
    skipped: u64,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Tier {
    Declared,
    Implicit,
}
