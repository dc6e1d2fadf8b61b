//! Series that name stuck partitions.

use queen_api::Api;

use super::queues::Series;

/// Partitions that get a series. Their names are unbounded, so there are fewer than in other families.
const NAMED_MAX: usize = 100;

pub(super) fn add(series: &mut Series, api: &impl Api) {
    let stuck = api.stuck_partitions(None, NAMED_MAX);
    series.single(
        "queen_stuck_partitions",
        "Partitions whose leases keep expiring, counted once per group",
        stuck.total,
    );
    let rows = stuck.rows.into_iter().map(|row| {
        let labels = vec![("queue", row.queue), ("partition", row.partition), ("group", row.group)];
        (row.tenant, labels, row.expired_leases)
    });
    series.gauge(
        "queen_stuck_partition_expired_leases",
        "Leases that expired without progress, for the first 100 stuck partitions",
        rows.collect(),
    );
}
