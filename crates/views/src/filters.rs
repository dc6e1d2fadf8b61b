//! The filters of groups, and the messages that none of them admits.

use std::sync::Arc;

use queen_api::Filter;
use queen_record::ids::Tenant;
use queen_state::State;

use super::walk::{self, At, Target};
use crate::Views;

/// The filter of a group, if it has one.
pub fn group_filter(
    state: &State,
    tenant: Tenant,
    queue: &str,
    group: &str,
) -> Option<Arc<Filter>> {
    let queue = state.has_filters().then(|| state.queue(tenant, queue))??;
    Some(queue.group(group)?.filter()?.current().clone())
}

/// The messages in the partitions that the filters of all groups exclude by name; `None` if no group has a filter.
pub fn unread(views: &Views, tenant: Tenant, queue: &str) -> Option<u64> {
    let target = Target::find(views, tenant, queue)?;
    let filters = {
        let state = views.state.read();
        let queue = target.queue(&state)?;
        state.filtered_groups(queue).next()?;
        let consumers = queue.groups().filter(|group| group.is_consumer());
        consumers.map(|it| Some(it.filter()?.current().clone())).collect::<Option<Vec<_>>>()
    };
    let Some(filters) = filters else { return Some(0) };
    let mut unread = 0;
    walk::all(views, &target, |at @ At { state, id, row, .. }| {
        if !filters.iter().any(|filter| filter.admits_partition(queue, at.name())) {
            unread += state.message_count(id, row);
        }
    });
    Some(unread)
}
