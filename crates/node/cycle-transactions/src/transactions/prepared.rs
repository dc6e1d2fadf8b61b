//! A transaction as it reaches the core thread.

use queen_api::{
    GroupAck, IdempotencyKey, PositionSet, QueryCycle, RequestId, RequestMember, Rollback,
    TransactionStep,
};
use queen_model::OpenTransactionId;
use queen_ops::job::{JobNote, JobPlace, NoteKind};
use queen_ops::kv::KvOp;
use queen_ops::timer::TimerChange;
use queen_planner_ingest::push::PushPart;
use queen_record::ids::{Micros, Tenant};

use super::Writes;
use crate::ReplayedLetter;

/// A transaction whose pushes are ready to be planned.
#[derive(Debug)]
pub struct PreparedTransaction {
    /// Whether it stores the broker's own data, which no switch refuses.
    pub is_own: bool,
    /// The caller's tenant.
    pub tenant: Tenant,
    /// In order.
    pub acks: Vec<GroupAck>,
    /// One per (queue, partition).
    pub parts: Vec<PushPart>,
    /// In order.
    pub positions: Vec<PositionSet>,
    /// In order; checked.
    pub kv: Vec<KvOp>,
    /// Carried out last.
    pub timers: Vec<TimerChange>,
    /// What it does for a query of a stream processor.
    pub cycle: Option<QueryCycle>,
    /// The dead letters whose copies it pushes.
    pub letters: Vec<ReplayedLetter>,
    /// The part and item of each letter's copy. If they are given, the copies may have transactionIds that are stored already.
    pub copies: Vec<(u32, u32)>,
    /// The request's identity, if it may arrive twice.
    pub request: Option<RequestId>,
    /// Its idempotency key, and the bytes that the keys of that owner may take.
    pub idempotency: Option<(IdempotencyKey, u64)>,
    /// What it does to a transaction that stays open over several entries.
    pub step: Option<(OpenTransactionId, TransactionStep)>,
    /// Whether a position may be beyond the end of its partition.
    pub positions_may_pass_end: bool,
    /// The part and item of each link, ascending. A link that is a duplicate is left out, and the rest commits.
    pub links: Vec<(u32, u32)>,
    /// The group of a `cycle` without a lease. The default is that of the query.
    pub flush_group: Option<String>,
    /// When the state was read for such a cycle. It must delete no row that was written later.
    pub flush_read_at: Option<Micros>,
    /// Its outcome, unless it repeats a transaction that has committed.
    pub rollback: Option<Rollback>,
    /// Its place among the transactions of a shared request.
    pub member: Option<RequestMember>,
    /// The progress or the checkpoint that it stores.
    pub job: Option<Box<JobNote>>,
    /// The size of its writes, and whether the disk limit has refused them.
    pub writes: Writes,
}

impl PreparedTransaction {
    /// The job whose checkpoint it stores.
    pub fn checkpoint(&self) -> Option<&JobPlace> {
        self.job.as_ref().filter(|note| note.kind == NoteKind::Checkpoint).map(|note| &note.place)
    }

    /// A transaction that only pushes.
    pub fn new(tenant: Tenant, parts: Vec<PushPart>) -> Self {
        Self {
            is_own: false,
            tenant,
            acks: Vec::new(),
            parts,
            positions: Vec::new(),
            kv: Vec::new(),
            timers: Vec::new(),
            cycle: None,
            letters: Vec::new(),
            copies: Vec::new(),
            request: None,
            idempotency: None,
            step: None,
            positions_may_pass_end: false,
            links: Vec::new(),
            flush_group: None,
            flush_read_at: None,
            rollback: None,
            member: None,
            job: None,
            writes: Writes::default(),
        }
    }
}
