//! What applications ask about one job: where it is, and what its handler has stored.

use bytes::Bytes;
use queen_model::{Features, Partitions};
use queen_record::ids::{Micros, Offset, Tenant, Uuid};

use crate::Cancelled;

/// The progress or the checkpoint of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobValue {
    /// The handler's value.
    pub json: Bytes,
    /// When it was stored.
    pub at: Micros,
}

/// What a worker needs to know of a job that it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunningState {
    /// Whether somebody has cancelled it.
    pub is_cancelled: bool,
    /// Its last checkpoint, if that was asked for.
    pub checkpoint: Option<JobValue>,
}

/// What a timer, a message or a dead letter says about its job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobStamp {
    /// The ID of its message.
    pub message_id: Option<Uuid>,
    /// The header `kind`.
    pub kind: Option<String>,
    /// The subject of the token that pushed it.
    pub producer: Option<String>,
    /// The ID of the batch that it finishes, or is a part of.
    pub batch: Option<Uuid>,
    /// Whether the broker has enqueued it after another job's dead letter.
    pub is_failure_job: bool,
}

/// A job as an application names it.
#[derive(Clone, Debug)]
pub struct JobName {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Its transaction ID.
    pub id: String,
    /// Only the jobs of this kind.
    pub kind: Option<String>,
    /// Only the partitions of this key.
    pub key: Option<String>,
    /// Only this partition.
    pub partition: Option<String>,
    /// Leaves out the replays and the dead letters of other groups.
    pub group: Option<String>,
    /// Only the job with this message ID, and the copies that its replays have made.
    pub message_id: Option<Uuid>,
}

/// The result of a search by [`JobName`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution<T> {
    /// One partition has the ID.
    One(T),
    /// Nothing has it.
    Missing,
    /// These two partitions have it, and perhaps more.
    Ambiguous([String; 2]),
}

/// The pending timer of a job, or else its newest message or dead letter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedJob {
    /// Partition name.
    pub partition: String,
    /// The other partitions with unordered jobs of the same customer and ID.
    pub other_partitions: Vec<String>,
    /// `None` for a timer, and for a dead letter that was imported without it.
    pub offset: Option<Offset>,
    /// Its message ID and its kind.
    pub stamp: JobStamp,
    /// The keys of the pending timers with its ID.
    pub timer_keys: Vec<String>,
    /// The message IDs of all its timers and messages.
    pub message_ids: Vec<Uuid>,
}

/// What the cancellation of a job by its ID has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CancelledJob {
    /// Partition name.
    pub partition: String,
    /// The number of timers that were removed.
    pub timers: usize,
    /// What became of its messages.
    pub messages: Cancelled,
    /// The number of messages that were cancelled in the customer's other partitions.
    pub elsewhere: usize,
}

/// What an enqueue needs to know about a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobQueue {
    /// Whether it does not exist or is unused, so that it must first get the preset `jobs`.
    pub awaits_preset: bool,
    /// The separator of its customer keys.
    pub separator: Option<String>,
    /// The features by which its jobs are placed.
    pub features: Features,
}

impl JobQueue {
    /// Whether it must be [prepared](crate::QueueChange::for_jobs) before it takes a job.
    pub fn needs_preparing(&self, has_key: bool) -> bool {
        self.awaits_preset || has_key && self.separator.is_none()
    }
}

/// A question about one job, as one group runs it.
#[derive(Clone, Debug)]
pub struct JobRead {
    /// Queue name.
    pub queue: String,
    /// Its partition. In any other scope, only a job that has ended as a timer is found.
    pub scope: Partitions,
    /// Its ID.
    pub id: String,
    /// Its kind; `None` matches any.
    pub kind: Option<String>,
    /// Group name.
    pub group: String,
    /// Selects one of several jobs with that ID, and its replays. Otherwise the newest is read.
    pub message_id: Option<Uuid>,
    /// The offset of that message, which saves a search.
    pub offset: Option<Offset>,
    /// Whether to read its result.
    pub wants_result: bool,
}

/// Where a job stands for one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// It is delayed.
    Scheduled,
    /// It has not been delivered.
    Waiting,
    /// A worker has it under a lease.
    Running,
    /// It was delivered, and will be again.
    Retrying,
    /// It has run out of retries, and waits for an operator.
    Held,
    /// Only other groups read its partition so far.
    Unread,
    /// Its handler has succeeded.
    Completed,
    /// It has become a dead letter, or was dropped.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// A newer job of its name runs in its place.
    Replaced,
    /// It has been removed or skipped, and nothing says whether it ran.
    Gone,
}

impl JobState {
    /// Whether the group will not run it, unless an operator replays it.
    pub fn has_ended(self) -> bool {
        matches!(
            self,
            Self::Completed | Self::Failed | Self::Cancelled | Self::Replaced | Self::Gone
        )
    }
}

/// The answer to a [`JobRead`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobStatus {
    /// Where it stands.
    pub state: JobState,
    /// Partition name.
    pub partition: String,
    /// `None` if it has no message.
    pub offset: Option<Offset>,
    /// As much as is stored.
    pub stamp: JobStamp,
    /// The JSON of its latest progress, while it has not ended.
    pub progress: Option<Bytes>,
    /// The JSON that its handler has returned.
    pub result: Option<Bytes>,
    /// Why it has failed.
    pub error: Option<String>,
    /// Whether the values were left out, because the jobs before it have filled the response.
    pub is_cut: bool,
}

/// Why an unfinished batch needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchStall {
    /// Its producer has not sealed it for a long time.
    Unsealed,
    /// All its pending parts are held, or are behind held messages. This is the queue of one.
    Held(String),
    /// It waits only for such parts, or for groups that do not exist. This is one queue and group.
    NoGroup(String, String),
}
