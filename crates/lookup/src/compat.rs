//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use bytes::Bytes;
use queen_api::Message;
use queen_planner::consume::Claim;
use queen_qlog::{Allowance, StoredRecord};
use queen_record::frame::FrameRef;
use queen_record::ids::{LogId, Micros, Offset, PartitionId};

use crate::{ClaimAnswer, ClaimLookup, ClaimRoom, LookupError, Reader, Unpacked, Weight, missing};

/// A message as slices of its frames.
#[deprecated(note = "use `stored_message`")]
pub fn message_of(
    offset: Offset,
    frames: &Bytes,
    frame: &FrameRef<'_>,
    created: Micros,
) -> Message {
    crate::stored_message(offset, frames, &(*frame).into(), created).into()
}

impl Unpacked {
    /// A record's frames; `None` when they do not decompress.
    #[deprecated(note = "use `frames_of`: the records of a claim already come from the cache")]
    pub fn up_to(&self, _: PartitionId, record: &StoredRecord, _: Offset) -> Option<Bytes> {
        crate::frames_of(record)
    }
}

impl Reader {
    /// Reads a claim if it is in memory; `None` when it is not, and the disk must be asked.
    #[deprecated(note = "use `try_claims`")]
    pub fn try_claim(
        &self,
        claim: &Claim,
        weight: Weight,
        room: &mut ClaimRoom,
    ) -> Option<ClaimAnswer> {
        let asked = ClaimLookup { at: 0, claim: *claim, sealed: false, weight };
        self.try_claims(&[asked], &[], room, &Allowance::new(u64::MAX)).pop()
    }

    /// The earlier form of [`Reader::read_frames`].
    ///
    /// # Errors
    /// As [`Reader::read_frames`].
    #[deprecated(note = "use `read_frames`")]
    pub fn messages(
        &self,
        log: LogId,
        partition: PartitionId,
        offsets: &[Offset],
        mut take: impl FnMut(Offset, &FrameRef<'_>) -> bool,
    ) -> Result<(), LookupError> {
        self.read_frames(log, partition, offsets, |offset, frame| take(offset, &(*frame).into()))
    }

    /// One message, handed to `take`.
    ///
    /// # Errors
    /// Damage, also when the message is not where the log says it is.
    #[deprecated(note = "use `read_frames`")]
    pub fn message<T>(
        &self,
        log: LogId,
        partition: PartitionId,
        offset: Offset,
        take: impl FnOnce(&FrameRef<'_>) -> T,
    ) -> Result<T, LookupError> {
        let (mut take, mut taken) = (Some(take), None);
        self.messages(log, partition, &[offset], |_, frame| {
            taken = take.take().map(|take| take(frame));
            false
        })?;
        taken.ok_or_else(|| missing(partition, offset))
    }
}
