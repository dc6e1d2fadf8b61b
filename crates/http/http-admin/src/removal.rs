//! The routes that cancel, purge and erase messages.

use hyper::StatusCode;
use queen_api::{AbsentQueue, CancelRequest, Cancelled, ErasureStatus, PurgeRequest, Selection};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Name};
use queen_http_core::routes;
use queen_http_core::scope::{CoveredKeys, Purpose, ScopeFields};
use queen_http_core::warning::{quoted, warn};
use queen_http_core::wire::{self, ErrorResponse, Id, TimeMicros};
use queen_model::{Partitions, Removed};
use queen_record::ids::Uuid;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::control::required;

const KEY_BYTES_MAX: usize = 256;

routes! {
    cancel(body).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Safe, locality: Leader, load: Light,
    }
    purge(body).await, erase(body).await {
        access: Admin, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
    }
    absent_queues().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: HeavyRead,
    }
    erasure(id) {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: Light,
    }
}

/// Cancel a message.
///
/// No group receives the message afterwards. If the partition retains several messages with the `transactionId`, all are
/// cancelled. See [Cancel a message](removing.md#cancel-a-message).
#[utoipa::path(
    post, path = "/api/v1/cancel", tag = "removal", operation_id = "Cancel",
    request_body = CancelBody<'static>,
    responses(
        (status = 200, body = CancelResponse, description = "The message is cancelled"),
        (status = 400, body = ErrorResponse, description = "Invalid body"),
        (status = 404, body = ErrorResponse, description = "`message_not_found`: the partition retains no such message"),
    ),
)]
async fn cancel(call: &Call<'_>, body: &[u8]) -> Handled {
    let CancelBody { queue, partition, transaction_id } = object(body)?;
    queen_http_core::item::check_named_id(&transaction_id.0)?;
    let (queue, partition) =
        (required("queue", Some(queue))?, required("partition", Some(partition))?);
    let request = CancelRequest::new(
        call.tenant,
        queue,
        partition,
        required("transactionId", Some(transaction_id))?,
    );
    let missing = || {
        ApiError::coded(
            StatusCode::NOT_FOUND,
            "message_not_found",
            "the partition retains no message with this transactionId",
        )
    };
    let Cancelled { offsets, completed_by, held_by, .. } =
        call.api()?.cancel(request, call.deadline()).await?.ok_or_else(missing)?;
    let offsets = offsets.iter().map(|offset| offset.0).collect();
    wire::ok(&CancelResponse { success: true, offsets, completed_by, held_by })
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct CancelBody<'a> {
    #[serde(borrow)]
    queue: Name<'a>,
    partition: Name<'a>,
    transaction_id: Name<'a>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CancelResponse {
    success: bool,
    offsets: Vec<u64>,
    /// The groups that had completed it. Consumers without a group are `__QUEUE_MODE__`.
    completed_by: Vec<String>,
    /// The groups whose consumer has it under a lease, and may be working on it.
    held_by: Vec<String>,
}

/// Serde would also take the fields from an array, by their position.
pub(crate) fn object<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, ApiError> {
    if body.trim_ascii_start().starts_with(b"[") {
        return Err(ApiError::bad_body("the body must be an object"));
    }
    read::body(body)
}

/// Refuses `null`: a template that failed to fill in a field must not change what the request means.
pub(crate) fn given<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// A queue, and exactly one of `key`, `partition`, `partitionPrefix` and `all`.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RemovalBody<'a> {
    #[serde(borrow)]
    queue: Name<'a>,
    /// The partitions of a [key](keys.md#scopes).
    #[serde(default, deserialize_with = "given")]
    key: Option<Name<'a>>,
    #[serde(default, deserialize_with = "given")]
    partition: Option<Name<'a>>,
    /// Every partition whose name starts with this.
    #[serde(default, deserialize_with = "given")]
    partition_prefix: Option<String>,
    /// Every partition. It must be `true`.
    #[serde(default, deserialize_with = "given")]
    all: Option<bool>,
    /// Only count.
    #[serde(default)]
    dry_run: bool,
    /// A request with the same key and scope spares what was pushed after the first: for 24 hours in a purge, and 90 days in an erasure.
    #[serde(default, deserialize_with = "given")]
    idempotency_key: Option<String>,
    /// Whether a purge also cancels the one-time timers that push to these partitions. An erasure cancels all timers.
    #[serde(default, deserialize_with = "given")]
    timers: Option<bool>,
}

