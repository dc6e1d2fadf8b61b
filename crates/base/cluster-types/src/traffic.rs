//! Network statistics of a member.

use std::time::Duration;

/// This node's measurements of its connections to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStats {
    /// The member's id.
    pub node: u64,
    /// The lowest recent round-trip time; `None` if none was measured in the last five seconds.
    pub round_trip: Option<Duration>,
    /// Bytes exchanged over the raft port since this node started, one item per channel.
    pub traffic: Vec<Traffic>,
}

/// Bytes exchanged with a member on one channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traffic {
    /// `control`, `replication`, `forward` or `snapshot`.
    pub channel: &'static str,
    /// Bytes sent to the member.
    pub sent_bytes: u64,
    /// Bytes received from the member.
    pub received_bytes: u64,
}
