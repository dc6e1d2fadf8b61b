//! The series this crate feeds, as handles: no recorder is global, so a process can hold several nodes.

mod compaction;
mod ephemeral;

use metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Recorder};
use queen_api::admission::AdmissionSeries;
use queen_cycle::RetentionDone;

pub(crate) use compaction::CompactionMetrics;
pub(crate) use ephemeral::EphemeralMetrics;

/// Declares a struct of handles, and `new`, which describes and registers them.
///
/// A row is `field: Type = kind("name", label: values), "help";`. The kind is `counter`, `gauge`
/// or `summary`. An array of label values gives an array of handles.
macro_rules! series {
    (
        $(#[$doc:meta])* $vis:vis struct $handles:ident {$(
            $field_vis:vis $field:ident: $type:ty =
                $kind:ident($name:literal $(, $label:ident: $values:tt)?) $(, $help:literal)?;
        )*}
    ) => {
        $(#[$doc])*
        $vis struct $handles {
            $(#[doc = concat!("`", $name, "`.")] $field_vis $field: $type,)*
        }

        impl $handles {
            /// Registers every series with a recorder.
            $vis fn new(recorder: &dyn Recorder) -> Self {
                $($(recorder.describe_gauge($name.into(), None, $help.into());)?)*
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
        pub plan_seconds: Histogram = summary("queen_raft_plan_seconds"), "time to plan one cycle";
        pub write_seconds: Histogram = summary("queen_raft_log_write_seconds"),
            "time to write one group into the queue logs";
        pub fsync_seconds: Histogram = summary("queen_raft_log_fsync_seconds"),
            "time to sync the logs of one group";
        pub apply_seconds: Histogram = summary("queen_raft_apply_entry_seconds"),
            "time to apply one entry";
        pub drain_commands: Histogram = summary("queen_raft_drain_commands"),
            "commands taken by one cycle";
        pub proposals: Counter = counter("queen_raft_proposals_total"),
            "entries proposed since open";
        pub index: [Gauge; 4] =
            gauge("queen_raft_index", kind: ["log", "committed", "applied", "durable"]),
            "last entry by kind: log, committed, applied, durable";
        pub in_flight: Gauge = gauge("queen_raft_inflight"), "entries proposed and not applied";
        pub queue_depth: Gauge = gauge("queen_raft_command_queue_depth"),
            "commands waiting for the next cycle";
        pub limited_rounds: Counter = counter("queen_raft_limited_rounds_total"),
            "rounds that left requests waiting so that a quiet tenant or queue is served sooner";
        pub parked: Gauge = gauge("queen_parked_long_polls"), "long polls currently waiting";
        pub engine: [Gauge; 2] = gauge("queen_consume_engine", kind: ["groups", "parts"]),
            "consumer state in memory by kind: groups, parts";
        pub limit_keys: Gauge = gauge("queen_limit_keys"), "keys of delivery limits in memory";
        pub timers_fired: [Counter; 2] =
            counter("queen_timers_fired_total", kind: ["once", "recurring"]),
            "timers fired by kind: once, recurring";
        pub timers_coalesced: Counter = counter("queen_timers_coalesced_total"),
            "occurrences of recurring timers that fired so late that later ones were skipped";
        pub filter_evaluated: Counter = counter("queen_filter_evaluated_messages_total"),
            "messages that the leader has evaluated, counted once for each filtered group";
        pub filter_matched: Counter = counter("queen_filter_matched_messages_total"),
            "evaluated messages that matched";
        pub filter_scans: Gauge = gauge("queen_filter_scanning_groups"),
            "filtered groups with messages that await evaluation, which their lag omits";
        pub filter_bytes: Gauge = gauge("queen_raft_dedup_filter_bytes"),
            "bytes of the duplicate filter";
        pub log_storage: [Gauge; 2] = gauge("queen_raft_log_storage", kind: ["files", "bytes"]),
            "queue-log storage by kind: files, bytes";
        pub storage_full: Gauge = gauge("queen_raft_storage_full"),
            "1 while the disk is too full for writes that grow storage";
        pub disk_used: Gauge = gauge("queen_disk_used_ratio"),
            "disk usage of the data directory's volume";
        pub syncs: Counter = counter("queen_raft_log_syncs_total"),
            "fdatasync calls on queue-log files";
        pub appended_bytes: Counter = counter("queen_raft_log_appended_bytes_total"),
            "record bytes written to queue logs";
        pub groups: Counter = counter("queen_raft_log_groups_total"),
            "groups of entries written to queue logs";
        pub group_logs: Gauge = gauge("queen_raft_group_logs"),
            "queue logs touched per group, mean since open";
        pub checkpoint_rows: Histogram = summary("queen_raft_checkpoint_rows"),
            "rows written by one checkpoint";
        pub checkpoint_bytes: Counter = counter("queen_raft_checkpoint_bytes_total"),
            "keys and values written by checkpoints";
        pub store_merge_seconds: Histogram = summary("queen_raft_store_merge_seconds"),
            "time of one transaction that merges deferred checkpoint changes";
        pub store_commit_seconds: Histogram = summary("queen_raft_store_commit_seconds"),
            "time to commit and sync one checkpoint";
        pub durable_point_seconds: Histogram = summary("queen_raft_durable_point_seconds"),
            "time to create one durable point, from snapshot to commit";
        pub ram_rows: [Gauge; 2] =
            gauge("queen_raft_store_ram_rows", kind: ["partitions", "dirty"]),
            "rows by kind: partitions, dirty";
        pub store_map: [Gauge; 2] = gauge("queen_raft_store_map_bytes", kind: ["used", "capacity"]),
            "address space of the store's file by kind: used, capacity";
        pub checksum_failures: Counter = counter("queen_raft_checksum_failures_total"),
            "reads that found damaged data";
        pub scrub_bytes: Counter = counter("queen_raft_log_scrub_bytes_total"),
            "bytes of sealed logs verified by the scrub";
        pub scrub_age: Gauge = gauge("queen_raft_log_scrub_age_seconds"),
            "time since the last complete log scrub";
        pub store_scrub_rows: Counter = counter("queen_raft_store_scrub_rows_total"),
            "store rows verified by the scrub, on disk and in memory";
        pub store_scrub_age: Gauge = gauge("queen_raft_store_scrub_age_seconds"),
            "time since the last complete store scrub";
        pub removed_messages: Counter = counter("queen_retention_messages_total"),
            "messages removed by retention";
        pub removed_bytes: Counter = counter("queen_retention_bytes_total"),
            "retained bytes of the messages removed by retention";
        pub removed_partitions: Counter = counter("queen_retention_partitions_total"),
            "unused partitions removed";
        pub retention_proposals: [Counter; 4] =
            counter("queen_retention_proposals_total",
                outcome: ["moved", "removed", "overtaken", "not_due"]),
            "retention proposals by outcome: moved, removed, overtaken, not_due";
        pub retention_round: Histogram = summary("queen_retention_round_seconds"),
            "time of one retention scan over all partitions";
        pub encryption: [Counter; 3] =
            counter("queen_encryption_total", outcome: ["sealed", "opened", "failed"]),
            "payloads by outcome: sealed, opened, failed";
        pub reclaimed_bytes: Counter = counter("queen_raft_reclaimed_bytes_total"),
            "bytes of log files reclaimed";
        pub rewritten_bytes: Counter = counter("queen_raft_rewritten_bytes_total"),
            "bytes of live messages copied by compaction";
        pub reclaimed: [Counter; 4] =
            counter("queen_raft_reclaimed_total", kind: ["files", "rewrites", "logs", "seals"]),
            "reclaim operations by kind: files, rewrites, logs, seals";
        pub reclaim_pass_seconds: Histogram = summary("queen_raft_reclaim_pass_seconds"),
            "time of one pass over log files";
        pub admit_bytes: Gauge = gauge("queen_raft_admit_bytes"),
            "bytes of admitted writes in progress";
        pub admit_refused: Counter = counter("queen_raft_admit_total", outcome: "refused"),
            "writes by outcome: refused";
        pub admit_waiting: Gauge = gauge("queen_raft_admit_waiting"),
            "writes waiting for admission";
        // Described by the telemetry crate, which counts its other kinds.
        pub forward_prepared: Counter = counter("queen_raft_forward_total", kind: "prepared");
        pub slow_commands: Counter = counter("queen_raft_slow_commands_total"),
            "commands other than pops that took longer than QUEEN_RAFT_SLOW_COMMAND_MS";
        pub pipelined: Counter = counter("queen_raft_pipelined_entries_total"),
            "entries planned while earlier ones were in flight";
        pub shared_logs_advised: Gauge = gauge("queen_shared_logs_advised"),
            "1 if a log for each queue has cost many syncs in the last hour, which shared logs would save";
        pub record_cache_bytes: Gauge = gauge("queen_record_cache_bytes"),
            "bytes of messages that were read ahead";
        pub record_cache_loaded: Counter = counter("queen_record_cache_loaded_bytes_total"),
            "decompressed bytes of the records that were loaded for a partial read";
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
