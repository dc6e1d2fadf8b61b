//! Walks over the state of stream queries: which partitions have any, and how many windows are open.

use std::ops::Bound;

use queen_api::{
    OVERDUE_AFTER_MS, QuerySummary, StatePartition, StatePartitions, StatePartitionsQuery,
    WindowEnd,
};
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_state::KvView;

use crate::Views;

const ROWS_PER_HOLD: usize = 256;
/// Rows after which a page ends at the next partition.
const PAGE_ROWS: usize = 100_000;
/// Rows after which the counts of queries are not exact.
const SUMMARY_ROWS: usize = 200_000;
/// The key under which clients store a partition's watermark.
const WATERMARK_KEY: &str = "__wm__";

/// Visits a query's rows in one partition, and returns how many there are.
fn visit(views: &Views, of: (Uuid, PartitionId), mut each: impl FnMut(KvView<'_>)) -> usize {
    let (mut count, mut after) = (0, None::<String>);
    loop {
        let state = views.state.read();
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows: Vec<_> = state.query_state_from(of, from).take(ROWS_PER_HOLD).collect();
        count += rows.len();
        after = rows.get(ROWS_PER_HOLD - 1).map(|row| row.key().to_owned());
        rows.into_iter().for_each(&mut each);
        if after.is_none() {
            return count;
        }
    }
}

fn partitions_after(views: &Views, after: PartitionId) -> impl Iterator<Item = PartitionId> {
    std::iter::successors(Some(after), |after| views.state.read().next_partition_with_state(*after))
        .skip(1)
}

/// A page of the partitions in which a query has state; `None` if the query does not exist.
pub fn state_partitions(views: &Views, request: StatePartitionsQuery) -> Option<StatePartitions> {
    views.state.read().query(request.query).filter(|query| query.tenant == request.tenant)?;
    let now = views.clock.now();
    let (mut page, mut visited, mut last) = (StatePartitions::default(), 0, None);
    for id in partitions_after(views, request.after) {
        if page.rows.len() >= request.limit || visited >= PAGE_ROWS {
            page.next = last;
            break;
        }
        let mut newest = None;
        visited +=
            visit(views, (request.query, id), |row| newest = newest.max(Some(row.updated())))
                .max(1);
        last = Some(id);
        let state = views.state.read();
        let age_us = |time| (state.recorded_time(now).0 - state.real_time(time).0).max(0);
        if let Some(updated) =
            newest.filter(|updated| age_us(*updated) / 1000 >= request.untouched_for_ms)
            && let Some(row) = state.partition(id)
            && let Some(queue) = state.queue_by_number(row.queue)
        {
            page.rows.push(StatePartition {
                id,
                name: state.partition_name(row).to_owned(),
                queue: queue.name.to_string(),
                updated,
            });
        }
    }
    Some(page)
}

/// A tenant's stream queries, with their open and overdue windows.
pub fn query_summaries(views: &Views, tenant: Tenant, window_end: WindowEnd) -> Vec<QuerySummary> {
    let mut queries: Vec<_> = views
        .state
        .read()
        .queries(tenant)
        .map(|query| QuerySummary {
            id: query.id,
            name: query.name.to_owned(),
            source: query.source.to_owned(),
            sink: query.sink.map(str::to_owned),
            config_hash: query.config_hash.to_owned(),
            is_exact: true,
            ..QuerySummary::default()
        })
        .collect();
    let (due_ms, mut visited) = (views.clock.now().0 / 1000 - OVERDUE_AFTER_MS, 0);
    for query in &mut queries {
        for id in partitions_after(views, PartitionId(0)) {
            if visited >= SUMMARY_ROWS {
                query.is_exact = false;
                break;
            }
            let rows = visit(views, (query.id, id), |row| {
                query.open_windows += u64::from(!row.key().ends_with(WATERMARK_KEY));
                if let Some(end) = window_end(row.value()).filter(|end| *end < due_ms) {
                    query.overdue_windows += 1;
                    query.oldest_overdue_ms =
                        Some(query.oldest_overdue_ms.map_or(end, |oldest| oldest.min(end)));
                }
            });
            query.partitions += u64::from(rows > 0);
            visited += rows.max(1);
        }
    }
    queries
}
