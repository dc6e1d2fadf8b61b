//! The last known copy of the limits that are reached. Only the leader's core thread counts them.
//!
//! A read that explains waits renews the copy first. A walk in the background uses the last one.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use queen_api::Throttle;
use queen_planner::consume::{LimitScan, ReachedLimits};
use queen_record::ids::{Tenant, TxHash};
use queen_state::internal::LimitTable;
use queen_state::{Queue, State};

use crate::Views;

/// A tenant, a queue and a group.
type GroupName = (Tenant, Arc<str>, Arc<str>);

/// The limits that one group has reached.
#[derive(Clone, Default)]
pub(crate) struct Reached {
    pub(crate) total: Option<Throttle>,
    pub(crate) keys: HashMap<TxHash, Throttle>,
}

#[derive(Default)]
pub(crate) struct ReachedByGroup(Mutex<BTreeMap<GroupName, Arc<Reached>>>);

impl ReachedByGroup {
    pub(crate) fn of(&self, queue: &Queue, group: &str) -> Arc<Reached> {
        let name = (queue.tenant, queue.name.clone(), group.into());
        self.0.lock().get(&name).cloned().unwrap_or_default()
    }
}

impl Views {
    /// A scan of the groups that may have limits. `None` selects every tenant or queue.
    pub fn limit_scan(&self, tenant: Option<Tenant>, queue: Option<&str>) -> LimitScan {
        let state = self.state.read();
        let mut scan = LimitScan::default();
        let selected = state.catalog().all_queues().filter(|row| {
            tenant.is_none_or(|it| it == row.tenant) && queue.is_none_or(|it| *it == *row.name)
        });
        for row in selected.filter(|row| has_limits(&state, row)) {
            scan.groups
                .extend(row.groups().map(|it| (row.tenant, row.name.clone(), it.name.clone())));
        }
        scan
    }

    /// Stores the results of the [`Views::limit_scan`] with the same selection.
    pub fn set_reached_limits(
        &self,
        tenant: Option<Tenant>,
        queue: Option<&str>,
        found: Vec<ReachedLimits>,
    ) {
        let mut groups: BTreeMap<_, Reached> = BTreeMap::new();
        for part in found {
            let reached = groups.entry(part.group).or_default();
            reached.total = part.total;
            reached.keys.extend(part.keys);
        }
        let mut known = self.reached.0.lock();
        known.retain(|(of, name, _), _| {
            tenant.is_some_and(|it| it != *of) || queue.is_some_and(|it| *it != **name)
        });
        known.extend(groups.into_iter().map(|(name, reached)| (name, Arc::new(reached))));
    }

    /// Stores the results of a scan of some partitions of a queue. Returns whether they differ from
    /// the copy.
    pub fn update_reached_limits(
        &self,
        tenant: Tenant,
        queue: &str,
        found: Vec<ReachedLimits>,
    ) -> bool {
        let (mut known, mut has_changed) = (self.reached.0.lock(), false);
        if found.is_empty() {
            // The queue has no limits, or no longer has any.
            let before = known.len();
            known.retain(|(of, name, _), _| *of != tenant || **name != *queue);
            return known.len() < before;
        }
        for ReachedLimits { group, total, keys, free_keys } in found {
            let reached = known.entry(group).or_default();
            // A group without a scheduler reports no key.
            let is_unlimited = keys.is_empty() && free_keys.is_empty();
            if reached.total == total
                && keys.iter().all(|(key, limit)| reached.keys.get(key) == Some(limit))
                && !free_keys.iter().any(|key| reached.keys.contains_key(key))
                && (!is_unlimited || reached.keys.is_empty())
            {
                continue;
            }
            has_changed = true;
            let reached = Arc::make_mut(reached);
            reached.total = total;
            reached.keys.extend(keys);
            for key in &free_keys {
                reached.keys.remove(key);
            }
            if is_unlimited {
                reached.keys = HashMap::new();
            }
        }
        has_changed
    }
}

/// It does not decode them.
fn has_limits(state: &State, queue: &Queue) -> bool {
    state.has_rows(LimitTable::of_queue(queue.id))
}
