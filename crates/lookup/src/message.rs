//! Converts stored frames to messages.

use bytes::Bytes;
use queen_api::Message;
use queen_record::frame::FrameRef;
use queen_record::ids::{Micros, Offset};

/// A message as slices of its frames.
pub fn message_of(
    offset: Offset,
    frames: &Bytes,
    frame: &FrameRef<'_>,
    created: Micros,
) -> Message {
    Message {
        offset,
        id: frame.id,
        transaction_id: frames.slice_ref(frame.transaction_id.as_bytes()),
        trace_id: frame.trace,
        producer_sub: frame.producer_sub.map(|sub| frames.slice_ref(sub.as_bytes())),
        data: frames.slice_ref(frame.data),
        created,
    }
}
