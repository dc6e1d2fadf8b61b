//! The recorder of this node's metrics, and the figures of the process itself.
//!
//! The recorder is not installed for the process: whoever has something to count gets it and registers handles,
//! so several nodes in one process keep apart.

mod grouped;
mod histograms;
mod io;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge, Key, Label, Level, Metadata, Recorder};
use metrics_exporter_prometheus::PrometheusHandle;
use queen_host::usage::{anonymous_bytes, approximate, resident_bytes};
use queen_traffic::HttpStats;

pub use grouped::GroupRecorder;
pub use histograms::NodeRecorder;

/// The recorder and what it says about the process.
pub struct NodeMetrics {
    recorder: Arc<NodeRecorder>,
    handle: PrometheusHandle,
    stats: Arc<HttpStats>,
    uptime: Gauge,
    resident: Gauge,
    loop_lag: Gauge,
    log_dropped: Counter,
    /// By kind: in use, free, mapped.
    heap: [Gauge; 3],
    /// In the order of [`served`].
    served: [Counter; 7],
    /// By kind: sent, served.
    forwarded: [Counter; 2],
}

const SERVED: [&str; 7] = [
    "queen_process_push_requests_total",
    "queen_process_push_messages_total",
    "queen_process_pop_requests_total",
    "queen_process_pop_messages_total",
    "queen_process_ack_requests_total",
    "queen_process_ack_messages_total",
    "queen_ephemeral_forwarded_total",
];

impl NodeMetrics {
    /// A recorder that shows `stats` and the process.
    pub fn new(stats: Arc<HttpStats>, server_id: &str) -> Self {
        let recorder = Arc::new(NodeRecorder::new());
        let gauge =
            |name: &'static str| recorder.register_gauge(&Key::from_static_name(name), &METADATA);
        let uptime = gauge("queen_uptime_seconds");
        let resident = gauge("queen_process_resident_memory_bytes");
        let loop_lag = gauge("queen_event_loop_lag_avg_milliseconds");
        let name = "queen_malloc_bytes";
        let heap = ["in_use", "free", "mapped"].map(|kind| {
            let key = Key::from_parts(name, vec![Label::new("kind", kind)]);
            recorder.register_gauge(&key, &METADATA)
        });
        let forwarded = ["sent", "served"].map(|kind| {
            let name = "queen_raft_forward_total";
            let key = Key::from_parts(name, vec![Label::new("kind", kind)]);
            recorder.register_counter(&key, &METADATA)
        });
        let served =
            SERVED.map(|name| recorder.register_counter(&Key::from_static_name(name), &METADATA));
        let labels = vec![
            Label::new("server", server_id.to_owned()),
            Label::new("version", env!("CARGO_PKG_VERSION")),
        ];
        recorder.register_gauge(&Key::from_parts("queen_build_info", labels), &METADATA).set(1.0);
        let name = "queen_log_dropped_lines_total";
        let log_dropped = recorder.register_counter(&Key::from_static_name(name), &METADATA);
        let handle = recorder.handle();
        Self {
            recorder,
            handle,
            stats,
            uptime,
            resident,
            loop_lag,
            log_dropped,
            heap,
            served,
            forwarded,
        }
    }

    /// Where the node registers its own series.
    pub fn recorder(&self) -> Arc<NodeRecorder> {
        Arc::clone(&self.recorder)
    }

    /// Keeps histograms from growing; to be called every few seconds.
    pub fn upkeep(&self) {
        self.handle.run_upkeep();
    }

    /// Tells how late timers were so far, ms.
    pub(crate) fn lags(&self, mean: f64) {
        self.loop_lag.set(mean);
    }

    /// The text of `/metrics/prometheus`.
    pub fn render(&self) -> String {
        self.uptime.set(self.stats.uptime().as_secs_f64());
        self.log_dropped.absolute(crate::logging::dropped());
        self.resident.set(approximate(resident_bytes()));
        let (in_use, mapped) = (queen_memory::in_use_bytes(), anonymous_bytes());
        for (gauge, bytes) in self.heap.iter().zip([in_use, mapped.saturating_sub(in_use), mapped])
        {
            gauge.set(approximate(bytes));
        }
        let forwarded = [&self.stats.handed_on, &self.stats.taken_over];
        for (counter, value) in self.forwarded.iter().zip(forwarded) {
            counter.absolute(value.load(Ordering::Relaxed));
        }
        for (counter, value) in self.served.iter().zip(served(&self.stats)) {
            counter.absolute(value.load(Ordering::Relaxed));
        }
        io::update(&*self.recorder);
        self.handle.render()
    }
}

const METADATA: Metadata<'static> =
    Metadata::new(module_path!(), Level::INFO, Some(module_path!()));

fn served(stats: &HttpStats) -> [&AtomicU64; 7] {
    [
        &stats.push_requests,
        &stats.push_messages,
        &stats.pop_requests,
        &stats.pop_messages,
        &stats.ack_requests,
        &stats.ack_messages,
        &stats.ephemeral_forwarded,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_of_one_process_count_apart() {
        let first = NodeMetrics::new(Arc::new(HttpStats::new()), "a\"b");
        let second = NodeMetrics::new(Arc::new(HttpStats::new()), "c");
        first.stats.push_messages.store(7, Ordering::Relaxed);
        let (first_text, second_text) = (first.render(), second.render());
        assert!(first_text.contains("queen_process_push_messages_total 7"), "{first_text}");
        assert!(second_text.contains("queen_process_push_messages_total 0"), "{second_text}");
        assert!(first_text.contains("server=\"a\\\"b\""), "{first_text}");
        for name in ["queen_uptime_seconds", "queen_process_resident_memory_bytes"] {
            assert!(first_text.contains(&format!("# TYPE {name} gauge")), "{first_text}");
        }
        assert!(resident_bytes() > 0);
    }
}
