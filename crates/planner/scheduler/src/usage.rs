//! How much of the workers' time a key takes, and what is remembered of idle keys.

use queen_record::ids::Micros;

use super::key::KeyId;
use super::sharded::Sharded;

/// The time constant of a load average.
const LOAD_US: f64 = 60e6;
/// An idle key, and the longest lease, are remembered for one to two such periods.
pub(super) const PERIOD_S: i64 = 300;
/// A newer duration moves an average by this share of the difference.
const SMOOTHING: f32 = 0.25;

/// An exponential moving average of a number of leases.
#[derive(Clone, Copy, Default)]
pub(crate) struct Load {
    average: f64,
    at: Micros,
}

impl Load {
    /// The average, if there have been so many leases since the last update.
    #[expect(clippy::cast_precision_loss, reason = "an average")]
    pub(crate) fn average(self, leases: u32, now: Micros) -> f64 {
        let elapsed_us = now.0.saturating_sub(self.at.0).max(0) as f64;
        let leases = f64::from(leases);
        leases + (self.average - leases) * (-elapsed_us / LOAD_US).exp()
    }

    /// Call it before the number of leases changes.
    pub(super) fn update(&mut self, leases: u32, now: Micros) {
        if now != self.at {
            *self = Self { average: self.average(leases, now), at: now };
        }
    }
}

/// What has been measured of one key.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    /// The average number of its leases.
    pub(crate) load: Load,
    /// The expected duration of its next lease.
    pub(super) lease_us: f32,
    /// The same for one message; 0 until a lease has been measured.
    job_us: f32,
}

impl Usage {
    /// The expected time for one of its messages; `None` until a lease has been measured.
    pub(crate) fn job_us(self) -> Option<f32> {
        (self.job_us > 0.0).then_some(self.job_us)
    }

    /// Whether the key has ever had a lease.
    pub(crate) fn is_known(self) -> bool {
        self.load.at != Micros(0)
    }

    /// Takes the duration of a lease. The first one replaces the estimate.
    #[expect(clippy::cast_precision_loss, reason = "an average")]
    pub(super) fn learn(&mut self, lease_us: f32, messages: u32) {
        let share = self.job_us().map_or(1.0, |_| SMOOTHING);
        let job_us = (lease_us / messages.max(1) as f32).max(1.0);
        self.lease_us = self.lease_us * (1.0 - share) + lease_us * share;
        self.job_us = self.job_us * (1.0 - share) + job_us * share;
    }
}

/// A key without partitions, leases, a delay or spent tokens.
#[derive(Clone, Copy)]
pub(super) struct IdleKey {
    pub(super) tag: i64,
    pub(super) usage: Usage,
}

/// The idle keys that a node remembers.
pub(crate) const IDLE_KEYS_MAX: usize = 200_000;

// A table that has just grown is 7/16 full, and has a control byte for each entry.
const _: () = assert!(IDLE_KEYS_MAX * (size_of::<(KeyId, IdleKey)>() + 1) * 16 / 7 < 23_000_000);

/// The idle keys of a group, in two generations. Entries leave only with their generation, so the
/// number of entries bounds the memory.
#[derive(Default)]
pub(crate) struct IdleKeys {
    young: Sharded<KeyId, IdleKey>,
    old: Sharded<KeyId, IdleKey>,
    /// When the young generation becomes the old one; `None` without entries.
    due: Option<Micros>,
}

impl IdleKeys {
    /// The number of keys in both generations.
    pub(crate) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.young.bytes() + self.old.bytes()
    }

    /// The number of keys in the young generation.
    pub(crate) fn young_len(&self) -> usize {
        self.young.len()
    }

    pub(super) fn due(&self) -> Option<Micros> {
        self.due
    }

    /// The entry is out of date while its key is active again.
    pub(super) fn get_mut(&mut self, id: KeyId) -> Option<&mut IdleKey> {
        self.young.get_mut(&id).or_else(|| self.old.get_mut(&id))
    }

    pub(super) fn insert(&mut self, id: KeyId, key: IdleKey, now: Micros) {
        *self.young.get_or_insert_with(id, || key).0 = key;
        self.due.get_or_insert(now.plus_seconds(PERIOD_S));
    }

    /// Forgets the old generation.
    pub(crate) fn age(&mut self, now: Micros) {
        self.old = std::mem::take(&mut self.young);
        self.due = (self.old.len() > 0).then(|| now.plus_seconds(PERIOD_S));
    }

    /// The keys of one shard of both generations; `None` after the last shard.
    pub(super) fn shard(&self, at: usize) -> Option<impl Iterator<Item = (&KeyId, &IdleKey)>> {
        let (young, old) = (self.young.shard(at), self.old.shard(at));
        young.or(old)?;
        let old = old.into_iter().flatten().filter(|(id, _)| self.young.get(id).is_none());
        Some(young.into_iter().flatten().chain(old))
    }
}
