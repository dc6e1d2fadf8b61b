//! `/api/v1/dlq`: list, replay, delete; and the same by a message's partition and transactionId.

pub(super) mod bulk;

use hyper::StatusCode;
use queen_api::{
    DeadLetterQuery, DeadLetterRequest, Filter, LetterRef, LetterSelect, ListedLetter, PushStatus,
    Repair, Replay, ReplayEnd, ReplayTo, escaped_len,
};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::headers::ShownHeaders;
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::read::{self, Lenient, Raw, Text};
use queen_http_core::scope::{Purpose, ScopeFields, ScopeParameters};
use queen_http_core::shared::{Pagination, count, partition_ref, wide};
use queen_http_core::warning::clamp;
use queen_http_core::wire::{self, Digits, ErrorResponse, Id, Payload, TimeMicros};
use queen_http_core::{group_filter, parameters, routes};
use queen_model::Partitions;
use queen_record::ids::Uuid;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

parameters!(pub(crate) FilterParameters {
    "consumerGroup": String = "Filter by consumer group",
    "from": String = "Only failures at or after this time",
    "to": String = "Only failures before this time",
    "error": String = "Only those whose error contains this text, in the same case. The error's stack is not searched",
    "signature": String = "Only those whose error has this signature, which is a `text` of the [most frequent errors](api/dead-letters.md#get-the-most-frequent-dead-letter-errors)",
    "batch": String = "Only the parts of the [batch](job-reference.md#batches) with this `id`",
    "where": String = "Only those whose message meets this [filter](filters.md)",
});

routes! {
    list().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
    replay(id, partition, transactionId, body).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Bulk,
        aliases: &[Alias {
            id: "RetryMessage", summary: "Replay the dead letter of a message.",
            path: "/api/v1/messages/{partition}/{transactionId}/retry",
        }],
    }
    purge().await, delete(id).await, delete_of_message(partition, transactionId).await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
    }
}

