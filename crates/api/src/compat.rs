//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

pub(crate) mod fallback;
mod messages;
mod methods;

use queen_record::ids::{Micros, PartitionId, Tenant};

use crate::{
    Ack, AckStatus, CommitRequest, GroupAck, KvOp, NewMessage, PositionSet, QueryCycle, RequestId,
    TimerOp,
};
pub use messages::{
    Claim, DeadLetter, DeadLetterPage, Fetched, Message, MessageDetail, MessagePage, MessageRow,
    PopAnswer, PushBatch, PushItem, SearchMatch, SearchPage, each, pushes,
};
pub(crate) use methods::{superseded_ephemeral, superseded_reads, superseded_writes};

/// One acknowledgment, as the request gave it.
#[deprecated(note = "use `Ack`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckItem {
    /// Of the popped message.
    pub transaction_id: String,
    /// `None`: what the request sent is not a partition id.
    pub partition_id: Option<PartitionId>,
    /// The text as sent; `None` is an unfenced ack. A text that is no UUID fences and matches no lease.
    pub lease: Option<String>,
    /// The verdict.
    pub status: AckStatus,
    /// Reason, recorded when the message is dead-lettered.
    pub error: Option<String>,
}

/// One transaction.
#[deprecated(note = "use `CommitRequest`")]
#[derive(Clone, Debug)]
pub struct Transaction<'a> {
    /// Whose.
    pub tenant: Tenant,
    /// Decided first, in order.
    pub acks: Vec<TransactionAck>,
    /// Decided next.
    pub pushes: PushBatch<'a>,
    /// Decided next.
    pub positions: Vec<PositionSet>,
    /// Decided last; checked, without pages.
    pub kv: Vec<KvOp>,
    /// Carried out with the rest.
    pub timers: Vec<TimerOp>,
    /// The call.
    pub request: RequestId,
}

/// One acknowledgment of a transaction: each names its own group.
#[deprecated(note = "use `GroupAck`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionAck {
    /// Group name; `QUEUE_MODE` when the request names none.
    pub group: String,
    /// What is acknowledged.
    pub item: AckItem,
}

/// A cycle without a lease, from a caller that is known to have read the state.
#[deprecated(note = "use `CycleCommit`")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckedFlush {
    /// The cycle.
    pub cycle: QueryCycle,
    /// The group that must not have leased the partition. The default is that of the query.
    pub group: Option<String>,
    /// [`crate::Reads::applied_time`] before the caller's read.
    pub read_at: Micros,
}

impl CheckedFlush {
    /// A flush with these fields.
    pub fn new(cycle: QueryCycle, group: Option<String>, read_at: Micros) -> Self {
        Self { cycle, group, read_at }
    }
}

impl From<AckItem> for Ack {
    fn from(item: AckItem) -> Self {
        Self::new(item.transaction_id, item.partition_id, item.lease, item.status)
            .with_error(item.error)
    }
}

/// Drops the delay.
impl From<Ack> for AckItem {
    fn from(Ack { transaction_id, partition_id, lease, status, error, .. }: Ack) -> Self {
        Self { transaction_id, partition_id, lease, status, error }
    }
}

/// Joins items with the delays at the same positions.
pub fn acks(items: Vec<AckItem>, delays: Vec<Option<u32>>) -> Vec<Ack> {
    let mut delays = delays.into_iter();
    items.into_iter().map(|item| Ack::from(item).with_delay_ms(delays.next().flatten())).collect()
}

/// Joins the acknowledgments of a transaction with the delays at the same positions.
pub fn group_acks(items: Vec<TransactionAck>, delays: Vec<Option<u32>>) -> Vec<GroupAck> {
    let (groups, items): (Vec<_>, _) = items.into_iter().map(|ack| (ack.group, ack.item)).unzip();
    groups
        .into_iter()
        .zip(acks(items, delays))
        .map(|(group, ack)| GroupAck::new(group, ack))
        .collect()
}

/// Joins a transaction with the delays of its acknowledgments. Its messages are kept in `items`.
pub fn transaction<'a, 'b>(
    transaction: Transaction<'a>,
    delays: Vec<Option<u32>>,
    items: &'b mut Vec<NewMessage<'a>>,
) -> CommitRequest<'b> {
    let Transaction { tenant, acks, pushes, positions, kv, timers, request } = transaction;
    let acks = group_acks(acks, delays);
    let timers = timers.into_iter().map(Into::into).collect();
    CommitRequest {
        tenant,
        acks,
        pushes: messages::pushes(pushes, items),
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

impl crate::admission::Admissions {
    /// Takes room for the default tenant.
    ///
    /// # Errors
    /// [`crate::CallError::Overloaded`] if no room became free in time.
    #[deprecated(note = "use `take_for`")]
    pub async fn take(&self, bytes: usize) -> Result<crate::Admission, crate::CallError> {
        self.take_for(Tenant::DEFAULT, bytes).await
    }
}

impl crate::CallError {
    /// Whether this is [`Self::standby`].
    #[deprecated(note = "use `kind`")]
    pub fn is_standby(&self) -> bool {
        self.kind() == crate::CallErrorKind::Standby
    }

    /// Whether this is [`Self::memory_pressure`].
    #[deprecated(note = "use `kind`")]
    pub fn is_memory_pressure(&self) -> bool {
        self.kind() == crate::CallErrorKind::MemoryPressure
    }
}
