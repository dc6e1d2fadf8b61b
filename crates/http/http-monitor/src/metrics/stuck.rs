//! Series that name stuck, held and paused partitions.

use std::collections::BTreeMap;

use queen_api::{Api, StopQuery};

use super::queues::Series;

/// Partitions that get a series. Their names are unbounded, so there are fewer than in other families.
const NAMED_MAX: usize = 100;
/// Pauses that one scrape counts.
const PAUSES_MAX: usize = 100_000;

/// A partition's name is often a customer's, so a page that needs no token may have to omit it.
pub(super) fn add(series: &mut Series, api: &Api, names_partitions: bool) {
    let stuck = api.delivery.stuck_partitions(None, NAMED_MAX);
    series.single("queen_stuck_partitions", stuck.total);
    let mut worst = BTreeMap::new();
    for row in stuck.rows {
        let partition = names_partitions.then_some(row.partition);
        let most = worst.entry((row.tenant, row.queue, partition, row.group)).or_default();
        *most = row.expired_leases.max(*most);
    }
    let rows = worst.into_iter().map(|((tenant, queue, partition, group), expired_leases)| {
        let labels = [("queue", Some(queue)), ("partition", partition), ("group", Some(group))];
        let labels = labels.into_iter().filter_map(|(name, value)| Some((name, value?)));
        (tenant, labels.collect(), expired_leases)
    });
    series.gauge("queen_stuck_partition_expired_leases", rows.collect());
    let mut query = StopQuery::default();
    let held = api.delivery.held_partitions(&query).into_iter().map(|held| {
        let labels = vec![("queue", held.queue.to_string()), ("group", held.group.to_string())];
        (held.tenant, labels, held.count)
    });
    series.gauge("queen_held_partitions", held.collect());
    let suspended = api
        .tenants
        .suspended_expiry()
        .into_iter()
        .map(|(tenant, queue)| (tenant, vec![("queue", queue)], 1));
    series.gauge("queen_expiry_suspended", suspended.collect());
    query.limit = PAUSES_MAX;
    let mut pauses: BTreeMap<_, usize> = BTreeMap::new();
    for pause in api.delivery.pauses(&query) {
        *pauses.entry((pause.tenant, pause.queue)).or_default() += 1;
    }
    let pauses = pauses
        .into_iter()
        .map(|((tenant, queue), count)| (tenant, vec![("queue", queue.to_string())], count));
    series.gauge("queen_pauses", pauses.collect());
}
