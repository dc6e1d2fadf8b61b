//! What a node is opened with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use queen_cipher::EncryptionKey;
use queen_cycle::CycleLimits;
use queen_io::{Clock, Disk};
use queen_raft::{ClusterOptions, Skip};
use queen_store::Checkpoint;
use queen_views::PageLimits;

use crate::checkpoint::StoreScrubPace;
use crate::prepare::MintIds;
use crate::readiness::Readiness;
use crate::retention::{Scanner, ScannerOptions};
use crate::scrub::ScrubPace;
use crate::service::BrokerOptions;
use crate::space::SpaceLimits;

/// Where a node's bytes and time come from.
pub struct NodeParts {
    /// The disk of the queue logs.
    pub disk: Arc<dyn Disk>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The opened store.
    pub store: Box<dyn Checkpoint>,
    /// Message ids; `None` takes them from the clock.
    pub ids: Option<Arc<dyn MintIds>>,
}

/// A node's settings.
#[derive(Clone)]
pub struct NodeOptions {
    /// The data directory.
    pub dir: PathBuf,
    /// Seals payloads of queues that ask for it; the one that the directory was used with, if any was.
    pub encryption_key: Option<EncryptionKey>,
    /// The queue logs.
    pub qlog: queen_qlog::Options,
    /// The cycle.
    pub cycle: CycleLimits,
    /// How retention looks for what is too old; `None` removes nothing.
    pub retention: Option<RetentionOptions>,
    /// The front door.
    pub broker: BrokerOptions,
    /// Pages of messages over many partitions.
    pub pages: PageLimits,
    /// Queues whose messages are in memory only.
    pub ephemeral: queen_ephemeral::Limits,
    /// Commands that may wait for the next cycle; one more is refused.
    pub commands_max: usize,
    /// Longest time between two checkpoints while something changes.
    pub durable_every: Duration,
    /// Bytes written to the logs after which a checkpoint is due.
    pub durable_every_bytes: u64,
    /// Threads that answer questions to the logs.
    pub lookup_threads: usize,
    /// How fast and how often sealed logs are read again.
    pub scrub: ScrubPace,
    /// When it is healthy as a follower.
    pub readiness: Readiness,
    /// Log files whose damage is known, as in `q7/r00000003.qlog`: it does not make the node unhealthy.
    pub damage_accepted: Vec<String>,
    /// How fast and how often the store is verified again, and memory against it.
    pub store_scrub: StoreScrubPace,
    /// When a filling disk stops writes that grow storage.
    pub space: SpaceLimits,
    /// When log files give their space back.
    pub reclaim: queen_reclaim::Options,
    /// The cluster that it is a member of; `None` for a node alone.
    pub cluster: Option<ClusterOptions>,
    /// How often a leader has the rows of all members compared; zero is never.
    pub digest_every: Duration,
    /// Entries that cannot be applied, to be left out.
    pub skips: Vec<Skip>,
    /// Verification, memory and log retention.
    pub storage: crate::StorageOptions,
    /// TLS and tokens for the Raft port.
    pub security: queen_raft::SecurityOptions,
    /// The link to another cluster. A single node ignores it.
    pub link: queen_standby::LinkOptions,
    /// The account of another node on the same volume, whose disk limit then applies to both.
    pub space_account: Option<queen_space::Account>,
}

/// How retention looks for what is too old. The cycle's limits say when a partition is disused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionOptions {
    /// Least time between the starts of two walks.
    pub interval: Duration,
    /// Partitions walked a second at most.
    pub partitions_per_s: u64,
    /// Appends that one step moves a partition by at most.
    pub appends_max: usize,
}

impl RetentionOptions {
    /// The walk, over queues that the cycle judges by `limits`.
    pub fn scanner(&self, limits: &CycleLimits) -> Scanner {
        Scanner::new(ScannerOptions {
            interval_us: i64::try_from(self.interval.as_micros()).unwrap_or(i64::MAX),
            partitions_per_s: self.partitions_per_s,
            appends_max: self.appends_max,
            terms: limits.retention_terms(),
        })
    }
}
