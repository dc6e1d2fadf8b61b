//! `GET /api/v1/messages/:partitionId/:transactionId`.

use std::borrow::Cow;

use queen_api::{ConsumeMode, CursorName, GroupReport, MessageReport, QUEUE_MODE, SkipReason};
use queen_http_core::blocker::Blocker;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::headers::ShownHeaders;
use queen_http_core::queue_options::Options;
use queen_http_core::routes;
use queen_http_core::shared::{self, MessageStatus, Mode, partition_ref};
use queen_http_core::wire::{self, ErrorResponse, Id, Payload, TimeMicros};
use serde::Serialize;
use utoipa::ToSchema;

routes! {
    detail(partition, transactionId).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Get a message.
///
/// Returns one message with its status and related details. `partition` in the path is the partition ID, as a
/// number or a UUID.
///
/// `consumerGroups` has the [status](dead-letters.md#message-status) for each group. After a replay, several messages have the
/// same `transactionId`. The response shows the newest, and each group's `offset` is the newest that the group receives.
#[utoipa::path(
    get, path = "/api/v1/messages/{partition}/{transactionId}", tag = "messages", operation_id = "Message",
    responses(
        (status = 200, body = MessageResponse<'static>, description = "The message"),
        (status = 404, body = ErrorResponse, description = "The message does not exist"),
    ),
)]
async fn detail(call: &Call<'_>, partition: &str, transaction_id: String) -> Handled {
    let missing = || ApiError::not_found("Message not found");
    let partition = partition_ref(partition).ok_or_else(missing)?;
    let api = call.api()?;
    let report =
        api.message_report(call.tenant, partition, transaction_id).await?.ok_or_else(missing)?;
    let blocker = |group: &GroupReport| {
        let (detail, offset) = (&report.detail, group.offset.0);
        let mut cursor =
            CursorName::new(call.tenant, &detail.queue, &detail.partition, &group.group.name);
        cursor.job = Some(group.offset);
        let is_open = group.group.committed < offset.cast_signed();
        let status = api.cursor_status(&cursor).filter(|_| is_open);
        status.map_or_else(Blocker::default, |status| Blocker::of_message(status, offset))
    };
    // The response has the payload twice.
    let room = call.room(2 * shared::message_json_len(&report.detail.message)).await?;
    wire::ok_in(room, &render(&report, blocker))
}

fn render(
    report: &MessageReport,
    blocker: impl Fn(&GroupReport) -> Blocker,
) -> MessageResponse<'_> {
    let detail = &report.detail;
    let message = &detail.message;
    let named = detail.groups.iter().filter(|group| group.name != QUEUE_MODE).count();
    MessageResponse {
        id: Id(message.id),
        transaction_id: String::from_utf8_lossy(&message.transaction_id),
        data: Payload(&message.data),
        payload: Payload(&message.data),
        headers: ShownHeaders::of(&message.headers),
        trace_id: message.trace_id.map(Id),
        producer_sub: message.producer_sub.as_deref().map(String::from_utf8_lossy),
        created_at: TimeMicros(message.created),
        offset: message.offset.0,
        partition_id: Id(detail.partition_uuid),
        partition: &detail.partition,
        queue: &detail.queue,
        queue_path: format!("{}/{}", detail.queue, detail.partition),
        namespace: &detail.options.namespace,
        task: &detail.options.task,
        status: shared::shown_status(report.status),
        error_message: detail.error.as_deref(),
        retry_count: detail.retries,
        is_encrypted: detail.encrypted,
        queue_config: Options::of(&detail.options),
        mode: shared::mode(ConsumeMode { queue_mode: named < detail.groups.len(), groups: named }),
        consumer_groups: report
            .groups
            .iter()
            .map(|group| group_row(group, blocker(group)))
            .collect(),
    }
}

fn group_row(report: &GroupReport, blocker: Blocker) -> MessageGroupRow<'_> {
    MessageGroupRow {
        name: &report.group.name,
        status: shared::shown_status(report.status),
        skip_reason: report.skip_reason.map(SkipReason::code),
        offset: report.offset.0,
        committed: report.group.committed,
        consumed: report.group.consumed,
        lease_expires_at: report.group.lease_expires.map(TimeMicros),
        blocker: blocker.with_counts(report.attempts.as_ref()),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageResponse<'a> {
    id: Id,
    transaction_id: Cow<'a, str>,
    data: Payload<'a>,
    payload: Payload<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<ShownHeaders<'a>>,
    #[schema(required)]
    trace_id: Option<Id>,
    #[schema(required)]
    producer_sub: Option<Cow<'a, str>>,
    created_at: TimeMicros,
    offset: u64,
    partition_id: Id,
    partition: &'a str,
    queue: &'a str,
    queue_path: String,
    namespace: &'a str,
    task: &'a str,
    status: MessageStatus,
    #[schema(required)]
    error_message: Option<&'a str>,
    /// That of its dead letter. Without one, the most `failed` acks of an unfinished group.
    retry_count: u32,
    is_encrypted: bool,
    queue_config: Options,
    mode: Mode,
    consumer_groups: Vec<MessageGroupRow<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageGroupRow<'a> {
    name: &'a str,
    status: MessageStatus,
    #[schema(required)]
    skip_reason: Option<&'static str>,
    offset: u64,
    committed: i64,
    consumed: bool,
    #[schema(required)]
    lease_expires_at: Option<TimeMicros>,
    #[serde(flatten)]
    blocker: Blocker,
}
