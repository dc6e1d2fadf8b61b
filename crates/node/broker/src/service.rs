//! The front door: turns calls into commands, waits for their answers, decodes what was granted.

mod delete_records;
mod ephemeral;
mod erasures;
mod health;
mod limits;
mod link;
mod operations;
mod options;
mod pops;
mod retries;
mod storage_failure;
mod subjects;
mod tenants;
mod usage;
mod work;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::shared::Shared;
pub use options::BrokerOptions;

/// Implements every subject of [`queen_api::Api`].
pub struct Broker {
    shared: Arc<Shared>,
    tokens: AtomicU64,
}

impl Broker {
    /// Sets the number of cursors above which [`queen_api::LagReport::exceeds_cursor_limit`] is set.
    pub fn set_lag_cursors_max(&self, cursors: u64) {
        self.shared.data.views.set_lag_cursors_max(cursors);
    }

    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, tokens: AtomicU64::new(1) }
    }
}
