//! Converts between the headers of Kafka records and those of messages.
//!
//! A record's envelope keeps all of its headers, so Kafka consumers receive exactly what was produced. The message's own headers are a
//! copy for HTTP consumers and filters.

use queen_kafka_wire::batch::Envelopes;
use queen_kafka_wire::envelope::{Record, headers_of};
use queen_record::headers::{HeaderBlock, Headers, HeadersBuilder};

use crate::call::Call;

/// The message headers of each record; empty if none is copied.
pub(crate) fn copies(call: &Call<'_>, topic: &str, envelopes: &Envelopes) -> Vec<Headers> {
    if envelopes.iter().all(|envelope| headers_of(envelope).is_empty()) || !may_copy(call, topic) {
        return Vec::new();
    }
    let mut skipped = 0;
    let copy = |envelope| {
        let mut builder = HeadersBuilder::new(call.server.options.header_limits);
        for (name, value) in headers_of(envelope) {
            let text = value.and_then(|value| String::from_utf8(value.into_owned()).ok());
            let is_added =
                text.is_some_and(|text| builder.add(name.to_ascii_lowercase(), text).is_ok());
            skipped += u64::from(!is_added);
        }
        builder.finish()
    };
    let copies = envelopes.iter().map(copy).collect();
    call.server.metrics.skipped_headers.increment(skipped);
    copies
}

/// Message headers are never encrypted, so a copy would expose a part of an encrypted record.
fn may_copy(call: &Call<'_>, topic: &str) -> bool {
    call.api.queues.queue_options(call.tenant, topic).is_some_and(|it| !it.encryption_enabled)
}

/// Appends the message's headers to a record, except those whose names the record has in any case.
pub(crate) fn add_to<'a>(record: &mut Record<'a>, headers: HeaderBlock<'a>) {
    let own = record.headers.len();
    for (name, value) in headers.shown() {
        if !record.headers.iter().take(own).any(|(other, _)| other.eq_ignore_ascii_case(name)) {
            record.headers.push((name.into(), Some(value.as_bytes().into())));
        }
    }
}
