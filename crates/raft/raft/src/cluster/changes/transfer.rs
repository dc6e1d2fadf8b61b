//! Transfers leadership to a voter that an operator names.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::RwLock;

use super::super::member::{Cluster, MemberView, View};
use super::{CHECK_EVERY, NotChanged, Rules, not};

/// How long a transfer waits for the entries in flight.
const REST_MAX: Duration = Duration::from_secs(1);

/// Runs `start_transfer` once no entry is in flight, or after [`REST_MAX`]. An entry in flight would commit under the next
/// leader with nobody to send its responses, and its leases would have to expire.
pub(crate) async fn at_rest<F: Future>(turn: Arc<RwLock<()>>, start_transfer: F) -> F::Output {
    let _rest = tokio::time::timeout(REST_MAX, turn.write()).await;
    start_transfer.await
}

impl Cluster {
    /// Makes `to` the leader, and waits until this node sees it lead. Call it on the leader.
    ///
    /// # Errors
    /// [`NotChanged`]. After `timeout` the transfer may still complete.
    pub async fn transfer_leadership(&self, to: u64, limit: Duration) -> Result<(), NotChanged> {
        let Ok(_exclusive) = self.changing.try_acquire() else {
            return not("in_flight", "a membership change is in progress: retry when it has ended");
        };
        let view = self.view();
        if view.leader == Some(to) {
            return Ok(());
        }
        check(&view, to, self.rules)?;
        // A voter whose disk is blocked still responds to heartbeats, and may lack only a few entries.
        let is_synced = async {
            let has_log = |it: &MemberView| it.node == to && it.matched >= Some(view.last);
            while !self.view().members.iter().any(has_log) {
                tokio::time::sleep(CHECK_EVERY).await;
            }
        };
        if tokio::time::timeout(self.rules.live_within, is_synced).await.is_err() {
            return not(
                "voter_behind",
                format!("node {to} is not syncing the log: check its disk"),
            );
        }
        tracing::info!(to, "leadership transfer requested");
        at_rest(self.turn.clone(), self.give_lead(to)).await;
        let elected = async {
            loop {
                let now = self.view();
                match now.leader.filter(|_| now.term > view.term) {
                    Some(leader) => return leader,
                    None => tokio::time::sleep(CHECK_EVERY).await,
                }
            }
        };
        match tokio::time::timeout(limit, elected).await {
            Ok(leader) if leader == to => Ok(()),
            Ok(leader) => {
                not("leader_changed", format!("node {leader} was elected instead of {to}: retry"))
            }
            Err(_) => not(
                "timeout",
                format!("node {to} is not the leader after {limit:?}: check the membership"),
            ),
        }
    }
}

/// Writes pause until the target has the whole log, so it must be live and nearly caught up.
fn check(view: &View, to: u64, rules: Rules) -> Result<(), NotChanged> {
    if !view.is_leader {
        return not("leader_changed", "this node is no longer the leader: retry");
    }
    if !view.is_committed || view.voters.len() > 1 {
        return not("in_flight", "a membership change is incomplete: retry when it has ended");
    }
    let Some(target) = view.members.iter().find(|member| member.node == to && member.is_voter)
    else {
        return not("not_a_voter", format!("node {to} is not a voter of this cluster"));
    };
    if target.answered.is_none_or(|age| age > rules.live_within) {
        return not("voter_behind", format!("node {to} is not responding to the leader"));
    }
    let lag = view.last.0.saturating_sub(target.matched.map_or(0, |index| index.0));
    if lag > rules.promote_lag_max {
        return not("voter_behind", format!("node {to} is {lag} entries behind: retry later"));
    }
    Ok(())
}
