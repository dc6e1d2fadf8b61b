//! The settings that a seed chooses for the nodes of a run.

use std::path::Path;
use std::time::Duration;

use queen_broker::cipher::EncryptionKey;
use queen_broker::cycle::CycleLimits;
use queen_broker::{
    BrokerOptions, NodeOptions, PageLimits, Readiness, RetentionOptions, ScrubPace, SpaceLimits,
    StoreScrubPace,
};
use queen_raft::ClusterOptions;
use queen_record::layout::Shards;

use crate::node::DATA;
use crate::rng::Rng;

/// The dead letters that a queue keeps. Only the operator's import has more.
pub(crate) const DEAD_LETTERS_MAX: u64 = 24;

/// What the nodes of a run have in common.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are separate settings")]
pub(crate) struct Sizes {
    /// Whether the run has one node without a cluster, whose store is LMDB.
    pub is_alone: bool,
    /// Whether the run is one of `uneven.rs`, whose members keep the shipped limits of their logs.
    pub is_uneven: bool,
    /// Whether a worker loses and repeats its pops. In such a run, schedulers also fill in small
    /// steps, and limits are stored in chunks.
    pub loses_pops: bool,
    /// The usual capacity of a disk. A node with less may stop by itself.
    pub volume_bytes: u64,
    /// The messages that the operator stores to fill it.
    pub filling_bytes: u64,
    /// Bytes after which a log file is sealed.
    pub segment_bytes: u64,
    /// Shared logs; `None` for one per queue.
    pub shards: Option<u32>,
    /// Whether the nodes have an encryption key.
    pub has_key: bool,
    /// Whether files are sealed and rewritten much sooner than by the shipped policy.
    pub reclaims_early: bool,
    /// The least time for which message hashes are kept.
    pub hash_window_min_s: i64,
    /// Time between two checkpoints.
    pub checkpoint: Duration,
    /// Entries kept behind the purge point.
    pub log_keep: u64,
    /// How long a silent member is waited for.
    pub purge_hold: Duration,
    /// Bytes of entries kept in memory.
    pub cache_bytes: usize,
    /// Silence before an election.
    pub election: Duration,
    /// Usual time of an order to the log's writer, ms.
    pub disk_ms: u64,
}

/// Sizes that make rare things common.
pub(crate) fn sizes(rng: &mut Rng) -> Sizes {
    let election = 300 + rng.below(700);
    Sizes {
        is_alone: false,
        is_uneven: false,
        loses_pops: false,
        volume_bytes: 256 << 20,
        filling_bytes: 0,
        segment_bytes: 4096 << rng.below(3),
        shards: (rng.below(2) == 0).then(|| 1 + u32::try_from(rng.below(3)).unwrap_or(0)),
        checkpoint: Duration::from_millis(50 + rng.below(1000)),
        log_keep: 4 + rng.below(60),
        purge_hold: Duration::from_millis(1000 + rng.below(3000)),
        cache_bytes: 1024 << rng.below(12),
        election: Duration::from_millis(election),
        disk_ms: 1 + rng.below(6),
        has_key: rng.below(3) == 0,
        reclaims_early: rng.below(3) > 0,
        hash_window_min_s: if rng.below(2) == 0 {
            0
        } else {
            CycleLimits::default().hash_window_min_s
        },
    }
}

impl Sizes {
    pub(crate) fn key(&self) -> Option<EncryptionKey> {
        let Ok(key) = EncryptionKey::parse(&"5e".repeat(32)) else { unreachable!("a valid key") };
        self.has_key.then_some(key)
    }

    pub(crate) fn node_options(&self, cluster: Option<ClusterOptions>) -> NodeOptions {
        let mut reclaim = queen_reclaim::Options::new(self.segment_bytes);
        if self.reclaims_early {
            reclaim.dead_pct_min = Some(5);
            reclaim.seal_age_us = 2_000_000;
            reclaim.look_again_us = 10_000_000;
        }
        NodeOptions {
            dir: DATA.into(),
            encryption_key: self.key(),
            qlog: queen_qlog::Options {
                segment_bytes: self.segment_bytes,
                lanes: 1,
                shards: self.shards.map_or(Shards::None, Shards::Count),
                prealloc_kb: 0,
                fsync_threads: 0,
                ..queen_qlog::Options::new(Path::new(DATA).join("qlog"))
            },
            cycle: CycleLimits {
                hash_window_min_s: self.hash_window_min_s,
                ..CycleLimits::default()
            },
            retention: Some(RetentionOptions {
                interval: Duration::from_millis(500),
                partitions_per_s: 50_000,
                appends_max: 1000,
            }),
            broker: BrokerOptions {
                // The messages that fill a volume would compress to nothing.
                zstd_level: i32::from(self.filling_bytes == 0 || self.is_uneven),
                admit_bytes_max: 1 << 20,
                admit_hold: Duration::from_secs(1),
                traces_kept_s: 86_400,
                slow_after: Duration::ZERO,
            },
            pages: PageLimits::default(),
            ephemeral: queen_ephemeral::Limits::default(),
            commands_max: 16_384,
            durable_every: self.checkpoint,
            durable_every_bytes: 256 << 20,
            lookup_threads: 0,
            scrub: ScrubPace { bytes_per_second: 64 << 10, every: Duration::from_secs(30) },
            readiness: Readiness::default(),
            damage_accepted: Vec::new(),
            store_scrub: StoreScrubPace {
                every: Duration::from_secs(10),
                ..StoreScrubPace::default()
            },
            space: SpaceLimits::default(),
            reclaim,
            cluster,
            digest_every: Duration::from_secs(7),
            skips: Vec::new(),
            storage: queen_broker::StorageOptions::default(),
            security: queen_raft::SecurityOptions::default(),
            link: queen_broker::standby::LinkOptions::default(),
            space_account: None,
        }
    }
}
