//! The series that only the core thread feeds. `BrokerMetrics` is released with public fields, so it cannot grow.

use metrics::{Counter, Gauge, Key, Recorder};

use super::{counter, gauge, series};

series! {
    const DESCRIPTIONS;

    /// Handles of the core thread's series.
    pub(crate) struct CoreMetrics {
        pub(crate) pipelined: Counter = counter("queen_raft_pipelined_entries_total"),
            "entries planned while earlier ones were in flight";
        pub(crate) shared_logs_advised: Gauge = gauge("queen_shared_logs_advised"),
            "1 if a log for each queue has cost many syncs in the last hour, which shared logs would save";
        pub(crate) record_cache_bytes: Gauge = gauge("queen_record_cache_bytes"),
            "bytes of messages that were read ahead";
        pub(crate) record_cache_loaded: Counter = counter("queen_record_cache_loaded_bytes_total"),
            "decompressed bytes of the records that were loaded for a partial read";
    }
}
