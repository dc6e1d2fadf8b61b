//! Replication: how a planned entry gets its place in the order and becomes durable.
//!
//! R1. Entries commit in the order in which they were proposed, without gap.
//! R2. A committed entry is durable: on one node when its own logs are synced, in a cluster when those of a majority are.
//! R3. The replicator hands committed entries on and never applies them.
//! R4. After a failed write or sync nothing more commits.
#![forbid(unsafe_code)]

mod basis;
mod cluster;
mod fatal;
mod local;
mod payloads;
mod replay;
mod skip;
mod too_new;

use std::time::Duration;

// These two are dependencies only to pin their versions.
use openraft_macros as _;
use openraft_rt as _;
use queen_model::Entry;
use queen_qlog::Fault;
use queen_record::ids::{EntryIndex, LogId};

pub use cluster::{
    Change, Cluster, ClusterError, ClusterOptions, ClusterParts, ClusterReplicator, Compared,
    CutOff, DIR, Digested, DiskId, EmptyToken, Errands, FilesError, Group, Host, Link, Listen,
    LogRetention, Member, MemberView, Network, NotChanged, NotRun, Owners, PeerStats, SNAPSHOTS,
    STAGED, STATE, SecurityOptions, Snapshot, SnapshotNeed, SnapshotSource, Tasks, Tokens, Traffic,
    View, WINDOW_ENTRIES_MAX, check_files, load_staged, promote, remote, start, start_here,
};
pub use fatal::Fatal;
pub use local::LocalReplicator;
pub use queen_cluster_types::{Refused, Skip, Skipped};
pub use replay::{Examined, OnEntry, Rejection, ReplayError, StoredEntry, examine, replay};
pub use skip::{SkipError, Skips, skipped};
pub use too_new::{TooNew, Undecodable};

/// An entry to replicate.
#[derive(Debug)]
pub struct Proposal {
    /// The planned entry; its appends hold their payloads.
    pub entry: Entry,
    /// The log of each effect, in the order of the effects; `LogId(0)` for one that belongs to no queue.
    pub logs: Vec<LogId>,
}

/// An entry that will never be undone.
#[derive(Debug)]
pub struct Committed {
    /// Its place.
    pub index: EntryIndex,
    /// The term it was proposed in.
    pub term: u64,
    /// The entry. Its appends may or may not have their payloads.
    pub entry: std::sync::Arc<Entry>,
}

/// What happened, in order.
#[derive(Debug)]
pub enum Step {
    /// An entry is committed; apply it.
    Committed {
        /// The entry.
        committed: Committed,
        /// Whether it is the oldest entry that this node has in flight.
        is_own: bool,
    },
    /// An entry that changes no state has this place.
    Passed {
        /// Its place.
        index: EntryIndex,
        /// The term it was proposed in.
        term: u64,
    },
    /// From here on this node plans, on the state as it is at this step.
    Lead,
    /// From here on it does not. What was proposed and is not committed may be, later, or never.
    Follow,
}

/// Orders entries and makes them durable.
///
/// All calls come from one thread.
pub trait Replicator: Send {
    /// Whether this node plans from the start, before any step.
    fn leads_at_start(&self) -> bool;

    /// Hands in an entry for the next place; one per round, and only between [`Step::Lead`] and [`Step::Follow`].
    ///
    /// # Errors
    /// After a fault the node must stop: what was written may or may not be there after a restart.
    fn propose(&mut self, proposal: Proposal) -> Result<(), Fault>;

    /// Zero if another entry may be proposed now. Otherwise the limit to pass to [`Replicator::wait`] before asking again.
    fn proposal_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// With `Some`, up to that many entries may be in flight whatever the network is like. A standby uses it, because it
    /// cannot make its entries larger, and a single node while its requests are large.
    fn set_pipeline(&mut self, _entries: Option<usize>) {}

    /// Waits until something happens or `limit` has passed, and appends what happened. Entries may remain in flight.
    ///
    /// # Errors
    /// After a fault the node must stop and answer none of what was proposed.
    fn wait(&mut self, steps: &mut Vec<Step>, limit: Duration) -> Result<(), Fault>;

    /// Appends what happened since the last call, and returns whether a round has begun. It does not
    /// while the window is full or the membership changes. From here to [`Replicator::end_round`],
    /// no entry but a proposed one gets a place while this node plans.
    ///
    /// # Errors
    /// After a fault the node must stop.
    fn begin_round(&mut self, steps: &mut Vec<Step>) -> Result<bool, Fault>;

    /// The round is over.
    fn end_round(&mut self);

    /// The newest catalogue of effects that all other members read, as far as they have said.
    fn others_read(&self) -> u32 {
        u32::MAX
    }

    /// All steps up to this entry were carried out.
    fn applied(&mut self, index: EntryIndex);
}
