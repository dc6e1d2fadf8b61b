//! Copies out which rates and `maxInFlight` limits are reached, and which keys use the workers.

use std::sync::Arc;
use std::time::Duration;

use queen_ops::consume::Throttle;
use queen_record::ids::{Micros, Tenant, TxHash};

use super::Throttles;
use crate::{EngineGroup, Scheduler};

/// The limits that one group has reached.
#[derive(Clone, Debug)]
pub struct ReachedLimits {
    /// Its tenant, queue and name.
    pub group: (Tenant, Arc<str>, Arc<str>),
    /// The limit that keeps all of its keys back.
    pub total: Option<Throttle>,
    /// The keys that wait for another limit, by the hash of their name.
    pub keys: Vec<(TxHash, Throttle)>,
    /// The keys of [`LimitScan::partitions`] that do not.
    pub free_keys: Vec<TxHash>,
}

/// How much one key has recently used the workers of a group.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyUsage {
    /// The moving average of its leases.
    pub leases: f64,
    /// The usual time of a message, if a lease has been measured.
    pub job_time: Option<Duration>,
}

/// The usage of some keys of one group.
#[derive(Clone, Debug)]
pub struct WorkerUsage {
    /// Its tenant, queue and name.
    pub group: (Tenant, Arc<str>, Arc<str>),
    /// The separator of its limits.
    pub separator: String,
    /// The moving average of all its leases.
    pub leases: f64,
    /// By the hash of the key.
    pub keys: Vec<(TxHash, KeyUsage)>,
}

/// A search for reached limits. [`Throttles::scan_group`] continues it.
#[derive(Clone, Debug, Default)]
pub struct LimitScan {
    /// The groups that are left, each by tenant, queue and name.
    pub groups: Vec<(Tenant, Arc<str>, Arc<str>)>,
    /// The results. A group with many keys has several.
    pub found: Vec<ReachedLimits>,
    /// If it is set at the start, the scan also collects the usage of keys.
    pub usage: Option<Vec<WorkerUsage>>,
    /// If it is set, the scan covers only the keys of the partitions with these names.
    pub partitions: Option<Vec<String>>,
    /// The next shard of the last group's keys.
    shard: usize,
}

impl Throttles {
    /// Continues a scan with its last group, and returns the number of keys that it has visited.
    /// `group` is that group's number, if it has one.
    pub fn scan_group(&self, scan: &mut LimitScan, group: Option<EngineGroup>) -> usize {
        let scheduler = group.and_then(|group| self.scheduler(group));
        if let Some(partitions) = &scan.partitions {
            let of = |names| ReachedLimits::of(names, scheduler, partitions, self.now);
            scan.found.extend(scan.groups.pop().map(of));
            partitions.len()
        } else if let Some(keys) = scheduler.and_then(|it| scan.copy_shard(it, self.now)) {
            scan.shard += 1;
            keys
        } else {
            scan.groups.pop();
            scan.shard = 0;
            0
        }
    }
}

impl ReachedLimits {
    /// For the keys of some partitions.
    fn of(
        group: (Tenant, Arc<str>, Arc<str>),
        scheduler: Option<&Scheduler>,
        partitions: &[String],
        now: Micros,
    ) -> Self {
        let total = scheduler.and_then(|it| it.reached(now));
        let mut found = Self { group, total, keys: Vec::new(), free_keys: Vec::new() };
        let Some(scheduler) = scheduler else { return found };
        for key in partitions.iter().map(|name| scheduler.key_of(name)) {
            match scheduler.reached_by(key, now).filter(|limit| Some(*limit) != total) {
                Some(limit) => found.keys.push((key, limit)),
                None => found.free_keys.push(key),
            }
        }
        found
    }
}

impl LimitScan {
    /// Returns the number of visited keys; `None` after the last shard.
    fn copy_shard(&mut self, scheduler: &Scheduler, now: Micros) -> Option<usize> {
        let (group, mut visited) = (self.groups.last()?, None);
        if let Some(shard) = scheduler.reached_in(self.shard, now) {
            let (total, visited) = (scheduler.reached(now), visited.insert(0));
            let own = shard.inspect(|_| *visited += 1).filter(|(_, limit)| *limit != total);
            let keys = own.filter_map(|(key, limit)| Some((key, limit?))).collect();
            self.found.push(ReachedLimits {
                group: group.clone(),
                total,
                keys,
                free_keys: Vec::new(),
            });
        }
        if let Some((found, separator)) = self.usage.as_mut().zip(scheduler.separator())
            && let Some(shard) = scheduler.usage_in(self.shard)
        {
            let visited = visited.get_or_insert(0);
            let known = shard.inspect(|_| *visited += 1).filter(|(_, usage, _)| usage.is_known());
            let keys = known.map(|(key, usage, leases)| {
                let job_time = usage.job_us().map(|us| Duration::from_secs_f32(us / 1e6));
                (key, KeyUsage { leases: usage.load.average(leases, now), job_time })
            });
            found.push(WorkerUsage {
                group: group.clone(),
                separator: separator.to_owned(),
                leases: scheduler.load(now),
                keys: keys.collect(),
            });
        }
        visited
    }
}
