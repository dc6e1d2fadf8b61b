//! `GET /api/v1/analytics/…`: what nodes were like and did, and what happened to queues.

pub(crate) mod findings;
pub(crate) mod queues;
pub(crate) mod workload;

use std::borrow::Cow;
use std::collections::BTreeMap;

use queen_api::Api;
use queen_history::queues::{QueueCount, QueueRow};
use queen_history::{Count, Gauge, Level, Row};

use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::history::{self, Range, Told};
use crate::routes::status::{loop_lag, merged, sum, workers};
use crate::routes::truncation::Gaps;
use crate::routes::wide;

/// What rows of nodes are asked for.
async fn told<A: Api>(call: &Call<'_, A>, range: Range) -> Result<(Vec<Told>, Gaps), ApiError> {
    let server: Option<Cow<'_, str>> = call.query.filled("hostname")?;
    // A node has one worker, which is number 0.
    let has_worker = call.query.integer("workerId")?.is_none_or(|worker| worker == 0);
    let (mut told, gaps) = history::gather(call, range).await?;
    told.retain(|told| has_worker && server.as_ref().is_none_or(|server| *server == told.server));
    Ok((told, gaps))
}

/// Processor, memory and log of each node.
pub(crate) async fn system<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let range = Range::of(call)?;
    let (told, gaps) = told(call, range).await?;
    let points = told.iter().map(|told| told.rows.len()).sum();
    let mut json = Json::with_capacity(512 + points * 1024);
    json.raw("{");
    range.show(&mut json, points);
    gaps.show(&mut json);
    json.field("replicaCount").u64(wide(told.len())).field("replicas").raw("[");
    for Told { server, port, rows } in &told {
        json.next().raw("{").field("hostname").string(server).field("port").u64((*port).into());
        json.field("workerId").u64(0).field("timeSeries").raw("[");
        for (minute, row) in rows {
            json.next().raw("{").field("timestamp").iso0(history::at(*minute));
            json.field("sampleCount").u64(row.samples());
            let used_us = row.count(Count::CpuUserUs) + row.count(Count::CpuSystemUs);
            let sampled_us = row.count(Count::SampledMs).saturating_mul(1000);
            json.field("cpuPct").ratio(used_us.saturating_mul(100), sampled_us);
            metrics(json.field("metrics"), row);
            json.raw("}");
        }
        json.raw("]}");
    }
    json.raw("]}");
    let room = call.room(wide(json.as_slice().len())).await?;
    Ok(error::ok_in(room, json))
}

fn metrics(json: &mut Json, row: &Row) {
    let gauge = |json: &mut Json, name: &str, gauge: Gauge| {
        leaf(json.field(name), row.gauge(gauge), row.samples());
    };
    json.raw("{").field("cpu").raw("{");
    for (name, count) in [("user_us", Count::CpuUserUs), ("system_us", Count::CpuSystemUs)] {
        // What a sample took on average: it is a sum, of which no parts are kept.
        let mean = row.count(count) / row.samples();
        let level = Level { least: mean, most: mean, last: mean, total: row.count(count) };
        leaf(json.field(name), level, row.samples());
    }
    json.raw("}").field("memory").raw("{");
    gauge(json, "rss_bytes", Gauge::ResidentBytes);
    gauge(json, "virtual_bytes", Gauge::VirtualBytes);
    if let Some(disk) = row.disk() {
        json.raw("}").field("disk").raw("{");
        leaf(json.field("used_bytes"), disk.used, disk.samples);
        let size = disk.total_bytes;
        leaf(
            json.field("total_bytes"),
            Level { least: size, most: size, last: size, total: size },
            1,
        );
    }
    json.raw("}").field("registries").raw("{");
    gauge(json, "response", Gauge::Parked);
    json.raw("}").field("raft").raw("{");
    gauge(json, "inflight", Gauge::InFlight);
    gauge(json, "applied_lag", Gauge::ApplyLag);
    gauge(json, "log_bytes", Gauge::LogBytes);
    gauge(json, "log_files", Gauge::LogFiles);
    json.raw("}}");
}

