//! Decides what acks do to a cursor. It owns nothing, and changes no component.
//!
//! [`decide`] has the steps, which ordered and unordered partitions share. `order.rs` lists what
//! differs between the two.

mod backoff;
mod batch;
mod cuts;
mod decision;
mod giving_up;
mod named;
mod order;
mod overtaken;
mod places;
mod separate;
mod settlement;
mod transaction;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_model::Refusal;
use queen_planner_ingest::overlay::QueueView;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant, TxHash, Uuid};

use super::{DeadMessage, View};
use crate::ack::Verdict;
pub(super) use backoff::Backoff;
pub use batch::BatchDecision;
pub(super) use decision::{Acks, Undecided, decide};
pub(super) use giving_up::{
    Exhaustion, GivenUp, blocker, can_give_up, has_failed_after, is_awaiting_retry, operator_error,
};
pub(super) use overtaken::unsettled_among;
pub use overtaken::{CursorMove, Unsettled};
pub(super) use places::completed_ids;
pub(super) use settlement::{FailureRules, Settlement};
pub(super) use transaction::Bundle;
pub use transaction::{BundleStep, BundleVerdict, FILED_FROM_AT_ONCE, GroupAcks};

/// How far below the cursor a message is still recognised.
pub(super) const RECOGNISED_BELOW: u64 = 65_536;

/// The acknowledgment of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are the fields of a request")]
pub struct MessageAck {
    /// Hash of the transactionId.
    pub hash: TxHash,
    /// The verdict.
    pub verdict: Verdict,
    /// Reason, for a dead letter.
    pub error: Option<String>,
    /// The redelivery delay that replaces the queue's policy.
    pub delay_ms: Option<u32>,
    /// Whether that delay applies to every partition of the same key.
    pub delays_key: bool,
    /// Whether that delay is for room under a cap or quota.
    pub waits_for_room: bool,
    /// Whether that delay is because the worker has no handler for the job's kind.
    pub lacks_handler: bool,
    /// Whether that delay is a minimum beside the queue's backoff.
    pub backs_off: bool,
    /// The part of its lease in which the job did not run.
    pub waited_us: u32,
}

impl MessageAck {
    /// An acknowledgment without a delay.
    pub fn new(hash: TxHash, verdict: Verdict, error: Option<String>) -> Self {
        Self {
            hash,
            verdict,
            error,
            delay_ms: None,
            delays_key: false,
            waits_for_room: false,
            lacks_handler: false,
            backs_off: false,
            waited_us: 0,
        }
    }
}

/// The acknowledgments of one call for one partition and lease.
#[derive(Clone, Debug)]
pub struct PartitionAcks {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// The partition.
    pub partition: PartitionId,
    /// Whether the call presents a lease, and which; a text that is no UUID matches none.
    pub lease: Option<Option<Uuid>>,
    /// In input order.
    pub items: Vec<MessageAck>,
}

impl PartitionAcks {
    /// The arguments are the fields of the same names.
    pub fn new(
        tenant: Tenant,
        partition: PartitionId,
        lease: Option<Option<Uuid>>,
        items: Vec<MessageAck>,
    ) -> Self {
        Self { tenant, partition, lease, items }
    }
}

/// What the log knows about the messages of a call.
#[derive(Clone, Debug, Default)]
pub struct AckFacts {
    /// Offsets found under each hash, ascending.
    pub offsets: HashMap<TxHash, Vec<Offset>, FixedState>,
    /// Messages to be dead-lettered.
    pub messages: HashMap<Offset, DeadMessage, FixedState>,
}

/// A question to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AckQuestion {
    /// Where the messages of these hashes stand, between two offsets, both included.
    Offsets {
        /// Routes to the partition's log.
        route: QueueId,
        /// Hashes that are not in the leased batch.
        hashes: Vec<TxHash>,
        /// First offset of interest.
        from: Offset,
        /// Last offset of interest.
        to: Offset,
        /// Whether the search may leave out older messages once it has found one of each hash.
        is_newest_enough: bool,
    },
    /// The messages at these offsets.
    Messages {
        /// Routes to the partition's log.
        route: QueueId,
        /// Ascending.
        offsets: Vec<Offset>,
    },
}

/// One item's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemResult {
    /// Taken.
    Done {
        /// The lease ended with this call.
        released: bool,
        /// The message was dead-lettered.
        dead_lettered: bool,
        /// A `completed` at or below the cursor.
        noop: bool,
    },
    /// The lease presented is not the partition's live lease.
    LeaseLost,
    /// The id resolves to nothing that can be acknowledged so.
    Unresolved,
}

/// The result of a call: one per item.
pub type AckResult = Vec<ItemResult>;

/// What became of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AckOutcome {
    /// Decided.
    Done(AckResult),
    /// Not decided, nothing changed: ask the log, then call again.
    NeedLog(AckQuestion),
    /// It would file more than one command may write, or settle a message alone where that cannot be stored; nothing changed.
    Refused(Refusal),
}

/// All that the decision on one call depends on, besides its cursor.
#[derive(Clone, Copy)]
pub(super) struct AckContext<'a> {
    pub(super) view: &'a View<'a>,
    pub(super) call: &'a PartitionAcks,
    pub(super) facts: &'a AckFacts,
    pub(super) queue: &'a QueueView,
    pub(super) rules: FailureRules,
    pub(super) now: Micros,
    /// Whether the state has all that is planned for the cursor. Only a negative ack needs that.
    pub(super) is_applied: bool,
    /// Whether the repeated ack of a separate job succeeds. A transaction would commit twice.
    pub(super) confirms_repeats: bool,
}

fn signed(offset: Offset) -> i64 {
    i64::try_from(offset.0).unwrap_or(i64::MAX)
}
