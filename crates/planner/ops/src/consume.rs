//! Operations on the leases and cursors of a consumer group, and their results.

use queen_record::ids::{Micros, Offset};

/// What becomes of a leased batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchStep {
    /// All of it is done.
    Whole,
    /// So many messages from its start are done, and the rest stays leased.
    Messages(u64),
    /// It is given back as it is.
    Back,
}

/// What was done to a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchSettled {
    /// Messages that the cursor moved over.
    pub count: u64,
    /// Whether the lease ended.
    pub released: bool,
}

/// What to do with the message that blocks a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnblockAction {
    /// Deliver it again now.
    Retry,
    /// Make it a dead letter, and continue with the next message.
    DeadLetter,
}

/// Why a partition was not unblocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotUnblocked {
    /// The queue, the partition or the group does not exist.
    Missing,
    /// The group's next message has not failed, or there is none.
    NotBlocked,
    /// A consumer has the message until this time, so it cannot be delivered to another.
    Leased(Micros),
    /// The request names another message than this one, which blocks the partition.
    OtherOffset(Offset),
    /// The message has failed after the time that the request names.
    FailedAgain,
}

/// The result of claiming one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuietStatus {
    /// It is leased to the caller.
    Claimed,
    /// Another consumer holds it, or it is paused or limited.
    Busy,
    /// The group has unread messages in it.
    Backlog,
    /// It is not a partition of the source queue, or has never had a message.
    Missing,
}

/// The limit that keeps a partition from being delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Throttle {
    /// A consumer has delayed its key until this time.
    KeyDelay(Micros),
    /// Its key or its group has as many leased partitions as are allowed.
    MaxInFlight,
    /// The bucket of its key or its group is empty until this time.
    Rate(Micros),
}

/// Numbers of messages. Each group counts separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// Delivered, including redeliveries.
    pub delivered: u64,
    /// Completed by an ack or a committed position, or at their delivery.
    pub completed: u64,
    /// Acknowledged with `failed` or `dlq`.
    pub failed: u64,
    /// Made a dead letter.
    pub dead_lettered: u64,
}

impl Flow {
    /// Adds other counts.
    pub fn add(&mut self, other: Self) {
        self.delivered += other.delivered;
        self.completed += other.completed;
        self.failed += other.failed;
        self.dead_lettered += other.dead_lettered;
    }
}
