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
    /// The progress or the checkpoint of a running job, whose lease is then a condition.
    pub job: Option<Box<crate::JobNote>>,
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
        Refusal::IdempotencyKeyReused.into()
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
            job: None,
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
    pub reason: RefusalKind,
    /// For a person.
    pub error: String,
}

impl Rollback {
    /// The message that a link names is gone, or with `is_mismatch` another one is at its offset.
    pub fn of_link(link: &crate::Link, is_mismatch: bool) -> Self {
        let (reason, what) = if is_mismatch {
            (RefusalKind::SourceMismatch, "has another transactionId")
        } else {
            (RefusalKind::SourceGone, "is not stored")
        };
        let error = format!(
            "{}: the source of the link to {:?}, at offset {}, {what}",
            reason.code(),
            link.transaction_id,
            link.offset
        );
        Self { reason, error }
    }

    /// A refusal by the planner. Only sizes and caps keep their code in a transaction.
    pub fn of_refusal(refusal: &Refusal, error: String) -> Self {
        let is_kept = refusal.is_about_size() || refusal.kind().is_cap();
        Self { reason: if is_kept { refusal.kind() } else { RefusalKind::BadRequest }, error }
    }

    /// The stable code string.
    pub fn code(&self) -> &'static str {
        self.reason.code()
    }

    /// The text for a response, with the prefix by which applications of Queen MQ tell rollbacks apart.
    pub fn prefixed(&self) -> String {
        match self.reason {
            RefusalKind::Duplicate => format!("QDUP {}", self.error),
            RefusalKind::RejectedAck => format!("QTXN {}", self.error),
            _ => self.error.clone(),
        }
    }
}
