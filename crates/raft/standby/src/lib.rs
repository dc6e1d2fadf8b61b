//! Copies one cluster's log into another, and switches their roles.
//!
//! ```text
//! source node: source.rs --applied entries--> standby leader: follower.rs -> queue.rs -> mirror.rs -> its own Raft log
//!              holds     <--positions-------- every standby node: probe.rs
//! ```
//!
//! Invariants:
//! - L1: a standby's state is that of its source after some applied entry. Each source entry becomes one entry of the standby,
//!   which also records the source position, so a crash or a new leader neither repeats nor skips one.
//! - L2: an entry is checked before it is proposed. One that does not fit stops the link, not the nodes.
//! - L3: a cluster that is, or is to become, a standby plans nothing of its own until a promotion is applied.
//! - L4: a demotion is the source's last entry. A standby that has it loses nothing, and the source can follow from there.
//! - L5: a cluster that hears of a later promotion than its own commits a fence, and asks for one before it first accepts writes.
//! - L6: a cluster that has a copy of the data stays in the replicated list of `linked.rs` until it
//!   is forgotten or seeded again.
//! - L7: a primary that hears that its source is a primary with older data confirms no more writes.
#![forbid(unsafe_code)]

mod changes;
mod control;
mod erased;
mod failback;
mod fence;
mod follower;
mod linked;
mod mirror;
mod options;
mod order;
mod pause;
mod peer;
mod probe;
mod protocol;
mod queue;
mod rival;
mod seed;
mod source;
mod status;

use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use queen_raft::Cluster;
use queen_raft::remote::Remote;
use queen_state::State;
use tokio::sync::Notify;

pub use mirror::{Conditions, Mirror};
pub use options::LinkOptions;
pub use queen_cluster_types::{
    ClusterRole, DemotionToken, FollowerState, LinkChange, LinkError, LinkStatus, WriteHold,
};
pub use queen_raft::remote::{Dialer, Seed};
pub use seed::seed;

/// One node's end of the link. Every cluster member has one, because its state may say that it is a standby whatever its
/// settings are.
pub struct Standby {
    options: LinkOptions,
    state: Arc<RwLock<State>>,
    queue: queue::Queue,
    /// Set by [`Standby::start`].
    remote: OnceLock<Remote>,
    progress: Mutex<follower::Progress>,
    probes: Mutex<probe::Probes>,
    /// Held while the gap is saved.
    gap_file: tokio::sync::Mutex<()>,
    failback: Mutex<failback::Checks>,
    peer: Mutex<peer::Peer>,
    erased: Mutex<erased::Erased>,
    /// Changes with the role that this node has applied, and when it announces a demotion.
    changes: changes::Changes,
    /// Notified when this node hears of a later promotion.
    superseded: Notify,
    fail: Box<dyn Fn(&str) + Send + Sync>,
}

impl Standby {
    /// `wake` makes the core thread run a round. `fail` stops the node for good, with a reason.
    pub fn new(
        options: LinkOptions,
        state: Arc<RwLock<State>>,
        wake: impl Fn() + Send + Sync + 'static,
        fail: impl Fn(&str) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            options,
            state,
            queue: queue::Queue::new(Box::new(wake)),
            remote: OnceLock::new(),
            progress: Mutex::default(),
            probes: Mutex::default(),
            gap_file: tokio::sync::Mutex::default(),
            failback: Mutex::default(),
            peer: Mutex::default(),
            erased: Mutex::default(),
            changes: changes::Changes::default(),
            superseded: Notify::new(),
            fail: Box::new(fail),
        })
    }

    /// Starts serving standbys and following the source, as far as the options ask for it. The tasks end with the member.
    pub fn start(self: &Arc<Self>, cluster: &Cluster) {
        let (remote, options) = (self.remote.get_or_init(|| cluster.remote()), &self.options);
        remote.holds().set_limits(options.hold, options.hold_disk_percent);
        let has_own_data = {
            let state = self.state.read();
            state.link().is_none() && !options.is_pending(&state)
        };
        if options.is_standby && has_own_data {
            tracing::warn!(
                "QUEEN_LINK_STANDBY has no effect, because this cluster has already run as a primary: to make it a standby, empty the directories of all its nodes"
            );
        }
        let is_empty = self.state.read().last_now().0 == 0;
        if is_empty && !options.is_standby && options.seed.is_none() && !options.sources.is_empty()
        {
            tracing::info!(
                "unless it joins a standby, this empty node starts as a primary: a standby needs QUEEN_LINK_STANDBY=true or QUEEN_LINK_SEED"
            );
        }
        match remote.saved_gap() {
            Ok(gap) => self.probes.lock().gap = gap,
            Err(error) => tracing::warn!("cannot read which source entries are missing: {error}"),
        }
        cluster.enter(|| {
            if !options.token.is_empty() || !options.sources.is_empty() {
                self.begin_asking();
                remote.spawn(fence::limit_asking(self.clone()));
                remote.spawn(fence::run(self.clone()));
            }
            if !options.token.is_empty() {
                remote.spawn(source::serve(
                    self.clone(),
                    remote.clone(),
                    remote.listen(&options.token),
                ));
                remote.spawn(source::hold_for_former_source(self.clone(), remote.clone()));
                remote.spawn(linked::run(self.clone(), remote.clone()));
                remote.spawn(erased::relay_to_leader(self.clone()));
            }
            for address in &options.sources {
                remote.spawn(probe::run(self.clone(), remote.clone(), address.clone()));
                remote.spawn(failback::run(self.clone(), remote.clone(), address.clone()));
            }
            if !options.sources.is_empty() {
                remote.spawn(follower::run(self.clone(), remote.clone()));
            }
        });
    }

    /// Whether this node leads a cluster that accepts no writes. A follower forwards instead, because its state may be behind.
    pub fn refuses_writes(&self) -> bool {
        self.queue.refuses_writes()
    }
}
