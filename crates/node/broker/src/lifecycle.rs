//! Whether a node leads, has failed or must exit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use queen_api::CallError;
use queen_model::{FLOOR_VERSION, Link};
use queen_raft::Cluster;
use queen_raft::Fatal;
use queen_standby::Standby;
use queen_state::State;
use queen_views::arrivals::Arrivals;
use tokio::sync::watch;

use crate::ephemeral::Ephemeral;
use crate::inbox::Inbox;

/// Why the process must end at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// Damage was met in the store or in memory: nothing that the node holds is to be believed.
    Damage(String),
    /// A snapshot of the leader is staged: the next start loads it.
    Restart(String),
}

/// The handle with which any thread learns the node's role or stops the node.
pub(crate) struct Lifecycle {
    /// Empty on a single node.
    pub(crate) cluster: OnceLock<Arc<Cluster>>,
    /// Empty on a single node.
    pub(crate) standby: OnceLock<Arc<Standby>>,
    /// Empty without a Kafka listener.
    pub(crate) kafka: OnceLock<queen_api::subjects::KafkaListener>,
    /// Whether the core proposes entries.
    pub(crate) leads: AtomicBool,
    /// Whether the first entry after a restore or a forced recovery is yet to be applied.
    pub(crate) is_restoring: AtomicBool,
    /// Whether reads wait until this member has compared its clock with the others'.
    pub(crate) reads_await_time: AtomicBool,
    awaits_floor: AtomicBool,
    /// Why the node stopped, once it has.
    pub(crate) failed: Mutex<Option<String>>,
    /// Why the process must end, once it must.
    pub(crate) end: watch::Sender<Option<End>>,
    /// Why the node stopped, if its storage failed and the disk is not full.
    pub(crate) storage_failure: watch::Sender<Option<String>>,
    inbox: Arc<Inbox>,
    arrivals: Arc<Arrivals>,
    ephemeral: Arc<Ephemeral>,
}

impl Lifecycle {
    /// A failure closes the inbox and releases the requests that wait in `arrivals` and `ephemeral`.
    pub(crate) fn new(
        leads: bool,
        inbox: Arc<Inbox>,
        arrivals: Arc<Arrivals>,
        ephemeral: Arc<Ephemeral>,
    ) -> Self {
        Self {
            cluster: OnceLock::new(),
            standby: OnceLock::new(),
            kafka: OnceLock::new(),
            leads: leads.into(),
            is_restoring: false.into(),
            reads_await_time: (!leads).into(),
            awaits_floor: false.into(),
            failed: Mutex::new(None),
            end: watch::Sender::new(None),
            storage_failure: watch::Sender::new(None),
            inbox,
            arrivals,
            ephemeral,
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed.lock().is_some()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.arrivals.is_stopped()
    }

    /// Whether this node is alone, or leads its cluster.
    pub(crate) fn is_leading(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// Whether this node leads a cluster that accepts no writes.
    pub(crate) fn is_standby(&self) -> bool {
        self.standby.get().is_some_and(|standby| standby.refuses_writes())
    }

    /// Call it at the start, and after each applied entry.
    pub(crate) fn observe_version(&self, state: &State) {
        let is_standby = state.link().is_some_and(Link::refuses_writes);
        let awaits_floor = state.catalogue() < FLOOR_VERSION && !is_standby;
        // Every request reads it, so an unchanged value is not written.
        if awaits_floor != self.awaits_floor() {
            self.awaits_floor.store(awaits_floor, Ordering::Release);
        }
    }

    /// Whether this node has yet to apply the rise to the floor. A follower then forwards nothing,
    /// because its leader may plan by an old version's rules. A standby keeps its source's version.
    pub(crate) fn awaits_floor(&self) -> bool {
        self.awaits_floor.load(Ordering::Acquire)
    }

    /// Whether this node plans writes.
    pub(crate) fn is_planning(&self) -> bool {
        self.is_leading() && !self.is_standby()
    }

    /// Why an answer will never come.
    pub(crate) fn gone(&self) -> CallError {
        let reason = self.failed.lock().clone();
        if reason.is_none() && self.cluster.get().is_some() {
            return if self.is_standby() {
                CallError::from(queen_api::Unserved::Standby)
            } else {
                CallError::LeadLost
            };
        }
        CallError::not_serving(reason.unwrap_or_else(|| "the node is stopping".to_owned()))
    }

    /// Stops the node for good: nothing more is written or answered. Its cluster goes on without it, under another leader.
    pub(crate) fn fail(&self, fatal: &Fatal) {
        self.fail_with(&fatal.reason, fatal.io.is_some() && !fatal.is_disk_full());
    }

    /// Like [`Lifecycle::fail`], for a failure that is known to be one of the logs or the store.
    pub(crate) fn fail_of_storage(&self, fatal: &Fatal) {
        self.fail_with(&fatal.reason, !fatal.is_disk_full());
    }

    fn fail_with(&self, reason: &str, is_storage_broken: bool) {
        // Later failures follow from the first one.
        if self.close(reason) && is_storage_broken {
            self.storage_failure.send_replace(Some(reason.to_owned()));
        }
        if let Some(cluster) = self.cluster.get() {
            cluster.abandon();
        }
    }

    /// Returns whether this is the first reason.
    fn close(&self, reason: &str) -> bool {
        let mut is_first = false;
        self.failed.lock().get_or_insert_with(|| {
            is_first = true;
            reason.to_owned()
        });
        self.inbox.close(reason);
        self.arrivals.stop();
        self.ephemeral.end();
        is_first
    }

    /// Stops the node for good, and asks for the end of the process: what it holds in memory is not to be believed.
    pub(crate) fn fail_of_damage(&self, reason: &str) {
        self.fail_with(reason, false);
        self.end.send_replace(Some(End::Damage(reason.to_owned())));
    }

    /// Stops the node for good, and asks for another start of the process: it loads what was staged.
    pub(crate) fn restart(&self, reason: &str) {
        self.close(reason);
        self.end.send_if_modified(|end| {
            let is_first = end.is_none();
            end.get_or_insert_with(|| End::Restart(reason.to_owned()));
            is_first
        });
    }
}
