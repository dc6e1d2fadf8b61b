//! Backlog series of queues and consumer groups.

use std::cmp::Reverse;
use std::time::Duration;

use queen_access::Scoped;
use queen_api::{Api, Demand, GroupDemand, GroupSummary, LagReport, QueueLag};

use super::queues::{One, SERIES_MAX, Series};

/// Only the node's first report can take this long: after that, a slow one is replaced by the last.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// A scrape does not wait longer for a busy node.
const DEMAND_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) async fn add(series: &mut Series, api: &Api) {
    let report = tokio::time::timeout(REPORT_TIMEOUT, api.groups.lag_report()).await;
    let mut is_complete = false;
    if let Ok(Ok(report)) = report {
        // It has its own timeout, so that a slow count does not cost the scrape its lag series.
        if let Ok(Ok(demands)) =
            tokio::time::timeout(DEMAND_TIMEOUT, api.monitoring.demands()).await
        {
            demand(series, &demands);
            unexplained(series, api, &demands);
        }
        queues(series, &report);
        groups(series, &report);
        series.single("queen_backlog_stats_age_seconds", report.age_seconds);
        is_complete = !report.exceeds_cursor_limit && report.groups.len() <= SERIES_MAX;
    }
    series.single("queen_consumer_group_lag_complete", u8::from(is_complete));
}

fn queues(series: &mut Series, report: &LagReport) {
    let of =
        |value: fn(&QueueLag) -> u64| {
            let waiting = report.queues.iter().filter(|queue| queue.pending > 0);
            largest_first(waiting.map(|queue| {
                (queue.tenant, vec![("queue", queue.queue.to_string())], value(queue))
            }))
        };
    series.gauge("queen_queue_waiting_messages", of(|queue| queue.pending));
    series.gauge("queen_queue_oldest_wait_seconds", of(|queue| queue.lag_seconds));
}

fn groups(series: &mut Series, report: &LagReport) {
    let of = |lag_min: u64, value: fn(&GroupSummary) -> u64| {
        let shown = report.groups.iter().filter(|(_, group)| group.lag >= lag_min);
        largest_first(shown.map(|(tenant, group)| {
            let labels =
                vec![("queue", group.queue.to_string()), ("group", group.group.to_string())];
            (*tenant, labels, value(group))
        }))
    };
    series.gauge("queen_group_waiting_messages", of(1, |group| group.lag));
    series.gauge("queen_group_oldest_wait_seconds", of(1, |group| group.lag_seconds));
    if report.exceeds_cursor_limit {
        return;
    }
    series.gauge("queen_consumer_group_lag_messages", of(0, |group| group.lag));
    series.gauge("queen_consumer_group_lag_seconds", of(0, |group| group.lag_seconds));
    series.gauge("queen_consumer_group_partitions_behind", of(0, |group| group.with_lag));
}

fn demand(series: &mut Series, groups: &[GroupDemand]) {
    let of = |least: u64, value: fn(&Demand) -> u64| {
        largest_first(groups.iter().filter(|row| value(&row.demand) >= least).map(|row| {
            let labels = vec![("queue", row.queue.to_string()), ("group", row.group.to_string())];
            (row.tenant, labels, value(&row.demand))
        }))
    };
    series.gauge("queen_consumer_group_deliverable_partitions", of(0, Demand::deliverable));
    series.gauge("queen_consumer_group_limited_partitions", of(1, |demand| demand.limited));
}

/// A group without a live consumer has no series, so nothing excuses its wait.
fn unexplained(series: &mut Series, api: &Api, groups: &[GroupDemand]) {
    let has_consumer = |row: &&GroupDemand| {
        let kafka = || Scoped::new(api, None).kafka_group(row.tenant, &row.group);
        row.is_polling
            || row.demand.leased + row.demand.acknowledged > 0
            || kafka().is_some_and(|it| it.live_members > 0)
    };
    let rows = groups.iter().filter(has_consumer).filter_map(|row| {
        let labels = vec![("queue", row.queue.to_string()), ("group", row.group.to_string())];
        Some((row.tenant, labels, row.unexplained_seconds?))
    });
    series.gauge("queen_group_unexplained_wait_seconds", rows.collect());
}

/// If a family is cut, the series that an alert would fire on remain.
pub(super) fn largest_first(series: impl Iterator<Item = One<u64>>) -> Vec<One<u64>> {
    let mut series: Vec<_> = series.collect();
    series.sort_by_key(|(.., value)| Reverse(*value));
    series
}
