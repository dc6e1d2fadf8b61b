//! Continues a trace from a push to its handler, with the global propagator and tracer of OpenTelemetry.

use std::collections::{BTreeMap, HashMap};

use opentelemetry::propagation::Extractor;
use opentelemetry::trace::{FutureExt, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue, Value, global};

use crate::error::Error;
use crate::names::KIND_HEADER;
use crate::producer::receipt::Pushed;
use crate::push::Push;
use crate::worker::handler::JobError;
use crate::worker::job::Message;

/// The message headers that carry the current context.
pub(crate) fn current_headers() -> BTreeMap<String, String> {
    let mut headers = HashMap::new();
    global::get_text_map_propagator(|propagator| propagator.inject(&mut headers));
    headers.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

/// Sends a message in a producer span, whose parent is the context in which the message was created.
pub(crate) async fn in_producer_span<F: Future<Output = Result<Pushed, Error>>>(
    mut message: Push,
    send: impl FnOnce(Push) -> F,
) -> Result<Pushed, Error> {
    let context = start(("send", SpanKind::Producer), &message.queue, &message.headers);
    if context.span().is_recording() && !message.has_own_context {
        let _current = context.clone().attach();
        message.headers.extend(current_headers());
    }
    let (result, span) = (send(message).await, context.span());
    match &result {
        Ok(pushed) if span.is_recording() => span.set_attributes([
            KeyValue::new("messaging.message.id", pushed.transaction_id.clone()),
            KeyValue::new("messaging.destination.partition.id", pushed.place.1.clone()),
        ]),
        Ok(_) => {}
        Err(error) => note_failure(&context, format!("{:?}", error.kind), &error.message),
    }
    span.end();
    result
}

/// Marks the context's span as failed.
fn note_failure(context: &Context, error_type: impl Into<Value>, reason: &str) {
    context.span().set_attribute(KeyValue::new("error.type", error_type));
    context.span().set_status(Status::error(reason.to_owned()));
}

/// Shows a message's headers to a propagator without copying them.
struct Headers<'a>(&'a BTreeMap<String, String>);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, value)| &**value)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(String::as_str).collect()
    }
}

/// Starts a span whose parent is the context in a message's headers.
fn start(
    (operation, kind): (&'static str, SpanKind),
    queue: &str,
    headers: &BTreeMap<String, String>,
) -> Context {
    let job_kind = headers.get(KIND_HEADER).map(|it| KeyValue::new("queen.job.kind", it.clone()));
    let parent = global::get_text_map_propagator(|propagator| {
        propagator.extract_with_context(&Context::new(), &Headers(headers))
    });
    let attributes = [
        KeyValue::new("messaging.system", "queen"),
        KeyValue::new("messaging.operation.name", operation),
        KeyValue::new("messaging.operation.type", operation),
        KeyValue::new("messaging.destination.name", queue.to_owned()),
    ];
    let attributes = attributes.into_iter().chain(job_kind);
    let tracer = global::tracer("queen-client");
    let span = tracer.span_builder(format!("{operation} {queue}")).with_kind(kind);
    parent.with_span(span.with_attributes(attributes).start_with_context(&tracer, &parent))
}

/// Runs a handler in a consumer span whose parent is the context in the message's headers.
pub(crate) async fn in_span(
    (queue, group): (&str, &str),
    message: &Message,
    handler: impl Future<Output = Result<(), JobError>>,
) -> Result<(), JobError> {
    let context = start(("process", SpanKind::Consumer), queue, &message.headers);
    if context.span().is_recording() {
        context.span().set_attributes([
            KeyValue::new("messaging.destination.partition.id", message.partition.clone()),
            KeyValue::new("messaging.consumer.group.name", group.to_owned()),
            KeyValue::new("messaging.message.id", message.transaction_id.clone()),
            KeyValue::new("messaging.queen.attempt", message.attempt().cast_signed()),
        ]);
    }
    let result = handler.with_context(context.clone()).await;
    match &result {
        Err(JobError::Failed(reason)) => note_failure(&context, "Failed", reason),
        Err(JobError::DeadLetter(reason)) => note_failure(&context, "DeadLetter", reason),
        Err(JobError::Fault(reason)) => note_failure(&context, "Fault", reason),
        _ => {}
    }
    context.span().end();
    result
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use opentelemetry_sdk::propagation::TraceContextPropagator;

    use super::*;
    use crate::testing::Recording;
    use crate::transport::{Attempt, BoxFuture, Transport};
    use crate::{Client, ClientOptions, JobKind, When, lock};

    const CALLER: &str = "00-11111111111111111111111111111111-2222222222222222-01";
    const OWN: &str = "00-33333333333333333333333333333333-4444444444444444-01";

    /// A recording that also keeps the body of the latest request.
    struct Watched(Recording, Arc<Mutex<String>>);

    impl Transport for Watched {
        fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
            if let Some(body) = &attempt.request.body {
                *lock(&self.1) = String::from_utf8_lossy(body).into_owned();
            }
            self.0.send(attempt)
        }
    }

    #[tokio::test]
    async fn the_runs_of_a_schedule_do_not_join_the_trace_that_set_it() {
        global::set_text_map_propagator(TraceContextPropagator::new());
        let headers = [("traceparent", CALLER), ("tracestate", "a=b")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let caller = global::get_text_map_propagator(|it| it.extract(&Headers(&headers)));
        let (message, job) = {
            let _current = caller.attach();
            (Push::new("q", &1), JobKind::<u8>::new("k", "q").job(&1))
        };
        let sent = Arc::new(Mutex::new(String::new()));
        let transport = Watched(Recording::default(), Arc::clone(&sent));
        let client = Client::with_transport(["http://q"], ClientOptions::default(), transport);
        let client = client.unwrap();
        let found = || [CALLER, "a=b", OWN].map(|it| lock(&sent).contains(it));
        let yearly = When::Cron { cron: "0 0 1 1 *".into(), timezone: "UTC".into() };

        let once = When::After(Duration::from_secs(1));
        client.timers().schedule("t", &once, message.clone()).await.unwrap();
        assert_eq!(found(), [true, true, false]);
        client.schedule_job("yearly", &yearly, job).await.unwrap();
        assert_eq!(found(), [false, false, false]);
        client.timers().schedule("t", &yearly, message.clone()).await.unwrap();
        assert_eq!(found(), [false, false, false]);
        client.timers().schedule("t", &yearly, message.header("traceparent", OWN)).await.unwrap();
        assert_eq!(found(), [false, false, true]);
    }
}
