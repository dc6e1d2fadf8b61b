//! Starts an election as soon as the leader is gone or silent.
//!
//! The leader is *gone* when one of its connections was closed and a new connection to it is refused. It is *silent* when
//! nothing arrived from it for one lease.
//!
//! - V1: both signals only decide when a pre-vote starts. No read and no write relies on a lease, so a wrong signal costs at
//!   most an election.
//! - V2: a member grants a vote or pre-vote only if it finds the leader gone or silent itself. So one follower with a bad link
//!   cannot depose a leader that a majority hears.
//! - V3: voters take turns in the order of their ids, which avoids split votes. openraft's randomized timeout is the fallback.
//! - V4: a node that replaces another one under the same id does not campaign while it receives the log's old memberships. One
//!   of them may have that id as its only voter, which would elect itself.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;
use openraft_rt_tokio::TokioInstant;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::identity::DiskId;
use super::network::Caller;
use super::store::Shared;
use super::types::{Membership, Raft, Types, Vote};

/// A voter's turn lasts this long plus two round trips.
const TURN_MIN: Duration = Duration::from_millis(40);

/// Failure signals, shared between the server and the failover task.
#[derive(Default)]
pub(crate) struct Suspicion {
    /// When a connection from the leader was last closed.
    closed_at: Mutex<Option<Instant>>,
    closed: Notify,
    /// The leader that was found gone, and when.
    gone: Mutex<Option<(Vote, Instant)>>,
}

impl Suspicion {
    pub(crate) fn leader_connection_closed(&self) {
        *self.closed_at.lock() = Some(Instant::now());
        self.closed.notify_one();
    }

    /// Whether the current leader was found gone and has been heard again within the lease. openraft does not resume a
    /// lease that was ended early, so the server has to refuse votes itself (V2).
    pub(crate) fn was_wrong(&self, vote: Vote, heard: Option<Instant>, lease: Duration) -> bool {
        let gone_at = self.gone.lock().filter(|(leader, _)| *leader == vote).map(|(_, at)| at);
        gone_at
            .zip(heard)
            .is_some_and(|(gone_at, heard)| heard > gone_at && heard.elapsed() < lease)
    }
}

pub(crate) struct Failover {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) caller: Caller,
    pub(crate) store: Arc<Shared>,
}

/// The current vote, and when it was cast or last renewed by the leader.
type Lease = (Vote, Option<TokioInstant>);

type Stopped = Box<Fatal<Types>>;

impl Failover {
    /// Runs until openraft stops.
    pub(crate) async fn run(self) {
        tokio::select! {
            biased;
            () = self.enable_elections() => {}
            Err(stopped) = self.watch() => tracing::debug!("failover detection has ended: {stopped}"),
        }
    }

    /// Applies V4 to openraft's own election timer, which starts disabled.
    async fn enable_elections(&self) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let is_enabled = {
                let now = metrics.borrow_watched();
                may_campaign(
                    (self.node, self.store.disk),
                    now.vote,
                    now.membership_config.membership(),
                )
            };
            self.raft.runtime_config().elect(is_enabled);
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    async fn watch(&self) -> Result<(), Stopped> {
        let timing = self.caller.timing;
        if self.voters().await? == [self.node] {
            // The only voter has no leader to wait for.
            self.raft.trigger().elect(false).await?;
        }
        let mut campaigned = None;
        loop {
            let lease @ (vote, renewed) = self.lease().await?;
            let leader = vote.leader_id.voted_for;
            let follows = vote.is_committed() && leader != self.node && campaigned != Some(lease);
            let silence = renewed.filter(|_| follows).map(|renewed| renewed.elapsed());
            let expires =
                silence.map(|silence| Instant::now() + timing.lease().saturating_sub(silence));
            if let Some(expires) = expires
                && (silence > Some(timing.lease()) || self.detect_gone(vote, expires).await?)
            {
                self.campaign(lease).await?;
                campaigned = Some(lease);
                continue;
            }
            let check_at = expires.unwrap_or_else(|| Instant::now() + timing.election);
            let closed = self.store.suspicion.closed.notified();
            let _timed_out = timeout_at(check_at + Duration::from_millis(1), closed).await;
        }
    }

