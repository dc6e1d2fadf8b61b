//! `/api/v1/resources/queues`: list, detail, delete.

use std::ops::Not;

use queen_api::{PartitionSummary, QueueSummary};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::shared::{self, PartitionCounts, QueueCounts, counts_gross, counts_net};
use queen_http_core::wire::{self, ErrorResponse, Id, TimeMicros};
use queen_http_core::{routes, truncation};
use queen_model::RetryPolicy;
use serde::Serialize;
use utoipa::ToSchema;

use crate::retries::{QueueConfig, option_fields};

routes! {
    list().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
        aliases: &[Alias { id: "StatusQueues", path: "/api/v1/status/queues", summary: "List queues (alias)." }],
    }
    detail(queue).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
    delete(queue).await {
        access: Admin, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
    }
    end_encryption(queue).await {
        access: Admin, scope: Granted, effect: Destroys, retry: Safe, locality: Leader, load: Light,
    }
}

/// List queues.
#[utoipa::path(
    get, path = "/api/v1/resources/queues", tag = "queues", operation_id = "Queues",
    params(("stats" = Option<String>, Query, description = "Set to `lanes` to return only names and sizes")),
    responses((status = 200, body = QueuesResponse<'static>, description = "All queues, newest first")),
)]
async fn list(call: &Call<'_>) -> Handled {
    let is_lanes = call.query.text("stats")?.as_deref() == Some("lanes");
    let queues = call.api()?.queues(call.tenant, !is_lanes).await?;
    let bytes = 64 + queues.len() * if is_lanes { 160 } else { 1024 };
    let room = call.room(shared::wide(bytes)).await?;
    if is_lanes {
        let lanes = QueueNames {
            queues: queues
                .iter()
                .map(|queue| QueueName {
                    id: Id(queue.id),
                    name: &queue.name,
                    queue: &queue.name,
                    partitions: queue.partitions,
                    created_at: TimeMicros(queue.created),
                })
                .collect(),
            stats: "lanes",
        };
        return wire::ok_in(room, &QueuesResponse::Lanes(lanes));
    }
    let api = call.api()?;
    let stored = api.stored(call.tenant);
    let unread = api.unread_by_queue(call.tenant).await?;
    let list = QueueList {
        queues: queues
            .iter()
            .map(|queue| QueueListRow {
                kafka_topic: api.is_kafka_topic(call.tenant, &queue.name),
                ..row(
                    queue,
                    api.retry_policy(call.tenant, &queue.name),
                    unread.get(&*queue.name).copied(),
                )
            })
            .collect(),
        kv_rows: stored.keys,
        kv_bytes: stored.key_bytes,
        timer_rows: stored.timers,
        timer_bytes: stored.timer_bytes,
    };
    let response = QueuesResponse::Full(list);
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueueNames<'a> {
    queues: Vec<QueueName<'a>>,
    stats: &'static str,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueName<'a> {
    id: Id,
    name: &'a str,
    queue: &'a str,
    partitions: u64,
    created_at: TimeMicros,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueList<'a> {
    queues: Vec<QueueListRow<'a>>,
    kv_rows: u64,
    kv_bytes: u64,
    timer_rows: u64,
    timer_bytes: u64,
}

fn row(queue: &QueueSummary, policy: Option<RetryPolicy>, unread: Option<u64>) -> QueueListRow<'_> {
    let counts = queue.counts.unwrap_or_default();
    QueueListRow {
        id: Id(queue.id),
        name: &queue.name,
        queue: &queue.name,
        namespace: &queue.options.namespace,
        task: &queue.options.task,
        storage: "segments",
        partitions: queue.partitions,
        segments: Segments { segments: queue.log_files, messages: counts.total },
        messages: ListedCounts { counts: counts_net(&counts), unread: unread.unwrap_or(0) },
        retained_bytes: queue.retained_bytes,
        queue_config: option_fields(&queue.options, policy),
        created_at: TimeMicros(queue.created),
        kafka_topic: false,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueListRow<'a> {
    id: Id,
    name: &'a str,
    queue: &'a str,
    namespace: &'a str,
    task: &'a str,
    storage: &'static str,
    partitions: u64,
    segments: Segments,
    messages: ListedCounts,
    retained_bytes: i64,
    #[serde(flatten)]
    queue_config: QueueConfig,
    created_at: TimeMicros,
    /// Present if Kafka clients use the queue as a topic.
    #[serde(skip_serializing_if = "Not::not")]
    kafka_topic: bool,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ListedCounts {
    #[serde(flatten)]
    counts: QueueCounts,
    /// The messages in the partitions that the [filters](filters.md) of all groups exclude by name.
    unread: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Segments {
    segments: u64,
    messages: u64,
}

/// Get a queue and its partitions.
#[utoipa::path(
    get, path = "/api/v1/resources/queues/{queue}", tag = "queues", operation_id = "Queue",
    params(("limit" = Option<i64>, Query, description = "Maximum number of partitions to list, 1 to 10,000. Default: as many as fit in 16 MiB. Totals always cover all partitions")),
    responses(
        (status = 200, body = QueueResponse<'static>, description = "The queue"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn detail(call: &Call<'_>, queue: String) -> Handled {
    let limit = truncation::limit(call, call.options.partitions_max)?;
    let found = call.api()?.queue(call.tenant, queue, limit).await?;
    let Some((detail, _)) = found else { return Err(ApiError::not_found("Queue not found")) };
    let queue = &detail.summary;
    let counts = queue.counts.unwrap_or_default();
    let unread = call.api()?.unread(call.tenant, queue.name.clone()).await?;
    let bytes = 1024 + detail.partitions.len() * 640;
    let room = call.room(shared::wide(bytes)).await?;
    let policy = call.api()?.retry_policy(call.tenant, &queue.name);
    let names = detail.partitions.iter().map(|row| &*row.name);
    let excluded =
        call.api()?.excluded_partitions(call.tenant, &queue.name, &names.collect::<Vec<_>>());
    let rows = detail.partitions.iter().enumerate().map(|(at, row)| {
        let is_excluded = excluded.get(at) == Some(&true);
        PartitionRow { unread: if is_excluded { row.counts.total } else { 0 }, ..partition(row) }
    });
    let topic = call.api()?.kafka_topic(call.tenant, &queue.name);
    let response = QueueResponse {
        kafka: topic.map(|(partitions, configs)| KafkaTopic { partitions, configs }),
        kafka_topic: call.api()?.is_kafka_topic(call.tenant, &queue.name),
        id: Id(queue.id),
        name: &queue.name,
        namespace: &queue.options.namespace,
        task: &queue.options.task,
        created_at: TimeMicros(queue.created),
        queue_config: option_fields(&queue.options, policy),
        partitions: rows.collect(),
        segments: Segments { segments: queue.log_files, messages: counts.total },
        totals: Totals { counts: counts_gross(&counts), unread },
        retained_bytes: queue.retained_bytes,
        partitions_truncated: detail.truncated,
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueResponse<'a> {
    /// Present if Kafka clients use the queue as a topic.
    #[serde(skip_serializing_if = "Not::not")]
    kafka_topic: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    kafka: Option<KafkaTopic>,
    id: Id,
    name: &'a str,
    namespace: &'a str,
    task: &'a str,
    created_at: TimeMicros,
    #[serde(flatten)]
    queue_config: QueueConfig,
    partitions: Vec<PartitionRow<'a>>,
    segments: Segments,
    totals: Totals,
    retained_bytes: i64,
    #[serde(skip_serializing_if = "Not::not")]
    partitions_truncated: bool,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct KafkaTopic {
    /// The number of partitions that Kafka clients see.
    partitions: i32,
    /// The names of the topic configs that Kafka clients have set.
    configs: Vec<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Totals {
    #[serde(flatten)]
    counts: PartitionCounts,
    /// Present if a group has a [filter](filters.md): the messages in the partitions that the filters of all groups exclude by name.
    #[serde(skip_serializing_if = "Option::is_none")]
    unread: Option<u64>,
}

pub fn partition(row: &PartitionSummary) -> PartitionRow<'_> {
    PartitionRow {
        id: Id(row.uuid),
        name: &row.name,
        created_at: TimeMicros(row.created),
        messages: counts_gross(&row.counts),
        stats: counts_gross(&row.counts),
        cursor: CursorTotals { total_consumed: row.total_consumed, batches_consumed: 0 },
        last_activity: row.newest.map(TimeMicros),
        oldest_message: row.oldest.map(TimeMicros),
        newest_message: row.newest.map(TimeMicros),
        retained_bytes: row.retained_bytes,
        unread: 0,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionRow<'a> {
    id: Id,
    name: &'a str,
    created_at: TimeMicros,
    messages: PartitionCounts,
    stats: PartitionCounts,
    cursor: CursorTotals,
    #[schema(required)]
    last_activity: Option<TimeMicros>,
    #[schema(required)]
    oldest_message: Option<TimeMicros>,
    #[schema(required)]
    newest_message: Option<TimeMicros>,
    retained_bytes: i64,
    /// All of its messages if the [filters](filters.md) of all groups exclude it by name, and otherwise 0.
    unread: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CursorTotals {
    total_consumed: u64,
    batches_consumed: u64,
}

/// Delete a queue and all of its data.
///
/// Its timers are cancelled, also the recurring ones.
#[utoipa::path(
    delete, path = "/api/v1/resources/queues/{queue}", tag = "queues", operation_id = "DeleteQueue",
    params(("force" = Option<bool>, Query, description = "Accepted for Queen MQ's clients. It has no effect, because nothing prevents a deletion")),
    responses((status = 200, body = DeleteQueueResponse<'static>, description = "The queue was deleted, or did not exist")),
)]
async fn delete(call: &Call<'_>, queue: String) -> Handled {
    call.query.boolean("force")?;
    let existed = call.api()?.delete_queue(call.tenant, queue.clone(), call.deadline()).await?;
    wire::ok(&DeleteQueueResponse {
        deleted: existed,
        existed,
        queue: &queue,
        message: (!existed).then_some("Queue not found, nothing was deleted"),
    })
}

/// End the encryption of a queue.
///
/// New payloads and error texts are stored in plain text, and those that are stored stay encrypted.
/// No other request turns `encryptionEnabled` off. See [Encryption](encryption.md#ending-encryption).
#[utoipa::path(
    delete, path = "/api/v1/resources/queues/{queue}/encryption", tag = "queues", operation_id = "EndEncryption",
    responses(
        (status = 200, body = EncryptionResponse<'static>, description = "The queue is not encrypted"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn end_encryption(call: &Call<'_>, queue: String) -> Handled {
    if !call.api()?.end_encryption(call.tenant, queue.clone(), call.deadline()).await? {
        return Err(ApiError::not_found("Queue not found"));
    }
    wire::ok(&EncryptionResponse { queue: &queue, encryption_enabled: false })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EncryptionResponse<'a> {
    queue: &'a str,
    encryption_enabled: bool,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DeleteQueueResponse<'a> {
    deleted: bool,
    existed: bool,
    queue: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'static str>,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum QueuesResponse<'a> {
    Full(QueueList<'a>),
    Lanes(QueueNames<'a>),
}
