//! `/metrics` (for people), `/metrics/prometheus`, `/status`, and the refresh that has nothing to do.

mod cluster;
mod lag;
mod queues;
mod stuck;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::Api;
use queen_history::queues::QueueCount;

use crate::app::Call;
use crate::error::{self, Answer};
use crate::json::Json;
use crate::routes::health;
use queues::Series;

/// Counts since the process started; the fields without a source here are 0 by contract.
pub(crate) fn json<A: Api>(call: &Call<'_, A>) -> Answer {
    let stats = &call.options.stats;
    let mut json = Json::new();
    json.raw("{").field("uptime").u64(stats.uptime().as_secs());
    for (name, total) in [("requests", stats.requests()), ("messages", stats.messages())] {
        json.field(name).raw("{").field("total").u64(total).field("rate").u64(0).raw("}");
    }
    json.field("memory").raw("{").field("rss").u64((call.options.resident_bytes)());
    for name in ["heapTotal", "heapUsed", "external", "arrayBuffers"] {
        json.field(name).u64(0);
    }
    json.raw("}").field("cpu").raw("{").field("user").u64(0).field("system").u64(0).raw("}");
    json.field("engine").string("raft").field("raft").raw("{");
    health::node(&mut json, &call.gate.health());
    json.raw("}}");
    error::ok(json)
}

/// The text that the program makes of its recorder, and series of single queues.
pub(crate) async fn prometheus<A: Api>(call: &Call<'_, A>) -> Answer {
    let mut text = (call.options.prometheus)();
    let mut series = Series::default();
    let served = call.options.stats.queues.last();
    let delivered = served.iter().filter(|(.., row)| row.count(QueueCount::PopMessages) > 0);
    let lags = delivered.flat_map(|(tenant, queue, row)| {
        let mean = row.count(QueueCount::PopLagMs) / row.count(QueueCount::PopMessages);
        [("avg", mean), ("max", row.lag_most_ms)].map(|(stat, value)| {
            let labels = vec![("queue", queue.clone()), ("stat", stat.to_owned())];
            (*tenant, labels, value)
        })
    });
    series.gauge(
        "queen_queue_pop_lag_milliseconds",
        "time from push to delivery in the last minute",
        lags.collect(),
    );
    let conflated = served.iter().filter(|(.., row)| row.count(QueueCount::Conflated) > 0);
    series.gauge(
        "queen_queue_conflated_per_minute",
        "messages left out for newer ones in the last minute",
        conflated
            .map(|(tenant, queue, row)| {
                let labels = vec![("queue", queue.clone())];
                (*tenant, labels, row.count(QueueCount::Conflated))
            })
            .collect(),
    );
    let health = call.gate.health();
    cluster::add(&mut series, call, &health);
    // The leader speaks for all: else everything would be counted once for each node.
    if let Ok(api) = call.api()
        && health.role == "leader"
    {
        stuck::add(&mut series, api);
        let letters = api.dead_letter_counts().into_iter();
        series.gauge(
            "queen_dlq_depth_by_queue",
            "dead letters of a queue",
            letters.map(|(tenant, queue, count)| (tenant, vec![("queue", queue)], count)).collect(),
        );
        lag::add(&mut series, api).await;
    }
    text.push_str(&series.into_text());
    error::answer(StatusCode::OK, "text/plain; version=0.0.4", Bytes::from(text))
}

/// The process runs.
pub(crate) fn status() -> Answer {
    let mut json = Json::new();
    json.raw("{").field("status").string("ok").field("engine").string("raft").raw("}");
    error::ok(json)
}

/// Statistics are always fresh here; client libraries call this route.
pub(crate) fn refresh() -> Answer {
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("refreshed").bool(false);
    json.field("engine").string("raft").raw("}");
    error::ok(json)
}
