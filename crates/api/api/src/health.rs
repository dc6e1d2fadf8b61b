//! The condition of a node.

use std::time::Duration;

use queen_cluster_types::{Refused, Skipped};

/// What `/health` says.
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the answer")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// `leader`, `follower`, `learner`, `candidate` while there is no leader or the node loads, `stopped` after a fault.
    pub role: &'static str,
    /// The current term; 1 for a node alone.
    pub term: u64,
    /// Whether the node serves.
    pub serving: bool,
    /// Last applied entry.
    pub applied: u64,
    /// Last committed entry.
    pub committed: u64,
    /// Whether the node is one of a cluster's, or waits to be.
    pub is_clustered: bool,
    /// Whether the node knows who leads.
    pub has_leader: bool,
    /// How old what the node shows is; zero unless it is more than 1,000 entries behind its leader.
    pub lag: Duration,
    /// How long ago a majority of the voters was heard of: by a leader itself, by others through their leader's last call.
    /// `None` for a node alone, and while nobody leads.
    pub quorum_ack: Option<Duration>,
    /// The catalogue of effects that entries may use.
    pub catalogue: u32,
    /// Whether the state machine is open and applying.
    pub storage_ready: bool,
    /// Why not, for a person.
    pub reason: Option<String>,
    /// Damage that a read met; the reason too, unless an operator accepted it.
    pub damage: Option<String>,
    /// The entry that stopped it, when one could not be applied.
    pub refused: Option<Refused>,
    /// Entries that an operator had left out of its logs.
    pub skipped: Vec<Skipped>,
}

impl Health {
    /// What the cluster version allows.
    pub fn features(&self) -> queen_model::Features {
        queen_model::Features::of(self.catalogue)
    }
}

/// Where calls are served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// Here.
    Here,
    /// By the member at this `host:port`.
    At(String),
    /// Nowhere: there is no leader that this node knows of.
    Nowhere,
}

/// How close the process is to its memory limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryPressure {
    /// Nothing is refused.
    #[default]
    None,
    /// Heavy reads are refused, and pops return fewer bytes.
    Soft,
    /// Writes that add data are refused as well.
    Hard,
}
