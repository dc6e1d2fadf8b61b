//! Encodes responses.

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::{Encodable, StrBytes};
use queen_kafka_wire::request::Header;

use crate::budget::{Budget, Share};
use crate::error::{Closed, Failure};

/// A response up to this size is not counted in a budget. A connection has one response at a time.
pub(crate) const FREE_BYTES: usize = 64 << 10;

/// A frame, and its share of the memory until it is written.
#[derive(Debug, Default)]
pub(crate) struct Response {
    pub(crate) bytes: Vec<u8>,
    share: Share,
}

fn unencodable(header: &Header, error: impl std::fmt::Display) -> Closed {
    Closed::because(format_args!("cannot encode a {} response: {error}", header.api.name))
}

fn reserve(budget: &Budget, size: usize) -> Result<Share, Closed> {
    let share = if size > FREE_BYTES { budget.try_take(size) } else { Some(Share::default()) };
    share.ok_or_else(|| {
        Closed::because("responses that clients have not read fill QUEEN_KAFKA_INFLIGHT_BYTES")
    })
}

impl Response {
    /// Encodes a response within `budget`.
    pub(crate) fn new(
        header: &Header,
        body: &impl Encodable,
        budget: &Budget,
    ) -> Result<Self, Closed> {
        let size = body.compute_size(header.version).map_err(|error| unencodable(header, error))?;
        Self::within(header, body, reserve(budget, size)?)
    }

    /// A response that is already encoded, in a version without tagged fields.
    pub(crate) fn encoded(header: &Header, body: &[u8], budget: &Budget) -> Result<Self, Closed> {
        let length = i32::try_from(4 + body.len()).map_err(|error| unencodable(header, error))?;
        let (start, share) =
            ([length, header.correlation_id].map(i32::to_be_bytes), reserve(budget, body.len())?);
        Ok(Self { bytes: [start.as_flattened(), body].concat(), share })
    }

    /// A frame without a header or a body.
    pub(crate) fn empty() -> Self {
        Self { bytes: vec![0; 4], share: Share::default() }
    }

    /// Encodes a response whose memory is already reserved.
    pub(crate) fn within(
        header: &Header,
        body: &impl Encodable,
        mut share: Share,
    ) -> Result<Self, Closed> {
        let size = body.compute_size(header.version).map_err(|error| unencodable(header, error))?;
        let tags: &[u8] = if header.has_response_tags() { &[0] } else { &[] };
        let length =
            i32::try_from(4 + tags.len() + size).map_err(|error| unencodable(header, error))?;
        let mut bytes = Vec::with_capacity(size + 9);
        bytes.extend([length, header.correlation_id].map(i32::to_be_bytes).as_flattened());
        bytes.extend(tags);
        body.encode(&mut bytes, header.version).map_err(|error| unencodable(header, error))?;
        share.shrink(bytes.len());
        Ok(Self { bytes, share })
    }

    /// Appends the next response of the same connection, to write both at once.
    pub(crate) fn append(&mut self, next: Self) {
        if next.bytes.len() > self.bytes.len() {
            self.share = next.share;
        }
        self.bytes.extend(next.bytes);
    }
}

pub(crate) fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

pub(crate) fn topic_name(name: impl Into<String>) -> TopicName {
    TopicName(text(name))
}

/// The `error_message` field, shortened because it may quote the request.
pub(crate) fn message<T>(result: &Result<T, Failure>) -> Option<StrBytes> {
    let message = result.as_ref().err()?.message.as_deref()?;
    message.get(..message.floor_char_boundary(512)).map(text)
}

/// An offset as the protocol has it.
pub(crate) fn signed(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}
