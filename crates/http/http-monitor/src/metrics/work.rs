//! The series of each group's workers and results. A key never becomes a label.

use std::cmp::Reverse;
use std::time::Duration;

use queen_access::Scoped;
use queen_api::{Api, GroupWork, JOB_TIME_BOUNDS_US, WorkQuery};

use super::lag::largest_first;
use super::queues::{Histogram, Series};

/// A scrape does not wait longer for a busy node.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Every node exports what it has done as the leader, so the sum continues through a leader change.
pub(super) fn add_results(series: &mut Series, api: &Api) {
    let mut groups = api.monitoring.group_results();
    // If a family is cut, the busiest groups remain.
    groups.sort_by_key(|(.., it)| Reverse(it.total.completed + it.total.failed));
    let rows = || {
        groups.iter().map(|(tenant, queue, group, results)| {
            (*tenant, vec![("queue", queue.clone()), ("group", group.clone())], results)
        })
    };
    series.counter(
        "queen_group_completed_messages_total",
        rows().map(|(tenant, labels, it)| (tenant, labels, it.total.completed)).collect(),
    );
    series.counter(
        "queen_group_failed_attempts_total",
        rows().map(|(tenant, labels, it)| (tenant, labels, it.total.failed)).collect(),
    );
    let times = rows().map(|(tenant, labels, it)| {
        let buckets = JOB_TIME_BOUNDS_US.into_iter().zip(it.job_times).collect();
        (tenant, labels, Histogram { buckets, count: it.total.timed, sum_us: it.total.time_us })
    });
    series.histogram("queen_group_job_duration_seconds", times.collect());
}

/// Kafka clients do not poll, so they are not among the workers.
fn has_kafka_members(api: &Api, group: &queen_api::GroupWorkers) -> bool {
    let row = api.topics.kafka_row(group.tenant, &queen_api::kafka::group_key(&group.group));
    let row =
        row.and_then(|row| queen_access::KafkaGroup::read(&row, std::time::SystemTime::now()));
    row.is_some_and(|it| it.live_members > 0)
}

/// Only for the leader.
pub(super) async fn add_state(series: &mut Series, api: &Api) {
    let Ok(Ok(report)) =
        tokio::time::timeout(TIMEOUT, api.monitoring.work(WorkQuery::default())).await
    else {
        return;
    };
    let of_groups = |value: &dyn Fn(&GroupWork) -> Option<u64>| {
        largest_first(report.queues.iter().flat_map(|it| &it.groups).filter_map(|group| {
            let names = &group.workers;
            let labels =
                vec![("queue", names.queue.to_string()), ("group", names.group.to_string())];
            Some((names.tenant, labels, value(group)?))
        }))
    };
    series.gauge(
        "queen_group_workers",
        of_groups(&|group| {
            let live = group.workers.live() as u64;
            let is_known = live > 0 || !has_kafka_members(api, &group.workers);
            (report.are_workers_known && is_known).then_some(live)
        }),
    );
    series.gauge(
        "queen_group_longest_job_seconds",
        of_groups(&|group| {
            let started = group.workers.jobs().map(|(_, job)| job.started).min()?;
            Some((report.now.0 - started.0).max(0).unsigned_abs() / 1_000_000)
        }),
    );
    series.gauge(
        "queen_group_failing_keys",
        of_groups(&|group| {
            Some(group.troubled.iter().filter(|it| it.is_failing).count() as u64)
                .filter(|it| *it > 0)
        }),
    );
    let unread = report.queues.iter().filter_map(|queue| {
        let seconds = queue.whole?.unread_seconds?;
        let is_topic = Scoped::new(api, None).is_kafka_topic(queue.tenant, &queue.name);
        (!is_topic).then(|| (queue.tenant, vec![("queue", queue.name.to_string())], seconds))
    });
    series.gauge("queen_queue_unread_wait_seconds", largest_first(unread));
}
