//! Changes of the membership: decided on the leader, one at a time, each checked before anything is written.
//!
//! - M1: while a change runs the core proposes nothing: the entries of a change have places that no plan knows of.
//! - M2: each is conditional on the membership that was checked, and done again changes nothing.
//! - M3: no change is begun that would leave fewer live voters than a majority.
//! - M4: a joint configuration does not outlast the request that began it (`joint.rs`).

mod joint;
mod plan;
mod transfer;

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use tokio::time::Instant;

use super::member::{Cluster, MemberView, View};
use super::network::{Peer, kind};
use super::types::{Member, Metrics, Raft, Types, Vote};
pub(crate) use joint::JointFinisher;
pub(crate) use plan::Rules;
use plan::{Gaps, plan};
pub(crate) use transfer::at_rest;

/// How long writes in flight have to come to rest before a change.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// How long a learner has to answer before it may vote.
const ASK_MAX: Duration = Duration::from_secs(1);
/// How long a change waits for members that have not responded to this leader yet.
const FIRST_RESPONSE_MAX: Duration = Duration::from_secs(1);
/// How often a condition is checked while it is waited for.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// What is to be changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A node that gets the log and does not vote.
    AddLearner {
        /// Its number.
        id: u64,
        /// Where it is reached.
        at: Member,
    },
    /// Learners become voters.
    Promote {
        /// Their numbers.
        ids: BTreeSet<u64>,
        /// Without asking whether they have caught up.
        force: bool,
    },
    /// Exactly these vote.
    SetVoters {
        /// Their numbers.
        voters: BTreeSet<u64>,
        /// Without asking whether they have caught up.
        force: bool,
    },
    /// A member leaves.
    Remove {
        /// Its number.
        id: u64,
    },
}

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct NotChanged {
    /// The code that callers go by.
    pub code: &'static str,
    /// What to do about it, for a person.
    pub text: String,
}

fn not<T>(code: &'static str, text: impl Into<String>) -> Result<T, NotChanged> {
    Err(NotChanged { code, text: text.into() })
}

impl Cluster {
    /// Carries a change out, if this member leads, and waits until it is committed.
    ///
    /// # Errors
    /// [`NotChanged`]; after `limit` it may still be carried out.
    pub async fn change(&self, change: Change, limit: Duration) -> Result<(), NotChanged> {
        tracing::warn!(?change, "membership change requested");
        let Ok(result) = tokio::time::timeout(limit, self.change_now(change.clone())).await else {
            tracing::warn!(?change, "membership change timed out and may still commit");
            return not(
                "timeout",
                format!(
                    "the change was not committed within {limit:?}, but may still commit: check the membership"
                ),
            );
        };
        match &result {
            Ok(()) => tracing::warn!(?change, "membership change committed"),
            Err(NotChanged { code, text }) => {
                tracing::warn!(?change, %code, "membership change refused: {text}");
            }
        }
        result
    }

    /// Whether a change runs on this member.
    pub fn is_changing(&self) -> bool {
        self.changing.available_permits() == 0
    }

    async fn change_now(&self, change: Change) -> Result<(), NotChanged> {
        let Ok(_only) = self.changing.try_acquire() else {
            return not(
                "in_flight",
                "another membership change is in progress: retry when it has finished",
            );
        };
        self.await_first_responses(&change).await;
        // The leader may be naming directories: what is checked next has them.
        let _named = self.naming.lock().await;
        // Before the view: what the view shows is this membership, or a later one, which the library then refuses.
        let checked = *self.raft.metrics().borrow_watched().membership_config.log_id();
        let (view, gaps) = self.view_with_gaps();
        if !view.is_leader {
            return not("leader_changed", "this node is no longer the leader: retry");
        }
        let Some(members) = plan(&view, &gaps, &change, self.rules)? else { return Ok(()) };
        if let Change::AddLearner { id, .. } = change {
            // Whoever was met under this number before may be another directory.
            self.identity.forget(id);
            self.caller.store.transfers.forget(id);
        }
        if let Change::Promote { ids, force: false }
        | Change::SetVoters { voters: ids, force: false } = &change
        {
            self.ask_new(&view, ids).await?;
        }
        let Ok(_rest) = tokio::time::timeout(DRAIN_MAX, self.turn.write()).await else {
            return not("busy", "writes in flight did not finish in time: retry");
        };
        let same = Precondition::LastMembershipLogId { last_membership_log_id: checked };
        let done = self.raft.change_membership_if(members, false, [same]).await;
        let done = done.map_err(|error| refused(&error))?.log_id;
        // That it is committed, a leader that it removes may never show.
        let is_shown = move |seen: &Metrics| *seen.membership_config.log_id() >= Some(done);
        shown(&self.raft, is_shown).await
    }
}

impl Cluster {
    fn view_with_gaps(&self) -> (View, Gaps) {
        let store = &self.caller.store;
        // Before the view, so that a member that keeps up is never behind the purge point.
        let purged = store.purged_count();
        let viewed = Instant::now();
        let view = self.view();
        store.transfers.observe(&view, viewed, view.committed.0);
        let snapshot = |it: &MemberView| Some((it.node, store.transfers.outgoing(&view, it.node)?));
        let snapshots = view.members.iter().filter_map(snapshot).collect();
        (view, Gaps { purged, snapshots })
    }

    /// A new leader is still connecting to its followers. Waits a moment for them instead of refusing with `no_quorum`.
    async fn await_first_responses(&self, change: &Change) {
        let until = Instant::now() + FIRST_RESPONSE_MAX;
        while Instant::now() < until {
            let (view, gaps) = self.view_with_gaps();
            let is_unheard = |member: &MemberView| member.answered.is_none();
            let lacks_quorum = plan(&view, &gaps, change, self.rules)
                .is_err_and(|refused| refused.code == "no_quorum");
            if !(view.is_leader && lacks_quorum && view.members.iter().any(is_unheard)) {
                return;
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Asks those who are to vote: one that has taken a snapshot has caught up, and restarts just then.
    async fn ask_new(&self, view: &View, ids: &BTreeSet<u64>) -> Result<(), NotChanged> {
        let is_new = |member: &&MemberView| !member.is_voter && ids.contains(&member.node);
        for MemberView { node, at, .. } in view.members.iter().filter(is_new) {
            let mut peer = Peer::new(self.caller.clone(), *node, at.raft.clone());
            let asked = peer.call::<Option<Vote>>(kind::FOUNDED, |_| (), ASK_MAX).await;
            if let Err(failed) = asked {
                return not(
                    "learner_behind",
                    format!("node {node} is not ready ({failed}): retry later"),
                );
            }
        }
        Ok(())
    }
}

/// Waits until a change of the membership is in what is shown next.
pub(super) async fn shown(
    raft: &Raft,
    is_shown: impl Fn(&Metrics) -> bool + Send,
) -> Result<(), NotChanged> {
    match raft.wait(None).metrics(is_shown, "shown").await {
        Ok(_) => Ok(()),
        Err(error) => {
            not("no_leader", format!("the change was made, and this node is stopping: {error}"))
        }
    }
}

fn refused(error: &RaftError<Types, ClientWriteError<Types>>) -> NotChanged {
    let text = format!("{error}: check the membership and retry");
    let code = match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
        ) => "leader_changed",
        RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => "membership_changed",
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => "in_flight",
        RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) => "membership_invalid",
        RaftError::Fatal(_) => "no_leader",
    };
    NotChanged { code, text }
}
