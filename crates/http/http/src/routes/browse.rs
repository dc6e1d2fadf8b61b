//! `GET /api/v1/messages`.

use std::borrow::Cow;
use std::ops::Not;

use queen_api::{BrowseRequest, DamagedMessages, Limited, MessageEntry, MessageQuery, escaped_len};
use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::headers::ShownHeaders;
use queen_http_core::routes;
use queen_http_core::scope::{Purpose, ScopeFields, ScopeParameters};
use queen_http_core::shared::{self, MessageStatus, Mode, Pagination, count, wide};
use queen_http_core::wire::{self, ErrorResponse, Id, Payload, TimeMicros, TimeMillis};
use serde::Serialize;
use utoipa::ToSchema;

const LIMIT_DEFAULT: usize = 200;
const LIMIT_MAX: usize = 1000;

routes! {
    list().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// List messages.
///
/// Returns messages newest first, without leasing them. A page is limited to 16 MiB of JSON, so it can have fewer than `limit`
/// messages. To get the next page, add the number of returned messages to `offset`.
///
/// `damaged` is present when stored messages cannot be read. Each entry gives the partition, the offsets `from` and `to`, the
/// number of messages omitted from this page, and the location on disk. Add the omitted messages to `offset` too.
#[utoipa::path(
    get, path = "/api/v1/messages", tag = "messages", operation_id = "Messages",
    params(
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ScopeParameters,
        ("namespace" = Option<String>, Query, description = "Filter by namespace"),
        ("task" = Option<String>, Query, description = "Filter by task"),
        ("status" = Option<MessageStatus>, Query, description = "Filter by status"),
        ("from" = Option<String>, Query, description = "Start of the time range, inclusive. Default: one hour ago"),
        ("to" = Option<String>, Query, description = "End of the time range, exclusive. Default: now"),
        ("limit" = Option<i64>, Query, description = "Page size, 1 to 1000. Default: 200"),
        ("offset" = Option<i64>, Query, description = "Number of rows to skip"),
    ),
    responses(
        (status = 200, body = MessagesResponse<'static>, description = "One page of results"),
        (status = 404, body = ErrorResponse, description = "`key` is given, and the queue does not exist"),
    ),
)]
async fn list(call: &Call<'_>) -> Handled {
    let query = &call.query;
    let owned = |name| query.filled(name).map(|text| text.map(Cow::into_owned));
    let limit = query.integer("limit")?.map_or(LIMIT_DEFAULT, count);
    let limit = queen_http_core::warning::clamp("limit", limit, 1, LIMIT_MAX);
    let offset = query.integer("offset")?.map_or(0, count);
    let status = query.filled("status")?.map(|text| shared::status_named(&text)).transpose()?;
    let queue = owned("queue")?;
    let scope =
        ScopeFields::of_query(call)?.resolve(call, (queue.as_deref(), None), Purpose::Read)?;
    let api = call.api()?;
    let query = MessageQuery {
        tenant: call.tenant,
        queue,
        partition: None,
        namespace: owned("namespace")?,
        task: owned("task")?,
        status,
        from: query.time("from")?,
        to: query.time("to")?,
        limit,
        offset,
    };
    let Limited { value: page, truncated } =
        api.list_messages(BrowseRequest { query, scope }).await?;
    let damaged = page.damaged.iter().map(damaged_len).sum::<u64>();
    let bytes = page.rows.iter().map(json_len).sum::<u64>() + damaged + 256;
    let room = call.room(bytes).await?;
    let damaged = page.damaged.iter().map(|part| DamagedRange {
        queue: &part.queue,
        partition: &part.partition,
        partition_id: Id(part.partition_uuid),
        from: part.offsets.start,
        to: part.offsets.end - 1,
        left_out: part.left_out,
        error: &part.reason,
    });
    let response = MessagesResponse {
        messages: page.rows.iter().map(render).collect(),
        total: page.rows.len(),
        truncated,
        pagination: shared::pagination(limit, offset),
        damaged: (!page.damaged.is_empty()).then(|| damaged.collect()),
        mode: shared::mode(page.mode),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DamagedRange<'a> {
    queue: &'a str,
    partition: &'a str,
    partition_id: Id,
    from: u64,
    to: u64,
    left_out: usize,
    error: &'a str,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct MessagesResponse<'a> {
    messages: Vec<ListedMessage<'a>>,
    total: usize,
    #[serde(skip_serializing_if = "Not::not")]
    truncated: bool,
    pagination: Pagination,
    #[serde(skip_serializing_if = "Option::is_none")]
    damaged: Option<Vec<DamagedRange<'a>>>,
    mode: Mode,
}

/// Bytes of a row in the answer at most.
fn json_len(row: &MessageEntry) -> u64 {
    let names = escaped_len(&*row.queue) + escaped_len(&row.partition);
    let labels = escaped_len(&row.labels.0) + escaped_len(&row.labels.1);
    let payload = wide(row.message.data.len());
    1024 + 2 * names + labels + payload + shared::message_json_len(&row.message)
}

fn damaged_len(part: &DamagedMessages) -> u64 {
    256 + escaped_len(&*part.queue) + escaped_len(&part.partition) + escaped_len(&part.reason)
}

fn render(row: &MessageEntry) -> ListedMessage<'_> {
    let message = &row.message;
    ListedMessage {
        id: Id(message.id),
        transaction_id: String::from_utf8_lossy(&message.transaction_id),
        txn_hash: row.hash.to_string(),
        data: Payload(&message.data),
        payload: Payload(&message.data),
        headers: ShownHeaders::of(&message.headers),
        trace_id: message.trace_id.map(Id),
        producer_sub: message.producer_sub.as_deref().map(String::from_utf8_lossy),
        created_at: TimeMillis(message.created),
        offset: message.offset.0,
        queue: &row.queue,
        partition: &row.partition,
        partition_id: Id(row.partition_uuid),
        status: shared::shown_status(row.status),
        queue_status: row.queue_status.map(shared::shown_status),
        bus_status: BusStatus { consumed_by: row.consumed_by, total_groups: row.groups },
        queue_path: format!("{}/{}", row.queue, row.partition),
        namespace: &row.labels.0,
        task: &row.labels.1,
        queue_priority: row.priority,
        payload_available: true,
        lease_expires_at: row.lease_expires.map(TimeMicros),
        segment: MessageSegment { seq: row.entry.0, frame_idx: row.frame },
        is_encrypted: row.encrypted,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedMessage<'a> {
    id: Id,
    transaction_id: Cow<'a, str>,
    txn_hash: String,
    data: Payload<'a>,
    payload: Payload<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<ShownHeaders<'a>>,
    #[schema(required)]
    trace_id: Option<Id>,
    #[schema(required)]
    producer_sub: Option<Cow<'a, str>>,
    created_at: TimeMillis,
    offset: u64,
    queue: &'a str,
    partition: &'a str,
    partition_id: Id,
    status: MessageStatus,
    #[schema(required)]
    queue_status: Option<MessageStatus>,
    bus_status: BusStatus,
    queue_path: String,
    namespace: &'a str,
    task: &'a str,
    queue_priority: i32,
    payload_available: bool,
    #[schema(required)]
    lease_expires_at: Option<TimeMicros>,
    segment: MessageSegment,
    is_encrypted: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BusStatus {
    consumed_by: usize,
    total_groups: usize,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageSegment {
    seq: u64,
    frame_idx: u64,
}
