//! What a cursor knows about the messages ahead of it.

use queen_record::ids::Offset;

use crate::{PassReason, PassedRange};

/// The part of a group's state in a partition that concerns messages above its cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ahead {
    /// The messages that were settled before earlier ones, ascending. Each has its own range.
    pub settled: Vec<PassedRange>,
    /// The messages below this offset have waited for `windowBuffer`.
    pub window_end: Offset,
}

impl Ahead {
    /// The settled messages of one cursor, at most. Each change writes them all.
    pub const SETTLED_MAX: usize = 1024;

    /// Whether it says nothing, and so is not stored.
    pub fn is_empty(&self) -> bool {
        self.settled.is_empty() && self.window_end == Offset(0)
    }

    /// Settles a message, or changes the reason of one that is settled.
    pub fn settle(&mut self, offset: Offset, reason: PassReason) {
        let at = self.settled.partition_point(|range| range.last < offset);
        match self.settled.get_mut(at).filter(|range| range.first <= offset) {
            Some(range) => range.reason = reason,
            None => self.settled.insert(at, PassedRange::one(offset, reason)),
        }
    }
}
