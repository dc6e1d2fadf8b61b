//! `GET /api/v1/messages/:partitionId/:transactionId`.

use std::borrow::Cow;

use queen_api::{Api, ConsumeMode, MessageDetail, PartitionRef, QUEUE_MODE};
use queen_record::ids::{PartitionId, Uuid};
use serde::Serialize;
use utoipa::ToSchema;

use crate::call::Call;
use crate::error::{Answer, ApiError};
use crate::routes::schemas::ErrorResponse;
use crate::routes::shared::{self, MessageState, Mode, Options, options};
use crate::wire::{self, Id, Payload, TimeMicros};

/// Get a message.
///
/// Returns one message with its status and related details. `partition` in the path is the partition ID.
#[utoipa::path(
    get, path = "/api/v1/messages/{partition}/{transactionId}", tag = "messages",
    responses(
        (status = 200, body = MessageResponse<'static>, description = "The message"),
        (status = 404, body = ErrorResponse, description = "The message does not exist"),
    ),
)]
pub(crate) async fn detail<A: Api>(
    call: &Call<'_, A>,
    partition: &str,
    transaction_id: String,
) -> Result<Answer, ApiError> {
    let missing = || ApiError::not_found("Message not found");
    let partition = partition_ref(partition).ok_or_else(missing)?;
    let found = call.api()?.message(call.tenant, partition, transaction_id).await?;
    wire::ok(&render(&found.ok_or_else(missing)?))
}

pub(super) fn partition_ref(text: &str) -> Option<PartitionRef> {
    if let Some(uuid) = Uuid::parse(text) {
        return Some(PartitionRef::Uuid(uuid));
    }
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok().map(|id| PartitionRef::Number(PartitionId(id))) } else { None }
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
        queue_config: options(&detail.options),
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
    queue_config: Options<'a>,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_a_number_or_a_uuid() {
        assert_eq!(partition_ref("4"), Some(PartitionRef::Number(PartitionId(4))));
        let text = "01a16d65-4e4f-7001-bf27-b56a9334d445";
        assert_eq!(partition_ref(text), Uuid::parse(text).map(PartitionRef::Uuid));
        for text in ["", "-4", "+4", "four", "99999999999999999999"] {
            assert_eq!(partition_ref(text), None, "{text}");
        }
    }
}
