//! Every queue option, declared once.
//!
//! The API's schema and validation, the flags of `queen queue`, the dashboard's form and the reference come from this table, in its
//! order. A row is `setter: kind = default => stored field { other fields of QueueOption }`, and its comment is the description
//! that users read. CONTRIBUTING.md has the steps for adding one.

use super::OptionRange::{Between, Clamped, Floor, Identifier, Label, OneOf};
use super::OptionUnit::{Milliseconds, Seconds};
use super::{
    LEASE_TIME_DEFAULT, OnRetriesExhausted, OptionChanges, OptionKind, Preset, QueueOption,
    QueueOptions, SINK_HOLD_MAX_SECONDS_DEFAULT,
};
use crate::{CleanupOptions, RETRY_DELAY_DEFAULT_MS};

const DELIVERY: &str = "Delivery";
pub(super) const RETENTION: &str = "Retention";
const LABELS: &str = "Labels and storage";

/// Labels stay in memory, and are part of every change of their queue.
const LABEL_BYTES_MAX: usize = 1024;
/// The largest integer that every JSON parser reads exactly.
const SIZE_MAX: i64 = (1 << 53) - 1;

/// The type of the stored field of each [`OptionKind`].
mod field {
    pub(super) type Boolean = bool;
    pub(super) type Integer = i32;
    pub(super) type Unsigned = u32;
    pub(super) type Size = i64;
    pub(super) type Decimal = u32;
    pub(super) type Text = String;
}

/// The type of a row's field: that of its kind, or the enum that it names.
macro_rules! field_type {
    ($kind:ident) => {
        field::$kind
    };
    ($kind:ident $choice:ident) => {
        $choice
    };
}

