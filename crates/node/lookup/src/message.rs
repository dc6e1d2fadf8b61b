//! Converts stored frames to messages.

use bytes::Bytes;
use queen_api::StoredMessage;
use queen_record::frame::Frame;
use queen_record::ids::{Micros, Offset};

/// A message as slices of its frames.
#[inline]
pub fn stored_message(
    offset: Offset,
    frames: &Bytes,
    frame: &Frame<'_>,
    created: Micros,
) -> StoredMessage {
    StoredMessage {
        offset,
        id: frame.id,
        transaction_id: frames.slice_ref(frame.transaction_id.as_bytes()),
        trace_id: frame.trace,
        producer_sub: frame.producer_sub.map(|sub| frames.slice_ref(sub.as_bytes())),
        headers: frame.headers.into(),
        data: frames.slice_ref(frame.data),
        created,
    }
}