    /// Checks whether the leader is gone, and if so ends its lease on this node.
    async fn detect_gone(&self, vote: Vote, expires: Instant) -> Result<bool, Stopped> {
        let (suspicion, leader) = (&self.store.suspicion, vote.leader_id.voted_for);
        let closed_at = *suspicion.closed_at.lock();
        if closed_at.is_none_or(|at| at.elapsed() > self.caller.timing.lease()) {
            return Ok(false);
        }
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let Some(member) = membership.get_node(&leader) else { return Ok(false) };
        if timeout_at(expires, self.caller.is_down(leader, &member.raft)).await != Ok(true) {
            suspicion.closed_at.lock().take_if(|at| Some(*at) == closed_at);
            return Ok(false);
        }
        let before = suspicion.gone.lock().replace((vote, Instant::now()));
        if before.is_none_or(|(known, _)| known != vote) {
            tracing::warn!(leader, "the leader closed its connection and refuses a new one");
        }
        // A transfer to any other node ends the lease here and does nothing else.
        let transfer = TransferLeaderRequest::new(vote, leader, None);
        Ok(self.raft.handle_transfer_leader(transfer).await?.is_ok())
    }

    /// Starts a pre-vote in each of this node's turns, until the vote changes, the leader is heard or a lease has passed.
    async fn campaign(&self, lease: Lease) -> Result<(), Stopped> {
        let mut voters = self.voters().await?;
        voters.retain(|voter| *voter != lease.0.leader_id.voted_for);
        let round_trips = voters.iter().filter_map(|voter| self.store.network.round_trip(*voter));
        let turn = TURN_MIN + 2 * round_trips.max().unwrap_or_default();
        let turns = |count: usize| turn * u32::try_from(count).unwrap_or(1);
        let Some(rank) = voters.iter().position(|voter| *voter == self.node) else {
            sleep(turn).await;
            return Ok(());
        };
        sleep(turns(rank)).await;
        let until = Instant::now() + self.caller.timing.lease();
        while self.lease().await? == lease && Instant::now() < until {
            self.raft.trigger().elect(true).await?;
            sleep(turns(voters.len())).await;
        }
        let candidacy = self.lease().await?;
        if candidacy.0 == Vote::new(lease.0.leader_id.term + 1, self.node) {
            // Retry once in case the votes were split.
            sleep(self.caller.timing.election / 4 + turns(rank + 1)).await;
            if self.lease().await? == candidacy {
                self.raft.trigger().elect(true).await?;
            }
        }
        Ok(())
    }

    async fn lease(&self) -> Result<Lease, Stopped> {
        Ok(self
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified()))
            .await?)
    }

    /// The voters, or none if this node must not campaign.
    async fn voters(&self) -> Result<Vec<u64>, Stopped> {
        let own = (self.node, self.store.disk);
        let voters = self.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective().membership();
            let is_allowed = may_campaign(own, *state.vote_ref(), membership);
            membership.voter_ids().filter(|_| is_allowed).collect()
        });
        Ok(voters.await?)
    }
}

/// V4. A membership names no directories while its cluster is being founded.
fn may_campaign((node, disk): (u64, DiskId), vote: Vote, membership: &Membership) -> bool {
    let voters = membership.voter_ids().count();
    let has_other_leader = vote.leader_id.term > 0 && vote.leader_id.voted_for != node;
    match membership.get_node(&node).map(|member| member.disk) {
        None => voters > 0,
        Some(None) => voters > 1 || !has_other_leader,
        Some(Some(named)) => named == disk || !has_other_leader,
    }
}
