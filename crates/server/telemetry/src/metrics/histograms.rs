//! A histogram in seconds beside each latency summary. Unlike quantiles, buckets can be aggregated across nodes.

use std::sync::Arc;

use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use metrics_exporter_prometheus::{
    Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder,
};

/// The exporter renders a distribution with this suffix as a histogram, and any other as a summary.
const SUFFIX: &str = "_duration_seconds";

const BUCKETS_S: [f64; 20] = [
    0.000_025, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25,
    0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 120.0, 600.0,
];

/// A Prometheus recorder that adds the histograms.
#[derive(Debug)]
pub struct NodeRecorder(PrometheusRecorder);

impl NodeRecorder {
    pub(super) fn new() -> Self {
        let matcher = Matcher::Suffix(SUFFIX.to_owned());
        let builder = PrometheusBuilder::new().set_buckets_for_metric(matcher, &BUCKETS_S);
        // Only an empty list of buckets is an error.
        Self(builder.unwrap_or_default().build_recorder())
    }

    pub(super) fn handle(&self) -> PrometheusHandle {
        self.0.handle()
    }
}

/// The name of a latency summary's histogram, and the seconds in one unit of the summary.
fn histogram_of(summary: &str) -> Option<(String, f64)> {
    if let Some(stem) = summary.strip_suffix("_duration_milliseconds") {
        return Some((format!("{stem}{SUFFIX}"), 0.001));
    }
    let stem = summary.strip_suffix("_seconds").filter(|_| !summary.ends_with(SUFFIX))?;
    Some((format!("{stem}{SUFFIX}"), 1.0))
}

struct Both {
    summary: Histogram,
    histogram: Histogram,
    unit_s: f64,
}

impl HistogramFn for Both {
    fn record(&self, value: f64) {
        self.summary.record(value);
        self.histogram.record(value * self.unit_s);
    }
}

impl Recorder for NodeRecorder {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        self.0.describe_counter(name, unit, text);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        self.0.describe_gauge(name, unit, text);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        self.0.describe_histogram(name, unit, text);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.0.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let summary = self.0.register_histogram(key, metadata);
        let Some((name, unit_s)) = histogram_of(key.name()) else { return summary };
        let text = format!("{} as a histogram in seconds", key.name());
        self.0.describe_histogram(name.clone().into(), Some(Unit::Seconds), text.into());
        let histogram = self.0.register_histogram(&Key::from_parts(name, key.labels()), metadata);
        Histogram::from_arc(Arc::new(Both { summary, histogram, unit_s }))
    }
}

#[cfg(test)]
mod tests {
    use metrics::Label;

    use super::*;
    use crate::metrics::METADATA;

    #[test]
    fn a_latency_is_recorded_as_a_summary_and_as_a_histogram() {
        let recorder = NodeRecorder::new();
        for (name, value) in [("a_seconds", 0.003), ("b_duration_milliseconds", 3.0), ("rows", 3.0)]
        {
            let key = Key::from_parts(name, vec![Label::new("op", "x")]);
            recorder.register_histogram(&key, &METADATA).record(value);
        }
        let text = recorder.handle().render();
        for line in [
            "# TYPE a_seconds summary",
            "# TYPE b_duration_milliseconds summary",
            r#"b_duration_milliseconds_sum{op="x"} 3"#,
            "# TYPE a_duration_seconds histogram",
            r#"a_duration_seconds_bucket{op="x",le="0.005"} 1"#,
            r#"b_duration_seconds_bucket{op="x",le="0.0025"} 0"#,
            r#"b_duration_seconds_bucket{op="x",le="0.005"} 1"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        assert_eq!(text.lines().filter(|line| line.ends_with(" histogram")).count(), 2, "{text}");
    }
}
