//! Keeps members of releases before [`FLOOR_RELEASE`] apart from this one.
//!
//! - O1: no request is sent to such a member. It therefore gives this node no vote, and never
//!   receives the entry that raises the cluster to [`FLOOR_VERSION`].
//! - O2: a node whose data is below the floor does not join a cluster in which such a member runs.
//!   It asks all members before it starts, and ends if it meets one later. The old members keep
//!   serving, and their release can still open its data.
//! - O3: a node whose log or checkpoint has reached the floor rejects only that member.
//!
//! A member states its version only when it is dialed. So a node below the floor dials back before
//! it serves a connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use parking_lot::Mutex;
use queen_model::{Effect, Entry, FLOOR_RELEASE, FLOOR_VERSION};
use queen_raft_net::latest::Latest;

use super::identity::Boot;
use super::network::{CallFailed, Caller, Peer};
use super::store::Shared;

/// What this node knows about its own version, and about members below the floor.
pub(crate) struct Floor {
    is_reached: AtomicBool,
    /// The start of each member that has stated a version below the floor.
    outdated: Mutex<BTreeMap<u64, Boot>>,
    /// Why this node must not join (O2).
    refusal: Latest<Option<String>>,
}

impl Floor {
    /// `version` is the highest cluster version in the checkpoint and the logs.
    pub(crate) fn new(version: u32) -> Self {
        Self {
            is_reached: (version >= FLOOR_VERSION).into(),
            outdated: Mutex::default(),
            refusal: Latest::new(None),
        }
    }

    fn is_reached(&self) -> bool {
        self.is_reached.load(Ordering::Relaxed)
    }

    /// Call it for each entry that goes into the log. An old release cannot open a log that has
    /// the rise, whether or not it is committed.
    pub(crate) fn observe(&self, entry: &Entry) {
        if !self.is_reached() && raised_version(entry) >= Some(FLOOR_VERSION) {
            self.is_reached.store(true, Ordering::Relaxed);
        }
    }

    /// Records that `node` runs an old release, and returns the reason to reject it. `boot` is
    /// unknown if the member has not completed the handshake.
    pub(crate) fn reject(&self, node: u64, boot: Option<Boot>) -> String {
        self.outdated.lock().extend(boot.map(|boot| (node, boot)));
        if self.is_reached() {
            return outdated(node);
        }
        let reason = format!(
            "node {node} runs a release before {FLOOR_RELEASE}, so this node does not join its \
             cluster. Either stop all nodes and then start them on this release, or go back to the \
             old release on this node and upgrade the cluster to {FLOOR_RELEASE} first. See \
             docs/upgrading.md"
        );
        self.refusal.send_replace(Some(reason.clone()));
        reason
    }

    /// Whether this start of `node` is known to run an old release.
    pub(crate) fn is_outdated(&self, node: u64, boot: Boot) -> bool {
        self.outdated.lock().get(&node) == Some(&boot)
    }

    fn refusal(&self) -> Option<String> {
        self.refusal.borrow().clone()
    }
}

/// The cluster version that an entry sets.
pub(crate) fn raised_version(entry: &Entry) -> Option<u32> {
    let versions = entry.effects.iter().filter_map(|effect| match effect {
        Effect::CatalogueSet { version } => Some(*version),
        _ => None,
    });
    versions.max()
}

/// The reason that both sides log when an old member is rejected.
pub(crate) fn outdated(node: u64) -> String {
    format!(
        "node {node} runs a release before {FLOOR_RELEASE}, which cannot be a member beside this \
         one: upgrade node {node}"
    )
}

impl Caller {
    /// Asks every member for its version, if this node is below the floor. Absent ones are ignored.
    ///
    /// # Errors
    /// The reason not to join.
    pub(crate) async fn check_members(&self) -> Result<(), String> {
        if !self.store.floor.is_reached() {
            let members = self.other_members();
            join_all(members.into_iter().map(|(node, address)| self.meet(node, address))).await;
        }
        self.store.floor.refusal().map_or(Ok(()), Err)
    }

    /// The same for one member that has connected. It waits only briefly, because the member's
    /// request would time out, and the attempt goes on in the background.
    ///
    /// # Errors
    /// The reason not to serve the connection.
    pub(crate) async fn check_member(&self, node: u64) -> Result<(), String> {
        if !self.store.floor.is_reached()
            && let Some(address) = self.other_members().remove(&node)
        {
            drop(tokio::time::timeout(self.timing.election / 2, self.meet(node, address)).await);
        }
        self.store.floor.refusal().map_or(Ok(()), Err)
    }

    /// The handshake records an old release. The dialer logs any other failure.
    async fn meet(&self, node: u64, address: String) {
        let _met: Result<(), CallFailed> = Peer::new(self.clone(), node, address).connect().await;
    }

    /// The Raft addresses of the other members.
    fn other_members(&self) -> BTreeMap<u64, String> {
        let memberships = self.store.memberships.lock();
        let members = memberships.last().into_iter().flat_map(|last| last.membership().nodes());
        let others = members.filter(|(node, _)| **node != self.node);
        others.map(|(node, member)| (*node, member.raft.clone())).collect()
    }
}

/// Ends the process once a running node below the floor has met an old member. Its next start is
/// refused for as long as that member runs.
pub(crate) async fn end_on_refusal(store: Arc<Shared>, end: Arc<dyn Fn(String) + Send + Sync>) {
    let stopped = store.stopped.subscribe();
    tokio::select! {
        biased;
        () = stopped.wait() => {}
        reason = store.floor.refusal.until(Clone::clone) => {
            tracing::error!("{reason}");
            end("exiting until the old member is stopped or upgraded".to_owned());
        }
    }
}
