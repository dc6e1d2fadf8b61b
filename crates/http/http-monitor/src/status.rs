//! `GET /api/v1/status` and what is below it: the broker in figures, now and over a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use queen_api::{Counts, DeadLetterQuery, QueueSummary};
use queen_history::{Count, Gauge, Row};
use queen_http_admin::queues::{self, PartitionRow};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::queue_options::Options;
use queen_http_core::routes;
use queen_http_core::shared::{QueueCounts, TotalCounts, counts_net, wide};
use queen_http_core::truncation::{self, Gaps};
use queen_http_core::wire::{self, Decimal, ErrorResponse, Id, Null, TimeMicros, TimeSeconds};
use queen_record::ids::Micros;
use serde::Serialize;
use utoipa::ToSchema;

use crate::history::{self, Period, Range, RangeParameters, Told};

/// Dead letters that are looked at for their reasons, the newest ones.
const LETTERS_MAX: usize = 1000;
/// Reasons that are shown.
const REASONS_MAX: usize = 5;
/// Partitions that are looked at for leases.
const LEASED_MAX: usize = 5000;
/// Who has written a row in this time is at work.
const RECENT_MINUTES: u32 = 2;

/// All rows together, by their first minute, newest first.
pub(super) fn merged(told: &[Told]) -> Vec<(u32, Row)> {
    let mut rows: BTreeMap<u32, Row> = BTreeMap::new();
    for (minute, row) in told.iter().flat_map(|told| &told.rows) {
        rows.entry(*minute).and_modify(|all| all.add(row)).or_insert_with(|| row.clone());
    }
    rows.into_iter().rev().collect()
}

/// One figure over all rows.
pub(super) fn sum(rows: &[(u32, Row)], count: Count) -> u64 {
    rows.iter().map(|(_, row)| row.count(count)).sum()
}

