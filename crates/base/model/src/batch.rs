//! A batch of jobs, the effects that change it, and their encoding. All need cluster version 15.
//!
//! | kind | body |
//! | --- | --- |
//! | 0x81e1 | a batch, as [`Batch::encode`] writes it |
//! | 0x81e2 | number u64, partition u64, group, first u64, end u64, imported bool, hashes of the IDs |
//! | 0x81e3 | number u64, the call's digest, cancels bool |
//! | 0x81e4 | number u64, reason u8, reopens i64, kept until i64 |
//! | 0x81e5 | number u64 |

use std::ops::Range;

use queen_record::hash::checksum;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};
use queen_record::job::{BatchCounts, BatchEnd};

use crate::Partitions;
use crate::codec::{DecodeError, Put, Take, length};

pub(crate) const OPEN: u16 = 0x81e1;
const PARTS: u16 = 0x81e2;
const SEAL: u16 = 0x81e3;
const FINISH: u16 = 0x81e4;
pub(crate) const REMOVE: u16 = 0x81e5;

/// The short name by which the state knows a batch. The planner refuses a batch whose number
/// another one has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchNumber(pub u64);

impl BatchNumber {
    /// The number of a tenant's batch with this [`Batch::id`].
    pub fn of(tenant: Tenant, id: Uuid) -> Self {
        Self(checksum([tenant.0.0, id.0].as_flattened()))
    }
}

/// The end of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Finished {
    /// Why it has finished.
    pub reason: BatchEnd,
    /// From then on, its ID starts a new batch.
    pub reopens: Micros,
    /// When it is forgotten.
    pub kept_until: Micros,
}

impl Finished {
    fn encode(self, out: &mut Vec<u8>) {
        out.put_u8(self.reason as u8);
        out.put_i64(self.reopens.0);
        out.put_i64(self.kept_until.0);
    }

    fn take(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let found = body.u8("reason")?;
        let unknown = DecodeError::Unknown { what: "end of a batch", found: found.into() };
        Ok(Self {
            reason: BatchEnd::numbered(found).ok_or(unknown)?,
            reopens: Micros(body.i64("reopens")?),
            kept_until: Micros(body.i64("kept until")?),
        })
    }
}

/// What has sealed a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sealer {
    /// A call with an idempotency key, by whose digest the batch knows a repetition of that call.
    Call(Uuid),
    /// A call without a key, a cancellation or an import. It is stored as a digest of zeros.
    Unnamed,
}

impl Sealer {
    fn stored(self) -> Uuid {
        match self {
            Self::Call(digest) => digest,
            Self::Unnamed => Uuid::default(),
        }
    }

    fn of_stored(digest: Uuid) -> Self {
        if digest == Uuid::default() { Self::Unnamed } else { Self::Call(digest) }
    }
}

/// A batch without its parts. Its finishing job is a timer that fires only once it has finished.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The tenant.
    pub tenant: Tenant,
    /// The digest of its finishing job's queue, kind, customer key and ID.
    pub id: Uuid,
    /// The queue of that job. It is empty while an import has brought only parts.
    pub queue: String,
    /// Its partition, which decides about grants and erasure.
    pub partition: String,
    /// Its kind.
    pub kind: String,
    /// Its customer key.
    pub key: Option<String>,
    /// Its ID.
    pub name: String,
    /// The key of its timer.
    pub timer_key: String,
    /// The ID that its message has.
    pub message_id: Uuid,
    /// The subject of the token that has opened the batch.
    pub producer: Option<String>,
    /// When that was.
    pub opened: Micros,
    /// When it finishes at the latest.
    pub deadline: Micros,
    /// Set once it is sealed.
    pub sealed_by: Option<Sealer>,
    /// Whether its pending parts are to be cancelled.
    pub is_cancelled: bool,
    /// Set once its finishing job is released.
    pub finished: Option<Finished>,
    /// Its parts.
    pub counts: BatchCounts,
    /// The pending parts that an import has yet to bring.
    pub awaited: u64,
    /// The queues of its parts, each with the group that runs them.
    pub groups: Vec<(String, String)>,
}

impl Batch {
    /// The most parts of one batch.
    pub const PARTS_MAX: u64 = 2_000_000;
    /// The most entries of [`Batch::groups`].
    pub const GROUPS_MAX: usize = 64;
    /// The time from its opening to its deadline, unless its producer says otherwise.
    pub const DEADLINE_S: i64 = 7 * 86_400;

    /// The partitions of its customer, in a queue with this separator. `None` if it has no key.
    pub fn customer_partitions(&self, separator: &str) -> Option<Partitions> {
        Some(Partitions::Prefix([self.key.as_deref()?, separator].concat()))
    }

    /// Its number.
    pub fn number(&self) -> BatchNumber {
        BatchNumber::of(self.tenant, self.id)
    }

    /// Whether an import has brought some of its parts, but not the batch itself.
    pub fn is_stub(&self) -> bool {
        self.queue.is_empty()
    }

