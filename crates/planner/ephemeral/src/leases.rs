//! What was delivered and is to be settled until a time, by that time.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_record::ids::Micros;

use crate::numbered::Numbered;

/// When a lease ends, and which one it is.
pub(crate) type LeaseKey = (Micros, u64);

/// What one pop took from one partition, as far as it is not settled.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) group: u32,
    pub(crate) partition: Arc<str>,
    pub(crate) numbers: Numbered<()>,
}

/// The leases of a queue. One whose messages are all settled is not there any more.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    open: BTreeMap<LeaseKey, Lease>,
    last: u64,
}

impl Leases {
    /// A key that no other lease has.
    pub(crate) fn key(&mut self, ends: Micros) -> LeaseKey {
        self.last += 1;
        (ends, self.last)
    }

    pub(crate) fn open(&mut self, key: LeaseKey, lease: Lease) {
        self.open.insert(key, lease);
    }

    /// A message is not held by this lease any more.
    pub(crate) fn release(&mut self, key: LeaseKey, number: u64) {
        let Some(lease) = self.open.get_mut(&key) else { return };
        lease.numbers.take(number);
        if lease.numbers.len() == 0 {
            self.open.remove(&key);
        }
    }

    /// Ends a lease early.
    pub(crate) fn take(&mut self, key: LeaseKey) -> Option<Lease> {
        self.open.remove(&key)
    }

    /// The first lease, if it has ended.
    pub(crate) fn take_ended(&mut self, now: Micros) -> Option<Lease> {
        let first = self.open.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    pub(crate) fn first_end(&self) -> Option<Micros> {
        self.open.first_key_value().map(|((ends, _), _)| *ends)
    }

    /// Ends all of them.
    pub(crate) fn clear(&mut self) {
        self.open.clear();
    }
}
