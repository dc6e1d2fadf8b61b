//! Requests to other members.
//!
//! - T1: replication, heartbeats, forwarded writes and snapshots use separate connections, so a heartbeat never waits
//!   behind data.
//! - T2: a request times out when the peer shows no progress, however large the request is ([`connection`]).
//! - T3: cancelling a request does not cancel the connection attempt that it started, and a cancelled vote or heartbeat
//!   leaves its connection for the next request (`dial.rs`).

mod append;
mod client;
mod dial;
mod handshake;
mod notices;
mod peer;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use openraft::errors::{NetworkError, RPCError, Unreachable};
use parking_lot::Mutex;
use queen_raft_net::connection;

use super::auth::Tokens;
use super::identity::Identity;
use super::snapshot::send::Sending;
use super::store::Shared;
use super::throttle::Throttle;
use super::timing::Timing;
use super::transport::Transport;
use super::types::Types;
pub(crate) use client::Peers;
use dial::Pool;
#[cfg(test)]
pub(crate) use handshake::FIRST_RELEASE_REFUSAL;
pub(crate) use handshake::{put_reserved, skip_reserved};
pub(crate) use peer::Peer;
pub use queen_cluster_types::{PeerStats, Traffic};
pub(crate) use queen_raft_net::frame::{
    FrameDecoder, FrameEncoder, frame, kind, read_frame, write_frame,
};
pub(crate) use queen_raft_net::stats::{Channel, Meter, NetworkStats};

/// What a connection begins with.
pub(crate) const MAGIC: [u8; 8] = *b"QNRAFT2\0";

/// Who calls, and with what right.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) identity: Arc<Identity>,
    pub(crate) node: u64,
    pub(crate) group: super::Group,
    pub(crate) tokens: Tokens,
    pub(crate) transport: Transport,
    pub(crate) timing: Timing,
    pub(crate) store: Arc<Shared>,
    pool: Arc<Pool>,
    /// Members that could not be reached when they were called last: said once, not with each heartbeat.
    silent: Arc<Mutex<BTreeSet<u64>>>,
    warnings: Arc<Throttle>,
    /// What followers may purge, plus one: goes with every append; 0 says nothing.
    pub(crate) floor: Arc<AtomicU64>,
    /// Members that took a snapshot so far.
    sent: Arc<AtomicU64>,
    /// Sends copies of this node.
    snapshots: Option<Arc<Sending>>,
}

impl Caller {
    pub(crate) fn new(
        options: &super::ClusterOptions,
        store: Arc<Shared>,
        identity: Arc<Identity>,
        transport: Transport,
        tokens: Tokens,
    ) -> Self {
        Self {
            identity,
            node: options.node,
            group: super::Group::default(),
            tokens,
            transport,
            timing: Timing::new(options),
            store,
            pool: Arc::default(),
            silent: Arc::default(),
            warnings: Arc::default(),
            floor: Arc::default(),
            sent: Arc::default(),
            snapshots: None,
        }
    }

    pub(crate) fn sending(self, snapshots: Sending) -> Self {
        Self { snapshots: Some(Arc::new(snapshots)), ..self }
    }

    /// A copy of this node, for another cluster.
    pub(crate) async fn open_snapshot(&self) -> Result<super::Snapshot, String> {
        self.snapshots.as_ref().ok_or("this node sends no snapshots")?.open().await
    }

    fn reached(&self, target: u64) {
        if self.silent.lock().remove(&target) {
            tracing::info!(node = target, "the member is reachable again");
        }
    }

    fn missed(&self, failed: &CallFailed, target: u64) {
        if matches!(failed, CallFailed::Unnamed { .. }) {
            // It will be, as soon as a leader has met it.
            tracing::debug!("{failed}");
            return;
        }
        let is_first = self.silent.lock().insert(target);
        // A member that was down and comes back with wrong settings has a new reason.
        let is_refusal = !matches!(failed, CallFailed::Unreachable { .. });
        if is_refusal && self.warnings.allows(&failed.to_string()) || is_first {
            tracing::warn!("{failed}");
        }
    }
}

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallFailed {
    #[error("cannot reach node {target} at {address}: {error}")]
    Unreachable { target: u64, address: String, error: io::Error },
    #[error("node {target} at {address} refused this node's QUEEN_RAFT_TOKEN or node ID: {reason}")]
    Refused { target: u64, address: String, reason: String },
    #[error(
        "TLS with node {target} at {address} failed: {error}. Check QUEEN_RAFT_TLS, the CA and the certificate on both nodes"
    )]
    Tls { target: u64, address: String, error: io::Error },
    #[error("not connecting to node {target} at {address}: {reason}")]
    NotWelcome { target: u64, address: String, reason: String },
    /// Before a leader has named its directory, nothing is asked of a member.
    #[error("the membership has no data directory ID for node {target} yet")]
    Unnamed { target: u64 },
    #[error("node {target} is not responding: {error}")]
    Broken { target: u64, error: io::Error },
    #[error("node {target}: {reason}")]
    Remote { target: u64, reason: String },
}

impl From<CallFailed> for RPCError<Types> {
    fn from(failed: CallFailed) -> Self {
        match failed {
            CallFailed::Unreachable { .. }
            | CallFailed::Refused { .. }
            | CallFailed::Tls { .. }
            | CallFailed::NotWelcome { .. }
            | CallFailed::Unnamed { .. } => Self::Unreachable(Unreachable::new(&failed)),
            CallFailed::Broken { .. } | CallFailed::Remote { .. } => {
                Self::Network(NetworkError::new(&failed))
            }
        }
    }
}
