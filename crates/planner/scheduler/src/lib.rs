//! The delivery limits: which customer key of a limited group is served next, and how many messages
//! it may get.
//!
//! [`Throttles`] is the entry point. It reads the stored limits, and has a scheduler for each limited
//! group. It knows no cursors: the planner offers it the ready partitions, and reports the start and
//! the end of each lease.
#![forbid(unsafe_code)]

mod chains;
mod gate;
mod groups;
mod heap;
mod key;
mod keys;
mod kinds;
mod levels;
mod paged;
mod ready_list;
mod scheduler;
mod sharded;
#[cfg(test)]
mod tests;
mod throttle;
mod time_share;
mod usage;

use std::hash::Hash;

use key::Lane;
use scheduler::{Offer, Scheduler};
use usage::IDLE_KEYS_MAX;

pub use groups::{EngineGroup, PerGroup};
pub use ready_list::ReadyList;
pub use throttle::{
    ChangeOutcome, KeyChanges, KeyDelay, KeyUsage, LimitScan, LimitsChange, NextPartition, NextPop,
    PartKey, ReachedLimits, Throttles, WorkerUsage, has_many_named_keys,
};

type Table<K, V> = hashbrown::HashMap<K, V, foldhash::fast::FixedState>;

/// What the end of a claim says about the time that it took.
#[derive(Clone, Copy)]
pub enum Ended {
    /// Nothing: it was given back or taken away.
    Unmeasured,
    /// Its messages were completed on delivery.
    WithoutLease,
    /// A worker has spent this long on it.
    After {
        /// The length of the lease.
        lease_us: i64,
    },
    /// It is its job's first expired lease, so its worker may have crashed.
    Expired {
        /// The length of the lease.
        lease_us: i64,
    },
}

/// Returns the memory of a table that has lost most of its entries.
fn shrink<K: Eq + Hash, V>(table: &mut Table<K, V>) {
    if table.capacity() > 1024 && table.len() < table.capacity() / 8 {
        table.shrink_to(table.len() * 2);
    }
}
