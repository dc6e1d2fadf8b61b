//! The metrics of certificates and handshakes.

use std::io;

use metrics::{Counter, Gauge, Key, Label, Level, Metadata, Recorder};

const EXPIRY: &str = "queen_tls_certificate_expiry_timestamp_seconds";
const RELOAD_FAILURES: &str = "queen_tls_reload_failures_total";
const HANDSHAKE_FAILURES: &str = "queen_tls_handshake_failures_total";

const METADATA: Metadata<'static> = Metadata::new(module_path!(), Level::INFO, None);

pub(crate) fn expiry(recorder: &dyn Recorder, certificate: &'static str) -> Gauge {
    let key = Key::from_parts(EXPIRY, vec![Label::new("certificate", certificate)]);
    recorder.register_gauge(&key, &METADATA)
}

pub(crate) fn reload_failures(recorder: &dyn Recorder) -> Counter {
    counter(recorder, RELOAD_FAILURES)
}

/// Counts handshakes that fail or are cancelled.
#[derive(Debug)]
pub(crate) struct HandshakeFailures(Counter);

impl HandshakeFailures {
    pub(crate) fn new(recorder: &dyn Recorder) -> Self {
        Self(counter(recorder, HANDSHAKE_FAILURES))
    }

    /// Runs a handshake. A timeout drops this future, so the count is made on drop.
    pub(crate) async fn count<T>(
        &self,
        handshake: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let mut unfinished = Unfinished(Some(&self.0));
        let stream = handshake.await?;
        unfinished.0.take();
        Ok(stream)
    }
}

struct Unfinished<'a>(Option<&'a Counter>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(failures) = self.0 {
            failures.increment(1);
        }
    }
}

fn counter(recorder: &dyn Recorder, name: &'static str) -> Counter {
    recorder.register_counter(&Key::from_static_name(name), &METADATA)
}
