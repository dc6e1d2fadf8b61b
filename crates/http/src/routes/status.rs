//! `GET /api/v1/status` and what is below it: the broker in figures, now and over a time.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{Api, Counts, DeadLetterQuery, QueueSummary};
use queen_history::{Count, Gauge, Row};
use queen_record::ids::Micros;

use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::history::{self, Range, Told};
use crate::routes::queues;
use crate::routes::shared::{counts_net, options, wide};
use crate::routes::truncation;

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

/// Everything in one view.
pub(crate) async fn status<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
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
    let mut json = Json::with_capacity(2048 + queues.len() * 256 + rows.len() * 512);
    json.raw("{");
    range.show(&mut json, rows.len());
    gaps.show(&mut json);
    json.field("throughput").raw("[");
    for (minute, row) in &rows {
        throughput(&mut json, &range, *minute, row);
    }
    json.raw("]");
    consumed(call, &mut json, &queues).await?;
    messages(&mut json, &queues, &rows);
    leases(call, &mut json).await?;
    letters(call, &mut json, queue.as_deref(), &queues).await?;
    workers(&mut json, range, &told);
    json.field("errors").raw("{").field("dbErrors").u64(0);
    json.field("ackFailed").u64(sum(&rows, Count::AckFailed));
    json.field("dlqMessages").u64(sum(&rows, Count::DeadLettered)).raw("}");
    json.field("statsAge").u64(api.overview(call.tenant).await?.age_seconds).raw("}");
    let room = call.room(wide(json.as_slice().len())).await?;
    Ok(error::ok_in(room, json))
}

/// One step of the time.
fn throughput(json: &mut Json, range: &Range, minute: u32, row: &Row) {
    let (seconds, delivered) = (range.seconds(), row.count(Count::PopMessages));
    json.next().raw("{").field("timestamp").iso0(history::at(minute));
    for (name, rate, count) in [
        ("ingested", "ingestedPerSecond", Count::PushMessages),
        ("processed", "processedPerSecond", Count::AckMessages),
        ("popMessages", "popPerSecond", Count::PopMessages),
    ] {
        let count = row.count(count);
        json.field(name).u64(count).field(rate).ratio(count, seconds);
    }
    json.field("avgLagMs").u64(row.count(Count::PopLagMs) / delivered.max(1));
    json.field("maxLagMs").u64(row.gauge(Gauge::PopLagMs).most);
    loop_lag(json, row);
    json.field("minFreeSlots").null().field("dbErrors").u64(0);
    json.field("ackFailed").u64(row.count(Count::AckFailed));
    json.field("dlqCount").u64(row.count(Count::DeadLettered));
    let sampled_us = row.count(Count::SampledMs).saturating_mul(1000);
    for (name, count) in
        [("queenCpuUserPct", Count::CpuUserUs), ("queenCpuSysPct", Count::CpuSystemUs)]
    {
        json.field(name).ratio(row.count(count).saturating_mul(100), sampled_us);
    }
    let resident = row.gauge(Gauge::ResidentBytes);
    json.field("queenRssMb").ratio(resident.total / row.samples(), 1 << 20);
    for name in ["dbPoolActive", "dbPoolIdle", "dbPoolSize"] {
        json.field(name).null();
    }
    json.raw("}");
}

/// How late timers were, ms.
pub(super) fn loop_lag(json: &mut Json, row: &Row) {
    let mean = row.gauge(Gauge::LoopLagUs).total / row.samples();
    json.field("avgEventLoopLagMs").ratio(mean, 1000);
    json.field("maxEventLoopLagMs").ratio(row.gauge(Gauge::LoopLagMostUs).most, 1000);
}

/// Queues that hold messages, with what their groups have consumed.
async fn consumed<A: Api>(
    call: &Call<'_, A>,
    json: &mut Json,
    queues: &[QueueSummary],
) -> Result<(), ApiError> {
    let mut consumed: BTreeMap<String, u64> = BTreeMap::new();
    for group in call.api()?.groups(call.tenant).await? {
        *consumed.entry(group.queue.to_string()).or_default() += group.consumed;
    }
    let holds = |queue: &&QueueSummary| queue.counts.is_some_and(|counts| counts.total > 0);
    json.field("queues").raw("[");
    for queue in queues.iter().filter(holds) {
        json.next().raw("{").field("id").uuid(&queue.id).field("name").string(&queue.name);
        json.field("namespace").string(&queue.options.namespace);
        json.field("task").string(&queue.options.task);
        json.field("partitions").u64(queue.partitions);
        let done = consumed.get(&queue.name).copied().unwrap_or(0);
        json.field("totalConsumed").u64(done).raw("}");
    }
    json.raw("]");
    Ok(())
}

fn messages(json: &mut Json, queues: &[QueueSummary], rows: &[(u32, Row)]) {
    let mut all = Counts::default();
    for counts in queues.iter().filter_map(|queue| queue.counts) {
        all.total += counts.total;
        all.pending += counts.pending;
        all.processing += counts.processing;
        all.completed += counts.completed;
        all.dead_letter += counts.dead_letter;
    }
    json.field("messages").raw("{").field("total").u64(all.total);
    json.field("pending").u64(all.pending.saturating_sub(all.processing));
    json.field("processing").u64(all.processing).field("completed").u64(all.completed);
    json.field("failed").u64(0).field("deadLetter").u64(all.dead_letter);
    let verbs = [
        ("push", Count::PushRequests, Count::PushMessages),
        ("pop", Count::PopRequests, Count::PopMessages),
        ("ack", Count::AckRequests, Count::AckMessages),
    ];
    json.field("requests").raw("{");
    for (name, requests, _) in verbs {
        json.field(name).u64(sum(rows, requests));
    }
    json.raw("}").field("batchEfficiency").raw("{");
    for (name, requests, messages) in verbs {
        json.field(name).ratio(sum(rows, messages), sum(rows, requests));
    }
    json.raw("}}");
}

