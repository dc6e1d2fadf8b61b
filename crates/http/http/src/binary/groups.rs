//! Groups of messages that the client framed and compressed: checked, and taken over as they are.
//!
//! ```text
//! group = queue | partition | messages u32 | length u32 | one zstd frame with its content size
//! inside: messages = (length u32 | flags u8 (0 or 8) | id 16 | transactionId | [headers, flag 8] | payload)*
//! ```

use bytes::Bytes;
use queen_api::FramedGroup;
use queen_api::request_memory::WriteSize;
use queen_http_core::body::{BodyBudget, Room};
use queen_http_core::error::ApiError;
use queen_record::compress::{content_size, decompress_exact};
use queen_record::frame::{FLAG_HEADERS, FrameReader, InvalidFrame};
use queen_record::headers::HeaderLimits;
use queen_record::le::Reader;

use super::{bad, check_json, take_blob, take_place, take_u32};

/// Reads groups off the end of a body.
pub(crate) struct GroupReader<'b> {
    /// Decompressed bytes that the whole body may still become.
    bytes_left: usize,
    messages_left: usize,
    /// What has been decompressed and counted so far.
    size: WriteSize,
    room: Room<'b>,
    budget: &'b BodyBudget,
    header_limits: HeaderLimits,
}

impl<'b> GroupReader<'b> {
    /// A reader for a body of this limit.
    pub(crate) fn new(body_bytes_max: usize, budget: &'b BodyBudget) -> Self {
        let messages_left = super::messages_max(body_bytes_max);
        Self {
            bytes_left: body_bytes_max,
            messages_left,
            size: WriteSize::default(),
            room: None,
            budget,
            header_limits: HeaderLimits::default(),
        }
    }

    /// Replaces the default limits of headers.
    pub(crate) fn with_header_limits(self, header_limits: HeaderLimits) -> Self {
        Self { header_limits, ..self }
    }

    /// Counts the messages of one partition against the limit.
    pub(crate) fn count(&mut self, messages: u32) -> Result<(), ApiError> {
        let left = self.messages_left.checked_sub(messages as usize);
        self.messages_left = left.ok_or_else(|| bad("too many messages: split the request"))?;
        self.size.binary_messages += messages as usize;
        self.size.partitions += 1;
        self.budget.check_size(self.size)
    }

    /// Counts content that came without compression.
    pub(crate) fn count_plain(&mut self, content: &[u8]) {
        if self.budget.is_large(content.len()) {
            self.size.plain_bytes += content.len();
            self.size.packed_bytes += WriteSize::sample(content).packed_bytes;
        }
    }

    /// Decompresses one zstd frame of exactly `len` bytes.
    pub(crate) fn unpack(&mut self, packed: &[u8], len: usize) -> Result<Bytes, ApiError> {
        let left = self.bytes_left.checked_sub(len);
        self.bytes_left = left.ok_or_else(|| {
            bad("the decompressed size exceeds the body limit: split the request")
        })?;
        self.size.plain_bytes += len;
        self.size.packed_bytes += packed.len();
        self.budget.check_size(self.size)?;
        self.budget.grow(&mut self.room, self.size.plain_bytes)?;
        decompress_exact(packed, len).map(Bytes::from).map_err(|error| bad(&error.to_string()))
    }

    /// All groups; nothing may follow the last. `body` is what `reader` reads.
    pub(crate) fn groups(
        &mut self,
        body: &Bytes,
        reader: &mut Reader<'_>,
    ) -> Result<Vec<FramedGroup>, ApiError> {
        let count = take_u32(reader, "the group count")?;
        let mut groups = Vec::new();
        for _ in 0..count {
            let (queue, partition) = take_place(reader)?;
            let messages = take_u32(reader, "a message count")?;
            if messages == 0 {
                // Its names and its place in the list would cost more than its bytes.
                return Err(bad("a group contains no messages"));
            }
            self.count(messages)?;
            let packed = body.slice_ref(take_blob(reader, "a group")?);
            let stated = content_size(&packed).map_err(|error| bad(&error.to_string()))?;
            let len = usize::try_from(stated).map_err(|_| bad("a group is too large"))?;
            let frames = self.unpack(&packed, len)?;
            check_frames(&frames, messages, self.header_limits)?;
            let (queue, partition) = (queue.to_owned(), partition.to_owned());
            groups.push(FramedGroup { queue, partition, frames, packed });
        }
        if !reader.rest().is_empty() {
            return Err(bad("unexpected data after the last group"));
        }
        Ok(groups)
    }
}

/// Checks the messages of a group: as many as stated, each whole, plain, named and JSON.
fn check_frames(frames: &[u8], count: u32, limits: HeaderLimits) -> Result<(), ApiError> {
    let mut found = 0_u32;
    for frame in FrameReader::new(frames) {
        let frame = frame.map_err(|error| match error {
            InvalidFrame::Headers(_) => ApiError::bad_request(error.to_string()),
            InvalidFrame::Layout(_) => bad(&error.to_string()),
        })?;
        if !frame.headers.is_empty() {
            queen_http_core::headers::check_block(limits, frame.headers)?;
        }
        if frame.flags() & !FLAG_HEADERS != 0 {
            return Err(bad("a message sets flags that are reserved for the broker"));
        }
        if frame.transaction_id.is_empty() {
            return Err(bad("a message has no transactionId"));
        }
        check_json(frame.data)?;
        found = found.saturating_add(1);
    }
    if found == count {
        Ok(())
    } else {
        Err(bad(&format!("a group declares {count} messages but contains {found}")))
    }
}
