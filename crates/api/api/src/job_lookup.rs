//! Finding a job by its ID: as a timer, a message or a dead letter.

use std::fmt::Debug;
use std::sync::Arc;

use queen_model::{Failure, Partitions};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};

use crate::{DeliveryStatus, GroupReport, JobEvent, LagReason, LastPoll};

/// Decides what a caller may read. It runs under the state's lock, so it must be quick.
pub trait ReadFilter: Debug + Send + Sync {
    /// Whether it may read the messages of a partition, or the progress of a group in it.
    fn may_read(&self, queue: &str, partition: &str, group: Option<&str>) -> bool;

    /// Whether it may know the key of a timer.
    fn may_read_timer_key(&self, queue: &str, key: &str) -> bool;
}

/// One step of a lookup.
#[derive(Clone, Debug, Default)]
pub struct JobQuery {
    /// The tenant.
    pub tenant: Tenant,
    /// The exact transaction ID, or the ID of a Celery task. Without a match, a timer's key.
    pub transaction_id: String,
    /// Only this queue. It need not exist, because its timers can.
    pub queue: Option<String>,
    /// Only these partitions.
    pub scope: Partitions,
    /// Leaves out the lines of other kinds. A match elsewhere can still have any kind.
    pub kind: Option<String>,
    /// Only this consumer group.
    pub group: Option<String>,
    /// Where the previous step stopped.
    pub cursor: Option<JobCursor>,
    /// Whether the caller does not need to know which limits make the matches wait.
    pub ignores_limits: bool,
    /// What this hides is left out of the matches, the statuses, the counts and the cursor.
    pub filter: Option<Arc<dyn ReadFilter>>,
}

/// A position in a lookup. Queues are in order of name, each with its timers and then its
/// partitions by age.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobCursor {
    /// Queue name.
    pub queue: String,
    /// The key of the next timer; `None` after the last.
    pub timer: Option<String>,
    /// The next partition.
    pub partition: PartitionId,
    /// The offsets from this one on have been examined.
    pub below: Option<u64>,
    /// Whether a match in that partition has been returned.
    pub has_matched: bool,
    /// The traces from this time on belong to those matches.
    pub traces_until: Option<Micros>,
    /// Whether a timer has the ID as its key, and is left out because the ID itself has matched.
    pub skips_timer_key: bool,
}

/// The result of one step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobPage {
    /// The matches, newest first within a partition.
    pub jobs: Vec<JobMatch>,
    /// Retained messages that this step examined.
    pub scanned: u64,
    /// Retained messages in the selected partitions. Only the first step counts them.
    pub total: Option<u64>,
    /// Where to continue; `None` when the lookup is complete.
    pub next: Option<JobCursor>,
}

/// A timer, a stored message, or what is left of a removed message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobMatch {
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// Whether that partition is a line.
    pub is_in_line: bool,
    /// `None` if a timer's partition does not exist yet.
    pub partition_uuid: Option<Uuid>,
    /// Set if the match is a timer.
    pub timer: Option<JobTimer>,
    /// The status over the selected groups. Set if the match is a stored message.
    pub status: Option<DeliveryStatus>,
    /// The offset of the message, if it is known.
    pub offset: Option<Offset>,
    /// When the timer or the stored message was created.
    pub created: Option<Micros>,
    /// The only group that receives the message, if it is such a replay.
    pub replay_for: Option<String>,
    /// The groups that read the stored message.
    pub groups: Vec<GroupReport>,
    /// Its dead letters, oldest first. They outlive the message and their group.
    pub dead_letters: Vec<JobDeadLetter>,
    /// Its events and traces. The copy of a replay takes over those of the group that failed.
    pub timeline: Vec<JobEvent>,
    /// Whether the queue records events.
    pub records_events: bool,
    /// The queue's `retryLimit`. It is not set for a timer.
    pub retry_limit: u32,
    /// The message's own ID, if it was found by that of its Celery task.
    pub transaction_id: Option<String>,
    /// Its message ID, kind and producer, as far as they are stored.
    pub stamp: crate::JobStamp,
}

/// The timer of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobTimer {
    /// `None` if the caller may not know it.
    pub key: Option<String>,
    /// The ID of its next message. A recurring timer appends the time to its `txn`.
    pub transaction_id: String,
    /// When it fires.
    pub due: Micros,
    /// Whether it has a schedule.
    pub is_recurring: bool,
    /// Why deduplication drops its message, if it fires on time.
    pub duplicate_of: Option<DuplicateOf>,
    /// The cap that has no room for its message, if it is due.
    pub held_by: Option<queen_model::RefusalKind>,
}

/// What has the same ID as a timer's message, within the deduplication window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuplicateOf {
    /// A message that was pushed at this time.
    Message(Micros),
    /// Another timer, which is due at this time.
    Timer(Micros),
    /// The window has too many messages to tell.
    Unchecked,
}

/// A dead letter of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobDeadLetter {
    /// Its own ID.
    pub id: Uuid,
    /// The group that failed the message.
    pub group: String,
    /// The start of its error.
    pub error: String,
    /// The failures before its last delivery.
    pub retries: u32,
    /// When it was created.
    pub at: Micros,
}

/// Why a message is pending for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobWait {
    /// The group's unfinished messages before it in the partition.
    pub ahead: u64,
    /// Why the first of them waits, or the message itself if there is none.
    pub reason: LagReason,
    /// When the group last polled for the partition.
    pub last_poll: LastPoll,
    /// The job that it waits for.
    pub blocked_by: Option<JobBlocker>,
}

/// A job for which another of the same partition and group waits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobBlocker {
    /// Its ID.
    pub transaction_id: String,
    /// Its offset.
    pub offset: Offset,
    /// Its last error in the group.
    pub last_failure: Option<Failure>,
}

impl JobWait {
    /// The arguments are the fields of the same names.
    pub fn new(ahead: u64, reason: LagReason, last_poll: LastPoll) -> Self {
        Self { ahead, reason, last_poll, blocked_by: None }
    }
}
