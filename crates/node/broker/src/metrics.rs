//! The series this crate feeds, as handles: no recorder is global, so a process can hold several nodes.

mod compaction;
mod ephemeral;

use metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Recorder};
use queen_api::admission::AdmissionSeries;
use queen_cycle::RetentionDone;

pub(crate) use compaction::CompactionMetrics;
pub(crate) use ephemeral::EphemeralMetrics;

/// Declares a struct of handles, and `new`, which registers them.
///
/// A row is `field: Type = kind("name", label: values);`. The kind is `counter`, `gauge`
/// or `summary`. An array of label values gives an array of handles.
macro_rules! series {
    (
        $(#[$doc:meta])* $vis:vis struct $handles:ident {$(
            $field_vis:vis $field:ident: $type:ty =
                $kind:ident($name:literal $(, $label:ident: $values:tt)?);
        )*}
    ) => {
        $(#[$doc])*
        $vis struct $handles {
            $(#[doc = concat!("`", $name, "`.")] $field_vis $field: $type,)*
        }

        impl $handles {
            /// Registers every series with a recorder.
            $vis fn new(recorder: &dyn Recorder) -> Self {
                Self { $($field: series!(@register recorder $kind $name $($label $values)?),)* }
            }
        }
    };
    (@register $recorder:ident $kind:ident $name:literal) => {
        $kind($recorder, &Key::from_static_name($name))
    };
    (@register $recorder:ident $kind:ident $name:literal $label:ident $value:literal) => {
        $kind($recorder, &Key::from_parts($name, vec![Label::new(stringify!($label), $value)]))
    };
    (@register $recorder:ident $kind:ident $name:literal $label:ident [$($value:literal),*]) => {
        [$(series!(@register $recorder $kind $name $label $value)),*]
    };
}
use series;

series! {
    /// Handles of the broker's series; described in `docs/metrics.md`.
    pub struct BrokerMetrics {
        pub plan_seconds: Histogram = summary("queen_raft_plan_seconds");
        pub write_seconds: Histogram = summary("queen_raft_log_write_seconds");
        pub fsync_seconds: Histogram = summary("queen_raft_log_fsync_seconds");
        pub apply_seconds: Histogram = summary("queen_raft_apply_entry_seconds");
        pub drain_commands: Histogram = summary("queen_raft_drain_commands");
        pub proposals: Counter = counter("queen_raft_proposals_total");
        pub index: [Gauge; 4] =
            gauge("queen_raft_index", kind: ["log", "committed", "applied", "durable"]);
        pub in_flight: Gauge = gauge("queen_raft_inflight");
        pub queue_depth: Gauge = gauge("queen_raft_command_queue_depth");
        pub limited_rounds: Counter = counter("queen_raft_limited_rounds_total");
        pub parked: Gauge = gauge("queen_parked_long_polls");
        pub engine: [Gauge; 2] = gauge("queen_consume_engine", kind: ["groups", "parts"]);
        pub limit_keys: Gauge = gauge("queen_limit_keys");
        pub timers_fired: [Counter; 2] =
            counter("queen_timers_fired_total", kind: ["once", "recurring"]);
        pub timers_coalesced: Counter = counter("queen_timers_coalesced_total");
        pub filter_evaluated: Counter = counter("queen_filter_evaluated_messages_total");
        pub filter_matched: Counter = counter("queen_filter_matched_messages_total");
        pub filter_scans: Gauge = gauge("queen_filter_scanning_groups");
        pub filter_bytes: Gauge = gauge("queen_raft_dedup_filter_bytes");
        pub log_storage: [Gauge; 2] = gauge("queen_raft_log_storage", kind: ["files", "bytes"]);
        pub storage_full: Gauge = gauge("queen_raft_storage_full");
        pub disk_used: Gauge = gauge("queen_disk_used_ratio");
        pub syncs: Counter = counter("queen_raft_log_syncs_total");
        pub appended_bytes: Counter = counter("queen_raft_log_appended_bytes_total");
        pub groups: Counter = counter("queen_raft_log_groups_total");
        pub group_logs: Gauge = gauge("queen_raft_group_logs");
        pub checkpoint_rows: Histogram = summary("queen_raft_checkpoint_rows");
        pub checkpoint_bytes: Counter = counter("queen_raft_checkpoint_bytes_total");
        pub store_merge_seconds: Histogram = summary("queen_raft_store_merge_seconds");
        pub store_commit_seconds: Histogram = summary("queen_raft_store_commit_seconds");
        pub durable_point_seconds: Histogram = summary("queen_raft_durable_point_seconds");
        pub ram_rows: [Gauge; 2] =
            gauge("queen_raft_store_ram_rows", kind: ["partitions", "dirty"]);
        pub store_map: [Gauge; 2] = gauge("queen_raft_store_map_bytes", kind: ["used", "capacity"]);
        pub checksum_failures: Counter = counter("queen_raft_checksum_failures_total");
        pub scrub_bytes: Counter = counter("queen_raft_log_scrub_bytes_total");
        pub scrub_age: Gauge = gauge("queen_raft_log_scrub_age_seconds");
        pub store_scrub_rows: Counter = counter("queen_raft_store_scrub_rows_total");
        pub store_scrub_age: Gauge = gauge("queen_raft_store_scrub_age_seconds");
        pub removed_messages: Counter = counter("queen_retention_messages_total");
        pub removed_bytes: Counter = counter("queen_retention_bytes_total");
        pub removed_partitions: Counter = counter("queen_retention_partitions_total");
        pub retention_proposals: [Counter; 4] =
            counter("queen_retention_proposals_total",
                outcome: ["moved", "removed", "overtaken", "not_due"]);
        pub retention_round: Histogram = summary("queen_retention_round_seconds");
        pub encryption: [Counter; 3] =
            counter("queen_encryption_total", outcome: ["sealed", "opened", "failed"]);
        pub reclaimed_bytes: Counter = counter("queen_raft_reclaimed_bytes_total");
        pub rewritten_bytes: Counter = counter("queen_raft_rewritten_bytes_total");
        pub reclaimed: [Counter; 4] =
            counter("queen_raft_reclaimed_total", kind: ["files", "rewrites", "logs", "seals"]);
        pub reclaim_pass_seconds: Histogram = summary("queen_raft_reclaim_pass_seconds");
        pub admit_bytes: Gauge = gauge("queen_raft_admit_bytes");
        pub admit_refused: Counter = counter("queen_raft_admit_total", outcome: "refused");
        pub admit_waiting: Gauge = gauge("queen_raft_admit_waiting");
        // The telemetry crate counts the other kinds.
        pub forward_prepared: Counter = counter("queen_raft_forward_total", kind: "prepared");
        pub slow_commands: Counter = counter("queen_raft_slow_commands_total");
        pub pipelined: Counter = counter("queen_raft_pipelined_entries_total");
        pub shared_logs_advised: Gauge = gauge("queen_shared_logs_advised");
        pub record_cache_bytes: Gauge = gauge("queen_record_cache_bytes");
        pub record_cache_loaded: Counter = counter("queen_record_cache_loaded_bytes_total");
    }
}

const HERE: Metadata<'static> = Metadata::new("queen", Level::INFO, None);

fn counter(recorder: &dyn Recorder, key: &Key) -> Counter {
    recorder.register_counter(key, &HERE)
}

fn gauge(recorder: &dyn Recorder, key: &Key) -> Gauge {
    recorder.register_gauge(key, &HERE)
}

fn summary(recorder: &dyn Recorder, key: &Key) -> Histogram {
    recorder.register_histogram(key, &HERE)
}

impl BrokerMetrics {
    pub(crate) fn admission_series(&self) -> AdmissionSeries {
        AdmissionSeries {
            admitted: self.admit_bytes.clone(),
            waiting: self.admit_waiting.clone(),
            refused: self.admit_refused.clone(),
        }
    }

    /// Counts what retention did in one round.
    pub(crate) fn retained(&self, done: &RetentionDone) {
        self.removed_messages.increment(done.messages);
        self.removed_bytes.increment(done.bytes);
        self.removed_partitions.increment(done.partitions);
        let [moved, removed, overtaken, not_due] = &self.retention_proposals;
        moved.increment(done.moved);
        removed.increment(done.partitions);
        overtaken.increment(done.overtaken);
        not_due.increment(done.not_due);
    }
}