    /// Appends the encoding that the log and the checkpoint share.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_tenant(self.tenant);
        out.put_uuid(self.id);
        for text in [&self.queue, &self.partition, &self.kind, &self.name, &self.timer_key] {
            out.put_text(text);
        }
        out.put_opt_text(self.key.as_deref());
        out.put_uuid(self.message_id);
        out.put_opt_text(self.producer.as_deref());
        out.put_i64(self.opened.0);
        out.put_i64(self.deadline.0);
        out.put_opt_uuid(self.sealed_by.map(Sealer::stored));
        out.put_bool(self.is_cancelled);
        out.put_bool(self.finished.is_some());
        self.finished.inspect(|it| it.encode(out));
        let BatchCounts { total, completed, failed, cancelled } = self.counts;
        for number in [total, completed, failed, cancelled, self.awaited] {
            out.put_u64(number);
        }
        out.put_u32(length(self.groups.len()));
        for (queue, group) in &self.groups {
            out.put_text(queue);
            out.put_text(group);
        }
    }

    /// Reads what [`Batch::encode`] wrote.
    ///
    /// # Errors
    /// The bytes are not exactly one batch.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut body = Take::new(bytes);
        let batch = Self::take(&mut body)?;
        body.end("batch").map(|()| batch)
    }

    fn take(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let name = |body: &mut Take<'_>| body.text("name").map(str::to_owned);
        Ok(Self {
            tenant: body.tenant()?,
            id: body.uuid("batch")?,
            queue: name(body)?,
            partition: name(body)?,
            kind: name(body)?,
            name: name(body)?,
            timer_key: name(body)?,
            key: body.option("customer key", name)?,
            message_id: body.uuid("message id")?,
            producer: body.option("producer", name)?,
            opened: Micros(body.i64("opened")?),
            deadline: Micros(body.i64("deadline")?),
            sealed_by: body.option("sealed", |body| body.uuid("call"))?.map(Sealer::of_stored),
            is_cancelled: body.bool("cancelled")?,
            finished: body.option("finished", Finished::take)?,
            counts: BatchCounts {
                total: body.u64("total")?,
                completed: body.u64("completed")?,
                failed: body.u64("failed")?,
                cancelled: body.u64("cancelled")?,
            },
            awaited: body.u64("awaited")?,
            groups: body.list("groups", 2, |body| Ok((name(body)?, name(body)?)))?,
        })
    }
}

/// A change of a batch. No effect counts an ending: every node does that while it applies entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchEffect {
    /// Stores a batch in place of a finished one, or completes a stub.
    Open(Box<Batch>),
    /// Adds parts. It follows their `Append`.
    Parts {
        /// The batch.
        number: BatchNumber,
        /// Their partition.
        id: PartitionId,
        /// The group that runs them.
        group: String,
        /// Their offsets. It is empty for imported parts that have ended.
        offsets: Range<Offset>,
        /// Whether they are among [`Batch::awaited`].
        is_imported: bool,
        /// The digests of their identities.
        identities: Vec<TxHash>,
    },
    /// Seals a batch, unless it is sealed.
    Seal {
        /// The batch.
        number: BatchNumber,
        /// What seals it.
        by: Sealer,
        /// Whether it is also cancelled.
        cancels: bool,
    },
    /// Finishes a batch. The same entry releases its timer.
    Finish(BatchNumber, Finished),
    /// Forgets a batch.
    Remove(BatchNumber),
}

impl BatchEffect {
    pub(crate) fn kind(&self) -> u16 {
        match self {
            Self::Open(_) => OPEN,
            Self::Parts { .. } => PARTS,
            Self::Seal { .. } => SEAL,
            Self::Finish(..) => FINISH,
            Self::Remove(_) => REMOVE,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Open(batch) => batch.encode(out),
            Self::Parts { number, id, group, offsets, is_imported, identities } => {
                out.put_u64(number.0);
                out.put_u64(id.0);
                out.put_text(group);
                out.put_u64(offsets.start.0);
                out.put_u64(offsets.end.0);
                out.put_bool(*is_imported);
                out.put_u32(length(identities.len()));
                out.extend(identities.iter().flat_map(|hash| hash.0));
            }
            Self::Seal { number, by, cancels } => {
                out.put_u64(number.0);
                out.put_uuid(by.stored());
                out.put_bool(*cancels);
            }
            Self::Finish(number, finished) => {
                out.put_u64(number.0);
                finished.encode(out);
            }
            Self::Remove(number) => out.put_u64(number.0),
        }
    }

    pub(crate) fn decode(kind: u16, body: &mut Take<'_>) -> Result<Self, DecodeError> {
        if kind == OPEN {
            return Ok(Self::Open(Box::new(Batch::take(body)?)));
        }
        let number = BatchNumber(body.u64("batch")?);
        Ok(match kind {
            PARTS => Self::Parts {
                number,
                id: PartitionId(body.u64("partition id")?),
                group: body.text("group")?.to_owned(),
                offsets: Offset(body.u64("first offset")?)..Offset(body.u64("end")?),
                is_imported: body.bool("imported")?,
                identities: body
                    .list("identities", 16, |body| Ok(TxHash(body.uuid("identity")?.0)))?,
            },
            SEAL => Self::Seal {
                number,
                by: Sealer::of_stored(body.uuid("call")?),
                cancels: body.bool("cancels")?,
            },
            FINISH => Self::Finish(number, Finished::take(body)?),
            _ => Self::Remove(number),
        })
    }
}
