//! What cluster version 8 stores about dead letters, their replays, and other messages that a group did not complete.

use queen_record::frame::Frame;
use queen_record::headers::Headers;
use queen_record::ids::{Offset, Uuid};

/// The optional fields of a message, which [`crate::DlqInsert`] does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageMetadata {
    /// The trace ID.
    pub trace_id: Option<Uuid>,
    /// The subject of the producer's token.
    pub producer_sub: Option<String>,
    /// The headers.
    pub headers: Headers,
}

impl MessageMetadata {
    /// The arguments are the fields of the same names.
    pub fn new(trace_id: Option<Uuid>, producer_sub: Option<String>) -> Self {
        Self { trace_id, producer_sub, headers: Headers::default() }
    }

    /// Sets [`MessageMetadata::headers`].
    #[must_use]
    pub fn with_headers(self, headers: Headers) -> Self {
        Self { headers, ..self }
    }

    /// The metadata of a stored message; `None` if it has none.
    pub fn of(frame: &Frame<'_>) -> Option<Self> {
        let metadata = Self::new(frame.trace, frame.producer_sub.map(str::to_owned))
            .with_headers(frame.headers.into());
        (metadata != Self::default()).then_some(metadata)
    }
}

/// Why a cursor is past messages that its group did not complete. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassReason {
    /// Some may be completed: ranges were merged, or an import or a position did not tell.
    Unknown = 0,
    /// The group started after them.
    BeforeStart = 1,
    /// A seek moved the cursor over them.
    Seek = 2,
    /// A newer message was delivered in their place.
    Conflated = 3,
    /// They ran out of retries in a queue without dead letters.
    Dropped = 4,
    /// Their dead letters were replayed.
    Replayed = 5,
    /// Their dead letters were deleted.
    Purged = 6,
    /// They have dead letters. Only [`crate::Ahead`] stores this: behind the cursor, the dead letter says so.
    DeadLettered = 7,
}

impl PassReason {
    /// The reason with this stored number.
    pub fn numbered(number: u8) -> Option<Self> {
        use PassReason::{
            BeforeStart, Conflated, DeadLettered, Dropped, Purged, Replayed, Seek, Unknown,
        };
        let all = [Unknown, BeforeStart, Seek, Conflated, Dropped, Replayed, Purged, DeadLettered];
        all.into_iter().find(|reason| *reason as u8 == number)
    }
}

/// Consecutive messages that a cursor passed for one reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PassedRange {
    /// The first offset.
    pub first: Offset,
    /// The last offset; not below the first.
    pub last: Offset,
    /// Why they were not completed.
    pub reason: PassReason,
}

impl PassedRange {
    /// The offsets above the cursor position `after`, up to `last`; `None` if there are none.
    pub fn between(after: i64, last: i64, reason: PassReason) -> Option<Self> {
        let first = Offset(u64::try_from(after.checked_add(1)?).ok()?);
        let last = Offset(u64::try_from(last).ok()?);
        (first <= last).then_some(Self { first, last, reason })
    }

    /// A single message.
    pub fn one(offset: Offset, reason: PassReason) -> Self {
        Self { first: offset, last: offset, reason }
    }
}

/// The copy that a replay appended to a dead letter's own partition, for all groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedCopy {
    /// Its offset.
    pub offset: Offset,
    /// Its message ID.
    pub message_id: Uuid,
}

impl SharedCopy {
    /// The arguments are the fields of the same names.
    pub fn new(offset: Offset, message_id: Uuid) -> Self {
        Self { offset, message_id }
    }
}
