//! Answers that change nothing: the caller asked for something that is not done.

/// Why a command was not carried out. A refused command has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The names of a row would not fit a store key.
    #[error("names are too long: {bytes} bytes, at most {max} for queue plus partition or group")]
    NameTooLong {
        /// Bytes of the names that are limited together.
        bytes: usize,
        /// The most that fits.
        max: usize,
    },
    /// One command's effects are larger than an entry may be.
    #[error("the command is too large: {bytes} bytes, at most {max} (QUEEN_RAFT_ENTRY_MAX_BYTES)")]
    TooLarge {
        /// Bytes of the planned command.
        bytes: usize,
        /// The most that one command may have.
        max: usize,
    },
    /// A field is missing or invalid.
    #[error("{0}")]
    BadRequest(String),
}

/// The cause of a [`Refusal`], or of a transaction's rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// The names would not fit a store key.
    NameTooLong,
    /// The command is larger than an entry may be.
    TooLarge,
    /// A field is missing or invalid.
    BadRequest,
    /// A member does not support the feature yet.
    ClusterVersion,
    /// A queue or a key has reached its `maxBacklog`.
    BacklogFull {
        /// How many messages would have fitted, if the refusal says so.
        room: Option<u64>,
        /// Whether it is the cap of the whole queue, and not that of a key.
        is_whole_queue: bool,
    },
    /// The tenant has reached its quota.
    QuotaExceeded,
    /// The queue does not exist.
    QueueNotFound,
    /// The group has another filter, or exists without one.
    FilterMismatch,
    /// The queue has as many filtered groups as it may.
    TooManyFilteredGroups,
    /// The `idempotencyKey` was already used with another body.
    IdempotencyKeyReused,
    /// The message that a link names is not stored.
    SourceGone,
    /// Another message is at the offset that a link names.
    SourceMismatch,
    /// An ack of a transaction is rejected.
    RejectedAck,
    /// A transaction pushes a `transactionId` that is already stored.
    Duplicate,
    /// The queue has `declaredGroupsOnly`, and the group of a pop does not exist.
    GroupNotDeclared,
    /// A worker would create a group whose name looks like a misspelling of another's.
    GroupMisspelt,
    /// A transaction has writes, and acknowledges a message that has been cancelled.
    JobCancelled,
}

/// Ends the text of a refusal for the cluster version.
const NEEDS_UPGRADE: &str = ": upgrade every node first";
/// Precedes the number that ends the text of a full backlog.
const ROOM: &str = ": it has room for ";
const KEY_REUSED: &str = "this idempotencyKey was already used with a different body: send the \
                          same bytes again, or use a new key";

impl RefusalKind {
    /// Decodes the text of a [`Refusal::BadRequest`] or of a rollback. Call `kind()` instead of
    /// this.
    pub fn of_text(text: &str) -> Self {
        // The start decides first, because the rest may quote a user's names.
        match text.split_once(": ").map(|(code, _)| code) {
            Some("backlog_full") => Self::BacklogFull {
                room: text.rsplit_once(ROOM).and_then(|(_, room)| room.parse().ok()),
                is_whole_queue: text.starts_with("backlog_full: the queue "),
            },
            Some("quota_exceeded") => Self::QuotaExceeded,
            Some("queue_not_found") => Self::QueueNotFound,
            Some("where_mismatch") => Self::FilterMismatch,
            Some("too_many_readers") => Self::TooManyFilteredGroups,
            Some("group_not_declared") => Self::GroupNotDeclared,
            Some("group_misspelt") => Self::GroupMisspelt,
            Some("source_gone") => Self::SourceGone,
            Some("source_mismatch") => Self::SourceMismatch,
            _ if text == KEY_REUSED => Self::IdempotencyKeyReused,
            _ if is_about_version(text) => Self::ClusterVersion,
            _ => Self::BadRequest,
        }
    }

