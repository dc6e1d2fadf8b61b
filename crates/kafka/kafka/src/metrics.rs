//! The listener's metrics.

use metrics::{Counter, Gauge, Key, Label, Level, Metadata, Recorder};
use queen_kafka_wire::request::{Api, SERVED};

static METADATA: Metadata<'static> = Metadata::new(module_path!(), Level::INFO, None);

pub(crate) struct Metrics {
    pub(crate) connections: Gauge,
    pub(crate) rejected: Counter,
    pub(crate) produced: Counter,
    pub(crate) fetched: Counter,
    pub(crate) skipped_headers: Counter,
    requests: Vec<(i16, Counter)>,
}

impl Metrics {
    pub(crate) fn new(recorder: &dyn Recorder) -> Self {
        let counter = |name: &'static str, labels: Vec<Label>| {
            recorder.register_counter(&Key::from_parts(name, labels), &METADATA)
        };
        let requests = |api: &Api| {
            let labels = vec![Label::new("api", api.name)];
            (api.key, counter("queen_kafka_requests_total", labels))
        };
        let records = |direction: &'static str| {
            let labels = vec![Label::new("direction", direction)];
            counter("queen_kafka_records_total", labels)
        };
        let connections = "queen_kafka_connections";
        Self {
            connections: recorder.register_gauge(&Key::from_static_name(connections), &METADATA),
            rejected: counter("queen_kafka_connections_rejected_total", Vec::new()),
            produced: records("produced"),
            fetched: records("fetched"),
            skipped_headers: counter("queen_kafka_headers_skipped_total", Vec::new()),
            requests: SERVED.iter().map(requests).collect(),
        }
    }

    pub(crate) fn count(&self, api: &Api) {
        if let Some((_, counter)) = self.requests.iter().find(|(key, _)| *key == api.key) {
            counter.increment(1);
        }
    }
}