macro_rules! queue_options {
    ($(
        $(#[doc = $doc:literal])+
        $setter:ident: $kind:ident $(as $choice:ident)? = $default:expr => $($field:ident).+ { $($key:ident: $value:expr,)+ }
    )+) => {
        /// Every queue option.
        pub static QUEUE_OPTIONS: &[QueueOption] = &[$(QueueOption {
            $($key: $value,)+
            kind: OptionKind::$kind,
            description: concat!($($doc),+),
            get: |options| Clone::clone(&options$(.$field)+).into(),
            set: |options, value| {
                options$(.$field)+ = value.try_into().ok()?;
                Some(())
            },
            ..QueueOption::OMITTED
        }),+];

        /// The positions in [`QUEUE_OPTIONS`].
        #[expect(non_camel_case_types, reason = "named like the setters")]
        enum Row { $($setter),+ }

        impl Default for QueueOptions {
            fn default() -> Self {
                let mut options = Self::ZERO;
                $(options$(.$field)+ = $default;)+
                options
            }
        }

        impl OptionChanges {$(
            $(#[doc = $doc])+
            #[must_use]
            pub fn $setter(self, value: field_type!($kind $($choice)?)) -> Self {
                self.with(Row::$setter as usize, value.into())
            }
        )+}
    };
}

queue_options! {
    /// `recommended` retries with backoff, starts new groups at the oldest message, replays dead letters to the failed group
    /// only, and refuses unknown ack words. `none` has Queen MQ's defaults. `jobs` is stored as `recommended` with
    /// `unorderedSpread`, and gives a queue without limits the separator `/` and a share of time.
    /// If it is not set, the node's default applies.
    preset: Text as Preset = Preset::None => preset {
        name: "preset", title: "Preset", section: Some(DELIVERY),
        flag: Some("preset"), range: OneOf(Preset::REQUEST_NAMES), is_extended: true,
    }
    /// How long a consumer has to ack a message before it is redelivered. With the preset `none`, a queue that is created
    /// by its first use starts with one minute.
    lease_time: Integer = LEASE_TIME_DEFAULT => lease_time {
        name: "leaseTime", title: "Lease time", section: Some(DELIVERY),
        flag: Some("lease-time"), unit: Some(Seconds), range: Floor(1),
    }
    /// Retries of each message after `failed` acks. Its next failure exhausts the message.
    retry_limit: Integer = 3 => retry_limit {
        name: "retryLimit", title: "Retry limit", section: Some(DELIVERY),
        flag: Some("retry-limit"), range: Floor(0),
    }
    /// Delay before the first retry; 0 retries at once. If it is not set, the node's default applies.
    retry_delay: Integer = RETRY_DELAY_DEFAULT_MS => retry_delay {
        name: "retryDelay", title: "Retry delay", section: Some(DELIVERY),
        flag: Some("retry-delay"), unit: Some(Milliseconds), range: Floor(0), is_unset_by_default: true,
    }
    /// Multiplier for the delay of each further retry.
    retry_backoff: Decimal = 1000 => retry_backoff {
        name: "retryBackoff", title: "Backoff multiplier", section: Some(DELIVERY),
        flag: Some("retry-backoff"), range: Between(1000, 100_000), is_extended: true,
    }
    /// Longest delay between retries; 0 means one hour, or the first delay if that is longer.
    retry_delay_max: Unsigned = 0 => retry_delay_max_ms {
        name: "retryDelayMax", title: "Maximum retry delay", section: Some(DELIVERY),
        flag: Some("retry-delay-max"), unit: Some(Milliseconds), is_extended: true,
    }
    /// Each retry delay is shortened at random by up to this fraction.
    retry_jitter: Decimal = 0 => retry_jitter {
        name: "retryJitter", title: "Jitter", section: Some(DELIVERY),
        range: Between(0, 1000), is_extended: true,
    }
    /// Deliveries, including expired leases, before a message becomes a dead letter; 0 is no limit.
    max_deliveries: Unsigned = 0 => max_deliveries {
        name: "maxDeliveries", title: "Delivery limit", section: Some(DELIVERY),
        flag: Some("max-deliveries"), is_extended: true,
    }
    /// What happens to a message that runs out of retries or deliveries. With `dlq` it becomes a dead letter, and later messages
    /// overtake it. With `hold` its partition stops for that group until it is unblocked.
    on_retries_exhausted: Text as OnRetriesExhausted = OnRetriesExhausted::DeadLetter => on_retries_exhausted {
        name: "onRetriesExhausted", title: "After the last retry", section: Some(DELIVERY),
        flag: Some("on-retries-exhausted"), range: OneOf(OnRetriesExhausted::NAMES), is_extended: true,
    }
    /// Keep a message that runs out of retries as a dead letter. It is dropped if this option and the next are both off.
    dead_letter_queue: Boolean = true => dead_letter_queue {
        name: "deadLetterQueue", title: "Dead-letter queue", section: Some(DELIVERY),
    }
    /// Has the same effect as the previous option.
    dlq_after_max_retries: Boolean = true => dlq_after_max_retries {
        name: "dlqAfterMaxRetries", title: "Dead-letter after the last retry", section: Some(DELIVERY),
    }
    /// How long a `transactionId` is remembered for deduplication; 0 disables it.
    dedup_window_seconds: Integer = 3600 => dedup_window_seconds {
        name: "dedupWindowSeconds", title: "Deduplication window", section: Some(DELIVERY),
        flag: Some("dedup-window"), unit: Some(Seconds), range: Clamped(0, i32::MAX as i64),
    }
    /// Delay between the push of a message and its first delivery.
    delayed_processing: Integer = 0 => delayed_processing {
        name: "delayedProcessing", title: "Delivery delay", section: Some(DELIVERY),
        flag: Some("delivery-delay"), unit: Some(Seconds), range: Floor(0),
    }
    /// How long a partition accumulates messages, counted from its oldest undelivered message.
    window_buffer: Integer = 0 => window_buffer {
        name: "windowBuffer", title: "Batching window", section: Some(DELIVERY),
        unit: Some(Seconds), range: Floor(0),
    }
    /// Record the failed attempts, expired leases, dead letters and replays of each job, and the
    /// completion that follows them. If it is not set, the node's default applies.
    timeline: Boolean = false => timeline {
        name: "timeline", title: "Record job timelines", section: Some(DELIVERY),
        flag: Some("timeline"), is_extended: true,
    }
    /// Refuse a new consumer group unless it has been declared.
    declared_groups_only: Boolean = false => declared_groups_only {
        name: "declaredGroupsOnly", title: "Declared groups only", section: Some(DELIVERY),
        flag: Some("declared-groups-only"), is_extended: true,
    }
    /// Lease, retry and settle the jobs of the partitions `spread-N` and `KEY/spread-N`
    /// independently of each other. Not with `compaction`.
    unordered_spread: Boolean = false => unordered_spread {
        name: "unorderedSpread", title: "Unordered spread jobs", section: Some(DELIVERY),
        flag: Some("unordered-spread"), is_extended: true,
    }
    /// Enables the next two options.
    retention_enabled: Boolean = false => retention_enabled {
        name: "retentionEnabled", title: "Enable retention", section: Some(RETENTION),
    }
    /// Delete messages older than this, consumed or not; 0 disables it.
    retention_seconds: Integer = 0 => retention_seconds {
        name: "retentionSeconds", title: "Delete all messages after", section: Some(RETENTION),
        flag: Some("retention"), unit: Some(Seconds), range: Floor(0),
    }
    /// Delete messages older than this once every group has consumed them; 0 disables it. A subscribed group that has not read
    /// a partition blocks deletion there. Without any group, nothing is deleted.
    completed_retention_seconds: Integer = 0 => completed_retention_seconds {
        name: "completedRetentionSeconds", title: "Delete completed messages after", section: Some(RETENTION),
        flag: Some("completed-retention"), unit: Some(Seconds), range: Floor(0),
    }
    /// Delete messages older than this, consumed or not, even if retention is disabled; 0 disables it.
    max_wait_time_seconds: Integer = 0 => max_wait_time_seconds {
        name: "maxWaitTimeSeconds", title: "Maximum message age", section: Some(RETENTION),
        unit: Some(Seconds), range: Floor(0),
    }
    /// Delete the oldest messages of a partition, consumed or not, as long as this many bytes remain, even if retention is
    /// disabled; 0 disables it.
    retention_bytes: Size = 0 => cleanup.retention_bytes {
        name: "retentionBytes", title: "Partition size limit in bytes", section: Some(RETENTION),
        flag: Some("retention-bytes"), range: Between(0, SIZE_MAX), is_extended: true,
    }
    /// Delete a Kafka record, consumed or not, once its partition has a newer one with the same key. Other messages have no
    /// key, and are kept.
    compaction: Boolean = false => cleanup.compaction {
        name: "compaction", title: "Compact by key", section: Some(RETENTION),
        flag: Some("compaction"), is_extended: true,
    }
    /// Compaction ignores messages that are younger than this.
    compaction_lag_seconds: Unsigned = 0 => cleanup.compaction_lag_seconds {
        name: "compactionLagSeconds", title: "Compaction lag", section: Some(RETENTION),
        unit: Some(Seconds), is_extended: true,
    }
    /// The least time for which compaction keeps a record without a value, once the older records of its key are deleted.
    tombstone_retention_seconds: Unsigned = CleanupOptions::DEFAULT.tombstone_retention_seconds => cleanup.tombstone_retention_seconds {
        name: "tombstoneRetentionSeconds", title: "Keep tombstones for", section: Some(RETENTION),
        unit: Some(Seconds), is_extended: true,
    }
    /// While this name is set, retention deletes no message that is younger than the hold period.
    retention_sink_hold: Text = String::new() => retention_sink_hold {
        name: "retentionSinkHold", title: "Retention hold", section: Some(RETENTION),
        range: Identifier(64),
    }
    /// The hold period. It does not override `maxWaitTimeSeconds`.
    retention_sink_hold_max_seconds: Integer = SINK_HOLD_MAX_SECONDS_DEFAULT => retention_sink_hold_max_seconds {
        name: "retentionSinkHoldMaxSeconds", title: "Retention hold period", section: Some(RETENTION),
        unit: Some(Seconds), range: Between(60, 31_536_000),
    }
    /// Like `completedRetentionSeconds`, which overrides it, but independent of `retentionEnabled`.
    /// A new queue that names no retention option gets the node's default. A request that names
    /// only other retention options sets it to 0, which disables it.
    consumed_retention_seconds: Integer = 0 => cleanup.consumed_retention_seconds {
        name: "consumedRetentionSeconds", title: "Default retention of completed messages",
        section: Some(RETENTION), unit: Some(Seconds), range: Between(0, i32::MAX as i64),
        is_extended: true,
    }
    /// A label by which a pop can select queues. A queue that is created by its first use takes the first dot-separated part
    /// of its name.
    namespace: Text = String::new() => namespace {
        name: "namespace", title: "Namespace", section: Some(LABELS),
        range: Label(LABEL_BYTES_MAX), is_unset_by_default: true,
    }
    /// A second label. A queue that is created by its first use takes the second part of its name.
    task: Text = String::new() => task {
        name: "task", title: "Task", section: Some(LABELS),
        range: Label(LABEL_BYTES_MAX), is_unset_by_default: true,
    }
    /// Encrypt payloads and error texts at rest. The node needs an encryption key. Once it is on, it stays on until
    /// [its own route](encryption.md#ending-encryption) ends it.
    encryption_enabled: Boolean = false => encryption_enabled {
        name: "encryptionEnabled", title: "Encrypt payloads at rest", section: Some(LABELS),
    }
    /// Stored and returned, but has no effect.
    priority: Integer = 0 => priority {
        name: "priority",
    }
    /// Stored and returned, but has no effect.
    ttl: Integer = 3600 => ttl {
        name: "ttl", unit: Some(Seconds),
    }
    /// Stored and returned, but has no effect.
    max_queue_size: Integer = 0 => max_queue_size {
        name: "maxSize", alias: Some("maxQueueSize"),
    }
    /// Stored and returned, but has no effect.
    min_pop_wait_time: Integer = 0 => min_pop_wait_time {
        name: "minPopWaitTime", unit: Some(Milliseconds), range: Clamped(0, 60_000),
    }
}
