//! The state of the snapshots that this node sends and receives, for holds, promotions and reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use queen_members::{Release, SnapshotPhase, SnapshotProgress};
use queen_raft_net::latest::Latest;
use queen_record::ids::EntryIndex;
use tokio::time::Instant;

/// How long a refusal stays in the report. A leader that still wants to send repeats it sooner.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(15);

/// The state of the cluster as this node knows it.
pub trait ClusterView {
    /// The current term.
    fn term(&self) -> u64;

    /// Whether this node leads.
    fn is_leader(&self) -> bool;

    /// If `node` is a member: its last matching entry and the age of its last response, if known.
    fn member(&self, node: u64) -> Option<(Option<EntryIndex>, Option<Duration>)>;
}

/// One attempt to transfer a snapshot.
pub struct Attempt {
    /// With the time of its last update.
    progress: Mutex<(SnapshotProgress, Instant)>,
    /// Set when the log is no longer held for it.
    released: Latest<Option<Release>>,
}

impl Default for Attempt {
    fn default() -> Self {
        let progress = Mutex::new((SnapshotProgress::default(), Instant::now()));
        Self { progress, released: Latest::new(None) }
    }
}

impl Attempt {
    /// Changes the progress, and resets its idle time.
    pub fn update(&self, change: impl FnOnce(&mut SnapshotProgress)) {
        let (progress, updated) = &mut *self.progress.lock();
        change(progress);
        *updated = Instant::now();
    }

    /// Notes that the transfer of an archive of this size begins.
    pub fn start(&self, total_bytes: u64) {
        self.update(|progress| {
            *progress = SnapshotProgress::default();
            progress.phase = SnapshotPhase::Transferring;
            progress.total_bytes = total_bytes;
        });
    }

    /// Waits until the log is no longer held for this attempt, and returns the reason.
    pub async fn released(&self) -> Release {
        self.released.until(|reason| *reason).await
    }

    fn progress(&self) -> SnapshotProgress {
        let (mut progress, updated) = self.progress.lock().clone();
        progress.idle = updated.elapsed();
        progress
    }
}

/// Ends an attempt when it is dropped, so also when its task is cancelled.
pub struct Running(pub Arc<Attempt>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.update(|progress| {
            progress.is_preparing = false;
            if progress.phase == SnapshotPhase::Transferring {
                progress.phase = SnapshotPhase::Waiting;
                progress.received_bytes = 0;
            }
        });
    }
}

/// The latest attempts of this node, in both directions.
#[derive(Default)]
pub struct Transfers {
    /// The last attempt for each member, and the term in which it was made.
    outgoing: Mutex<BTreeMap<u64, (u64, Arc<Attempt>)>>,
    incoming: Mutex<Option<Arc<Attempt>>>,
}

impl Transfers {
    /// Records an attempt for `node`. It keeps the error of the last attempt in the same term.
    pub fn begin_sending(&self, node: u64, term: u64) -> Running {
        let attempt = Arc::<Attempt>::default();
        let mut outgoing = self.outgoing.lock();
        let last = outgoing.insert(node, (term, attempt.clone())).filter(|last| last.0 == term);
        let error = last.and_then(|(_, last)| last.progress().error);
        attempt.update(|progress| {
            progress.is_preparing = true;
            progress.error = error;
        });
        Running(attempt)
    }

    /// Records an attempt to receive a snapshot.
    pub fn begin_receiving(&self) -> Running {
        Running(self.incoming.lock().insert(Arc::default()).clone())
    }

    /// The snapshot that this node is receiving, or has recently had no room for.
    pub fn incoming(&self) -> Option<SnapshotProgress> {
        self.incoming.lock().as_ref().map(|attempt| attempt.progress()).filter(|progress| {
            progress.phase == SnapshotPhase::Transferring
                || progress.missing_bytes > 0 && progress.idle <= REFUSAL_AGE_MAX
        })
    }

    /// The snapshot for a member, if this node leads.
    pub fn outgoing(&self, view: &impl ClusterView, node: u64) -> Option<SnapshotProgress> {
        let outgoing = self.outgoing.lock();
        let (term, attempt) = outgoing.get(&node)?;
        (view.is_leader() && *term == view.term()).then(|| attempt.progress())
    }

    /// Notes which members have loaded their snapshot, and forgets those that have reached the
    /// entry `current` or have left. `view` was taken after `viewed`.
    pub fn observe(&self, view: &impl ClusterView, viewed: Instant, current: u64) {
        self.outgoing.lock().retain(|node, (term, attempt)| {
            let (progress, updated) = &mut *attempt.progress.lock();
            if *updated >= viewed {
                return true;
            }
            let member = view.member(*node);
            let Some((matched, answered)) = member.filter(|_| *term == view.term()) else {
                // openraft starts an attempt before it publishes the member or the term.
                return progress.is_preparing || progress.phase == SnapshotPhase::Transferring;
            };
            // A member with a staged snapshot refuses heartbeats until it has restarted.
            let has_responded = answered.is_some_and(|age| age < viewed - *updated);
            if progress.phase == SnapshotPhase::Loading && has_responded {
                progress.phase = SnapshotPhase::CatchingUp;
            }
            // After a cancelled attempt, the member may turn out to need no other.
            let is_over = !progress.is_needed()
                || progress.phase == SnapshotPhase::Waiting && !progress.is_preparing;
            !is_over || matched.is_none_or(|matched| matched.0 < current)
        });
    }

    /// Gives up a snapshot whose hold has ended. The member could not continue from it, and a
    /// running transfer keeps the space of every log file.
    pub fn release(&self, node: u64, reason: Release) {
        let mut outgoing = self.outgoing.lock();
        let Some((_, attempt)) = outgoing.get(&node) else { return };
        attempt.released.send_replace(Some(reason));
        if matches!(attempt.progress().phase, SnapshotPhase::Loading | SnapshotPhase::CatchingUp) {
            outgoing.remove(&node);
        }
    }

    /// Forgets an earlier member with this ID.
    pub fn forget(&self, node: u64) {
        self.outgoing.lock().remove(&node);
    }
}
