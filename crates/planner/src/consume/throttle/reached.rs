//! Copies out which rates and `maxInFlight` limits are reached, for reads that explain a wait.

use std::sync::Arc;

use queen_record::ids::{Tenant, TxHash};
use queen_state::State;

use super::Throttle;
use crate::consume::Engine;

/// Groups and keys after which a step ends, so that it does not delay a plan.
const VISITED_MAX: usize = 8192;

/// The limits that one group has reached.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReachedLimits {
    /// Its tenant, queue and name.
    pub group: (Tenant, Arc<str>, Arc<str>),
    /// The limit that keeps all of its keys back.
    pub total: Option<Throttle>,
    /// The keys that wait for another limit, by the hash of their name.
    pub keys: Vec<(TxHash, Throttle)>,
}

/// A search for reached limits. [`Engine::scan_limits`] takes one step of it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LimitScan {
    /// The groups that are left, each by tenant, queue and name.
    pub groups: Vec<(Tenant, Arc<str>, Arc<str>)>,
    /// The results. A group with many keys has several.
    pub found: Vec<ReachedLimits>,
    /// The next shard of the last group's keys.
    shard: usize,
}

impl Engine {
    /// Continues a scan. It has ended when no group is left.
    pub fn scan_limits(&mut self, state: &State, scan: &mut LimitScan) {
        let mut visited = 0;
        while visited < VISITED_MAX
            && let Some(names) = scan.groups.last()
        {
            visited += 1;
            // A group that the engine does not know has no leases, and full buckets.
            let group = self.groups.find(names.0, &names.1, &names.2);
            if let Some(group) = group.filter(|group| self.has_parts(*group)) {
                // A new leader may not have counted its leases yet.
                self.load_throttle(state, group);
            }
            let now = self.throttles.now;
            if let Some(scheduler) = group.and_then(|group| self.throttles.scheduler(group))
                && let Some(shard) = scheduler.reached_in(scan.shard, now)
            {
                let total = scheduler.reached(None, now);
                let own = shard.inspect(|_| visited += 1).filter(|(_, limit)| *limit != total);
                let keys = own.filter_map(|(key, limit)| Some((key, limit?))).collect();
                scan.found.push(ReachedLimits { group: names.clone(), total, keys });
                scan.shard += 1;
            } else {
                scan.groups.pop();
                scan.shard = 0;
            }
        }
    }
}