routes! {
    status().await {
        access: ReadOnly, scope: Operator, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
    queue(queue).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
    analytics().await {
        access: ReadOnly, scope: Tenant, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Get throughput, backlog and failures.
///
/// Each node stores one row of metrics per minute in `local.db`. The node that receives the request collects the rows of the other nodes,
/// with a timeout of 1.5 seconds. The interval is 1, 5, 15, 60 or 360 minutes for a time range of up to an hour, 6 hours, a day, a week,
/// or longer, respectively. Values that this version does not measure are `null`.
#[utoipa::path(
    get, path = "/api/v1/status", tag = "monitoring", operation_id = "StatusOverview",
    params(
        RangeParameters,
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ("namespace" = Option<String>, Query, description = "Filter by namespace"),
        ("task" = Option<String>, Query, description = "Filter by task"),
    ),
    responses(
        (status = 200, body = StatusResponse<'static>, description = "The statistics, newest interval first"),
        (status = 403, body = ErrorResponse, description = "`forbidden`: the request specifies a tenant, or the token lacks the required role"),
    ),
)]
async fn status(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let filters = ["queue", "namespace", "task"].map(|name| call.query.filled(name));
    let [queue, namespace, task] = filters;
    let (queue, namespace, task) = (queue?, namespace?, task?);
    let api = call.api()?;
    let mut queues = api.queues(call.tenant, true).await?;
    let is_wanted = |wanted: &Option<std::borrow::Cow<'_, str>>, name: &str| {
        wanted.as_ref().is_none_or(|wanted| wanted == name)
    };
    queues.retain(|found| {
        is_wanted(&queue, &found.name)
            && is_wanted(&namespace, &found.options.namespace)
            && is_wanted(&task, &found.options.task)
    });
    let (told, gaps) = history::gather(call, range).await?;
    let rows = merged(&told);
    let (leases, leases_truncated) = leases(call).await?;
    let response = StatusResponse {
        period: range.show(rows.len()),
        gaps,
        throughput: rows
            .iter()
            .map(|(minute, row)| throughput(&range, &told, *minute, row))
            .collect(),
        queues: consumed(call, &queues).await?,
        messages: messages(&queues, &rows),
        leases,
        leases_truncated,
        dead_letter_queue: letters(call, queue.as_deref(), &queues).await?,
        workers: workers(range, &told),
        errors: ErrorTotals {
            db_errors: 0,
            ack_failed: sum(&rows, Count::AckFailed),
            dlq_messages: sum(&rows, Count::DeadLettered),
        },
        stats_age: api.overview(call.tenant).await?.age_seconds,
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatusResponse<'a> {
    #[serde(flatten)]
    period: Period,
    #[serde(flatten)]
    gaps: Gaps,
    throughput: Vec<Throughput>,
    queues: Vec<QueueConsumption<'a>>,
    messages: MessageTotals,
    leases: LeaseTotals,
    #[serde(skip_serializing_if = "Not::not")]
    leases_truncated: bool,
    dead_letter_queue: DeadLetterTotals,
    workers: Vec<Worker<'a>>,
    errors: ErrorTotals,
    stats_age: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ErrorTotals {
    db_errors: u64,
    ack_failed: u64,
    dlq_messages: u64,
}

/// One step of the time.
fn throughput(range: &Range, told: &[Told], minute: u32, row: &Row) -> Throughput {
    let (rate, delivered) =
        (|count| range.node_rate(told, minute, count), row.count(Count::PopMessages));
    Throughput {
        timestamp: TimeSeconds(history::at(minute)),
        ingested: row.count(Count::PushMessages),
        ingested_per_second: rate(Count::PushMessages),
        processed: row.count(Count::AckMessages),
        processed_per_second: rate(Count::AckMessages),
        pop_messages: row.count(Count::PopMessages),
        pop_per_second: rate(Count::PopMessages),
        avg_lag_ms: row.count(Count::PopLagMs) / delivered.max(1),
        max_lag_ms: row.gauge(Gauge::PopLagMs).most,
        loop_lag: loop_lag(row),
        min_free_slots: Null,
        db_errors: 0,
        ack_failed: row.count(Count::AckFailed),
        dlq_count: row.count(Count::DeadLettered),
        queen_cpu_user_pct: cpu_percent(row, row.count(Count::CpuUserUs)),
        queen_cpu_sys_pct: cpu_percent(row, row.count(Count::CpuSystemUs)),
        queen_rss_mb: Decimal::ratio(
            row.gauge(Gauge::ResidentBytes).total / row.samples(),
            1 << 20,
        ),
        db_pool_active: Null,
        db_pool_idle: Null,
        db_pool_size: Null,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Throughput {
    timestamp: TimeSeconds,
    ingested: u64,
    ingested_per_second: Decimal,
    processed: u64,
    processed_per_second: Decimal,
    pop_messages: u64,
    pop_per_second: Decimal,
    avg_lag_ms: u64,
    max_lag_ms: u64,
    #[serde(flatten)]
    loop_lag: LoopLag,
    min_free_slots: Null,
    db_errors: u64,
    ack_failed: u64,
    dlq_count: u64,
    queen_cpu_user_pct: Decimal,
    queen_cpu_sys_pct: Decimal,
    queen_rss_mb: Decimal,
    db_pool_active: Null,
    db_pool_idle: Null,
    db_pool_size: Null,
}

/// How late timers were, ms.
pub(super) fn loop_lag(row: &Row) -> LoopLag {
    LoopLag {
        avg_event_loop_lag_ms: Decimal::ratio(
            row.gauge(Gauge::LoopLagUs).total / row.samples(),
            1000,
        ),
        max_event_loop_lag_ms: Decimal::ratio(row.gauge(Gauge::LoopLagMostUs).most, 1000),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LoopLag {
    avg_event_loop_lag_ms: Decimal,
    max_event_loop_lag_ms: Decimal,
}

/// Queues that hold messages, with what their groups have consumed.
async fn consumed<'a>(
    call: &Call<'_>,
    queues: &'a [QueueSummary],
) -> Result<Vec<QueueConsumption<'a>>, ApiError> {
    let mut consumed: BTreeMap<String, u64> = BTreeMap::new();
    for group in call.api()?.groups(call.tenant).await? {
        *consumed.entry(group.queue.to_string()).or_default() += group.consumed;
    }
    let holds = |queue: &&QueueSummary| queue.counts.is_some_and(|counts| counts.total > 0);
    let rows = queues.iter().filter(holds).map(|queue| QueueConsumption {
        id: Id(queue.id),
        name: &queue.name,
        namespace: &queue.options.namespace,
        task: &queue.options.task,
        partitions: queue.partitions,
        total_consumed: consumed.get(&queue.name).copied().unwrap_or(0),
    });
    Ok(rows.collect())
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueConsumption<'a> {
    id: Id,
    name: &'a str,
    namespace: &'a str,
    task: &'a str,
    partitions: u64,
    total_consumed: u64,
}

fn messages(queues: &[QueueSummary], rows: &[(u32, Row)]) -> MessageTotals {
    let mut all = Counts::default();
    for counts in queues.iter().filter_map(|queue| queue.counts) {
        all.total += counts.total;
        all.pending += counts.pending;
        all.processing += counts.processing;
        all.completed += counts.completed;
        all.dead_letter += counts.dead_letter;
    }
    MessageTotals {
        total_counts: queen_http_core::shared::counts_total(&all),
        requests: RequestTotals {
            push: sum(rows, Count::PushRequests),
            pop: sum(rows, Count::PopRequests),
            ack: sum(rows, Count::AckRequests),
        },
        batch_efficiency: BatchSizes {
            push: Decimal::ratio(sum(rows, Count::PushMessages), sum(rows, Count::PushRequests)),
            pop: Decimal::ratio(sum(rows, Count::PopMessages), sum(rows, Count::PopRequests)),
            ack: Decimal::ratio(sum(rows, Count::AckMessages), sum(rows, Count::AckRequests)),
        },
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageTotals {
    #[serde(flatten)]
    total_counts: TotalCounts,
    requests: RequestTotals,
    batch_efficiency: BatchSizes,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RequestTotals {
    push: u64,
    pop: u64,
    ack: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct BatchSizes {
    push: Decimal,
    pop: Decimal,
    ack: Decimal,
}

async fn leases(call: &Call<'_>) -> Result<(LeaseTotals, bool), ApiError> {
    let busy = call.api()?.busy_partitions(call.tenant, None, LEASED_MAX).await?;
    let leased = busy.rows.iter().map(|row| row.backlog.processing).filter(|count| *count > 0);
    let (partitions, messages) = leased.fold((0, 0), |(n, sum), count| (n + 1, sum + count));
    let totals = LeaseTotals {
        active: partitions,
        partitions_with_leases: partitions,
        total_batch_size: messages,
        total_acked: 0,
    };
    Ok((totals, busy.truncated || busy.walked > wide(LEASED_MAX)))
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LeaseTotals {
    active: u64,
    partitions_with_leases: u64,
    total_batch_size: u64,
    total_acked: u64,
}

/// Dead letters, and what most of the newest died of.
async fn letters(
    call: &Call<'_>,
    queue: Option<&str>,
    queues: &[QueueSummary],
) -> Result<DeadLetterTotals, ApiError> {
    let query = DeadLetterQuery {
        tenant: call.tenant,
        queue: queue.map(str::to_owned),
        limit: LETTERS_MAX,
        ..DeadLetterQuery::default()
    };
    let page = call.api()?.list_dead_letters(query.into()).await?;
    let of = |name: &str| queues.iter().any(|queue| queue.name == name);
    let (mut reasons, mut partitions) = (BTreeMap::<&str, u64>::new(), BTreeSet::new());
    for letter in page.rows.iter().filter(|letter| of(&letter.queue)) {
        *reasons.entry(&letter.error).or_default() += 1;
        partitions.insert(letter.partition_id);
    }
    let mut reasons: Vec<(&str, u64)> = reasons.into_iter().collect();
    reasons.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let counts = queues.iter().filter_map(|queue| queue.counts);
    let all: u64 = counts.map(|counts| counts.dead_letter).sum();
    Ok(DeadLetterTotals {
        total_messages: all,
        current_messages: all,
        truncated: page.total > page.rows.len() || reasons.len() > REASONS_MAX,
        affected_partitions: partitions.len(),
        top_errors: reasons
            .into_iter()
            .take(REASONS_MAX)
            .map(|(error, count)| ErrorCount { error: error.to_owned(), count })
            .collect(),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterTotals {
    total_messages: u64,
    current_messages: u64,
    #[serde(skip_serializing_if = "Not::not")]
    truncated: bool,
    affected_partitions: usize,
    top_errors: Vec<ErrorCount>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ErrorCount {
    error: String,
    count: u64,
}

/// Nodes that have written a row a short time ago.
pub(super) fn workers(range: Range, told: &[Told]) -> Vec<Worker<'_>> {
    let since = Micros(range.to.0 - i64::from(RECENT_MINUTES.max(range.width)) * 60_000_000);
    let workers = told.iter().filter_map(|Told { server, rows, .. }| {
        let (_, row) = rows.last().filter(|(minute, _)| history::at(*minute) >= since)?;
        Some(Worker {
            hostname: server,
            worker_id: 0,
            loop_lag: loop_lag(row),
            free_slots: Null,
            db_connections: Null,
            job_queue_size: Null,
            messages_processed: row.count(Count::PushMessages)
                + row.count(Count::PopMessages)
                + row.count(Count::AckMessages),
        })
    });
    workers.collect()
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Worker<'a> {
    hostname: &'a str,
    worker_id: u64,
    #[serde(flatten)]
    loop_lag: LoopLag,
    free_slots: Null,
    db_connections: Null,
    job_queue_size: Null,
    messages_processed: u64,
}

/// Get a queue in the format of older clients.
#[utoipa::path(
    get, path = "/api/v1/status/queues/{queue}", tag = "monitoring", operation_id = "StatusQueue",
    params(
        ("limit" = Option<i64>, Query, description = "Maximum number of partitions to list, 1 to 10,000. Default: as many as fit in 16 MiB. Totals always cover all partitions"),
        ("includePartitions" = Option<bool>, Query, description = "Set to `false` to return only the totals"),
    ),
    responses(
        (status = 200, body = QueueStatusResponse<'static>, description = "The queue"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn queue(call: &Call<'_>, queue: String) -> Handled {
    let is_listed = call.query.boolean("includePartitions")?.unwrap_or(true);
    let limit = if is_listed { truncation::limit(call, call.options.partitions_max)? } else { 0 };
    let found = call.api()?.queue(call.tenant, queue, limit).await?;
    let Some((detail, totals)) = found else { return Err(ApiError::not_found("Queue not found")) };
    let queue = &detail.summary;
    let bytes = 1024 + detail.partitions.len() * 640;
    let room = call.room(wide(bytes)).await?;
    let response = QueueStatusResponse {
        queue: QueueIdentity {
            id: Id(queue.id),
            name: &queue.name,
            namespace: &queue.options.namespace,
            task: &queue.options.task,
            priority: queue.options.priority,
            created_at: TimeMicros(queue.created),
            config: Options::of(&queue.options),
        },
        partitions: detail.partitions.iter().map(queues::partition).collect(),
        partitions_truncated: is_listed && detail.truncated,
        stats_age: totals.age_seconds,
        totals: QueueStatusTotals {
            partitions: queue.partitions,
            consumed: totals.consumed,
            messages: counts_net(&queue.counts.unwrap_or_default()),
        },
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueStatusResponse<'a> {
    queue: QueueIdentity<'a>,
    partitions: Vec<PartitionRow<'a>>,
    #[serde(skip_serializing_if = "Not::not")]
    partitions_truncated: bool,
    stats_age: u64,
    totals: QueueStatusTotals,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueIdentity<'a> {
    id: Id,
    name: &'a str,
    namespace: &'a str,
    task: &'a str,
    priority: i32,
    created_at: TimeMicros,
    config: Options,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueueStatusTotals {
    partitions: u64,
    consumed: u64,
    messages: QueueCounts,
}

/// Get message counts as a time series.
#[utoipa::path(
    get, path = "/api/v1/status/analytics", tag = "analytics", operation_id = "StatusAnalytics",
    params(RangeParameters),
    responses((status = 200, body = StatusAnalyticsResponse, description = "A series with one point, the current counts")),
)]
async fn analytics(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let view = call.api()?.overview(call.tenant).await?;
    wire::ok(&StatusAnalyticsResponse {
        data_points: vec![DataPoint {
            timestamp: TimeMicros(view.now),
            messages: view.counts.total,
        }],
        interval: "hour",
        from: TimeMicros(range.from),
        to: TimeMicros(range.to),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatusAnalyticsResponse {
    data_points: Vec<DataPoint>,
    interval: &'static str,
    from: TimeMicros,
    to: TimeMicros,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DataPoint {
    timestamp: TimeMicros,
    messages: u64,
}

/// CPU time as a percentage of the time that a row covers.
pub(super) fn cpu_percent(row: &Row, used_us: u64) -> Decimal {
    Decimal::ratio(used_us.saturating_mul(100), row.count(Count::SampledMs).saturating_mul(1000))
}
