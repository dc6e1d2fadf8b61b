//! Declares consumer groups and Kafka topics ahead of their first use.

use queen_api::{GroupDeclaration, RequestId, Subscribe};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::options::SubscribeDefault;
use queen_http_core::warning::quoted;
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{attempt, group_filter, routes, time};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::removal::object;

routes! {
    declare_group(group, queue, body).await, declare_topic(queue, body).await {
        access: ReadWrite, scope: Granted, effect: Configures, retry: Safe, locality: Leader, load: Light,
    }
}

/// Declare a group.
///
/// Creates a group as its first pop would, without delivering anything. The group then has a
/// backlog, and holds back the retention of consumed messages. A group that has a subscription is
/// never changed. One that has only popped partitions by name keeps its cursors, and `start` applies
/// to all other partitions.
#[utoipa::path(
    put, path = "/api/v1/consumer-groups/{group}/queues/{queue}", tag = "consumer groups", operation_id = "DeclareGroup",
    request_body = DeclareGroupRequest,
    responses(
        (status = 200, body = DeclareGroupResponse, description = "The group exists"),
        (status = 400, body = ErrorResponse, description = "Invalid field. With `where`: `bad_where`, `where_mismatch` or `too_many_readers`"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn declare_group(call: &Call<'_>, group: String, queue: String, body: &[u8]) -> Handled {
    let DeclareGroupRequest { start, conflation, filter } = object(body)?;
    let start = match SubscribeDefault::known(&start) {
        Some(SubscribeDefault::All) => Subscribe::All,
        Some(SubscribeDefault::New) => Subscribe::New,
        None => Subscribe::At(time::parse(&start).ok_or_else(|| {
            let start = quoted(&start);
            ApiError::bad_request(format!(
                "invalid start {start}: use all, new or an RFC 3339 time"
            ))
        })?),
    };
    let mut declaration = GroupDeclaration::new(call.tenant, queue, group, start);
    declaration.conflation = conflation;
    if let Some(raw) = filter {
        let source = serde_json::from_str(raw.get()).unwrap_or_else(|_| raw.get().to_owned());
        declaration.filter = Some(call.filters.parse(&source, &declaration.group)?);
    }
    let declared = call.api()?.declare_group(declaration, call.deadline()).await;
    let created = declared.map_err(|error| group_filter::refused(error, ApiError::from))?;
    let created = created.ok_or_else(|| ApiError::not_found("Queue not found"))?;
    wire::ok(&DeclareGroupResponse { created })
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclareGroupRequest {
    /// `all` for every retained message, `new` for those that are pushed from now on, or a time.
    start: String,
    /// Deliver only the newest message of each partition. A later pop cannot change this.
    #[serde(default)]
    conflation: bool,
    /// A [filter](filters.md), as text or as a list of conditions.
    #[serde(rename = "where")]
    #[schema(value_type = Option<serde_json::Value>)]
    filter: Option<Box<RawValue>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DeclareGroupResponse {
    /// False if the group already existed.
    created: bool,
}

/// Set the partitions of a Kafka topic.
///
/// Makes a queue a topic, which ends its default retention, or adds partitions to a topic. Kafka
/// producers then send most keys to other partitions. If the queue does not exist, the number
/// applies once it is created over HTTP.
#[utoipa::path(
    put, path = "/api/v1/resources/queues/{queue}/kafka", tag = "queues", operation_id = "SetKafkaPartitions",
    request_body = KafkaPartitions,
    responses(
        (status = 200, body = KafkaPartitions, description = "The number is stored"),
        (status = 400, body = ErrorResponse, description = "The topic has more partitions, or the name or number is invalid"),
    ),
)]
async fn declare_topic(call: &Call<'_>, queue: String, body: &[u8]) -> Handled {
    let KafkaPartitions { partitions } = object(body)?;
    // A repeated request is checked against the stored number again, so it needs no earlier outcome.
    let request = RequestId { id: attempt::new_id(), asked_before: None };
    call.api()?
        .set_kafka_partitions(call.tenant, &queue, partitions, request, call.deadline())
        .await?;
    wire::ok(&KafkaPartitions { partitions })
}

#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct KafkaPartitions {
    /// From 1 to 10,000.
    partitions: i32,
}
