//! Queues whose expiry by age is suspended after a restore. Each has an internal KV row, keyed by the queue's number.

use std::num::NonZeroU32;
use std::ops::Bound;

use queen_model::INTERNAL_TENANT;

use crate::{Queue, QueueNumber, State};

/// The namespace of the rows.
pub const SUSPENDED_EXPIRY_NAMESPACE: &str = "suspended-expiry";

impl Queue {
    /// The key of its row in [`SUSPENDED_EXPIRY_NAMESPACE`].
    pub fn suspension_key(&self) -> String {
        self.number.0.to_string()
    }
}

impl State {
    /// Whether the queue keeps its unconsumed messages and dead letters, however old they are.
    pub fn is_expiry_suspended(&self, queue: &Queue) -> bool {
        self.kv(INTERNAL_TENANT, SUSPENDED_EXPIRY_NAMESPACE, &queue.suspension_key()).is_some()
    }

    /// The live queues whose expiry is suspended.
    pub fn suspended_queues(&self) -> impl Iterator<Item = &Queue> {
        let rows = self.kv_from(INTERNAL_TENANT, SUSPENDED_EXPIRY_NAMESPACE, Bound::Unbounded);
        let numbers = rows.filter_map(|row| row.key().parse::<NonZeroU32>().ok());
        numbers
            .filter_map(|number| self.queue_by_number(QueueNumber(number)))
            .filter(|queue| !queue.is_deleted())
    }
}
