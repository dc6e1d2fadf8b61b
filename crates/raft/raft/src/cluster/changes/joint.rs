//! A leader finishes any committed joint configuration.
//!
//! openraft proposes the second entry of a change from the future that asked for the first. If that future is dropped at a
//! timeout, or its node stops leading, the joint configuration stays, and needs a majority of both voter sets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::Precondition;
use tokio::sync::{Mutex, RwLock};

use super::shown;
use crate::cluster::runtime::Stopped;
use crate::cluster::types::{LogId, Metrics, Raft};

/// How often a joint configuration is checked until it is committed and finished.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// How long one attempt may keep other changes waiting.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct JointFinisher {
    pub(crate) raft: Raft,
    /// Held by a change that is still running, which finishes itself.
    pub(crate) naming: Arc<Mutex<()>>,
    /// Held by whoever may append entries.
    pub(crate) turn: Arc<RwLock<()>>,
}

impl JointFinisher {
    /// Runs until the node stops.
    pub(crate) async fn run(self, stopped: Stopped) {
        tokio::select! {
            biased;
            () = stopped.wait() => {}
            () = self.watch() => {}
        }
    }

    async fn watch(&self) {
        let mut server = self.raft.server_metrics();
        loop {
            let leads_joint = {
                let now = server.borrow_watched();
                now.state.is_leader() && now.membership_config.get_joint_config().len() > 1
            };
            if leads_joint {
                // After a timeout the loop checks again.
                drop(tokio::time::timeout(ATTEMPT_MAX, self.finish()).await);
                tokio::time::sleep(CHECK_EVERY).await;
            } else if server.changed().await.is_err() {
                return;
            }
        }
    }

    /// The entry of the current membership, if that is joint and committed.
    fn committed_joint(&self) -> Option<LogId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let is_committed = metrics.committed_membership_config.log_id() == stored.log_id();
        stored.log_id().filter(|_| is_committed && stored.get_joint_config().len() > 1)
    }

    async fn finish(&self) {
        let Ok(_naming) = self.naming.try_lock() else { return };
        let Some(joint) = self.committed_joint() else { return };
        let _rest = self.turn.write().await;
        let same = Precondition::LastMembershipLogId { last_membership_log_id: Some(joint) };
        // A change that adds nobody leads to the last voter set.
        let nobody = ChangeMembers::AddVoterIds(BTreeSet::new());
        match self.raft.change_membership_if(nobody, false, [same]).await {
            Ok(done) => {
                tracing::warn!("finished an interrupted membership change");
                let is_shown = move |seen: &Metrics| {
                    *seen.committed_membership_config.log_id() >= Some(done.log_id)
                };
                // The next change must find it committed. A node that is stopping takes none.
                drop(shown(&self.raft, is_shown).await);
            }
            Err(error) => tracing::debug!("cannot finish the membership change yet: {error}"),
        }
    }
}