async fn leases<A: Api>(call: &Call<'_, A>, json: &mut Json) -> Result<(), ApiError> {
    let busy = call.api()?.busy_partitions(call.tenant, None, LEASED_MAX).await?;
    let leased = busy.rows.iter().map(|row| row.backlog.processing).filter(|count| *count > 0);
    let (partitions, messages) = leased.fold((0, 0), |(n, sum), count| (n + 1, sum + count));
    json.field("leases").raw("{").field("active").u64(partitions);
    json.field("partitionsWithLeases").u64(partitions).field("totalBatchSize").u64(messages);
    json.field("totalAcked").u64(0).raw("}");
    truncation::flag(json, "leasesTruncated", busy.truncated || busy.walked > wide(LEASED_MAX));
    Ok(())
}

/// Dead letters, and what most of the newest died of.
async fn letters<A: Api>(
    call: &Call<'_, A>,
    json: &mut Json,
    queue: Option<&str>,
    queues: &[QueueSummary],
) -> Result<(), ApiError> {
    let query = DeadLetterQuery {
        tenant: call.tenant,
        queue: queue.map(str::to_owned),
        limit: LETTERS_MAX,
        ..DeadLetterQuery::default()
    };
    let page = call.api()?.dead_letters(query).await?;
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
    json.field("deadLetterQueue").raw("{").field("totalMessages").u64(all);
    json.field("currentMessages").u64(all);
    truncation::flag(
        json,
        "truncated",
        page.total > page.rows.len() || reasons.len() > REASONS_MAX,
    );
    json.field("affectedPartitions").u64(wide(partitions.len())).field("topErrors").raw("[");
    for (reason, count) in reasons.into_iter().take(REASONS_MAX) {
        json.next().raw("{").field("error").string(reason).field("count").u64(count).raw("}");
    }
    json.raw("]}");
    Ok(())
}

/// Nodes that have written a row a short time ago.
pub(super) fn workers(json: &mut Json, range: Range, told: &[Told]) {
    let since = Micros(range.to.0 - i64::from(RECENT_MINUTES.max(range.width)) * 60_000_000);
    json.field("workers").raw("[");
    for Told { server, rows, .. } in told {
        let Some((_, row)) = rows.last().filter(|(minute, _)| history::at(*minute) >= since) else {
            continue;
        };
        json.next().raw("{").field("hostname").string(server).field("workerId").u64(0);
        loop_lag(json, row);
        for name in ["freeSlots", "dbConnections", "jobQueueSize"] {
            json.field(name).null();
        }
        let messages = [Count::PushMessages, Count::PopMessages, Count::AckMessages];
        let messages = messages.map(|count| row.count(count)).into_iter().sum();
        json.field("messagesProcessed").u64(messages).raw("}");
    }
    json.raw("]");
}

/// One queue with its partitions.
pub(crate) async fn queue<A: Api>(call: &Call<'_, A>, queue: String) -> Result<Answer, ApiError> {
    let is_listed = call.query.boolean("includePartitions")?.unwrap_or(true);
    let limit = if is_listed { truncation::limit(call, call.options.partitions_max)? } else { 0 };
    let found = call.api()?.queue_with_totals(call.tenant, queue, limit).await?;
    let Some((detail, totals)) = found else { return Err(ApiError::not_found("Queue not found")) };
    let queue = &detail.summary;
    let bytes = 1024 + detail.partitions.len() * 640;
    let room = call.room(wide(bytes)).await?;
    let mut json = Json::with_capacity(bytes);
    json.raw("{").field("queue").raw("{").field("id").uuid(&queue.id);
    json.field("name").string(&queue.name).field("namespace").string(&queue.options.namespace);
    json.field("task").string(&queue.options.task);
    json.field("priority")
        .i64(queue.options.priority.into())
        .field("createdAt")
        .iso6(queue.created);
    options(json.field("config"), &queue.options).raw("}").field("partitions").raw("[");
    for row in &detail.partitions {
        queues::partition(&mut json, row);
    }
    truncation::flag(json.raw("]"), "partitionsTruncated", is_listed && detail.truncated);
    json.field("statsAge").u64(totals.age_seconds).field("totals").raw("{");
    json.field("partitions").u64(queue.partitions).field("consumed").u64(totals.consumed);
    counts_net(json.field("messages"), &queue.counts.unwrap_or_default()).raw("}}");
    Ok(error::ok_in(room, json))
}

/// How many messages there are, as a series of one point.
pub(crate) async fn analytics<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let range = Range::of(call)?;
    let view = call.api()?.overview(call.tenant).await?;
    let mut json = Json::new();
    json.raw("{").field("dataPoints").raw("[{").field("timestamp").iso6(view.now);
    json.field("messages").u64(view.counts.total).raw("}]").field("interval").string("hour");
    json.field("from").iso6(range.from).field("to").iso6(range.to).raw("}");
    Ok(error::ok(json))
}