/// List dead letters.
///
/// Returns the most recent failure first. A page is limited to 16 MiB of JSON, so it can have fewer than `limit` dead letters. To get
/// the next page, add the number of returned dead letters to `offset`.
#[utoipa::path(
    get, path = "/api/v1/dlq", tag = "dead letters", operation_id = "DeadLetters",
    params(
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ScopeParameters,
        FilterParameters,
        ("limit" = Option<i64>, Query, description = "Page size, 1 to 1000. Default: 100"),
        ("offset" = Option<i64>, Query, description = "Number of rows to skip"),
    ),
    responses(
        (status = 200, body = DeadLettersResponse<'static>, description = "One page of results"),
        (status = 404, body = ErrorResponse, description = "`key` is given, and the queue does not exist"),
    ),
)]
async fn list(call: &Call<'_>) -> Handled {
    let query = page_query(call)?;
    let (limit, offset) = (query.limit, query.offset);
    let scope = scope_of(call, &query, Purpose::Read)?;
    let page = call.api()?.list_dead_letters(DeadLetterRequest::new(query, scope)).await?;
    let bytes = page.rows.iter().map(json_len).sum::<u64>() + 128;
    let room = call.room(bytes).await?;
    let response = DeadLettersResponse {
        messages: page.rows.iter().map(row).collect(),
        total: page.total,
        pagination: queen_http_core::shared::pagination(limit, offset),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DeadLettersResponse<'a> {
    messages: Vec<DeadLetterRow<'a>>,
    total: usize,
    pagination: Pagination,
}

/// The filters and the page of a query string. Listing, deleting and replaying all use this.
fn page_query(call: &Call<'_>) -> Result<DeadLetterQuery, ApiError> {
    let query = &call.query;
    let owned = |name| query.filled(name).map(|text| text.map(std::borrow::Cow::into_owned));
    Ok(DeadLetterQuery {
        tenant: call.tenant,
        queue: owned("queue")?,
        group: owned("consumerGroup")?,
        partition: None,
        from: query.time("from")?,
        to: query.time("to")?,
        error: owned("error")?,
        signature: owned("signature")?,
        batch: owned("batch")?
            .map(|id| {
                Uuid::parse(&id).ok_or_else(|| {
                    ApiError::bad_request("batch must be the id of a batch, which is a UUID")
                })
            })
            .transpose()?,
        filter: owned("where")?
            .map(|text| Filter::parse(&text, call.filters.limits).map_err(group_filter::invalid))
            .transpose()?,
        limit: clamp("limit", query.integer("limit")?.map_or(LIMIT_DEFAULT, count), 1, LIMIT_MAX),
        offset: query.integer("offset")?.map_or(0, count),
    })
}

fn scope_of(
    call: &Call<'_>,
    query: &DeadLetterQuery,
    purpose: Purpose,
) -> Result<Partitions, ApiError> {
    let names = (query.queue.as_deref(), query.group.as_deref());
    ScopeFields::of_query(call)?.resolve(call, names, purpose)
}

/// A filter that is present and empty. An unset variable of a script must not widen a deletion or a replay.
fn empty_filter(call: &Call<'_>) -> Option<&'static str> {
    ["consumerGroup", "partition", "from", "to", "error", "signature", "batch", "where"]
        .into_iter()
        .find(|name| call.query.pairs().any(|pair| pair == (name, "")))
}

/// Bytes of a letter in the answer at most.
fn json_len(letter: &ListedLetter) -> u64 {
    let ListedLetter { queue, partition, group, transaction_id, error, payload, .. } = letter;
    let texts = [queue, partition, group, transaction_id, error].map(escaped_len);
    600 + texts.iter().sum::<u64>()
        + 2 * wide(payload.len())
        + queen_api::headers_json_len(letter.headers.block())
}

fn row(letter: &ListedLetter) -> DeadLetterRow<'_> {
    DeadLetterRow {
        id: Id(letter.id),
        queue: &letter.queue,
        partition: &letter.partition,
        partition_id: Digits(letter.partition_id.0),
        created_at: letter.created.map(TimeMicros),
        failed_at: TimeMicros(letter.failed),
        consumer_group: &letter.group,
        offset: letter.offset,
        message_id: letter.message_id.map(Id),
        transaction_id: &letter.transaction_id,
        data: Payload(&letter.payload),
        payload: Payload(&letter.payload),
        headers: ShownHeaders::of(&letter.headers),
        error_message: &letter.error,
        retry_count: letter.retries,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterRow<'a> {
    id: Id,
    queue: &'a str,
    partition: &'a str,
    partition_id: Digits,
    #[schema(required)]
    created_at: Option<TimeMicros>,
    failed_at: TimeMicros,
    consumer_group: &'a str,
    offset: i64,
    #[schema(required)]
    message_id: Option<Id>,
    transaction_id: &'a str,
    data: Payload<'a>,
    payload: Payload<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<ShownHeaders<'a>>,
    error_message: &'a str,
    retry_count: u32,
}

/// Replay a dead letter.
///
/// Atomically pushes a copy of the message and deletes the dead letter. The copy is appended to the original partition, or to the queue
/// and partition in the request body. It has the original's `transactionId`, `headers`, `traceId` and `producerSub`.
///
/// If the dead letter of another group has already been replayed to all groups, this one is deleted and `replayedAs` is that copy.
/// `failedGroupOnly` defaults to true in a queue with the `recommended` preset or `compaction`, and otherwise to false. A compacted queue
/// refuses a copy for all groups.
///
/// With `payload`, the replay is a [repair](dead-letters.md#repair-a-payload). That copy has the new payload and the caller's `producerSub`, and goes only to
/// the group that failed. It also needs `produce`.
#[utoipa::path(
    post, path = "/api/v1/dlq/{id}/replay", tag = "dead letters", operation_id = "ReplayLetter",
    request_body = Option<ReplayRequest<'static>>,
    responses(
        (status = 200, body = ReplayResponse<'static>, description = "The message was replayed"),
        (status = 400, body = ErrorResponse, description = "The queue or partition name is empty"),
        (status = 404, body = ReplayGone, description = "The dead letter does not exist"),
        (status = 409, body = ReplayRefused<'static>, description = "The replay was rejected"),
    ),
)]
async fn replay(
    call: &Call<'_>,
    id: Option<&str>,
    partition: Option<&str>,
    transaction_id: Option<String>,
    body: &[u8],
) -> Handled {
    let letter = match partition.zip(transaction_id) {
        Some((partition, transaction_id)) => partition_ref(partition)
            .map(|partition| LetterRef::Message { partition, transaction_id }),
        None => id.and_then(Uuid::parse).map(LetterRef::Id),
    };
    let to = if read::is_empty(body) {
        ReplayRequest::default()
    } else {
        read::body::<Lenient<ReplayRequest<'_>>>(body)?.0
    };
    let (repair, is_fresh) = (to.repair(call)?, to.fresh == Some(true));
    let is_group_only = to.is_group_only.or(repair.is_some().then_some(true));
    let to = ReplayTo {
        queue: ReplayRequest::half("queue", to.queue.as_ref())?,
        partition: ReplayRequest::half("partition", to.partition.as_ref())?,
    };
    let found = match letter {
        Some(letter) => {
            let mut request = queen_api::ReplayRequest::new(call.tenant, letter, to);
            request.is_group_only = is_group_only == Some(true);
            request.follows_preset = is_group_only.is_none();
            (request.repair, request.is_fresh) = (repair, is_fresh);
            call.api()?.replay_letter(request, call.deadline()).await?
        }
        None => None,
    };
    let Some(replay) = found else {
        let gone = ReplayGone { success: false, result: "gone", error: "Message not found" };
        return wire::with_status(StatusCode::NOT_FOUND, &gone);
    };
    if matches!(replay.end, ReplayEnd::Moved(_)) {
        HiddenPartition::among(call, [(&*replay.queue, &*replay.partition)]).warn();
    }
    render_replay(&replay)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ReplayGone {
    success: bool,
    result: &'static str,
    error: &'static str,
}

fn render_replay(replay: &Replay) -> Handled {
    let (is_moved, answer) = match &replay.end {
        ReplayEnd::Moved(answer) => (true, answer),
        ReplayEnd::Duplicate(answer) => (false, answer),
        ReplayEnd::Refused(rollback) => {
            let refused = ReplayRefused {
                success: false,
                error: &rollback.error,
                reason: rollback.code(),
                dlq_row_removed: false,
            };
            return wire::with_status(StatusCode::CONFLICT, &refused);
        }
    };
    wire::ok(&ReplayResponse {
        success: true,
        result: if is_moved { ReplayResult::Moved } else { ReplayResult::Duplicate },
        queue: &replay.queue,
        partition: &replay.partition,
        consumer_group: &replay.group,
        dlq_id: Id(replay.id),
        original_transaction_id: &replay.transaction_id,
        replayed_as: ReplayedCopy {
            index: 0,
            message_id: Id(answer.message_id),
            transaction_id: &replay.copy_id,
            queue_name: &replay.queue,
            status: if is_moved { "queued" } else { "duplicate" },
            offset: match &answer.status {
                PushStatus::Queued(offset) | PushStatus::Duplicate(offset) => Some(offset.0),
                PushStatus::Timer(_)
                | PushStatus::Elsewhere(..)
                | PushStatus::LeftOut
                | PushStatus::Refused(_) => None,
            },
        },
        dlq_row_removed: is_moved,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReplayRefused<'a> {
    success: bool,
    error: &'a str,
    reason: &'static str,
    dlq_row_removed: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReplayResponse<'a> {
    success: bool,
    result: ReplayResult,
    queue: &'a str,
    partition: &'a str,
    consumer_group: &'a str,
    dlq_id: Id,
    original_transaction_id: &'a str,
    replayed_as: ReplayedCopy<'a>,
    dlq_row_removed: bool,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ReplayResult {
    Moved,
    Duplicate,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ReplayedCopy<'a> {
    index: u64,
    message_id: Id,
    transaction_id: &'a str,
    #[serde(rename = "queueName")]
    queue_name: &'a str,
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
}

// Where a replay goes.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"queue\" and \"partition\", or an empty body")]
pub(crate) struct ReplayRequest<'a> {
    #[serde(borrow)]
    queue: Option<Text<'a>>,
    #[serde(borrow)]
    partition: Option<Text<'a>>,
    #[serde(rename = "failedGroupOnly")]
    is_group_only: Option<bool>,
    /// Start without the job's [checkpoint](job-kinds.md#progress-and-checkpoints).
    fresh: Option<bool>,
    #[serde(borrow, default, deserialize_with = "read::present")]
    payload: Option<Raw<'a>>,
}

impl ReplayRequest<'_> {
    fn repair(&self, call: &Call<'_>) -> Result<Option<Repair>, ApiError> {
        let Some(Raw(payload)) = self.payload else { return Ok(None) };
        if self.is_group_only == Some(false) || self.queue.is_some() || self.partition.is_some() {
            return Err(ApiError::bad_request(
                "a copy with a new payload goes only to the group and the partition that failed: omit failedGroupOnly, queue and partition",
            ));
        }
        let subject = call.sub.map(str::to_owned);
        Ok(Some(Repair { payload: payload.as_bytes().to_vec().into(), subject }))
    }

    fn half(name: &str, text: Option<&Text<'_>>) -> Result<Option<String>, ApiError> {
        match text.map(|text| &*text.0) {
            Some("") => Err(ApiError::unsuccessful(format!("{name} must not be empty"))),
            text => Ok(text.map(str::to_owned)),
        }
    }
}

/// Delete dead letters.
///
/// Deletes the dead letters of one queue that `GET /api/v1/dlq` lists with the same parameters. Without `limit` and `offset`, it
/// deletes all pages.
#[utoipa::path(
    delete, path = "/api/v1/dlq", tag = "dead letters", operation_id = "PurgeLetters",
    params(
        ("queue" = Option<String>, Query, description = "Queue name. Required"),
        ScopeParameters,
        FilterParameters,
        ("limit" = Option<i64>, Query, description = "Page size, 1 to 1000. Default: 100"),
        ("offset" = Option<i64>, Query, description = "Number of rows to skip"),
    ),
    responses(
        (status = 200, body = PurgeResponse<'static>, description = "The dead letters were deleted"),
        (status = 400, body = ErrorResponse, description = "`queue` is missing, or a filter is empty"),
        (status = 404, body = ErrorResponse, description = "`key` is given, and the queue does not exist"),
    ),
)]
async fn purge(call: &Call<'_>) -> Handled {
    let mut filter = page_query(call)?;
    let refused = |error: &str, message: &str| {
        wire::with_status(StatusCode::BAD_REQUEST, &PurgeRefused { success: false, error, message })
    };
    let (queue, group) = (filter.queue.clone(), filter.group.clone());
    let Some(queue) = queue else {
        let message = "set the queue parameter to the queue whose dead letters you want to delete";
        return refused("queue is required", message);
    };
    if let Some(name) = empty_filter(call) {
        return refused(
            &format!("{name} must not be empty"),
            &format!("omit {name} to delete without that filter"),
        );
    }
    match (call.query.integer("limit")?, call.query.integer("offset")?) {
        (None, None) => filter.limit = usize::MAX,
        (Some(..1), _) | (_, Some(..0)) => {
            return refused("invalid page", "limit must be at least 1, and offset at least 0");
        }
        _ => {}
    }
    let scope = scope_of(call, &filter, Purpose::Change)?;
    let is_every =
        matches!(filter, DeadLetterQuery { from: None, to: None, limit: usize::MAX, .. })
            && !filter.reads_content();
    let deleted = if is_every && scope == Partitions::All {
        let select = LetterSelect::Queue { queue: queue.clone(), group: group.clone() };
        call.api()?.delete_letters(call.tenant, select, call.deadline()).await?
    } else {
        let request = DeadLetterRequest::new(filter, scope);
        call.api()?.delete_dead_letters(request, call.deadline()).await?
    };
    wire::ok(&PurgeResponse {
        success: true,
        queue: &queue,
        consumer_group: group.as_deref(),
        deleted,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PurgeResponse<'a> {
    success: bool,
    queue: &'a str,
    #[schema(required)]
    consumer_group: Option<&'a str>,
    deleted: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct PurgeRefused<'a> {
    success: bool,
    error: &'a str,
    message: &'a str,
}

/// Delete one dead letter.
///
/// The dead letters of the same message in other groups stay.
#[utoipa::path(
    delete, path = "/api/v1/dlq/{id}", tag = "dead letters", operation_id = "DeleteLetter",
    responses(
        (status = 200, body = DeleteLetterResponse, description = "The dead letter was deleted"),
        (status = 404, body = ErrorResponse, description = "The dead letter does not exist"),
    ),
)]
async fn delete(call: &Call<'_>, id: &str) -> Handled {
    let missing = || ApiError::unsuccessful_missing("Dead letter not found");
    let id = Uuid::parse(id).ok_or_else(missing)?;
    match call.api()?.delete_dead_letter(call.tenant, id, call.deadline()).await? {
        0 => Err(missing()),
        deleted => wire::ok(&DeleteLetterResponse { success: true, deleted }),
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DeleteLetterResponse {
    success: bool,
    deleted: u64,
}

/// Delete the dead letters of a message.
///
/// The message itself stays in its queue.
#[utoipa::path(
    delete, path = "/api/v1/messages/{partition}/{transactionId}", tag = "dead letters", operation_id = "DeleteMessageLetters",
    responses(
        (status = 200, body = DeleteMessageResponse<'static>, description = "The dead letters were deleted"),
        (status = 404, body = ErrorResponse, description = "The message has no dead letter"),
    ),
)]
async fn delete_of_message(call: &Call<'_>, partition: &str, transaction_id: String) -> Handled {
    let missing = || ApiError::unsuccessful_missing("Message not found");
    let of = partition_ref(partition).ok_or_else(missing)?;
    let id = transaction_id.clone();
    let select = LetterSelect::Message { partition: of, transaction_id };
    let deleted = call.api()?.delete_letters(call.tenant, select, call.deadline()).await?;
    if deleted == 0 {
        return Err(missing());
    }
    wire::ok(&DeleteMessageResponse {
        success: true,
        partition_id: partition,
        transaction_id: &id,
        deleted,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeleteMessageResponse<'a> {
    success: bool,
    partition_id: &'a str,
    transaction_id: &'a str,
    deleted: u64,
}
