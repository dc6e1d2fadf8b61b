//! The error of every call.

use std::time::Duration;

use queen_model::{Flag, Refusal};

/// Why a node does not serve a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unserved {
    /// The node is short of memory.
    #[error("memory use is close to the limit: retry later")]
    MemoryPressure,
    /// The cluster is a standby, or has been demoted.
    #[error(
        "this cluster is a standby and accepts no writes: use the primary, or promote this one"
    )]
    Standby,
    /// The payload is encrypted, and the members have different keys.
    #[error(
        "the members of this cluster have different encryption keys, so it accepts no encrypted \
         payloads: `queen check` names the members"
    )]
    KeysDiffer,
    /// The queue is encrypted, and a node has no key.
    #[error(
        "the queue is encrypted, but a node that must store the write has no key: start every \
         node with the same QUEEN_ENCRYPTION_KEY, or end the queue's encryption. See \
         docs/encryption.md"
    )]
    NoKey,
    /// The node starts, stops or has failed.
    #[error("{0}")]
    Other(String),
}

/// Why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Not done, and repeating it as it is will not help.
    #[error("{0}")]
    Refused(#[from] Refusal),
    /// The deadline passed first; a write may have committed.
    #[error("timeout: no response within {0:?}; a write may have been committed")]
    Timeout(Duration),
    /// The write budget stayed full for the whole hold.
    #[error("overloaded: too many bytes of writes are waiting; retry after {retry_after_s} s")]
    Overloaded {
        /// Whole seconds, 1..=5.
        retry_after_s: u32,
    },
    /// The disk gate is closed: writes that grow storage are refused.
    #[error(
        "storage is full: the data directory's file system is above the high-water mark; free space or grow the volume \
         (in a cluster, `queen cluster status` shows which nodes are full)"
    )]
    StorageFull,
    /// Something large does not fit on the disk; nothing was done.
    #[error("insufficient space: {0}")]
    NoRoom(String),
    /// An operator has turned this off; nothing was done.
    #[error("disabled by an operator: {}", .0.name())]
    Disabled(Flag),
    /// Another backup is being taken.
    #[error(
        "a backup is already in progress, or a snapshot for another member: wait for it to finish"
    )]
    BackupRunning,
    /// The cluster has no leader that this node knows of; nothing was done.
    #[error(
        "timeout: no leader: a majority of the voters is unreachable, or an election is in progress; retry later"
    )]
    NoLeader,
    /// The lead passed to another node while the call was under way: it may have been carried out.
    #[error(
        "timeout: the leader changed before the response; the request may have been committed: retry"
    )]
    LeadLost,
    /// A call that may have been carried out some time ago is asked again, and nobody knows any more; nothing was done now.
    #[error(
        "timeout: the outcome of the first attempt is unknown, and the request was not repeated: check whether it \
         was committed before you retry"
    )]
    Forgotten,
    /// The same call arrived before and has not ended yet.
    #[error("timeout: this request is still in progress: retry to get its result")]
    UnderWay,
    /// This node cannot take the call now; nothing was done.
    #[error("timeout: this node is not serving: {0}")]
    NotServing(Unserved),
    /// A fault or damaged data; logged where it was found.
    #[error("{0}")]
    Internal(String),
}

impl From<Unserved> for CallError {
    fn from(reason: Unserved) -> Self {
        Self::NotServing(reason)
    }
}

impl CallError {
    /// [`Unserved::Other`] with this reason.
    pub fn not_serving(reason: impl Into<String>) -> Self {
        Unserved::Other(reason.into()).into()
    }

    /// Whether a standby or demoted cluster has refused a write.
    pub fn is_standby(&self) -> bool {
        matches!(self, Self::NotServing(Unserved::Standby))
    }

    /// Whether the node is short of memory.
    pub fn is_memory_pressure(&self) -> bool {
        matches!(self, Self::NotServing(Unserved::MemoryPressure))
    }

    /// Whether a payload could not be encrypted.
    pub fn cannot_encrypt(&self) -> bool {
        matches!(self, Self::NotServing(Unserved::KeysDiffer | Unserved::NoKey))
    }
}
