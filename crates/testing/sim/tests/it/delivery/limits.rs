//! The model's limits. A bucket has a lower and an upper bound, because a leader may forget one that no rate applies to.

use std::collections::BTreeMap;

use queen_model::{DeliveryLimits, Limit};

use super::model::{Key, Model, PARTITIONS};

/// Tokens within which the model and the node may round differently.
const TOLERANCE: f64 = 0.004;

#[derive(Default)]
pub(super) struct Limits {
    pub(super) set: DeliveryLimits,
    /// The least and the most tokens that are spent, by group and key. `None` is the whole group.
    spent: BTreeMap<(usize, Option<&'static str>), (f64, f64)>,
}

impl Limits {
    fn of(&self, key: Option<&str>) -> Limit {
        if key.is_some() { self.set.per_key } else { self.set.total }
    }

    pub(super) fn refill(&mut self, micros: i64) {
        let seconds = f64::from(i32::try_from(micros).unwrap()) / 1e6;
        for key in self.spent.keys().copied().collect::<Vec<_>>() {
            let (limit, (least, most)) = (self.of(key.1), self.spent[&key]);
            let left = limit.rate_per_second.zip(limit.capacity()).map(|(rate, capacity)| {
                [least, most].map(|spent| (spent.min(capacity) - rate * seconds).max(0.0)).into()
            });
            self.spent.insert(key, left.unwrap_or((0.0, most)));
        }
    }

    /// A new leader starts with full buckets.
    pub(super) fn forget(&mut self) {
        self.spent.clear();
    }
}

impl Model {
    pub(super) fn key_name(&self, partition: usize) -> &'static str {
        self.limits.set.key_of(PARTITIONS[partition])
    }

    pub(super) fn is_key_delayed(&self, (group, partition): Key) -> bool {
        self.key_delays.get(&(group, self.key_name(partition))).is_some_and(|it| *it > self.now)
    }

    /// The messages that the limits certainly allow, and those that they may allow.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "small numbers")]
    pub(super) fn allowance(&self, key @ (group, partition): Key) -> (usize, usize) {
        let mut allowed = if self.is_key_delayed(key) { (0, 0) } else { (usize::MAX, usize::MAX) };
        for name in [None, Some(self.key_name(partition))] {
            let limit = self.limits.of(name);
            let leases = (0..PARTITIONS.len()).filter(|other| {
                name.is_none_or(|name| name == self.key_name(*other))
                    && self.reader((group, *other)).progress.lease.is_some()
            });
            if limit.max_in_flight.is_some_and(|max| leases.count() >= max as usize) {
                return (0, 0);
            }
            if let Some(capacity) = limit.capacity() {
                let (least, most) =
                    self.limits.spent.get(&(group, name)).copied().unwrap_or_default();
                let margin = if most > 0.0 { TOLERANCE } else { 0.0 };
                allowed.0 = allowed.0.min((capacity - most.min(capacity) - margin) as usize);
                allowed.1 = allowed.1.min((capacity - least.min(capacity) + TOLERANCE) as usize);
            }
        }
        allowed
    }

    pub(super) fn spend(&mut self, (group, partition): Key, messages: usize) {
        for name in [None, Some(self.key_name(partition))] {
            if let Some(capacity) = self.limits.of(name).capacity() {
                let (least, most) = self.limits.spent.entry((group, name)).or_default();
                for spent in [least, most] {
                    *spent = spent.min(capacity) + f64::from(u32::try_from(messages).unwrap());
                }
            }
        }
    }
}
