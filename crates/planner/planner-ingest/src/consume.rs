//! The read positions that caps and the catalog share with the consumption engine.

use queen_record::ids::{Micros, Offset, PartitionId, QueueId};

use crate::overlay::Subscription;

/// Where a group starts in a partition that it has no cursor in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Where its stored subscription says; without one before the oldest retained message.
    Stored,
    /// Before the oldest retained message.
    All,
    /// After the newest message.
    End,
    /// Before the first message at or after this time.
    From(Micros),
}

impl From<Subscription> for Start {
    fn from(subscription: Subscription) -> Self {
        match subscription {
            Subscription::All => Self::All,
            Subscription::From(time) => Self::From(time),
        }
    }
}

/// Where a claim begins to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimFrom {
    /// At this offset.
    Offset(Offset),
    /// At the first message at or after this time.
    Time(Micros),
    /// At the newest message that may be delivered, which stands for all before it.
    Newest {
        /// First offset that the group has not done.
        wanted: Offset,
        /// Newest message of the partition.
        last: Offset,
        /// Only a message at or after this time.
        since: Option<Micros>,
    },
}

/// A reserved partition and what to read of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The partition.
    pub partition: PartitionId,
    /// Routes to its log.
    pub route: QueueId,
    /// Where to begin.
    pub from: ClaimFrom,
    /// Oldest offset that is retained: nothing below it may be delivered.
    pub start: Offset,
    /// Messages at most.
    pub messages_max: u32,
    /// Only messages appended at or before this time may be delivered.
    pub deliver_until: Option<Micros>,
    /// Whether each of its jobs has a span of its own, and takes one slot of the pop.
    pub is_separate: bool,
}

impl Claim {
    /// How many of the partitions that its pop has asked for it stands for.
    pub fn slots(&self) -> u32 {
        if self.is_separate { self.messages_max } else { 1 }
    }
}
