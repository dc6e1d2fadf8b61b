//! The status of a message over all groups.

use queen_api::{DeliveryStatus, QUEUE_MODE, SkipReason};

/// Combines the statuses of the groups that read a partition. The named groups decide, and queue mode only if none of them
/// receives the message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    named: Option<DeliveryStatus>,
    /// Whether the message is a replay that some group does not receive.
    is_addressed: bool,
    pub(crate) queue_mode: Option<DeliveryStatus>,
    pub(crate) named_groups: usize,
    /// Named groups that have completed the message.
    pub(crate) completed: usize,
}

impl Tally {
    /// Adds the status of one group.
    pub fn add(&mut self, group: &str, (status, reason): (DeliveryStatus, Option<SkipReason>)) {
        let is_for_another = reason == Some(SkipReason::OtherGroup);
        self.is_addressed |= is_for_another;
        if group == QUEUE_MODE {
            self.queue_mode = Some(status);
            return;
        }
        self.named_groups += 1;
        self.completed += usize::from(status == DeliveryStatus::Completed);
        if !is_for_another && self.named.is_none_or(|known| rank(known) < rank(status)) {
            self.named = Some(status);
        }
    }

    /// The combined status. A cancellation or a dead letter overrides the groups.
    pub fn status(&self, is_cancelled: bool, has_dead_letter: bool) -> DeliveryStatus {
        match (self.named, self.queue_mode) {
            _ if is_cancelled => DeliveryStatus::Cancelled,
            _ if has_dead_letter => DeliveryStatus::DeadLetter,
            (Some(DeliveryStatus::Pending), Some(DeliveryStatus::Processing)) => {
                DeliveryStatus::Processing
            }
            (Some(status), _) | (None, Some(status)) => status,
            (None, None) if self.is_addressed => DeliveryStatus::Skipped,
            (None, None) => DeliveryStatus::Pending,
        }
    }
}

/// Unfinished work comes first, then failures. A message is skipped only if every group skipped it.
fn rank(status: DeliveryStatus) -> u8 {
    match status {
        DeliveryStatus::DeadLetter => 8,
        DeliveryStatus::Processing => 7,
        DeliveryStatus::Pending => 6,
        DeliveryStatus::Dropped => 5,
        DeliveryStatus::Purged => 4,
        DeliveryStatus::Replayed => 3,
        DeliveryStatus::Completed => 2,
        DeliveryStatus::Skipped => 0,
        _ => 1,
    }
}
