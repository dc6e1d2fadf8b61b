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
    /// A member does not support the feature yet.
    #[error("{what} needs cluster version {version}: upgrade every node first")]
    ClusterVersion {
        /// What was asked for.
        what: Box<str>,
        /// The version that it needs.
        version: u32,
    },
    /// A push would take a queue or a key beyond its `maxBacklog`.
    #[error(
        "backlog_full: {} has a backlog of {} and a maxBacklog of {}, and the push would add {}: it has room for {}",
        Self::capped(.key.as_deref()), .excess.used, .excess.max, .excess.adding, .excess.room()
    )]
    BacklogFull {
        /// `None` for the cap of the whole queue.
        key: Option<Box<str>>,
        /// In messages.
        excess: Box<Excess>,
    },
    /// A push would take a tenant beyond its quota.
    #[error(
        "quota_exceeded: the tenant uses {} of its {name} of {}, and the push would add {}",
        .excess.used, .excess.max, .excess.adding
    )]
    QuotaExceeded {
        /// The field of the quota.
        name: &'static str,
        /// In the unit of that field.
        excess: Box<Excess>,
    },
    /// A valid filter cannot be set.
    #[error("{}: {reason}", .conflict.kind().code())]
    Filter {
        /// The cause.
        conflict: FilterConflict,
        /// The cause in words.
        reason: Box<str>,
    },
    /// A pop would create a group on a queue with `declaredGroupsOnly`.
    #[error(
        "group_not_declared: queue {:?} has declaredGroupsOnly and no group {:?}: check the \
         consumer's group name, or declare the group with queen apply",
        .0.queue, .0.group
    )]
    GroupNotDeclared(Box<UnknownGroup>),
    /// A worker would create a group whose name looks like a misspelling of another's.
    #[error(
        "group_misspelt: queue {:?} has no group {:?}, and {} has a similar name and finished \
         jobs: correct the name. If you mean a new group that runs the same jobs, give the worker \
         its start position",
        .unknown.queue, .unknown.group,
        .similar.as_ref().map_or_else(|| "another group".to_owned(), |it| format!("{it:?}"))
    )]
    GroupMisspelt {
        /// The group that the worker names.
        unknown: Box<UnknownGroup>,
        /// The other group, if the caller may know its name.
        similar: Option<Box<str>>,
    },
    /// An earlier transaction has used the `idempotencyKey` with another body.
    #[error(
        "this idempotencyKey was already used with a different body: send the same bytes again, \
         or use a new key"
    )]
    IdempotencyKeyReused,
    /// A job's `idempotencyKey` would have to be stored, and its caller's keys fill their memory.
    #[error(
        "this caller's idempotency keys use all of their {0} bytes: retry when older keys have \
         expired, or raise the node's memory limit"
    )]
    NoRoomForKeys(u64),
    /// The leader has refused a push that this member relayed.
    #[error("{text}")]
    Relayed {
        /// The kind of the leader's refusal.
        kind: Box<RefusalKind>,
        /// Its text.
        text: Box<str>,
    },
}

/// By how much a push would exceed a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Excess {
    /// What counts towards the limit now.
    pub used: u64,
    /// The limit.
    pub max: u64,
    /// What the push would add.
    pub adding: u64,
}

impl Excess {
    fn room(self) -> u64 {
        self.max.saturating_sub(self.used)
    }
}

/// A group that a pop names, and that its queue does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownGroup {
    /// The queue's name.
    pub queue: String,
    /// The group's name.
    pub group: String,
}

/// Why a valid filter is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterConflict {
    /// The group has another filter, or exists without one.
    Mismatch,
    /// The queue does not exist.
    NoQueue,
    /// The queue has as many filtered groups as it may.
    TooManyGroups,
}

impl FilterConflict {
    fn kind(self) -> RefusalKind {
        match self {
            Self::Mismatch => RefusalKind::FilterMismatch,
            Self::NoQueue => RefusalKind::QueueNotFound,
            Self::TooManyGroups => RefusalKind::TooManyFilteredGroups,
        }
    }

    /// The refusal with this reason.
    pub fn refusal(self, reason: &str) -> Refusal {
        Refusal::Filter { conflict: self, reason: reason.into() }
    }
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

impl RefusalKind {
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
        Self::ClusterVersion { what: what.into(), version }
    }

    /// Names the owner of a `maxBacklog`: a key, or else the queue.
    pub fn capped(key: Option<&str>) -> String {
        key.map_or_else(|| "the queue".to_owned(), |key| format!("key {key:?}"))
    }

    /// A pop would create `group` on a queue with `declaredGroupsOnly`.
    pub fn group_not_declared(queue: &str, group: &str) -> Self {
        Self::GroupNotDeclared(UnknownGroup { queue: queue.into(), group: group.into() }.into())
    }

    /// A worker would create `group` beside one with a similar name, if the caller may know that.
    pub fn group_misspelt(queue: &str, group: &str, similar: Option<&str>) -> Self {
        let unknown = UnknownGroup { queue: queue.into(), group: group.into() }.into();
        Self::GroupMisspelt { unknown, similar: similar.map(Box::from) }
    }

    /// Its cause.
    pub fn kind(&self) -> RefusalKind {
        match self {
            Self::NameTooLong { .. } => RefusalKind::NameTooLong,
            Self::TooLarge { .. } | Self::NoRoomForKeys(_) => RefusalKind::TooLarge,
            Self::BadRequest(_) => RefusalKind::BadRequest,
            Self::ClusterVersion { .. } => RefusalKind::ClusterVersion,
            Self::BacklogFull { key, excess } => RefusalKind::BacklogFull {
                room: Some(excess.room()),
                is_whole_queue: key.is_none(),
            },
            Self::QuotaExceeded { .. } => RefusalKind::QuotaExceeded,
            Self::Filter { conflict, .. } => conflict.kind(),
            Self::GroupNotDeclared(_) => RefusalKind::GroupNotDeclared,
            Self::GroupMisspelt { .. } => RefusalKind::GroupMisspelt,
            Self::IdempotencyKeyReused => RefusalKind::IdempotencyKeyReused,
            Self::Relayed { kind, .. } => **kind,
        }
    }

    /// Whether names or a command are too long.
    pub fn is_about_size(&self) -> bool {
        matches!(self, Self::NameTooLong { .. } | Self::TooLarge { .. })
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

/// Bytes that tenant, queue and the longer of partition and group may have together: a store key of 511 bytes
/// less separators and the fixed parts.
pub const NAMES_BYTES_MAX: usize = 447;
/// Bytes of a transactionId at most: its length field in a frame is 16 bits.
pub const TRANSACTION_ID_BYTES_MAX: usize = 65_535;
