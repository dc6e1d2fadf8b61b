//! How the keys of one queue have recently used its workers.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use queen_api::KeyQuery;
use queen_planner::consume::{KeyUsage, WorkerUsage};
use queen_record::hash::tx_hash;
use queen_record::ids::TxHash;

#[derive(Default)]
struct GroupUsage {
    leases: f64,
    keys: HashMap<TxHash, KeyUsage>,
}

pub(super) struct Workers(BTreeMap<Arc<str>, GroupUsage>);

impl Workers {
    /// A group whose own limits have another separator has other keys, and is left out.
    pub(super) fn of(usage: &[&WorkerUsage], separator: &str, query: &KeyQuery) -> Self {
        let mut groups = BTreeMap::<_, GroupUsage>::new();
        for part in usage {
            let (_, _, name) = &part.group;
            if part.separator == separator && query.group.as_ref().is_none_or(|it| **it == **name) {
                let group = groups.entry(name.clone()).or_default();
                group.leases = part.leases;
                group.keys.extend(part.keys.iter().copied());
            }
        }
        Self(groups)
    }

    fn of_key(&self, key: &str) -> impl Iterator<Item = (&str, &KeyUsage)> {
        let id = tx_hash(key);
        self.0.iter().filter_map(move |(name, group)| Some((&**name, group.keys.get(&id)?)))
    }

    /// A key's part of all leases, from 0 to 1. `None` if no group has had any.
    pub(super) fn share(&self, key: &str) -> Option<f64> {
        let all: f64 = self.0.values().map(|group| group.leases).sum();
        let own = self.of_key(key).fold(0.0, |sum, (_, usage)| sum + usage.leases);
        (all > 0.0).then(|| (own / all).clamp(0.0, 1.0))
    }

    /// That of the shown group in which the key has had the most leases.
    pub(super) fn job_time(&self, key: &str, shows: impl Fn(&str) -> bool) -> Option<Duration> {
        let known =
            self.of_key(key).filter(|(group, usage)| usage.job_time.is_some() && shows(group));
        known.max_by(|a, b| a.1.leases.total_cmp(&b.1.leases))?.1.job_time
    }

    /// Whether the key has recently had a lease.
    pub(super) fn has_served(&self, key: &str) -> bool {
        self.of_key(key).next().is_some()
    }
}