fn leaf(json: &mut Json, level: Level, samples: u64) {
    json.raw("{").field("avg").ratio(level.total, samples).field("min").u64(level.least);
    json.field("max").u64(level.most).field("last").u64(level.last).raw("}");
}

/// What the nodes did, all together.
pub(crate) async fn worker<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let range = Range::of(call)?;
    // Both ask the other nodes.
    let (told, steps) = tokio::join!(told(call, range), queues::steps(call, range));
    let ((told, of_nodes), (steps, mut gaps)) = (told?, steps?);
    gaps.nodes.extend(of_nodes.nodes);
    let rows = merged(&told);
    let mut json = Json::with_capacity(1024 + rows.len() * 768);
    json.raw("{");
    range.show(&mut json, rows.len());
    gaps.show(&mut json);
    json.field("timeSeries").raw("[");
    for (minute, row) in &rows {
        step(&mut json, &range, *minute, row);
    }
    json.raw("]");
    workers(&mut json, range, &told);
    json.field("queues").raw("[");
    let mut by_queue = BTreeMap::<&str, QueueRow>::new();
    for (queue, row) in steps.iter().flat_map(|(_, rows)| rows) {
        by_queue.entry(queue).or_default().add(row);
    }
    for (queue, row) in &by_queue {
        let delivered = row.count(QueueCount::PopMessages);
        if delivered > 0 {
            json.next().raw("{").field("queueName").string(queue).field("popCount").u64(delivered);
            queues::lag(&mut json, row);
            json.raw("}");
        }
    }
    json.raw("]").field("summary").raw("{");
    for (name, count) in [
        ("totalPushMessages", Count::PushMessages),
        ("totalPopMessages", Count::PopMessages),
        ("totalAckMessages", Count::AckMessages),
        ("totalPushRequests", Count::PushRequests),
        ("totalPopRequests", Count::PopRequests),
        ("totalAckRequests", Count::AckRequests),
        ("totalAckFailed", Count::AckFailed),
        ("totalDlq", Count::DeadLettered),
    ] {
        json.field(name).u64(sum(&rows, count));
    }
    let counts = call.api()?.overview(call.tenant).await?.counts;
    json.field("totalDbErrors").u64(0);
    json.field("pendingMessages").u64(counts.pending.saturating_sub(counts.processing)).raw("}}");
    let room = call.room(wide(json.as_slice().len())).await?;
    Ok(error::ok_in(room, json))
}

fn step(json: &mut Json, range: &Range, minute: u32, row: &Row) {
    let (seconds, delivered) = (range.seconds(), row.count(Count::PopMessages));
    json.next().raw("{").field("timestamp").iso0(history::at(minute));
    let verbs = [
        ("push", Count::PushMessages, Count::PushRequests),
        ("pop", Count::PopMessages, Count::PopRequests),
        ("ack", Count::AckMessages, Count::AckRequests),
    ];
    for (verb, messages, requests) in verbs {
        json.field(&format!("{verb}Messages")).u64(row.count(messages));
        json.field(&format!("{verb}Requests")).u64(row.count(requests));
        json.field(&format!("{verb}PerSecond")).ratio(row.count(messages), seconds);
    }
    let done: u64 = verbs.iter().map(|(_, _, requests)| row.count(*requests)).sum();
    json.field("jobsDone").u64(done);
    loop_lag(json, row);
    json.field("avgLagMs").u64(row.count(Count::PopLagMs) / delivered.max(1));
    json.field("maxLagMs").u64(row.gauge(Gauge::PopLagMs).most).field("lagCount").u64(delivered);
    json.field("dbErrors").u64(0);
    let failed = row.count(Count::AckFailed);
    json.field("ackSuccess").u64(row.count(Count::AckMessages).saturating_sub(failed));
    json.field("ackFailed").u64(failed).field("dlqCount").u64(row.count(Count::DeadLettered));
    for name in ["freeSlots", "dbConnections", "jobQueueSize"] {
        json.field(name).null();
    }
    json.raw("}");
}
