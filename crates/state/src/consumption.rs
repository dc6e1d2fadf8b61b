//! Whether any group has consumed a message of a queue, which starts its default retention.
//!
//! Cursors count their consumed messages, also in data of earlier releases. But a committed
//! position adds nothing to that count, and a cursor can be deleted. So a queue with default
//! retention also gets an internal KV row, keyed by its number.

use queen_model::INTERNAL_TENANT;

use crate::{Queue, State};

/// The namespace of the rows.
pub const CONSUMED_QUEUES_NAMESPACE: &str = "consumed-queues";

impl Queue {
    /// The key of its row in [`CONSUMED_QUEUES_NAMESPACE`].
    pub fn consumption_key(&self) -> String {
        self.number.0.to_string()
    }

    /// Whether one of its cursors has counted a consumed message.
    pub fn has_consuming_cursor(&self) -> bool {
        self.consuming_cursors > 0
    }
}

impl State {
    /// Whether a group has consumed a message of the queue. Filter skips, seeks and start
    /// positions do not count.
    pub fn was_consumed(&self, queue: &Queue) -> bool {
        let row = || self.kv(INTERNAL_TENANT, CONSUMED_QUEUES_NAMESPACE, &queue.consumption_key());
        queue.has_consuming_cursor() || row().is_some()
    }
}
