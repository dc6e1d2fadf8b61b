//! The parts of a transaction in its binary form: a JSON head, and groups of framed messages.

use queen_api::{FramedGroup, NewMessage};
use queen_http_core::error::ApiError;
use queen_http_core::options::KvLimits;
use queen_record::frame::FrameReader;

use super::body::{Bundle, Shape};

/// The messages of a group as items, which links can precede.
pub(super) fn unframed<'a>(
    group: &'a FramedGroup,
    producer_sub: Option<&'a str>,
) -> impl Iterator<Item = NewMessage<'a>> {
    FrameReader::new(&group.frames).filter_map(Result::ok).map(move |frame| NewMessage {
        queue: &group.queue,
        partition: &group.partition,
        transaction_id: Some(frame.transaction_id),
        payload: frame.data,
        producer_sub,
        headers: frame.headers,
        message_id: Some(frame.id),
        ..NewMessage::default()
    })
}

/// The head of a body; it may be empty.
pub(crate) fn read_head(head: &[u8], limits: KvLimits) -> Result<Bundle<'_>, ApiError> {
    if head.is_empty() { Ok(Bundle::default()) } else { Bundle::read(head, limits) }
}

/// The checked parts of a head, which has no pushes; the inner error rolls the transaction back.
pub(crate) fn shape<'b>(
    head: &'b Bundle<'_>,
    groups: &[FramedGroup],
    others: bool,
) -> Result<Result<Shape<'b>, String>, ApiError> {
    match head.shape(others || !groups.is_empty()) {
        Ok(Shape { items, links, .. }) if items.len() > links.len() => Err(ApiError::bad_request(
            "the JSON header of a binary transaction must not contain pushes: send them as framed groups",
        )),
        shape => Ok(shape),
    }
}