    /// Its stable code string.
    pub fn code(self) -> &'static str {
        match self {
            Self::NameTooLong => "name_too_long",
            Self::TooLarge => "too_large",
            Self::BadRequest => "bad_request",
            Self::ClusterVersion => "cluster_version",
            Self::BacklogFull { .. } => "backlog_full",
            Self::QuotaExceeded => "quota_exceeded",
            Self::QueueNotFound => "queue_not_found",
            Self::FilterMismatch => "where_mismatch",
            Self::TooManyFilteredGroups => "too_many_readers",
            Self::IdempotencyKeyReused => "idempotency_key_reused",
            Self::SourceGone => "source_gone",
            Self::SourceMismatch => "source_mismatch",
            Self::RejectedAck => "rejected_ack",
            Self::Duplicate => "duplicate",
            Self::GroupNotDeclared => "group_not_declared",
            Self::GroupMisspelt => "group_misspelt",
            Self::JobCancelled => "job_cancelled",
        }
    }

    /// Whether it is a `maxBacklog` or a quota, so that the same push may succeed later.
    pub fn is_cap(self) -> bool {
        matches!(self, Self::BacklogFull { .. } | Self::QuotaExceeded)
    }
}

impl Refusal {
    pub(crate) fn needs_version(what: &str, version: u32) -> Self {
        Self::BadRequest(format!("{what} needs cluster version {version}{NEEDS_UPGRADE}"))
    }

    /// `owner` is a queue or a key, which `adding` more messages would take beyond its `maxBacklog`.
    pub fn backlog_full(owner: &str, (backlog, max): (u64, u64), adding: u64) -> Self {
        let room = max.saturating_sub(backlog);
        Self::BadRequest(format!(
            "backlog_full: {owner} has a backlog of {backlog} and a maxBacklog of {max}, and the push \
             would add {adding}{ROOM}{room}"
        ))
    }

    /// A tenant that stores `used` of something would exceed its quota `name`.
    pub fn quota_exceeded(name: &str, (used, max): (u64, u64), adding: u64) -> Self {
        Self::BadRequest(format!(
            "quota_exceeded: the tenant uses {used} of its {name} of {max}, and the push would add {adding}"
        ))
    }

    /// A pop would create `group` on a queue with `declaredGroupsOnly`.
    pub fn group_not_declared(queue: &str, group: &str) -> Self {
        Self::BadRequest(format!(
            "group_not_declared: queue {queue:?} has declaredGroupsOnly and no group {group:?}: \
             check the consumer's group name, or declare the group with queen apply"
        ))
    }

    /// A worker would create `group` beside one with a similar name, if the caller may know that.
    pub fn group_misspelt(queue: &str, group: &str, similar: Option<&str>) -> Self {
        let similar = similar.map_or_else(|| "another group".to_owned(), |it| format!("{it:?}"));
        Self::BadRequest(format!(
            "group_misspelt: queue {queue:?} has no group {group:?}, and {similar} has a similar \
             name and finished jobs: correct the name. If you mean a new group that runs the same \
             jobs, give the worker its start position"
        ))
    }

    /// An earlier transaction has used the `idempotencyKey` with another body.
    pub fn idempotency_key_reused() -> Self {
        Self::BadRequest(KEY_REUSED.to_owned())
    }

    /// Its cause. Match on this, never on the text.
    pub fn kind(&self) -> RefusalKind {
        match self {
            Self::NameTooLong { .. } => RefusalKind::NameTooLong,
            Self::TooLarge { .. } => RefusalKind::TooLarge,
            Self::BadRequest(text) => RefusalKind::of_text(text),
        }
    }

    /// The stable code string of the error body. The kinds that belong to certain routes are
    /// `bad_request` here, and those routes use [`RefusalKind::code`].
    pub fn code(&self) -> &'static str {
        use RefusalKind::{
            BadRequest, ClusterVersion, GroupMisspelt, GroupNotDeclared, NameTooLong, TooLarge,
        };
        match self.kind() {
            kind @ (NameTooLong | TooLarge | ClusterVersion | GroupNotDeclared | GroupMisspelt) => {
                kind.code()
            }
            kind if kind.is_cap() => kind.code(),
            _ => BadRequest.code(),
        }
    }
}

fn is_about_version(text: &str) -> bool {
    let parts = text.strip_suffix(NEEDS_UPGRADE).and_then(|it| it.rsplit_once("cluster version "));
    parts.is_some_and(|(_, version)| version.parse::<u32>().is_ok())
}

/// Bytes that tenant, queue and the longer of partition and group may have together: a store key of 511 bytes
/// less separators and the fixed parts.
pub const NAMES_BYTES_MAX: usize = 447;
/// Bytes of a transactionId at most: its length field in a frame is 16 bits.
pub const TRANSACTION_ID_BYTES_MAX: usize = 65_535;
