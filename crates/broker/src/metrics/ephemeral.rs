//! The series of ephemeral queues.

use metrics::{Counter, Gauge, Key, KeyName, Label, Recorder, SharedString, Unit};
use queen_ephemeral::Totals;

use super::HERE;

/// Name and meaning of each.
const DESCRIPTIONS: [(&str, &str); 5] = [
    ("queen_ephemeral_bytes", "memory used by ephemeral queues, including overhead"),
    ("queen_ephemeral_queues", "ephemeral queues, including declared ones"),
    ("queen_ephemeral_messages_total", "messages by operation: pushed, popped, acked"),
    (
        "queen_ephemeral_dropped_total",
        "messages dropped before they were consumed, by cause: bounds, ttl, retry",
    ),
    (
        "queen_ephemeral_wipes_total",
        "times that messages were lost because this node lost leadership",
    ),
];

/// Their handles.
pub(crate) struct EphemeralMetrics {
    pub(crate) bytes: Gauge,
    pub(crate) queues: Gauge,
    messages: [Counter; 3],
    dropped: [Counter; 3],
    pub(crate) wipes: Counter,
}

impl EphemeralMetrics {
    pub(crate) fn new(recorder: &dyn Recorder) -> Self {
        for (name, help) in DESCRIPTIONS {
            let name = KeyName::from_const_str(name);
            recorder.describe_gauge(name, None::<Unit>, SharedString::const_str(help));
        }
        let gauge = |name| recorder.register_gauge(&Key::from_static_name(name), &HERE);
        let labelled = |name: &'static str, label: &'static str, value: &'static str| {
            let key = Key::from_parts(name, vec![Label::new(label, value)]);
            recorder.register_counter(&key, &HERE)
        };
        let wipes = Key::from_static_name("queen_ephemeral_wipes_total");
        Self {
            bytes: gauge("queen_ephemeral_bytes"),
            queues: gauge("queen_ephemeral_queues"),
            messages: ["pushed", "popped", "acked"]
                .map(|verb| labelled("queen_ephemeral_messages_total", "verb", verb)),
            dropped: ["bounds", "ttl", "retry"]
                .map(|cause| labelled("queen_ephemeral_dropped_total", "cause", cause)),
            wipes: recorder.register_counter(&wipes, &HERE),
        }
    }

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
