//! A queue's options. `table.rs` declares each option, and `changes.rs` applies a configure
//! request.

mod changes;
mod choices;
mod declaration;
mod table;

pub use changes::{OptionChanges, Patch};
pub use choices::{OnRetriesExhausted, Preset, STREAM_GROUP_PREFIX};
pub use declaration::{OptionKind, OptionRange, OptionUnit, OptionValue, QueueOption};
pub use table::QUEUE_OPTIONS;

use crate::CleanupOptions;

/// All options of one queue. The default is that of a queue that `configure` creates.
///
/// They are stored in two parts. [`crate::Effect::QueueUpsert`] has the *basic* options, and its
/// layout is fixed. [`crate::DeliveryEffect::QueueRetry`] has the *extended* ones.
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

    // The extended options.
    /// Whether `retryDelay` was explicitly set to its default value.
    pub is_delay_explicit: bool,
    /// In thousandths: each delay is the previous one times this factor.
    pub retry_backoff: u32,
    /// `retryDelayMax`; 0 selects the default.
    pub retry_delay_max_ms: u32,
    /// In thousandths: the largest share by which a delay is shortened at random.
    pub retry_jitter: u32,
    /// Deliveries before a message is exhausted; 0 is unlimited.
    pub max_deliveries: u32,
    /// What happens to an exhausted message.
    pub on_retries_exhausted: OnRetriesExhausted,
    /// Selects the defaults of the other options.
    pub preset: Preset,
    /// Compaction, and retention by size or after consumption.
    pub cleanup: CleanupOptions,
    /// Record the events of jobs in the trace queue.
    pub timeline: bool,
    /// Refuse a group that has not been declared.
    pub declared_groups_only: bool,
    /// Settle the jobs of spread partitions independently of each other.
    pub unordered_spread: bool,
}

/// Seconds: one week.
pub const SINK_HOLD_MAX_SECONDS_DEFAULT: i32 = 604_800;
/// Seconds of a lease on a queue made by `configure`.
pub const LEASE_TIME_DEFAULT: i32 = 300;
/// Seconds of a lease on a queue born from a push, a timer or a wildcard pop.
pub const LEASE_TIME_IMPLICIT: i32 = 60;

impl QueueOptions {
    /// Whether these are the options with which the first use of a queue creates it, under any
    /// defaults of the node.
    pub fn are_first_of(&self, name: &str) -> bool {
        let mut first = Self::implicit(name).with_preset(self.preset);
        first.cleanup.consumed_retention_seconds = self.cleanup.consumed_retention_seconds;
        (first.encryption_enabled, first.timeline) = (self.encryption_enabled, self.timeline);
        *self == first
    }

    /// The starting point to which the table's defaults are applied.
    const ZERO: Self = Self {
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
        is_delay_explicit: false,
        retry_backoff: 0,
        retry_delay_max_ms: 0,
        retry_jitter: 0,
        max_deliveries: 0,
        on_retries_exhausted: OnRetriesExhausted::DeadLetter,
        preset: Preset::None,
        cleanup: CleanupOptions::DEFAULT,
        timeline: false,
        declared_groups_only: false,
        unordered_spread: false,
    };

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
            ..Self::default()
        }
    }

    /// Whether these options began as [`QueueOptions::implicit`]. No request can set that value.
    pub fn began_implicit(&self) -> bool {
        self.retention_sink_hold_max_seconds == 0
    }

    /// Takes the extended options from `other`, and keeps the basic ones.
    #[must_use]
    pub fn with_extended_of(self, other: &Self) -> Self {
        Self {
            is_delay_explicit: other.is_delay_explicit,
            retry_backoff: other.retry_backoff,
            retry_delay_max_ms: other.retry_delay_max_ms,
            retry_jitter: other.retry_jitter,
            max_deliveries: other.max_deliveries,
            on_retries_exhausted: other.on_retries_exhausted,
            preset: other.preset,
            cleanup: other.cleanup,
            timeline: other.timeline,
            declared_groups_only: other.declared_groups_only,
            unordered_spread: other.unordered_spread,
            ..self
        }
    }

    /// The basic options, with the defaults of the extended ones.
    #[must_use]
    pub fn basic(&self) -> Self {
        self.clone().with_extended_of(&Self::default())
    }

    /// The extended options, with the defaults of the basic ones.
    #[must_use]
    pub fn extended(&self) -> Self {
        Self::default().with_extended_of(self)
    }

    /// The stored form of `onRetriesExhausted` and `preset`; zeros if neither is set.
    pub fn choices(&self) -> [u8; 2] {
        [self.on_retries_exhausted as u8, self.preset as u8]
    }

    /// The reverse of [`QueueOptions::choices`]; `None` if this build does not know a value.
    pub fn with_choices(self, [on_retries_exhausted, preset]: [u8; 2]) -> Option<Self> {
        let on_retries_exhausted = OnRetriesExhausted::numbered(on_retries_exhausted)?;
        Some(Self { on_retries_exhausted, preset: Preset::numbered(preset)?, ..self })
    }

    /// `completedRetentionSeconds`, if it applies. It replaces the node's default retention.
    pub fn own_completed_retention(&self) -> Option<i32> {
        Some(self.completed_retention_seconds).filter(|it| self.retention_enabled && *it > 0)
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
    fn every_option_is_in_the_part_that_its_row_names() {
        for option in QUEUE_OPTIONS {
            let value = match (option.default_value(), option.range) {
                (OptionValue::Boolean(value), _) => OptionValue::Boolean(!value),
                (OptionValue::Number(value), _) => OptionValue::Number(value + 1),
                (_, OptionRange::OneOf(names)) => OptionValue::Text(names[1].to_owned()),
                _ => OptionValue::Text("a".to_owned()),
            };
            let mut options = QueueOptions::default();
            (option.set)(&mut options, value).unwrap();
            let (own, other) = if option.is_extended {
                (options.extended(), options.basic())
            } else {
                (options.basic(), options.extended())
            };
            assert_eq!((own, other), (options, QueueOptions::default()), "{}", option.name);
        }
    }

    #[test]
    fn labels_come_from_the_name() {
        let options = QueueOptions::implicit("billing.invoices.x");
        assert_eq!((&*options.namespace, &*options.task), ("billing", "invoices"));
        assert_eq!(options.lease_time, 60);
        let options = QueueOptions::implicit("orders");
        assert_eq!((&*options.namespace, &*options.task), ("orders", ""));
    }
}
