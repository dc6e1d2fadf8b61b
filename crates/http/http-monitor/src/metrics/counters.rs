//! The counters of each queue. Every node exports what it has done as the leader, so their sum
//! continues through a leader change.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use queen_api::{Api, QueueCounters};

use super::queues::Series;

/// The refusals that a correct client can meet. Their series exist before the first one.
const CAPS: [&str; 2] = ["backlog_full", "quota_exceeded"];

pub(super) fn add(series: &mut Series, api: &Api) {
    let mut queues = api.monitoring.queue_counters();
    // If a family is cut, the busiest queues remain.
    queues.sort_by_key(|queue| Reverse(queue.pushed + queue.flow.delivered));
    let mut family = |name: &str, count: fn(&QueueCounters) -> u64| {
        let rows =
            queues.iter().map(|it| (it.tenant, vec![("queue", it.queue.to_string())], count(it)));
        series.counter(name, rows.collect());
    };
    family("queen_queue_pushed_messages_total", |it| it.pushed);
    family("queen_queue_delivered_messages_total", |it| it.flow.delivered);
    family("queen_queue_completed_messages_total", |it| it.flow.completed);
    family("queen_queue_failed_messages_total", |it| it.flow.failed);
    family("queen_queue_dead_lettered_messages_total", |it| it.flow.dead_lettered);
    let refused = queues.iter().flat_map(|it| {
        let caps = CAPS.into_iter().map(|code| (code, 0));
        let counts: BTreeMap<&str, u64> = caps.chain(it.refused.iter().copied()).collect();
        counts.into_iter().map(|(code, count)| {
            (it.tenant, vec![("queue", it.queue.to_string()), ("reason", code.to_owned())], count)
        })
    });
    series.counter("queen_queue_refused_messages_total", refused.collect());
}
