//! Responses in versions that Kafka 4 has removed, and that `kafka-protocol` therefore cannot encode. Clients still ask for them.

use bytes::BufMut;
use kafka_protocol::messages::{
    CreateTopicsResponse, DeleteTopicsResponse, DescribeConfigsResponse, ListOffsetsResponse,
};
use queen_kafka_wire::request::Header;

use crate::budget::Budget;
use crate::error::Closed;
use crate::response::Response;
use crate::topic_configs::FROM_DEFAULT;

/// No string of a request or a message is longer than this encoding allows.
fn put_text(out: &mut Vec<u8>, text: Option<&str>) {
    let length = text.and_then(|text| i16::try_from(text.len()).ok());
    out.put_i16(length.unwrap_or(-1));
    out.put_slice(length.and(text).unwrap_or_default().as_bytes());
}

fn put_array<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    out.put_i32(i32::try_from(items.len()).unwrap_or(i32::MAX));
    for item in items {
        put(out, item);
    }
}

/// Version 0, which has a list of offsets: one for each log segment in Kafka, and a single one here.
pub(crate) fn list_offsets(
    header: &Header,
    body: &ListOffsetsResponse,
    budget: &Budget,
) -> Result<Response, Closed> {
    let mut out = Vec::new();
    put_array(&mut out, &body.topics, |out, topic| {
        put_text(out, Some(topic.name.as_str()));
        put_array(out, &topic.partitions, |out, partition| {
            out.put_i32(partition.partition_index);
            out.put_i16(partition.error_code);
            let offset = (partition.error_code == 0).then_some(partition.offset);
            put_array(out, offset.as_slice(), |out, offset| out.put_i64(*offset));
        });
    });
    Response::encoded(header, &out, budget)
}

/// Versions 0 and 1.
pub(crate) fn create_topics(
    header: &Header,
    body: &CreateTopicsResponse,
    budget: &Budget,
) -> Result<Response, Closed> {
    let mut out = Vec::new();
    put_array(&mut out, &body.topics, |out, topic| {
        put_text(out, Some(topic.name.as_str()));
        out.put_i16(topic.error_code);
        if header.version == 1 {
            put_text(out, topic.error_message.as_deref());
        }
    });
    Response::encoded(header, &out, budget)
}

/// Version 0.
pub(crate) fn delete_topics(
    header: &Header,
    body: &DeleteTopicsResponse,
    budget: &Budget,
) -> Result<Response, Closed> {
    let mut out = Vec::new();
    put_array(&mut out, &body.responses, |out, topic| {
        put_text(out, topic.name.as_ref().map(|name| name.as_str()));
        out.put_i16(topic.error_code);
    });
    Response::encoded(header, &out, budget)
}

/// Version 0.
pub(crate) fn describe_configs(
    header: &Header,
    body: &DescribeConfigsResponse,
    budget: &Budget,
) -> Result<Response, Closed> {
    let mut out = Vec::new();
    out.put_i32(body.throttle_time_ms);
    put_array(&mut out, &body.results, |out, result| {
        out.put_i16(result.error_code);
        put_text(out, result.error_message.as_deref());
        out.put_i8(result.resource_type);
        put_text(out, Some(result.resource_name.as_str()));
        put_array(out, &result.configs, |out, config| {
            put_text(out, Some(config.name.as_str()));
            put_text(out, config.value.as_deref());
            let is_default = config.config_source == FROM_DEFAULT;
            out.extend([config.read_only, is_default, config.is_sensitive].map(u8::from));
        });
    });
    Response::encoded(header, &out, budget)
}
