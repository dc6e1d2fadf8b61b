//! A group's place in one partition.

use std::sync::Arc;

pub use queen_internal_tables::GroupNumber;
use queen_model::{CursorSet, Failures, Lease, NIL, Released, RetryState};
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};

/// What an idle cursor does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Busy {
    pub(crate) lease: Option<Lease>,
    pub(crate) retries: u32,
    pub(crate) attempt_offset: Option<Offset>,
    pub(crate) attempts: u32,
    pub(crate) metadata: String,
    pub(crate) retry: Option<Box<RetryState>>,
    pub(crate) holder: Option<Arc<str>>,
    pub(crate) failures: Option<Arc<Failures>>,
}

/// One cursor row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// Whose.
    pub group: GroupNumber,
    /// Last offset done, -1 for none.
    pub committed: i64,
    /// Messages consumed so far.
    pub consumed: u64,
    /// When the row was made.
    pub created: Micros,
    pub(crate) released: PackedRelease,
    pub(crate) busy: Option<Box<Busy>>,
}

const _: () = assert!(size_of::<Cursor>() <= 64, "a caught-up cursor may take 80 bytes of heap");

/// An `Option<Released>` in 28 bytes, so that it shares a word with the group's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed(4))]
pub(crate) struct PackedRelease {
    /// Nil for `None`.
    worker: Uuid,
    high: Offset,
    /// `high - low`. Of a wider span, only a repeated ack of the last 2^31 offsets is recognized.
    span: i32,
}

impl From<Option<Released>> for PackedRelease {
    fn from(released: Option<Released>) -> Self {
        let Some(Released { worker, low, high }) = released else {
            return Self { worker: NIL, high: Offset(0), span: 0 };
        };
        let span = i32::try_from(high.0.wrapping_sub(low.0).cast_signed()).unwrap_or(i32::MAX);
        Self { worker, high, span }
    }
}

impl Cursor {
    /// The row that an effect describes.
    #[must_use]
    pub fn from_effect(group: GroupNumber, set: &CursorSet) -> Self {
        let busy = Busy {
            lease: set.lease,
            retries: set.retries,
            attempt_offset: set.attempt_offset,
            attempts: set.attempts,
            metadata: set.metadata.clone(),
            ..Busy::default()
        };
        Self {
            group,
            committed: set.committed,
            consumed: set.consumed,
            created: set.created,
            released: set.released.into(),
            busy: (busy != Busy::default()).then(|| Box::new(busy)),
        }
    }

    /// The effect that would make this row.
    #[must_use]
    pub fn to_effect(&self, id: PartitionId, group: &str) -> CursorSet {
        let busy = self.busy.as_deref().cloned().unwrap_or_default();
        CursorSet {
            id,
            group: group.to_owned(),
            committed: self.committed,
            lease: busy.lease,
            retries: busy.retries,
            attempt_offset: busy.attempt_offset,
            attempts: busy.attempts,
            consumed: self.consumed,
            created: self.created,
            metadata: busy.metadata,
            released: self.released(),
        }
    }

    /// First offset that the group has not done.
    pub fn wanted(&self) -> Offset {
        Offset(u64::try_from(self.committed + 1).unwrap_or(0))
    }

    /// The lease that was given out and not settled; it may have expired.
    pub fn lease(&self) -> Option<&Lease> {
        self.busy.as_ref()?.lease.as_ref()
    }

    /// The lease, if it is live at `now`.
    pub fn live_lease(&self, now: Micros) -> Option<&Lease> {
        self.lease().filter(|lease| lease.expires >= now)
    }

    /// What the cursor records about deliveries that did not complete.
    pub fn retry_state(&self) -> RetryState {
        self.busy.as_ref().and_then(|busy| busy.retry.as_deref()).copied().unwrap_or_default()
    }

    /// How often the next message has been delivered; 0 if it is below `log_start`, so that retention has removed it.
    pub fn deliveries_from(&self, log_start: Offset) -> u32 {
        let is_next = |offset: Offset| offset >= self.wanted().max(log_start);
        let busy = self.busy.as_ref().filter(|busy| busy.attempt_offset.is_some_and(is_next));
        let retry = self.retry_state();
        let delays = if is_next(retry.delayed) { retry.delays } else { 0 };
        busy.map_or(0, |busy| busy.attempts).saturating_add(delays)
    }

    /// The `failed` acks of the blocking message.
    pub fn retries(&self) -> u32 {
        self.busy.as_ref().map_or(0, |busy| busy.retries)
    }

    /// What a commit of positions left beside the cursor.
    pub fn metadata(&self) -> &str {
        self.busy.as_ref().map_or("", |busy| &busy.metadata)
    }

    /// The last lease that an ack settled to its batch end.
    pub fn released(&self) -> Option<Released> {
        let PackedRelease { worker, high, span } = self.released;
        (worker != NIL).then(|| Released {
            worker,
            low: Offset(high.0.wrapping_add_signed(-i64::from(span))),
            high,
        })
    }
}
