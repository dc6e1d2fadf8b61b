//! Continues a trace from a push to its handler, with the global propagator and tracer of OpenTelemetry.

use std::collections::{BTreeMap, HashMap};

use opentelemetry::trace::{FutureExt, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue, global};

use crate::worker::handler::JobError;
use crate::worker::job::Message;

/// The message headers that carry the current context.
pub(crate) fn current_headers() -> BTreeMap<String, String> {
    let mut headers = HashMap::new();
    global::get_text_map_propagator(|propagator| propagator.inject(&mut headers));
    headers.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

/// Runs a handler in a consumer span whose parent is the context in the message's headers.
pub(crate) async fn in_span(
    (queue, group): (&str, &str),
    message: &Message,
    handler: impl Future<Output = Result<(), JobError>>,
) -> Result<(), JobError> {
    let headers: HashMap<String, String> = message.headers.clone().into_iter().collect();
    let parent = global::get_text_map_propagator(|propagator| {
        propagator.extract_with_context(&Context::new(), &headers)
    });
    let attributes = [
        ("messaging.system", "queen"),
        ("messaging.operation.type", "process"),
        ("messaging.destination.name", queue),
        ("messaging.destination.partition.id", &message.partition),
        ("messaging.consumer.group.name", group),
        ("messaging.message.id", &message.transaction_id),
    ];
    let context = {
        let tracer = global::tracer("queen-client");
        let span = tracer
            .span_builder(format!("process {queue}"))
            .with_kind(SpanKind::Consumer)
            .with_attributes(attributes.map(|(name, value)| KeyValue::new(name, value.to_owned())))
            .start_with_context(&tracer, &parent);
        parent.with_span(span)
    };
    let result = handler.with_context(context.clone()).await;
    if let Err(JobError::Failed(reason) | JobError::DeadLetter(reason)) = &result {
        context.span().set_status(Status::error(reason.clone()));
    }
    context.span().end();
    result
}