pub(crate) fn scope_fields(
    key: Option<Name<'_>>,
    partition: Option<Name<'_>>,
    prefix: Option<String>,
) -> ScopeFields {
    let text = |name: Name<'_>| name.0.into_owned();
    ScopeFields { key: key.map(text), partition: partition.map(text), prefix }
}

/// Only `all: true` selects the whole queue, so that a template that failed cannot.
pub(crate) fn selection(
    call: &Call<'_>,
    queue: Name<'_>,
    (fields, all): (ScopeFields, Option<bool>),
    purpose: Purpose,
) -> Result<Selection, ApiError> {
    let queue = required("queue", Some(queue))?;
    let partitions = match all {
        None if !fields.is_empty() => fields.resolve(call, (Some(&queue), None), purpose)?,
        all => Partitions::from_fields(None, None, all.filter(|_| fields.is_empty()))
            .map_err(ApiError::bad_request)?,
    };
    Ok(Selection::new(call.tenant, queue, partitions))
}

/// Purge messages.
///
/// Removes the messages that were pushed before the request. Options, groups, limits, offsets, dead letters and deduplication
/// stay, and so do timers unless `timers` is set. See [Purge a backlog](removing.md#purge-a-backlog).
#[utoipa::path(
    post, path = "/api/v1/purge", tag = "removal", operation_id = "Purge",
    request_body = RemovalBody<'static>,
    responses(
        (status = 200, body = PurgedMessages, description = "What was removed, or would be"),
        (status = 400, body = ErrorResponse, description = "Invalid body. Nothing was changed"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn purge(call: &Call<'_>, body: &[u8]) -> Handled {
    let request = removal(call, body, Purpose::Change)?;
    let dry_run = request.is_dry_run.then(|| request.selection.clone());
    let purged = call
        .api()?
        .purge(request, call.deadline())
        .await?
        .ok_or_else(|| ApiError::not_found("Queue not found"))?;
    wire::ok(&PurgedMessages {
        success: true,
        dry_run: dry_run.is_some(),
        replayed: purged.is_repeated,
        timers: purged.counts.timers,
        timers_left: purged.timers_left,
        counts: MessageCounts::of(purged.counts),
        keys: CoveredKeys::of(call, dry_run).await?,
    })
}

fn removal(call: &Call<'_>, body: &[u8], purpose: Purpose) -> Result<PurgeRequest, ApiError> {
    let body = object::<RemovalBody<'_>>(body)?;
    if body.idempotency_key.as_ref().is_some_and(|key| !(1..=KEY_BYTES_MAX).contains(&key.len())) {
        return Err(ApiError::bad_request(format!(
            "idempotencyKey must have 1 to {KEY_BYTES_MAX} bytes"
        )));
    }
    let fields = scope_fields(body.key, body.partition, body.partition_prefix);
    let selection = selection(call, body.queue, (fields, body.all), purpose)?;
    let mut request = PurgeRequest::new(selection, body.dry_run);
    request.idempotency_key = body.idempotency_key;
    request.cancels_timers = body.timers.unwrap_or(purpose == Purpose::Erase);
    Ok(request)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct MessageCounts {
    partitions: u64,
    messages: u64,
    /// Those of the messages that the slowest group had not consumed.
    pending: u64,
    /// What the messages counted as retained.
    bytes: u64,
}

impl MessageCounts {
    fn of(Removed { partitions, messages, pending, bytes, .. }: Removed) -> Self {
        Self { partitions, messages, pending, bytes }
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PurgedMessages {
    success: bool,
    dry_run: bool,
    /// Whether the `idempotencyKey` was used before. The counts then include those of the earlier responses, but not those of an attempt
    /// that was interrupted.
    replayed: bool,
    /// The timers that were cancelled.
    timers: u64,
    /// The timers that will still push to these partitions.
    timers_left: u64,
    #[serde(flatten)]
    counts: MessageCounts,
    #[serde(flatten)]
    keys: CoveredKeys,
}

/// Erase partitions.
///
/// Deletes the partitions with their messages, dead letters, timers, traces and stream state, and then rewrites the files of
/// every node and standby. The queue need not exist. See [Erase a customer](removing.md#erase-a-customer).
#[utoipa::path(
    post, path = "/api/v1/erasures", tag = "removal", operation_id = "Erase",
    request_body = RemovalBody<'static>,
    responses(
        (status = 202, body = ErasureResponse, description = "The erasure has begun, and will continue after any failure"),
        (status = 200, body = ErasureResponse, description = "The counts of a dry run"),
        (status = 400, body = ErrorResponse, description = "Invalid body, or a Kafka topic. Nothing was changed"),
        (status = 404, body = ErrorResponse, description = "`key` is given, the queue does not exist, and its separator is not known"),
    ),
)]
async fn erase(call: &Call<'_>, body: &[u8]) -> Handled {
    let request = removal(call, body, Purpose::Erase)?;
    if !request.cancels_timers {
        return Err(ApiError::bad_request("an erasure always cancels timers: remove timers"));
    }
    let dry_run = request.is_dry_run.then(|| request.selection.clone());
    let status = call.api()?.erase(request, call.deadline()).await?;
    if status.erasure.counts == Removed::default() {
        let queue = quoted(&status.erasure.queue);
        warn(format!(
            "{queue} has nothing in this scope: an erasure removes only the results and the bytes of what was deleted before"
        ));
    }
    let code = if dry_run.is_some() { StatusCode::OK } else { StatusCode::ACCEPTED };
    let keys = CoveredKeys::of(call, dry_run).await?;
    wire::with_status(code, &ErasureResponse { keys, ..ErasureResponse::of(status) })
}

/// List the absent queues.
///
/// Returns the queues that do not exist but have timers or results, so that an erasure can reach them. A timer creates its queue
/// only when it fires, and a result outlives the deletion of its queue. Without a `separator`, erase there with
/// `partitionPrefix` or `partition`.
#[utoipa::path(
    get, path = "/api/v1/absent-queues", tag = "removal", operation_id = "AbsentQueues",
    responses((status = 200, body = AbsentQueuesResponse, description = "Those in which the caller may erase, ordered by name")),
)]
async fn absent_queues(call: &Call<'_>) -> Handled {
    let found = call.api()?.absent_queues(call.tenant, call.deadline()).await?;
    let row = |AbsentQueue { name, separator }| AbsentQueueRow { name, separator };
    call.respond(&AbsentQueuesResponse { queues: found.into_iter().map(row).collect() }).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct AbsentQueuesResponse {
    queues: Vec<AbsentQueueRow>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct AbsentQueueRow {
    name: String,
    /// Known only for a day after the deletion of a queue with the preset `jobs`.
    #[schema(required)]
    separator: Option<&'static str>,
}

/// Get an erasure.
///
/// An erasure is kept for 90 days after it is done. It does not show its partitions.
#[utoipa::path(
    get, path = "/api/v1/erasures/{id}", tag = "removal", operation_id = "GetErasure",
    responses(
        (status = 200, body = ErasureResponse, description = "Its progress"),
        (status = 404, body = ErrorResponse, description = "There is no such erasure"),
    ),
)]
fn erasure(call: &Call<'_>, id: &str) -> Handled {
    let api = call.api()?;
    let status = Uuid::parse(id).and_then(|id| api.erasure(call.tenant, id));
    wire::ok(&ErasureResponse::of(status.ok_or_else(|| ApiError::not_found("Erasure not found"))?))
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ErasureState {
    DryRun,
    /// The partitions are being deleted, with whatever is pushed to them meanwhile.
    Removing,
    /// No request shows the data any more, but files may still have it.
    Rewriting,
    Done,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Awaited {
    /// A node or a standby.
    name: String,
    reason: String,
}

/// The counts are those at the time of the request.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ErasureResponse {
    /// Null for a dry run.
    #[schema(required)]
    id: Option<Id>,
    status: ErasureState,
    waiting_for: Vec<Awaited>,
    queue: String,
    requested_at: TimeMicros,
    #[serde(flatten)]
    counts: MessageCounts,
    dead_letters: u64,
    timers: u64,
    #[serde(flatten)]
    keys: CoveredKeys,
}

impl ErasureResponse {
    fn of(ErasureStatus { id, erasure, waiting_for, .. }: ErasureStatus) -> Self {
        Self {
            id: id.map(Id),
            status: match id {
                None => ErasureState::DryRun,
                Some(_) if erasure.partitions.is_some() => ErasureState::Removing,
                Some(_) if waiting_for.is_empty() => ErasureState::Done,
                Some(_) => ErasureState::Rewriting,
            },
            waiting_for: waiting_for
                .into_iter()
                .map(|(name, reason)| Awaited { name, reason })
                .collect(),
            queue: erasure.queue,
            requested_at: TimeMicros(erasure.requested),
            counts: MessageCounts::of(erasure.counts),
            dead_letters: erasure.counts.dead_letters,
            timers: erasure.counts.timers,
            keys: CoveredKeys::default(),
        }
    }
}
