//! The series that only the core thread feeds. `BrokerMetrics` is released with public fields, so it cannot grow.

use metrics::{Counter, Key, Recorder};

use super::{counter, series};

series! {
    const DESCRIPTIONS;

    /// Handles of the core thread's series.
    pub(crate) struct CoreMetrics {
        pub(crate) pipelined: Counter = counter("queen_raft_pipelined_entries_total"),
            "entries planned while earlier ones were in flight";
    }
}
