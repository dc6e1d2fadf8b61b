//! Transactions: acknowledgments, pushes and positions that happen together or not at all.

use queen_model::{Refusal, RefusalKind};
use queen_record::ids::{Offset, Tenant};

use super::{
    Ack, AckDone, CallError, KvOp, KvRefused, KvResult, PushAnswer, Pushes, RequestId, Subscribe,
    TimerChange, TimerResult,
};

/// One transaction. A new part needs a rule in `queen_access::Scoped::transaction`.
#[derive(Clone, Debug)]
pub struct Transaction<'a> {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// Decided first, in order.
    pub acks: Vec<GroupAck>,
    /// Decided next.
    pub pushes: Pushes<'a>,
    /// Decided next.
    pub positions: Vec<PositionSet>,
    /// Decided last; checked, without pages.
    pub kv: Vec<KvOp>,
    /// Carried out with the rest.
    pub timers: Vec<TimerChange>,
    /// The request's identity.
    pub request: RequestId,
    /// Makes a repetition return the first outcome. `queen_access::Scoped::transaction` trusts its owner.
    pub idempotency_key: Option<IdempotencyKey>,
    /// Makes the request a step of a transaction that stays open over several requests.
    pub step: Option<(queen_model::OpenTransactionId, crate::TransactionStep)>,
    /// Whether a position may be beyond the end of its partition, as a Kafka commit may.
    pub positions_may_pass_end: bool,
    /// Its place among the transactions of a shared request.
    pub member: Option<crate::RequestMember>,
}

/// The `idempotencyKey` of a transaction, as digests that a caller cannot make collide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// The tenant and the caller. Each owner has its own keys.
    pub owner: [u8; 16],
    /// The key.
    pub key: [u8; 16],
    /// The request, which a repetition must match.
    pub request: [u8; 16],
}

impl IdempotencyKey {
    /// How long the outcome of a committed transaction is kept.
    pub const WINDOW_SECONDS: i64 = 3600;

    /// The arguments are the fields of the same names.
    pub const fn new(owner: [u8; 16], key: [u8; 16], request: [u8; 16]) -> Self {
        Self { owner, key, request }
    }

    /// The refusal of a key that an earlier transaction used with another body.
    pub fn reused() -> CallError {
        Refusal::idempotency_key_reused().into()
    }
}

impl<'a> Transaction<'a> {
    /// A transaction that only pushes.
    pub fn new(tenant: Tenant, pushes: Pushes<'a>, request: RequestId) -> Self {
        let (acks, positions, kv, timers) = Default::default();
        Self {
            tenant,
            acks,
            pushes,
            positions,
            kv,
            timers,
            request,
            idempotency_key: None,
            step: None,
            positions_may_pass_end: false,
            member: None,
        }
    }
}

/// One acknowledgment of a transaction: each names its own group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupAck {
    /// Group name; `QUEUE_MODE` when the request names none.
    pub group: String,
    /// What is acknowledged.
    pub item: Ack,
}

impl GroupAck {
    /// The acknowledgment `item` of `group`.
    pub fn new(group: String, item: Ack) -> Self {
        Self { group, item }
    }
}

/// Where a group shall read next in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PositionSet {
    /// Queue name; it must exist.
    pub queue: String,
    /// Partition name; made when it does not exist.
    pub partition: String,
    /// Group name.
    pub group: String,
    /// The offset that is read next; `None` forgets the group's place.
    pub offset: Option<Offset>,
    /// The caller's note; `None` keeps the one that is there.
    pub note: Option<String>,
    /// Registers the group when it is not registered.
    pub subscribe: Option<Subscribe>,
}

/// The end of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionAnswer {
    /// All of it happened.
    Committed {
        /// One per acknowledgment, in order.
        acks: Vec<AckDone>,
        /// One per pushed item, in order.
        pushes: Vec<PushAnswer>,
        /// One per operation on a key, in order.
        kv: Vec<KvResult>,
        /// One per operation on a timer, in order.
        timers: Vec<TimerResult>,
    },
    /// Nothing of it happened: a required condition on a key is lost.
    KeyRefused(KvRefused),
    /// Nothing of it happened.
    RolledBack(Rollback),
}

/// Why a transaction was rolled back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollback {
    /// Which kind of guard failed.
    pub reason: RollbackReason,
    /// For a person.
    pub error: String,
}

impl Rollback {
    /// The message that a link names is gone, or with `is_mismatch` another one is at its offset.
    pub fn of_link(link: &crate::Link, is_mismatch: bool) -> Self {
        let (code, what) = if is_mismatch {
            (RefusalKind::SourceMismatch.code(), "has another transactionId")
        } else {
            (RefusalKind::SourceGone.code(), "is not stored")
        };
        let error = format!(
            "{code}: the source of the link to {:?}, at offset {}, {what}",
            link.transaction_id, link.offset
        );
        Self { reason: RollbackReason::BadRequest, error }
    }

    /// Its cause, which includes those that [`RollbackReason`] has no variant for.
    pub fn kind(&self) -> RefusalKind {
        match RefusalKind::of_text(&self.error) {
            kind @ (RefusalKind::SourceGone | RefusalKind::SourceMismatch) => kind,
            kind if kind.is_cap() => kind,
            _ => self.reason.kind(),
        }
    }

    /// The stable code string.
    pub fn code(&self) -> &'static str {
        self.kind().code()
    }

    /// The text for a response, with the prefix by which applications of Queen MQ tell rollbacks apart.
    pub fn prefixed(&self) -> String {
        match self.reason {
            RollbackReason::Duplicate => format!("QDUP {}", self.error),
            RollbackReason::RejectedAck => format!("QTXN {}", self.error),
            _ => self.error.clone(),
        }
    }
}

/// The kind of guard that failed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackReason {
    /// An acknowledgment does not hold.
    RejectedAck,
    /// A pushed transactionId is stored already.
    Duplicate,
    /// It has writes, and acknowledges a message that has been cancelled.
    JobCancelled,
    /// A position names no queue.
    QueueNotFound,
    /// More bytes than one entry may have.
    TooLarge,
    /// Names beyond their budget.
    NameTooLong,
    /// A field that cannot be meant.
    BadRequest,
}

impl RollbackReason {
    /// The kind of a planner's refusal.
    pub fn of(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::NameTooLong { .. } => Self::NameTooLong,
            Refusal::TooLarge { .. } => Self::TooLarge,
            Refusal::BadRequest(_) => Self::BadRequest,
        }
    }

    /// The stable code string.
    pub fn code(self) -> &'static str {
        self.kind().code()
    }

    fn kind(self) -> RefusalKind {
        match self {
            Self::RejectedAck => RefusalKind::RejectedAck,
            Self::Duplicate => RefusalKind::Duplicate,
            Self::JobCancelled => RefusalKind::JobCancelled,
            Self::QueueNotFound => RefusalKind::QueueNotFound,
            Self::TooLarge => RefusalKind::TooLarge,
            Self::NameTooLong => RefusalKind::NameTooLong,
            Self::BadRequest => RefusalKind::BadRequest,
        }
    }
}
