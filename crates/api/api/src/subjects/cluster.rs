//! This node and its cluster.

use std::time::Duration;

use async_trait::async_trait;

use crate::{Compared, Health, Members, MembersChange, MembersError, MemoryPressure, Place};

/// This node and its cluster.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// Where calls are served, waiting for a leader no longer than `limit`.
    async fn place(&self, limit: Duration) -> Place;

    /// Waits until what is read from this node's state is no older than this call, whoever leads; whether that came to be
    /// within `limit`.
    async fn may_read(&self, limit: Duration) -> bool;

    /// Why this member refuses every request that needs a leader, if it does: its disk is blocked, or it cannot reach the leader.
    fn cut_off(&self) -> Option<String>;

    /// The `host:port` of the leader's HTTP port, if another member leads. It is known also while this member is cut off.
    fn leader_address(&self) -> Option<String>;

    /// Reports a probe of [`Cluster::leader_address`] that has just ended. Lasting failures cut this member off.
    fn leader_probed(&self, address: &str, took: Duration, result: Result<(), String>);

    /// The node's state, from memory only.
    fn health(&self) -> Health;

    /// How close the node is to its memory limit.
    fn memory_pressure(&self) -> MemoryPressure;

    /// What the node knows of its cluster, from memory only; `None` for a node alone.
    fn members(&self) -> Option<Members>;

    /// Compares the rows of all members after the next entry, on the node that leads. Members that have not answered within
    /// `limit` are left open.
    ///
    /// # Errors
    /// [`MembersError`], with the code `timeout` when this node itself has not counted its rows in time.
    async fn compare_members(&self, limit: Duration) -> Result<Compared, MembersError>;

    /// Makes a voter the leader. Call it on the current leader.
    ///
    /// # Errors
    /// [`MembersError`]; with the code `timeout` the transfer may still complete.
    async fn transfer_leadership(&self, to: u64, limit: Duration) -> Result<(), MembersError>;

    /// Changes the membership, on the node that leads; goes on when the call is dropped.
    ///
    /// # Errors
    /// [`MembersError`]; with the code `timeout` the change may still be made.
    async fn change_members(
        &self,
        change: MembersChange,
        limit: Duration,
    ) -> Result<(), MembersError>;
}
