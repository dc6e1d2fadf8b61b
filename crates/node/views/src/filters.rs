//! The filters of groups, and the messages that none of them admits.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_api::Filter;
use queen_record::ids::Tenant;
use queen_state::{Queue, State};

use super::walk::{self, At, Target};
use crate::Views;

/// The filter of a group, if it has one.
pub fn group_filter(
    state: &State,
    tenant: Tenant,
    queue: &str,
    group: &str,
) -> Option<Arc<Filter>> {
    let queue = state.catalog().has_filters().then(|| state.queue(tenant, queue))??;
    Some(queue.group(group)?.filter()?.current().clone())
}

/// The filters of a queue's groups; `None` unless every group has one.
fn all_filters(state: &State, queue: &Queue) -> Option<Vec<Arc<Filter>>> {
    state.catalog().filtered_groups(queue).next()?;
    queue
        .groups()
        .filter(|group| group.is_consumer())
        .map(|it| Some(it.filter()?.current().clone()))
        .collect()
}

fn is_excluded(filters: &[Arc<Filter>], queue: &str, partition: &str) -> bool {
    !filters.iter().any(|filter| filter.admits_partition(queue, partition))
}

/// The messages in the partitions that the filters of all groups exclude by name; `None` if no group has a filter.
pub fn unread(views: &Views, tenant: Tenant, queue: &str) -> Option<u64> {
    let target = Target::find(views, tenant, queue)?;
    let filters = {
        let state = views.state.read();
        let queue = target.queue(&state)?;
        state.catalog().filtered_groups(queue).next()?;
        all_filters(&state, queue)
    };
    let Some(filters) = filters.filter(|all| all.iter().all(|it| it.reads_names())) else {
        return Some(0);
    };
    let mut unread = 0;
    walk::all(views, &target, |at @ At { state, id, row, .. }| {
        if is_excluded(&filters, queue, at.name()) {
            unread += state.removals().message_count(id, row);
        }
    });
    Some(unread)
}

/// The same for each queue of a tenant that has a filtered group.
pub fn unread_by_queue(views: &Views, tenant: Tenant) -> BTreeMap<String, u64> {
    let state = views.state.read();
    let queues = state.catalog().queues(tenant).take_while(|_| state.catalog().has_filters());
    let names: Vec<_> = queues
        .filter(|it| state.catalog().filtered_groups(it).next().is_some())
        .map(|it| it.name.to_string())
        .collect();
    drop(state);
    names
        .into_iter()
        .filter_map(|name| unread(views, tenant, &name).map(|count| (name, count)))
        .collect()
}

/// Whether the filters of all groups exclude each of these partitions by name. Empty unless every group has a filter.
pub fn excluded_partitions(
    state: &State,
    tenant: Tenant,
    queue: &str,
    partitions: &[&str],
) -> Vec<bool> {
    let Some(filters) = state.queue(tenant, queue).and_then(|it| all_filters(state, it)) else {
        return Vec::new();
    };
    partitions.iter().map(|partition| is_excluded(&filters, queue, partition)).collect()
}
