//! Collects the evidence about each queue.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{KeyQuery, StopQuery, WorkReport};
use queen_findings::Finding;
use queen_findings::work::{Evidence, of_queue};
use queen_http_core::call::Call;
use queen_http_core::error::ApiError;

/// The held partitions, stuck partitions and pauses that are read.
const STOPS_MAX: usize = 2000;
/// The full queues in which the largest key is looked up.
const FULL_QUEUES_MAX: usize = 10;

pub(super) async fn judge(
    call: &Call<'_>,
    report: &WorkReport,
    fetched: &BTreeSet<String>,
) -> Result<Vec<Finding>, ApiError> {
    let (api, tenant) = (call.api()?, call.tenant);
    let mut all = BTreeMap::new();
    let mut lookups = 0..FULL_QUEUES_MAX;
    for queue in &report.queues {
        let name = &*queue.name;
        let groups = queue.groups.iter().map(|it| &*it.workers.group);
        let mut evidence = Evidence {
            now: report.now,
            are_workers_known: report.are_workers_known,
            is_read_by_offset: fetched.contains(name) || api.is_kafka_topic(tenant, name),
            kafka_groups: groups.filter(|it| api.kafka_group(tenant, it).is_some()).collect(),
            ..Evidence::default()
        };
        let is_full = queue.whole.is_some_and(|it| it.is_full) && queue.separator.is_some();
        if is_full && lookups.next().is_some() {
            let query =
                KeyQuery { tenant, queue: Some(name.to_owned()), limit: 20, ..KeyQuery::default() };
            let rows = api.keys(query).await?.rows;
            evidence.filled_by = rows.into_iter().find_map(|row| row.queue_filled_by);
        }
        all.insert(name, evidence);
    }
    let only = report.queues.first().filter(|_| report.queues.len() == 1);
    let queue = only.map(|queue| queue.name.to_string());
    let query = StopQuery { tenant: Some(tenant), queue, limit: STOPS_MAX, ..StopQuery::default() };
    for held in api.held_partitions(&query) {
        all.get_mut(&*held.queue).into_iter().for_each(|it| it.held.push(held.clone()));
    }
    for stuck in api.stuck_partitions(tenant, STOPS_MAX).rows {
        all.get_mut(&*stuck.queue).into_iter().for_each(|it| it.stuck.push(stuck.clone()));
    }
    for pause in api.pauses(&query) {
        all.get_mut(&*pause.queue).into_iter().for_each(|it| it.pauses.push(pause.clone()));
    }
    let judged = report.queues.iter().filter_map(|it| Some(of_queue(it, all.get(&*it.name)?)));
    Ok(judged.flatten().collect())
}
