//! The stored form of a queue's options. `table.rs` declares each option, and `changes.rs` applies a configure request.

mod changes;
mod choices;
mod declaration;
mod table;

pub use changes::{OptionChanges, Patch};
pub use choices::{OnRetriesExhausted, Preset};
pub use declaration::{OptionKind, OptionRange, OptionUnit, OptionValue, QueueOption};
pub use table::QUEUE_OPTIONS;

use crate::RetryOptions;

/// All options of one queue. The default is that of a queue that `configure` creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredOptions {
    /// The options in the `QueueUpsert` effect.
    pub base: QueueOptions,
    /// The options in the `QueueRetry` effect.
    pub retry: RetryOptions,
}

impl StoredOptions {
    /// The starting point to which the table's defaults are applied.
    const ZERO: Self = Self {
        base: QueueOptions {
            namespace: String::new(),
            task: String::new(),
            priority: 0,
            lease_time: 0,
            retry_limit: 0,
            retry_delay: 0,
            ttl: 0,
            dead_letter_queue: false,
            dlq_after_max_retries: false,
            delayed_processing: 0,
            window_buffer: 0,
            retention_seconds: 0,
            completed_retention_seconds: 0,
            retention_enabled: false,
            encryption_enabled: false,
            max_wait_time_seconds: 0,
            max_queue_size: 0,
            min_pop_wait_time: 0,
            dedup_window_seconds: 0,
            retention_sink_hold: String::new(),
            retention_sink_hold_max_seconds: 0,
        },
        retry: RetryOptions::ZERO,
    };

    /// Joins the two stored parts.
    pub fn new(base: QueueOptions, retry: RetryOptions) -> Self {
        Self { base, retry }
    }
}

/// The options that every cluster version stores. This struct cannot grow: new options are fields of [`RetryOptions`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the API has them, each on its own")]
pub struct QueueOptions {
    /// Label for discovery pops; empty means none.
    pub namespace: String,
    /// Label for discovery pops; empty means none.
    pub task: String,
    /// Stored and shown only.
    pub priority: i32,
    /// Seconds a lease lives when the pop names no length.
    pub lease_time: i32,
    /// How many `failed` acks redeliver before the next one dead-letters.
    pub retry_limit: i32,
    /// Milliseconds before a `failed` message is redelivered; see [`crate::RetryPolicy`].
    pub retry_delay: i32,
    /// Seconds; stored and shown only.
    pub ttl: i32,
    /// File exhausted messages when this or `dlq_after_max_retries` is true.
    pub dead_letter_queue: bool,
    /// File exhausted messages when this or `dead_letter_queue` is true.
    pub dlq_after_max_retries: bool,
    /// Seconds after its push at which a message becomes deliverable.
    pub delayed_processing: i32,
    /// Seconds that a partition accumulates messages, counted from the oldest undelivered one.
    pub window_buffer: i32,
    /// Seconds; with `retention_enabled`.
    pub retention_seconds: i32,
    /// Seconds; with `retention_enabled`.
    pub completed_retention_seconds: i32,
    /// Switch for the two fields above.
    pub retention_enabled: bool,
    /// Encrypt payloads at rest.
    pub encryption_enabled: bool,
    /// Seconds after which a message is removed, whatever `retention_enabled` says; 0 is off.
    pub max_wait_time_seconds: i32,
    /// Stored and shown only.
    pub max_queue_size: i32,
    /// Milliseconds, 0..=60000; stored and shown only.
    pub min_pop_wait_time: i32,
    /// Seconds within which a transactionId is stored once per partition; 0 is off.
    pub dedup_window_seconds: i32,
    /// Name of a sink that holds retention back; empty means none.
    pub retention_sink_hold: String,
    /// Seconds the sink may hold at most; a stored 0 reads as `SINK_HOLD_MAX_SECONDS_DEFAULT`.
    pub retention_sink_hold_max_seconds: i32,
}

/// Seconds: one week.
pub const SINK_HOLD_MAX_SECONDS_DEFAULT: i32 = 604_800;
/// Seconds of a lease on a queue made by `configure`.
pub const LEASE_TIME_DEFAULT: i32 = 300;
/// Seconds of a lease on a queue born from a push, a timer or a wildcard pop.
pub const LEASE_TIME_IMPLICIT: i32 = 60;

impl QueueOptions {
    /// The options of a queue made by `configure` that names none.
    #[must_use]
    pub fn configured() -> Self {
        StoredOptions::default().base
    }

    /// The options of a queue born from its first use: labels are the first two dotted parts of its name.
    #[must_use]
    pub fn implicit(name: &str) -> Self {
        let mut parts = name.split('.');
        let first = parts.next().unwrap_or_default();
        let second = parts.next();
        let (namespace, task) = match second {
            Some(task) => (first.to_owned(), task.to_owned()),
            None => (first.to_owned(), String::new()),
        };
        Self {
            namespace,
            task,
            lease_time: LEASE_TIME_IMPLICIT,
            retention_sink_hold_max_seconds: 0,
            ..Self::configured()
        }
    }

    /// Whether an exhausted message is filed rather than dropped.
    pub fn files_dead_letters(&self) -> bool {
        self.dead_letter_queue || self.dlq_after_max_retries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_come_from_the_name() {
        let options = QueueOptions::implicit("billing.invoices.x");
        assert_eq!((&*options.namespace, &*options.task), ("billing", "invoices"));
        assert_eq!(options.lease_time, 60);
        let options = QueueOptions::implicit("orders");
        assert_eq!((&*options.namespace, &*options.task), ("orders", ""));
    }
}
