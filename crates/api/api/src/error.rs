//! The error of every call.

use std::time::Duration;

use queen_model::{Flag, Refusal, RefusalKind};

/// The reason of a refusal. It travels between members as the text of [`CallError::NotServing`], which older builds decode.
const REFUSAL: &str = "memory use is close to the limit: retry later";

/// The reason with which a standby or demoted cluster refuses a write.
const STANDBY: &str =
    "this cluster is a standby and accepts no writes: use the primary, or promote this one";

/// The reason with which a cluster refuses to store encrypted payloads.
const KEYS_DIFFER: &str = "the members of this cluster have different encryption keys, so it \
    accepts no encrypted payloads: `queen check` names the members";

/// The reason with which a node refuses a write to an encrypted queue.
const NO_KEY: &str = "the queue is encrypted, but a node that must store the write has no key: \
    start every node with the same QUEEN_ENCRYPTION_KEY, or end the queue's encryption. See \
    docs/encryption.md";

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
    /// The node is stopping, or it stopped after a fault; nothing was done.
    #[error("timeout: this node is not serving: {0}")]
    NotServing(String),
    /// A fault or damaged data; logged where it was found.
    #[error("{0}")]
    Internal(String),
}

/// The cause of a [`CallError`], where one variant has several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallErrorKind {
    /// [`CallError::Refused`].
    Refused(RefusalKind),
    /// [`CallError::standby`].
    Standby,
    /// [`CallError::memory_pressure`].
    MemoryPressure,
    /// Match it with `_` and look at the variant: a later release may give the error a kind.
    Other,
    /// [`CallError::keys_differ`] and [`CallError::no_key`].
    CannotEncrypt,
}

impl CallError {
    /// The refusal of a request under memory pressure.
    pub fn memory_pressure() -> Self {
        Self::NotServing(REFUSAL.to_owned())
    }

    /// The refusal of a write by a standby or demoted cluster. Nothing was done.
    pub fn standby() -> Self {
        Self::NotServing(STANDBY.to_owned())
    }

    /// The refusal of an encrypted payload while members have different keys. Nothing was done.
    pub fn keys_differ() -> Self {
        Self::NotServing(KEYS_DIFFER.to_owned())
    }

    /// The refusal of a write to an encrypted queue by a node without a key. Nothing was done.
    pub fn no_key() -> Self {
        Self::NotServing(NO_KEY.to_owned())
    }

    /// Its cause. Match on this, never on the text.
    pub fn kind(&self) -> CallErrorKind {
        match self {
            Self::Refused(refusal) => CallErrorKind::Refused(refusal.kind()),
            Self::NotServing(reason) if reason == STANDBY => CallErrorKind::Standby,
            Self::NotServing(reason) if reason == REFUSAL => CallErrorKind::MemoryPressure,
            Self::NotServing(reason) if reason == KEYS_DIFFER || reason == NO_KEY => {
                CallErrorKind::CannotEncrypt
            }
            _ => CallErrorKind::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_record::ids::Offset;

    use super::*;
    use crate::FilterConflict::{self, Mismatch, NoQueue, TooManyGroups};
    use crate::{IdempotencyKey, Link, Rollback, RollbackReason};

    #[test]
    fn a_name_cannot_change_the_kind_or_the_room() {
        let version = queen_model::Features::of(6)
            .require(queen_model::Feature::Standby, "a")
            .unwrap_err()
            .to_string();
        for name in ["a", "a: it has room for 9", "quota_exceeded: a", "source_gone: a", &version] {
            let full = Refusal::backlog_full(name, (8, 10), 3);
            assert!(matches!(full.kind(), RefusalKind::BacklogFull { room: Some(2), .. }));
            let quota = Refusal::quota_exceeded(name, (8, 10), 3);
            for (refusal, code) in [(full, "backlog_full"), (quota, "quota_exceeded")] {
                let reason = RollbackReason::of(&refusal);
                assert_eq!(Rollback { reason, error: refusal.to_string() }.kind(), refusal.kind());
                assert_eq!(refusal.code(), code);
            }
            for conflict in [Mismatch, NoQueue, TooManyGroups] {
                let refusal = conflict.refusal(name);
                assert_eq!(FilterConflict::of(&refusal), Some((conflict, name)));
                assert_eq!(refusal.code(), "bad_request");
            }
            let link = Link::new(None, Offset(0), name.to_owned());
            assert_eq!(Rollback::of_link(&link, false).kind(), RefusalKind::SourceGone);
            assert_eq!(Rollback::of_link(&link, true).kind(), RefusalKind::SourceMismatch);
            let error = format!("repeated {name}");
            assert_eq!(Rollback { reason: RollbackReason::Duplicate, error }.code(), "duplicate");
            assert_eq!(Refusal::BadRequest(format!("{name:?}")).kind(), RefusalKind::BadRequest);
        }
    }

    #[test]
    fn each_fixed_error_has_its_kind() {
        use CallErrorKind::{MemoryPressure, Other, Refused, Standby};
        assert_eq!(CallError::standby().kind(), Standby);
        assert_eq!(CallError::memory_pressure().kind(), MemoryPressure);
        assert_eq!(CallError::NotServing(format!("queue {STANDBY}")).kind(), Other);
        assert_eq!(IdempotencyKey::reused().kind(), Refused(RefusalKind::IdempotencyKeyReused));
    }
}
