//! The parts of a node that its core and its request path share.

use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use queen_api::CallError;
use queen_cycle::{EventBuffer, Tallies};
use queen_model::{Entry, Flag, Preset};
use queen_qlog::Damage;
use queen_raft::{Refused, Skipped};
use queen_reclaim::IdBytes;
use queen_service::{Data, Service};
use queen_state::State;
use queen_views::arrivals::Arrivals;

use crate::backup::Backups;
use crate::damage::DamageReporter;
use crate::ephemeral::Ephemeral;
use crate::erasure::Erasures;
use crate::local::LocalNode;
use crate::machine::Observer;
use crate::metrics::BrokerMetrics;
use crate::readiness::{Moved, Readiness, RoundTimer};

/// Background jobs get only the parts that they use (`jobs.rs`).
pub(crate) struct Shared {
    pub(crate) service: Arc<Service<LocalNode>>,
    /// The service's node and data.
    pub(crate) node: Arc<LocalNode>,
    pub(crate) data: Arc<Data>,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) health: HealthSigns,
    pub(crate) defaults: Mutex<QueueDefaults>,
    pub(crate) usage: UsageFigures,
    /// Damage that a read met: the node serves the rest, and says so in its health.
    pub(crate) damage: Arc<DamageReporter>,
    /// Reads by offset that wait.
    pub(crate) arrivals: Arc<Arrivals>,
    /// Queues whose messages are in memory only.
    pub(crate) ephemeral: Arc<Ephemeral>,
    pub(crate) backups: Arc<Backups>,
    pub(crate) erasures: Arc<Erasures>,
    /// What the core did for each queue.
    pub(crate) tallies: Arc<Tallies>,
    pub(crate) events: Arc<EventBuffer>,
}

/// How far the core and the checkpoints have come.
#[derive(Default)]
pub(crate) struct Progress {
    /// The last applied entry, and the last one in the store.
    pub(crate) applied: AtomicU64,
    pub(crate) durable: AtomicU64,
    /// The time that applying entries has taken since the start.
    pub(crate) apply_us: AtomicU64,
    /// Proposals of retention that wait for the core.
    pub(crate) proposals_waiting: AtomicUsize,
    pub(crate) store_bytes: AtomicU64,
    pub(crate) activity: crate::jobs::Activity,
}

/// What the health check reads.
pub(crate) struct HealthSigns {
    /// When the node is healthy as a follower.
    pub(crate) readiness: Readiness,
    pub(crate) moved: Moved,
    pub(crate) round: RoundTimer,
    pub(crate) advises_shared_logs: std::sync::atomic::AtomicBool,
    /// The entry that it could not apply, if that has stopped it.
    pub(crate) refused: OnceLock<Refused>,
    /// Entries that were left out of its logs.
    pub(crate) skipped: Vec<Skipped>,
}

/// The options of queues that have none of their own.
#[derive(Clone, Copy, Default)]
pub(crate) struct QueueDefaults {
    pub(crate) retry_delay_ms: u32,
    pub(crate) raft_groups: usize,
    pub(crate) preset: Preset,
    pub(crate) retention_s: i32,
    pub(crate) timeline: bool,
}

/// For the usage report: what deduplication keeps on disk and in memory, and for how long at least.
#[derive(Default)]
pub(crate) struct UsageFigures {
    pub(crate) id_bytes: IdBytes,
    pub(crate) filter_bytes: AtomicU64,
    pub(crate) hash_window_min_s: i64,
}

impl Shared {
    /// Refuses what is switched off in this node's state.
    pub(crate) fn check_flag(&self, flag: Flag) -> Result<(), CallError> {
        let is_on = self.data.state.read().flags().is_on(flag);
        if is_on { Ok(()) } else { Err(CallError::Disabled(flag)) }
    }
}

impl Observer for Shared {
    fn applied(&self, state: &State, entry: &Entry) {
        self.data.views.applied(state, entry);
        self.arrivals.applied(state, entry);
        let encrypts = |effect: &queen_model::Effect| matches!(effect, queen_model::Effect::QueueUpsert { options, .. } if options.encryption_enabled);
        if entry.effects.iter().any(encrypts) {
            self.data.reader.vault().set_in_use();
        }
        self.node.lifecycle.observe_version(state);
    }

    fn state_unlocked(&self, entry: &Entry) {
        self.ephemeral.applied(entry);
    }

    fn damaged(&self, damage: &Damage) {
        drop(self.damage.report(damage.clone()));
    }
}
