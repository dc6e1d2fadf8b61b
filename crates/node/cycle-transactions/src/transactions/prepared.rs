//! A transaction as it reaches the core thread.

use queen_api::{
    GroupAck, IdempotencyKey, PositionSet, RequestId, RequestMember, Rollback, TransactionStep,
};
use queen_model::OpenTransactionId;
use queen_ops::job::{JobNote, JobPlace, NoteKind};
use queen_ops::kv::KvOp;
use queen_ops::timer::TimerChange;
use queen_planner_ingest::push::PushPart;
use queen_record::ids::Tenant;

use super::{FormerParts, Writes};
use crate::{ReplayedLetter, StreamCycle};

/// A transaction whose pushes are ready to be planned.
#[derive(Debug)]
pub struct PreparedTransaction {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// What it does besides the operations below.
    pub purpose: Purpose,

    /// In order.
    pub acks: Vec<GroupAck>,
    /// One per (queue, partition).
    pub parts: Vec<PushPart>,
    /// The items of `parts` that are copies of stored messages.
    pub links: Links,
    /// In order.
    pub positions: Vec<PositionSet>,
    /// In order; checked.
    pub kv: Vec<KvOp>,
    /// Carried out last.
    pub timers: Vec<TimerChange>,

    /// How a repetition of it is recognized.
    pub identity: Identity,
    /// How its outcome stores the verdicts on `parts`. Only one with an identity needs this.
    pub former_parts: FormerParts,
    /// Its place among the transactions of a shared request.
    pub member: Option<RequestMember>,
    /// The size of its writes, and whether the disk limit has refused them.
    pub writes: Writes,
}

impl PreparedTransaction {
    /// A transaction that only pushes.
    pub fn new(tenant: Tenant, parts: Vec<PushPart>) -> Self {
        Self {
            tenant,
            purpose: Purpose::Plain,
            acks: Vec::new(),
            parts,
            links: Links::default(),
            positions: Vec::new(),
            kv: Vec::new(),
            timers: Vec::new(),
            identity: Identity::None,
            former_parts: FormerParts::default(),
            member: None,
            writes: Writes::default(),
        }
    }

    /// Makes it safe to repeat. `places` has the part and the item of each push, in the order of
    /// the request.
    pub fn identify(&mut self, identity: Identity, places: &[(u32, u32)]) {
        self.identity = identity;
        if !matches!(identity, Identity::None) {
            self.former_parts = FormerParts::new(&self.parts, places);
        }
    }
}

/// The uses of a transaction, each with what only it needs.
#[derive(Debug, Default)]
pub enum Purpose {
    /// It has only its operations, as the commit of a job does.
    #[default]
    Plain,
    /// It stores the broker's own data, which no switch refuses.
    Internal,
    /// It stores the progress or the checkpoint of a job.
    Note(Box<JobNote>),
    /// It commits a cycle of a stream processor.
    Stream(Box<StreamCycle>),
    /// It comes from the Kafka listener.
    Kafka(KafkaCommit),
    /// Its pushes are the copies of these dead letters. They may have IDs that are stored already.
    Replay(Vec<ReplayedLetter>),
}

impl Purpose {
    /// The progress or the checkpoint that it stores.
    pub fn note(&self) -> Option<&JobNote> {
        if let Self::Note(note) = self { Some(note) } else { None }
    }

    /// The job whose checkpoint it stores.
    pub(super) fn checkpoint(&self) -> Option<&JobPlace> {
        self.note().filter(|note| note.kind == NoteKind::Checkpoint).map(|note| &note.place)
    }

    pub(super) fn stream(&self) -> Option<&StreamCycle> {
        if let Self::Stream(cycle) = self { Some(cycle) } else { None }
    }

    /// What it does to a transaction that stays open over several entries.
    pub fn step(&self) -> Option<&(OpenTransactionId, TransactionStep)> {
        self.kafka()?.step.as_ref()
    }

    pub(super) fn kafka(&self) -> Option<&KafkaCommit> {
        if let Self::Kafka(commit) = self { Some(commit) } else { None }
    }
}

/// What only the transactions of Kafka clients do.
#[derive(Debug)]
pub struct KafkaCommit {
    /// What it does to a transaction that stays open over several entries.
    pub step: Option<(OpenTransactionId, TransactionStep)>,
    /// Whether a position may be beyond the end of its partition.
    pub positions_may_pass_end: bool,
}

impl From<(OpenTransactionId, TransactionStep)> for Purpose {
    fn from(step: (OpenTransactionId, TransactionStep)) -> Self {
        Self::Kafka(KafkaCommit { step: Some(step), positions_may_pass_end: false })
    }
}

/// The pushes that copy stored messages. A link that is a duplicate is left out, and the rest commits.
#[derive(Debug, Default)]
pub struct Links {
    /// The part and item of each, ascending.
    pub places: Vec<(u32, u32)>,
    /// Why a source cannot be copied. It is the outcome, unless the transaction has committed before.
    pub failure: Option<Rollback>,
}

impl Links {
    pub(super) fn contains(&self, part: usize, item: usize) -> bool {
        let widened = |&(part, item): &(u32, u32)| (part as usize, item as usize);
        self.places.binary_search_by_key(&(part, item), widened).is_ok()
    }
}

/// What a repetition has in common with the first attempt of a transaction.
#[derive(Clone, Copy, Debug)]
pub enum Identity {
    /// Nothing: it cannot arrive twice.
    None,
    /// The ID under which a node asks again after a change of leader.
    Request(RequestId),
    /// The client's idempotency key, which every leader remembers for longer than a request.
    Key {
        /// The key.
        key: IdempotencyKey,
        /// The bytes that the keys of its owner may take.
        bytes_max: u64,
    },
}

impl Identity {
    pub(super) fn request(self) -> Option<RequestId> {
        if let Self::Request(request) = self { Some(request) } else { None }
    }
}

impl From<Option<RequestId>> for Identity {
    fn from(request: Option<RequestId>) -> Self {
        request.map_or(Self::None, Self::Request)
    }
}
