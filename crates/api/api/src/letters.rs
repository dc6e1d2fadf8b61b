//! What can be done with dead letters, and with a group's place.

use queen_model::Preset;
use queen_record::ids::{Micros, Tenant, Uuid};

use super::{LetterOrigin, PartitionRef, PushAnswer, Rollback};
use crate::subjects::Queues;

/// Which dead letter is meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LetterRef {
    /// The one of this id.
    Id(Uuid),
    /// The newest of this message.
    Message {
        /// The message's partition.
        partition: PartitionRef,
        /// The message's transactionId.
        transaction_id: String,
    },
}

/// Which dead letters are removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LetterSelect {
    /// All of a queue, or of one group on it.
    Queue {
        /// Queue name.
        queue: String,
        /// Only of this group.
        group: Option<String>,
    },
    /// All of one message.
    Message {
        /// The message's partition.
        partition: PartitionRef,
        /// The message's transactionId.
        transaction_id: String,
    },
}

/// Where a replayed message goes; what is left out is where it came from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayTo {
    /// Queue name.
    pub queue: Option<String>,
    /// Partition name.
    pub partition: Option<String>,
}

/// A dead letter that was found, and what became of its replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// The letter's id.
    pub id: Uuid,
    /// Queue that the copy goes to.
    pub queue: String,
    /// Partition that it goes to.
    pub partition: String,
    /// Group that had given up.
    pub group: String,
    /// The message's transactionId.
    pub transaction_id: String,
    /// The copy's transactionId.
    pub copy_id: String,
    /// What happened.
    pub end: ReplayEnd,
}

/// The end of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayEnd {
    /// The copy is stored and the letter is gone.
    Moved(PushAnswer),
    /// A copy is there already; nothing was written and the letter stays.
    Duplicate(PushAnswer),
    /// Refused; the letter stays.
    Refused(Rollback),
}

/// Where a seek goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTo {
    /// Behind the newest message.
    End,
    /// Before the first message at or after this time; behind the newest when there is none.
    Time(Micros),
}

/// A seek of one group on one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seek {
    /// Whose.
    pub tenant: Tenant,
    /// Group name.
    pub group: String,
    /// Queue name.
    pub queue: String,
    /// Only this partition.
    pub partition: Option<String>,
    /// Where to.
    pub to: SeekTo,
}

/// A request to replay one dead letter.
#[derive(Clone, Debug)]
pub struct ReplayRequest {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// The dead letter.
    pub letter: LetterRef,
    /// Where the copy goes.
    pub to: ReplayTo,
    /// Whether only the group that failed the message receives the copy.
    pub is_group_only: bool,
    /// Whether the queue's preset decides `is_group_only`; see [`replays_to_failed_group`].
    pub follows_preset: bool,
    /// Whether the copy starts without the checkpoint of its job.
    pub is_fresh: bool,
    /// Makes the copy a repair. `is_group_only` must then be set.
    pub repair: Option<Repair>,
}

/// What a repaired copy has in place of its dead letter's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// JSON.
    pub payload: bytes::Bytes,
    /// The subject of the caller's token.
    pub subject: Option<String>,
}

impl ReplayRequest {
    /// A replay to every group.
    pub fn new(tenant: Tenant, letter: LetterRef, to: ReplayTo) -> Self {
        Self {
            tenant,
            letter,
            to,
            is_group_only: false,
            follows_preset: false,
            is_fresh: false,
            repair: None,
        }
    }

    /// Decides who receives the copy of this dead letter, if the request leaves that to the preset.
    pub fn apply_preset(&mut self, queues: &dyn Queues, letter: &LetterOrigin) {
        if std::mem::take(&mut self.follows_preset) {
            self.is_group_only = self.to.queue.as_ref().is_none_or(|queue| *queue == letter.queue)
                && self.to.partition.as_ref().is_none_or(|name| *name == letter.partition)
                && replays_to_failed_group(queues, self.tenant, &letter.queue);
        }
    }
}

/// Whether a replay within a queue goes only to the group that failed the message, unless the request says otherwise.
pub fn replays_to_failed_group(queues: &dyn Queues, tenant: Tenant, queue: &str) -> bool {
    queues
        .queue_options(tenant, queue)
        .is_some_and(|options| options.preset == Preset::Recommended || options.cleanup.compaction)
}
