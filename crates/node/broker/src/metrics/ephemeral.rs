//! The series of ephemeral queues.

use metrics::{Counter, Gauge, Key, Label, Recorder};
use queen_ephemeral::Totals;

use super::{counter, gauge, series};

series! {
    /// Handles of the series of ephemeral queues.
    pub(crate) struct EphemeralMetrics {
        pub(crate) bytes: Gauge = gauge("queen_ephemeral_bytes");
        pub(crate) queues: Gauge = gauge("queen_ephemeral_queues");
        messages: [Counter; 3] =
            counter("queen_ephemeral_messages_total", verb: ["pushed", "popped", "acked"]);
        dropped: [Counter; 3] =
            counter("queen_ephemeral_dropped_total", cause: ["bounds", "ttl", "retry"]);
        pub(crate) wipes: Counter = counter("queen_ephemeral_wipes_total");
    }
}

impl EphemeralMetrics {
    /// Counts what was done.
    pub(crate) fn count(&self, totals: &Totals) {
        let [pushed, popped, acked] = &self.messages;
        let [bounds, ttl, retry] = &self.dropped;
        for (counter, count) in [
            (pushed, totals.pushed),
            (popped, totals.popped),
            (acked, totals.acked),
            (bounds, totals.drops.bounds),
            (ttl, totals.drops.ttl),
            (retry, totals.drops.retry),
        ] {
            if count > 0 {
                counter.increment(count);
            }
        }
    }
}
