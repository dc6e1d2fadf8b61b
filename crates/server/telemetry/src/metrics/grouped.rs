//! A recorder that marks the series of one Raft group.

use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Label, Metadata, Recorder, SharedString, Unit,
};

/// Registers every series with `group` as its first label.
pub struct GroupRecorder<'r> {
    inner: &'r dyn Recorder,
    label: Label,
}

impl<'r> GroupRecorder<'r> {
    /// A recorder for one group, on top of the node's.
    pub fn new(inner: &'r dyn Recorder, group: usize) -> Self {
        Self { inner, label: Label::new("group", group.to_string()) }
    }

    fn labelled(&self, key: &Key) -> Key {
        let labels: Vec<Label> = [&self.label].into_iter().chain(key.labels()).cloned().collect();
        Key::from_parts(key.name().to_owned(), labels)
    }
}

impl Recorder for GroupRecorder<'_> {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        self.inner.describe_counter(name, unit, text);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        self.inner.describe_gauge(name, unit, text);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        self.inner.describe_histogram(name, unit, text);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.inner.register_counter(&self.labelled(key), metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.inner.register_gauge(&self.labelled(key), metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.inner.register_histogram(&self.labelled(key), metadata)
    }
}
