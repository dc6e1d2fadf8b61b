//! Transactions that stay open over several entries, as those of Kafka producers do. `docs/internals/kafka.md` has the rules.
//!
//! | kind | body |
//! | --- | --- |
//! | 0x8120 | transaction u64, tenant, owner, start i64, deadline i64 |
//! | 0x8121 | transaction u64, partition u64, first offset u64, end offset u64 |
//! | 0x8122 | transaction u64, positions (group, queue, partition, opt offset u64, opt note, subscribes bool) |
//! | 0x8123 | transaction u64, commits bool, partitions (u64) |

use std::ops::Range;

use queen_record::ids::{Micros, Offset, PartitionId, Tenant};

use crate::codec::{DecodeError, Put, Take, length};

const BEGIN: u16 = 0x8120;
const APPEND: u16 = 0x8121;
const STAGE: u16 = 0x8122;
const END: u16 = 0x8123;
pub(crate) const FIRST_KIND: u16 = BEGIN;
pub(crate) const LAST_KIND: u16 = END;

/// The least encoded size of a [`StagedPosition`].
const POSITION_LEN_MIN: usize = 6;
/// What a staged position takes in memory beside its texts.
const POSITION_OVERHEAD_BYTES: usize = 192;

/// Identifies a transaction while it is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpenTransactionId(pub u64);

/// A cursor position that takes effect when its transaction commits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StagedPosition {
    /// Group name.
    pub group: String,
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// The offset that is read next; `None` deletes the cursor.
    pub offset: Option<Offset>,
    /// Replaces the cursor's note.
    pub note: Option<String>,
    /// Whether a group without a subscription gets one, from the oldest message.
    pub subscribes: bool,
}

impl StagedPosition {
    /// An upper estimate of its size in memory and in the log.
    pub fn bytes(&self) -> usize {
        let names = self.group.len() + self.queue.len() + self.partition.len();
        POSITION_OVERHEAD_BYTES + 2 * names + self.note.as_ref().map_or(0, String::len)
    }
}

/// A change of an open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionEffect {
    /// Opens it.
    Begin {
        /// The tenant.
        tenant: Tenant,
        /// The name that its client gave, for operators.
        owner: String,
        /// When it was opened.
        started: Micros,
        /// When the leader aborts it.
        deadline: Micros,
    },
    /// Makes messages uncommitted. It follows their `Append` in the same entry.
    Append {
        /// The partition.
        id: PartitionId,
        /// The messages.
        offsets: Range<Offset>,
    },
    /// Adds positions. Each replaces an earlier one of its group and partition.
    Stage(Vec<StagedPosition>),
    /// Commits or aborts it. The cursor effects of a commit are in the same entry.
    End {
        /// False for an abort, which turns its messages into gaps.
        commits: bool,
        /// The partitions whose readers must be woken.
        partitions: Vec<PartitionId>,
    },
}

impl TransactionEffect {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Begin { .. } => "transaction begin",
            Self::Append { .. } => "uncommitted messages",
            Self::Stage(_) => "staged positions",
            Self::End { .. } => "transaction end",
        }
    }

    pub(crate) fn kind(&self) -> u16 {
        match self {
            Self::Begin { .. } => BEGIN,
            Self::Append { .. } => APPEND,
            Self::Stage(_) => STAGE,
            Self::End { .. } => END,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Begin { tenant, owner, started, deadline } => {
                out.put_tenant(*tenant);
                out.put_text(owner);
                out.put_i64(started.0);
                out.put_i64(deadline.0);
            }
            Self::Append { id, offsets } => {
                out.put_u64(id.0);
                out.put_u64(offsets.start.0);
                out.put_u64(offsets.end.0);
            }
            Self::Stage(positions) => positions_to_bytes(positions.iter(), out),
            Self::End { commits, partitions } => {
                out.put_bool(*commits);
                out.put_u32(length(partitions.len()));
                for id in partitions {
                    out.put_u64(id.0);
                }
            }
        }
    }

    pub(crate) fn decode(kind: u16, body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let partition = |body: &mut Take<'_>| body.u64("partition id").map(PartitionId);
        Ok(match kind {
            BEGIN => Self::Begin {
                tenant: body.tenant()?,
                owner: body.text("owner")?.to_owned(),
                started: Micros(body.i64("start")?),
                deadline: Micros(body.i64("deadline")?),
            },
            APPEND => Self::Append {
                id: partition(body)?,
                offsets: Offset(body.u64("first offset")?)..Offset(body.u64("end offset")?),
            },
            STAGE => Self::Stage(take_positions(body)?),
            _ => Self::End {
                commits: body.bool("commits")?,
                partitions: body.list("partitions", size_of::<u64>(), partition)?,
            },
        })
    }
}

/// Appends the encoding that the log and the checkpoint share.
pub fn positions_to_bytes<'a>(
    positions: impl ExactSizeIterator<Item = &'a StagedPosition>,
    out: &mut Vec<u8>,
) {
    out.put_u32(length(positions.len()));
    for position in positions {
        out.put_text(&position.group);
        out.put_text(&position.queue);
        out.put_text(&position.partition);
        out.put_opt_u64(position.offset.map(|offset| offset.0));
        out.put_opt_text(position.note.as_deref());
        out.put_bool(position.subscribes);
    }
}

/// Reads what [`positions_to_bytes`] wrote.
///
/// # Errors
/// The bytes are short or invalid, or some are left.
pub fn positions_from_bytes(bytes: &[u8]) -> Result<Vec<StagedPosition>, DecodeError> {
    let mut take = Take::new(bytes);
    let positions = take_positions(&mut take)?;
    take.end("positions")?;
    Ok(positions)
}

fn take_positions(body: &mut Take<'_>) -> Result<Vec<StagedPosition>, DecodeError> {
    body.list("positions", POSITION_LEN_MIN, |body| {
        Ok(StagedPosition {
            group: body.text("group")?.to_owned(),
            queue: body.text("queue")?.to_owned(),
            partition: body.text("partition")?.to_owned(),
            offset: body.option("offset", |body| body.u64("offset").map(Offset))?,
            note: body.option("note", |body| body.text("note").map(str::to_owned))?,
            subscribes: body.bool("subscribes")?,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_effect_is_read_back_and_no_prefix_is() {
        let position = StagedPosition {
            offset: Some(Offset(3)),
            note: Some("n".to_owned()),
            ..StagedPosition::default()
        };
        let (tenant, owner) = (Tenant::DEFAULT, "payments".to_owned());
        for effect in [
            TransactionEffect::Begin { tenant, owner, started: Micros(1), deadline: Micros(2) },
            TransactionEffect::Append { id: PartitionId(1), offsets: Offset(2)..Offset(5) },
            TransactionEffect::Stage(vec![position, StagedPosition::default()]),
            TransactionEffect::End { commits: true, partitions: vec![PartitionId(1)] },
        ] {
            let mut bytes = Vec::new();
            effect.encode(&mut bytes);
            let decode = |bytes| TransactionEffect::decode(effect.kind(), &mut Take::new(bytes));
            assert_eq!(decode(&bytes).unwrap(), effect);
            assert!((0..bytes.len()).all(|length| decode(&bytes[..length]).is_err()));
        }
    }
}
