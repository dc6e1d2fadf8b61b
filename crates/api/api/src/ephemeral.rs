//! Queues whose messages are in memory only, on the node that leads: what a stop, a crash or another leader makes of them is
//! always the same, empty queues.

use std::borrow::Cow;
use std::time::Duration;

use async_trait::async_trait;
use queen_model::EphemeralOptions;
use queen_record::headers::HeaderBlock;
use queen_record::ids::Tenant;

use crate::CallError;
pub use queen_ephemeral::{
    Delivered, Depth, Drops, GivenOptions, GroupDepth, MessageId, Outcome, PartitionDepth, Pop,
    QueueFigures, Rates, Refused, Verdict,
};

/// Why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EphemeralError {
    /// As with every other call.
    #[error("{0}")]
    Call(#[from] CallError),
    /// A bound is reached; nothing was done.
    #[error("{0}")]
    Refused(#[from] Refused),
}

/// Messages to be added to one partition, all or none.
#[derive(Clone, Copy, Debug)]
pub struct EphemeralPush<'a> {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: &'a str,
    /// Partition name.
    pub partition: &'a str,
    /// JSON values or results of [`join_headers`], kept as they are.
    pub payloads: &'a [&'a [u8]],
}

/// Encloses the JSON value of a payload that has headers. Valid JSON never contains this byte.
const HEADERS_MARK: u8 = 0;

/// The payload of a message with headers: the mark, the JSON value, the mark again, and the header block. The engine does not read
/// payloads, so headers count against its limits like any other bytes.
pub fn join_headers<'a>(json: &'a [u8], headers: HeaderBlock<'_>) -> Cow<'a, [u8]> {
    if headers.is_empty() {
        return json.into();
    }
    [&[HEADERS_MARK], json, &[HEADERS_MARK], headers.as_bytes()].concat().into()
}

/// The JSON value and the headers in a delivered payload.
pub fn split_headers(payload: &[u8]) -> (&[u8], HeaderBlock<'_>) {
    let split = || {
        let mut parts =
            payload.strip_prefix(&[HEADERS_MARK])?.splitn(2, |byte| *byte == HEADERS_MARK);
        Some((parts.next()?, HeaderBlock::parse(parts.next()?).ok()?))
    };
    split().unwrap_or((payload, HeaderBlock::default()))
}

/// A request for messages.
#[derive(Clone, Debug)]
pub struct EphemeralPop {
    /// The messages to take.
    pub pop: Pop,
    /// The longest time to wait for one.
    pub wait: Option<Duration>,
    /// Whether the caller may consume only the partition that it names. The queue then keeps no
    /// messages of other partitions for the group.
    pub is_confined: bool,
}

impl EphemeralPop {
    /// A request that is not confined.
    pub fn new(pop: Pop, wait: Option<Duration>) -> Self {
        Self { pop, wait, is_confined: false }
    }
}

/// What a consumer says about messages that it popped.
#[derive(Clone, Copy, Debug)]
pub struct Settle<'a> {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: &'a str,
    /// Group name.
    pub group: &'a str,
    /// Message ids.
    pub verdicts: &'a [(&'a str, Verdict)],
}

/// What a deletion found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removed {
    /// Whether there was such a queue.
    pub existed: bool,
    /// Whether it had been declared.
    pub was_declared: bool,
}

/// The queues of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EphemeralList {
    /// In the order of their names.
    pub queues: Vec<QueueFigures>,
    /// Memory of all queues of the node, with everything kept for them.
    pub node_bytes: u64,
}

/// What the edges call. Names are checked by them.
#[async_trait]
pub trait EphemeralQueues: Send + Sync {
    /// Adds messages.
    ///
    /// # Errors
    /// Nothing was added.
    fn ephemeral_push(&self, push: EphemeralPush<'_>) -> Result<(), EphemeralError>;

    /// Takes messages. If the call is dropped, it has taken none.
    async fn ephemeral_pop(&self, request: EphemeralPop) -> Result<Vec<Delivered>, EphemeralError>;

    /// Ends the leases of a pop whose response was not delivered, without counting an attempt. `leases` has one message of each
    /// partition.
    fn ephemeral_give_back(&self, pop: &Pop, leases: &[Delivered]);

    /// Settles messages; one outcome for each, in order.
    ///
    /// # Errors
    /// What the queue held is gone, if anything was settled at all.
    fn ephemeral_settle(&self, settle: Settle<'_>) -> Result<Vec<Outcome>, EphemeralError>;

    /// Declares a queue with these options, in the place of all that it had; answers all of them.
    async fn ephemeral_configure(
        &self,
        tenant: Tenant,
        queue: String,
        given: GivenOptions,
        deadline: Duration,
    ) -> Result<EphemeralOptions, EphemeralError>;

    /// Drops all that a queue holds, with leases and cursors; how many messages.
    ///
    /// # Errors
    /// Nothing was dropped.
    fn ephemeral_reset(&self, tenant: Tenant, queue: &str) -> Result<u64, EphemeralError>;

    /// Removes a queue, its messages and its declaration.
    async fn ephemeral_delete(
        &self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<Removed, EphemeralError>;

    /// The queues of a tenant.
    async fn ephemeral_queues(&self, tenant: Tenant) -> Result<EphemeralList, EphemeralError>;

    /// What is left in a queue, for one group or for all; none without such a queue.
    async fn ephemeral_depth(
        &self,
        tenant: Tenant,
        queue: String,
        group: Option<String>,
    ) -> Result<Option<Depth>, EphemeralError>;
}
