//! What dead letters of a queue have in common, and which partitions are still written to.

use std::collections::BTreeMap;
use std::ops::Not;

use queen_api::{DeadLetterQuery, ListedLetter};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::routes;
use queen_http_core::shared::wide;
use queen_http_core::wire::{self, Decimal, ErrorResponse, TimeMicros};
use queen_model::error_signature;
use serde::Serialize;
use utoipa::ToSchema;

const LETTERS: i64 = 200;
const LETTERS_MAX: i64 = 1000;
const SIGNATURES_MAX: usize = 8;
const QUEUES: i64 = 20;
const QUEUES_MAX: i64 = 200;

routes! {
    signatures().await, liveness().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Get the most frequent dead-letter errors.
///
/// Groups the newest dead letters of a queue by error. Errors that differ only in numbers, IDs and dates have the same signature.
/// To list, replay or delete the dead letters of one, pass its `text` as `signature`.
#[utoipa::path(
    get, path = "/api/v1/analytics/dlq-signatures", tag = "dead letters", operation_id = "Signatures",
    params(
        ("queue" = Option<String>, Query, description = "Queue name. Required"),
        ("limit" = Option<i64>, Query, description = "Number of dead letters to sample. Default: 200, maximum: 1000"),
    ),
    responses(
        (status = 200, body = SignaturesResponse<'static>, description = "The eight most frequent signatures"),
        (status = 400, body = ErrorResponse, description = "A parameter is missing or invalid"),
    ),
)]
async fn signatures(call: &Call<'_>) -> Handled {
    let queue = call.query.filled("queue")?;
    let queue = queue.ok_or_else(|| ApiError::bare_bad_request("queue is required"))?.into_owned();
    let limit = call.query.integer("limit")?.unwrap_or(LETTERS);
    let limit = queen_http_core::warning::clamp("limit", limit, 1, LETTERS_MAX);
    let query = DeadLetterQuery {
        tenant: call.tenant,
        queue: Some(queue.clone()),
        limit: usize::try_from(limit).unwrap_or(1),
        ..DeadLetterQuery::default()
    };
    let page = call.api()?.list_dead_letters(query.into()).await?;
    let letters = &page.rows;
    let sample = wide(letters.len());
    let failed = || letters.iter().map(|letter| letter.failed);
    let bytes: usize = letters.iter().map(|letter| letter.payload.len()).sum();
    let mut signatures = counted(letters, |letter| error_signature(&letter.error));
    signatures.sort_by_key(|(_, n)| std::cmp::Reverse(*n));
    let day = |letter: &ListedLetter| {
        let mut text = Vec::new();
        queen_http_core::time::iso0(&mut text, letter.failed);
        text.truncate("2026-01-01".len());
        String::from_utf8(text).unwrap_or_default()
    };
    wire::ok(&SignaturesResponse {
        queue,
        rows_now: page.total,
        sample,
        retry_counts: counted(letters, |letter| letter.retries)
            .into_iter()
            .map(|(retries, n)| RetryCount { retries, n })
            .collect(),
        groups: counted(letters, |letter| &*letter.group)
            .into_iter()
            .map(|(group, n)| GroupCount { group, n })
            .collect(),
        oldest: failed().min().map(TimeMicros),
        newest: failed().max().map(TimeMicros),
        avg_bytes: wide(bytes).checked_div(sample),
        signatures: signatures
            .iter()
            .take(SIGNATURES_MAX)
            .map(|(text, n)| Signature { text, n: *n, share: Decimal::ratio(*n, sample) })
            .collect(),
        signatures_truncated: signatures.len() > SIGNATURES_MAX,
        by_day: counted(letters, day).into_iter().map(|(day, n)| DayCount { day, n }).collect(),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SignaturesResponse<'a> {
    queue: String,
    rows_now: usize,
    sample: u64,
    retry_counts: Vec<RetryCount>,
    groups: Vec<GroupCount<'a>>,
    #[schema(required)]
    oldest: Option<TimeMicros>,
    #[schema(required)]
    newest: Option<TimeMicros>,
    #[schema(required)]
    avg_bytes: Option<u64>,
    signatures: Vec<Signature<'a>>,
    #[serde(skip_serializing_if = "Not::not")]
    signatures_truncated: bool,
    by_day: Vec<DayCount>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RetryCount {
    retries: u32,
    n: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct GroupCount<'a> {
    group: &'a str,
    n: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Signature<'a> {
    text: &'a str,
    n: u64,
    share: Decimal,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DayCount {
    day: String,
    n: u64,
}

/// How many there are of each, in the order of the keys.
fn counted<'l, K: Ord>(
    letters: &'l [ListedLetter],
    key: impl Fn(&'l ListedLetter) -> K,
) -> Vec<(K, u64)> {
    let mut counts: BTreeMap<K, u64> = BTreeMap::new();
    for letter in letters {
        *counts.entry(key(letter)).or_default() += 1;
    }
    counts.into_iter().collect()
}

/// Count active partitions.
///
/// Reports how many partitions of each queue are still being written to.
#[utoipa::path(
    get, path = "/api/v1/analytics/partition-liveness", tag = "analytics", operation_id = "Liveness",
    params(
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ("namespace" = Option<String>, Query, description = "Filter by namespace"),
        ("task" = Option<String>, Query, description = "Filter by task"),
        ("limit" = Option<i64>, Query, description = "Maximum number of queues. Default: 20, maximum: 200"),
    ),
    responses((status = 200, body = PartitionLivenessResponse<'static>, description = "Queues, ordered by partition count, highest first")),
)]
async fn liveness(call: &Call<'_>) -> Handled {
    let [queue, namespace, task] =
        ["queue", "namespace", "task"].map(|name| call.query.filled(name));
    let (queue, namespace, task) = (queue?, namespace?, task?);
    let limit = call.query.integer("limit")?.unwrap_or(QUEUES);
    let limit = queen_http_core::warning::clamp("limit", limit, 1, QUEUES_MAX);
    let mut rows = call.api()?.liveness(call.tenant).await?;
    rows.retain(|row| {
        queue.as_ref().is_none_or(|queue| *queue == row.queue)
            && namespace.as_ref().is_none_or(|namespace| *namespace == row.namespace)
            && task.as_ref().is_none_or(|task| *task == row.task)
    });
    let matching = rows.len();
    rows.truncate(usize::try_from(limit).unwrap_or(1));
    // The oldest figure speaks for all.
    wire::ok(&PartitionLivenessResponse {
        truncated: rows.len() < matching,
        captured_at: rows.iter().map(|row| row.taken).min().map(TimeMicros),
        rows: rows
            .iter()
            .map(|row| PartitionLiveness {
                queue: &row.queue,
                namespace: &row.namespace,
                task: &row.task,
                partitions: row.partitions,
                live1h: row.live_hour,
                live24h: row.live_day,
                live7d: row.live_week,
                created24h: row.made_day,
                pending: row.pending,
                oldest_write_at: row.oldest_write.map(TimeMicros),
                newest_write_at: row.newest_write.map(TimeMicros),
            })
            .collect(),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PartitionLivenessResponse<'a> {
    #[serde(skip_serializing_if = "Not::not")]
    truncated: bool,
    #[schema(required)]
    captured_at: Option<TimeMicros>,
    rows: Vec<PartitionLiveness<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PartitionLiveness<'a> {
    queue: &'a str,
    namespace: &'a str,
    task: &'a str,
    partitions: u64,
    live1h: u64,
    live24h: u64,
    live7d: u64,
    created24h: u64,
    pending: u64,
    #[schema(required)]
    oldest_write_at: Option<TimeMicros>,
    #[schema(required)]
    newest_write_at: Option<TimeMicros>,
}
