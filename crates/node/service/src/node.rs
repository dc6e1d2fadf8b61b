//! What a service needs of its node.

use std::time::Duration;

use bytes::Bytes;
use queen_api::{CallError, Place};
use queen_cycle::Command;
use queen_record::ids::Uuid;
use tokio::sync::oneshot;

/// A node, as its [`crate::Service`] sees it.
pub trait Node: Send + Sync + 'static {
    /// Sends a client's command to the core, and waits for its `response` until the deadline.
    fn submit<T: Send>(
        &self,
        command: Command,
        response: oneshot::Receiver<Result<T, CallError>>,
        deadline: Duration,
    ) -> impl Future<Output = Result<T, CallError>> + Send;

    /// Sends a command of the node itself, which no limit refuses. A node that has stopped drops it.
    fn submit_own(&self, command: Command);

    /// Where writes are served now.
    fn leader(&self) -> Place;

    /// The same, after waiting at most `limit` for a leader.
    fn find_leader(&self, limit: Duration) -> impl Future<Output = Place> + Send;

    /// Waits until the node has applied every write that was answered before this call.
    fn read_barrier(&self, limit: Duration) -> impl Future<Output = Result<(), CallError>> + Send;

    /// Sends a request to the leader's [`crate::Service::serve_relayed`].
    fn ask_leader(&self, request: Bytes) -> impl Future<Output = Result<Bytes, NoResponse>> + Send;

    /// Checks that the node has room for a write.
    ///
    /// # Errors
    /// Its memory or its disk is full.
    fn check_room(&self, growth: Growth) -> Result<(), CallError>;

    /// Whether consumers may add so many bytes, even if [`Node::check_room`] refuses them.
    fn has_allowance(&self, _bytes: usize) -> bool {
        false
    }

    /// Whether the node has an encryption key, and has yet to compare it with another member's.
    fn awaits_key_comparison(&self) -> bool {
        false
    }

    /// Exactly `count` message IDs that ascend, above every one minted before on this node.
    fn mint_ids(&self, count: usize) -> Vec<Uuid>;
}

/// What a write adds to a node, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// It needs memory and disk.
    Data(usize),
    /// It needs only disk, because consumers need their locks to relieve memory pressure.
    Locks(usize),
}

/// Why the leader has not responded, with a reason for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoResponse {
    /// It has not received the request.
    Unsent(String),
    /// It may have carried it out.
    Unknown(String),
}
