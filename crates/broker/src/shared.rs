//! The handles of the core and the request path.

use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use queen_api::CallError;
use queen_clock::LeaderClock;
use queen_cycle::Command;
use queen_cycle::Tallies;
use queen_lookup::Reader;
use queen_model::Entry;
use queen_model::Flag;
use queen_qlog::Damage;
use queen_raft::{Refused, Skipped};
use queen_state::State;
use queen_views::Views;
use queen_views::arrivals::Arrivals;
use tokio::sync::oneshot;

use crate::backup::Backups;
use crate::damage::DamageReporter;
use crate::encryption::EncryptionWatch;
use crate::ephemeral::Ephemeral;
use crate::inbox::{Inbox, NotTaken};
use crate::lifecycle::Lifecycle;
use crate::machine::Observer;
use crate::memory::Memory;
use crate::metrics::BrokerMetrics;
use crate::readiness::{Moved, Readiness, RoundTimer};
use crate::slow::SlowCommands;
use crate::space::DiskGate;

/// What the core and the request path share. Background jobs get their own handles (`jobs.rs`).
pub(crate) struct Shared {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) reader: Reader,
    pub(crate) clock: Arc<LeaderClock>,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) applied: AtomicU64,
    pub(crate) durable: Arc<AtomicU64>,
    /// The retry delay of queues that have none of their own.
    pub(crate) default_retry_delay_ms: AtomicU32,
    pub(crate) default_preset: parking_lot::Mutex<queen_model::Preset>,
    /// Time that applying entries took, since the start.
    pub(crate) apply_us: Arc<AtomicU64>,
    /// Proposals of retention that wait to be judged.
    pub(crate) proposals_waiting: Arc<AtomicUsize>,
    /// The entry that it could not apply, if that is why.
    pub(crate) refused: OnceLock<Refused>,
    /// Entries that were left out of its logs.
    pub(crate) skipped: Vec<Skipped>,
    /// Damage that a read met: the node serves the rest, and says so in its health.
    pub(crate) damage: Arc<DamageReporter>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) views: Arc<Views>,
    /// When it is healthy as a follower.
    pub(crate) readiness: Readiness,
    pub(crate) moved: Moved,
    pub(crate) round: RoundTimer,
    /// Reads by offset that wait.
    pub(crate) arrivals: Arc<Arrivals>,
    /// Queues whose messages are in memory only.
    pub(crate) ephemeral: Arc<Ephemeral>,
    /// Whether writes that grow storage are taken.
    pub(crate) disk_gate: Arc<DiskGate>,
    pub(crate) memory: Memory,
    pub(crate) encryption: EncryptionWatch,
    /// Who wants a backup.
    pub(crate) backups: Arc<Backups>,
    pub(crate) erasures: Arc<crate::erasure::Erasures>,
    /// What the core did for each queue.
    pub(crate) tallies: Arc<Tallies>,
    /// For the usage report: what deduplication keeps on disk and in memory, and the size of the store.
    pub(crate) id_bytes: queen_reclaim::IdBytes,
    pub(crate) filter_bytes: AtomicU64,
    pub(crate) hash_window_min_s: i64,
    pub(crate) store_bytes: Arc<AtomicU64>,
    /// Commands that took long.
    pub(crate) slow: SlowCommands,
}

impl Shared {
    /// Builds a command around a new reply channel, sends it and waits for the reply.
    pub(crate) fn call<T>(
        &self,
        deadline: Duration,
        command: impl FnOnce(oneshot::Sender<Result<T, CallError>>) -> Command,
    ) -> impl Future<Output = Result<T, CallError>> {
        let (reply, answer) = oneshot::channel();
        self.send_and_wait(deadline, command(reply), answer)
    }

    /// Sends a command, and waits for `answer` until the deadline.
    pub(crate) async fn send_and_wait<T>(
        &self,
        deadline: Duration,
        command: Command,
        answer: impl Future<Output = Result<Result<T, CallError>, oneshot::error::RecvError>>,
    ) -> Result<T, CallError> {
        let commits = command.is_committing_pop();
        let (kind, began) = (command.kind(), Instant::now());
        self.inbox.send(command).map_err(|refused| match refused {
            NotTaken::Closed(reason) => CallError::NotServing(reason),
            NotTaken::Full => CallError::Overloaded { retry_after_s: 1 },
        })?;
        let answered = tokio::time::timeout(deadline, answer).await;
        // A pop waits for a message.
        if kind != "pop" {
            self.slow.answered(kind, began.elapsed());
        }
        match answered {
            // Other members may have sound what is damaged here: the caller asks whoever leads then.
            // Boxed: this future is a part of every call's, which are moved, and this is rare.
            Ok(Ok(Err(CallError::Internal(_)))) if Box::pin(self.passes_on()).await => {
                // The pop has failed, so it has completed nothing.
                Err(if commits { CallError::NoLeader } else { CallError::LeadLost })
            }
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(self.lifecycle.gone()),
            Err(_) => Err(CallError::Timeout(deadline)),
        }
    }

    async fn passes_on(&self) -> bool {
        match self.lifecycle.cluster.get() {
            Some(cluster) => cluster.pass_on().await,
            None => false,
        }
    }

    /// Refuses a write that adds data while memory or the disk is full.
    pub(crate) fn check_growth(&self, bytes: usize) -> Result<(), CallError> {
        self.memory.check_growth()?;
        self.check_disk(bytes)
    }

    /// Refuses what makes storage grow by so many bytes while the disk has no room for it.
    pub(crate) fn check_disk(&self, bytes: usize) -> Result<(), CallError> {
        if self.disk_gate.account.admit(bytes as u64) {
            return Ok(());
        }
        // Of a node that failed, room alone makes no other.
        let has_failed = self.lifecycle.failed.lock().is_some();
        Err(if has_failed { self.lifecycle.gone() } else { CallError::StorageFull })
    }

    /// Refuses what is switched off in this node's state.
    pub(crate) fn check_flag(&self, flag: Flag) -> Result<(), CallError> {
        if self.state.read().flags().is_on(flag) { Ok(()) } else { Err(CallError::Disabled(flag)) }
    }
}

impl Observer for Shared {
    fn applied(&self, state: &State, entry: &Entry) {
        self.views.applied(state, entry);
        self.arrivals.applied(state, entry);
        self.encryption.applied(entry);
    }

    fn state_unlocked(&self, entry: &Entry) {
        self.ephemeral.applied(entry);
    }

    fn damaged(&self, damage: &Damage) {
        drop(self.damage.report(damage.clone()));
    }
}
