//! Whether groups have consumed enough of a queue to start its default retention.
//!
//! Cursors count their consumed messages, also in data of earlier releases. But a committed
//! position adds nothing to that count, and a cursor can be deleted. So a queue with default
//! retention also gets an internal KV row, keyed by its number. The value is `true`, or from cluster
//! version 13 the time in microseconds at which a group that reads only a part first consumed.

use queen_model::INTERNAL_TENANT;
use queen_record::ids::Micros;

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
    /// Whether the queue's default retention has started. Filter skips, seeks and start positions do
    /// not start it, and neither does a short look at a part of the queue.
    pub fn was_consumed(&self, queue: &Queue) -> bool {
        self.consumption(queue).map_or(queue.has_consuming_cursor(), |value| value == b"true")
    }

    /// When the queue was first consumed, if that has not started its default retention.
    pub fn first_partial_consumption(&self, queue: &Queue) -> Option<Micros> {
        str::from_utf8(self.consumption(queue)?).ok()?.parse().ok().map(Micros)
    }

    fn consumption(&self, queue: &Queue) -> Option<&[u8]> {
        Some(self.kv(INTERNAL_TENANT, CONSUMED_QUEUES_NAMESPACE, &queue.consumption_key())?.value())
    }
}
