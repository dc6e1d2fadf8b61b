//! `GET /api/v1/messages/:partitionId/:transactionId`.

use std::borrow::Cow;

use queen_api::{Api, ConsumeMode, MessageDetail, QUEUE_MODE};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::queue_options::Options;
use queen_http_core::routes;
use queen_http_core::shared::{self, MessageState, Mode, partition_ref};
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
/// Returns one message with its status and related details. `partition` in the path is the partition ID.
#[utoipa::path(
    get, path = "/api/v1/messages/{partition}/{transactionId}", tag = "messages", operation_id = "Message",
    responses(
        (status = 200, body = MessageResponse<'static>, description = "The message"),
        (status = 404, body = ErrorResponse, description = "The message does not exist"),
    ),
)]
async fn detail<A: Api>(call: &Call<'_, A>, partition: &str, transaction_id: String) -> Handled {
    let missing = || ApiError::not_found("Message not found");
    let partition = partition_ref(partition).ok_or_else(missing)?;
    let found = call.api()?.message(call.tenant, partition, transaction_id).await?;
    wire::ok(&render(&found.ok_or_else(missing)?))
}

fn render(detail: &MessageDetail) -> MessageResponse<'_> {
    let message = &detail.message;
    let named = detail.groups.iter().filter(|group| group.name != QUEUE_MODE).count();
    MessageResponse {
        id: Id(message.id),
        transaction_id: String::from_utf8_lossy(&message.transaction_id),
        data: Payload(&message.data),
        payload: Payload(&message.data),
        trace_id: message.trace_id.map(Id),
        producer_sub: message.producer_sub.as_deref().map(String::from_utf8_lossy),
        created_at: TimeMicros(message.created),
        partition_id: Id(detail.partition_uuid),
        partition: &detail.partition,
        queue: &detail.queue,
        queue_path: format!("{}/{}", detail.queue, detail.partition),
        namespace: &detail.options.namespace,
        task: &detail.options.task,
        status: shared::status(detail.status),
        error_message: detail.error.as_deref(),
        retry_count: detail.retries,
        is_encrypted: detail.encrypted,
        queue_config: Options::of(&detail.options),
        mode: shared::mode(ConsumeMode { queue_mode: named < detail.groups.len(), groups: named }),
        consumer_groups: detail
            .groups
            .iter()
            .map(|group| MessageGroupRow {
                name: &group.name,
                committed: group.committed,
                consumed: group.consumed,
                lease_expires_at: group.lease_expires.map(TimeMicros),
            })
            .collect(),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageResponse<'a> {
    id: Id,
    transaction_id: Cow<'a, str>,
    data: Payload<'a>,
    payload: Payload<'a>,
    #[schema(required)]
    trace_id: Option<Id>,
    #[schema(required)]
    producer_sub: Option<Cow<'a, str>>,
    created_at: TimeMicros,
    partition_id: Id,
    partition: &'a str,
    queue: &'a str,
    queue_path: String,
    namespace: &'a str,
    task: &'a str,
    status: MessageState,
    #[schema(required)]
    error_message: Option<&'a str>,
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
    committed: i64,
    consumed: bool,
    #[schema(required)]
    lease_expires_at: Option<TimeMicros>,
}
