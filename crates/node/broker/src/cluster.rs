//! A node as a member of a cluster: what it tells the replicator of its state, and where calls are served.

mod host;
mod members;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::RwLock;
use queen_api::{CallError, Place};
use queen_model::{FLOOR_RELEASE, FLOOR_VERSION};
use queen_raft::{Cluster, CutOff, Owners, View};
use queen_record::hash::queue_id;
use queen_record::ids::{EntryIndex, Micros, PartitionId, QueueId};
use queen_state::State;

use crate::lifecycle::Lifecycle;
use crate::readiness::Readiness;
use crate::shared::Shared;
pub(crate) use host::NodeHost;
pub(crate) use members::{
    change_members, compare_members, members, reports, stats, transfer_leadership,
};

/// A follower that is behind applies something within this time, however little is written.
const STUCK_MAX: Duration = Duration::from_secs(15);
/// How often a call that waits for a leader looks again.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Whose partitions are, by the applied state.
pub struct StateOwners(pub Arc<RwLock<State>>);

impl Owners for StateOwners {
    fn queue_of(&self, partition: PartitionId) -> Option<QueueId> {
        let state = self.0.read();
        let queue = state.queue_by_number(state.partition(partition)?.queue)?;
        Some(queue_id(queue.tenant, &queue.name))
    }

    fn applied(&self) -> EntryIndex {
        self.0.read().applied()
    }
}

/// Where calls are served now.
pub(crate) fn place(lifecycle: &Lifecycle) -> Place {
    let Some(cluster) = lifecycle.cluster.get() else { return Place::Here };
    // Also when it leads: what it takes would be on top of a history that lacks something.
    if is_refusing(cluster) {
        return Place::Nowhere;
    }
    if lifecycle.is_leading() && quorum_answers(cluster) {
        return Place::Here;
    }
    if lifecycle.awaits_floor() {
        return Place::Nowhere;
    }
    cluster.leader().map_or(Place::Nowhere, |leader| Place::At(leader.http))
}

/// The same, waiting for a leader no longer than `limit`.
pub(crate) async fn place_within(lifecycle: &Lifecycle, limit: Duration) -> Place {
    if lifecycle.cluster.get().is_none() {
        return Place::Here;
    }
    let until = tokio::time::Instant::now() + limit;
    loop {
        let place = place(lifecycle);
        let is_refused =
            lifecycle.cluster.get().is_some_and(|it| is_refusing(it) || it.is_outside());
        let has_failed = lifecycle.failed.lock().is_some();
        let is_over = tokio::time::Instant::now() >= until || has_failed || is_refused;
        if place != Place::Nowhere || is_over {
            return place;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Makes sure that what is read here from now on is no older than this call, whoever leads.
///
/// # Errors
/// When there is no leader, or this node does not come as far in time; nothing was done.
pub(crate) async fn ready_to_read(lifecycle: &Lifecycle, limit: Duration) -> Result<(), CallError> {
    let Some(cluster) = lifecycle.cluster.get() else { return Ok(()) };
    if is_refusing(cluster) || cluster.is_outside() || lifecycle.failed.lock().is_some() {
        return Err(CallError::NoLeader);
    }
    // A follower applies nothing while its disk is stalled, so the leader serves the read sooner.
    if cluster.disk_stall().is_some() && !lifecycle.is_leading() {
        return Err(CallError::NoLeader);
    }
    let ready = async {
        let ready = cluster.ready_to_read().await;
        while ready.is_ok() && lifecycle.reads_await_time.load(Ordering::Acquire) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        ready
    };
    match tokio::time::timeout(limit, ready).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(CallError::NoLeader),
    }
}

/// Whether waiting for a leader would not help.
fn is_refusing(cluster: &Cluster) -> bool {
    cluster.refused().is_some() || cluster.cut_off().is_some()
}

fn disk_problem(stall: Duration) -> String {
    let seconds = stall.as_secs();
    format!("a write to this node's disk has not completed for {seconds} s: check the disk")
}

fn floor_problem() -> String {
    format!(
        "this node waits for cluster version {FLOOR_VERSION}. If the leader runs {FLOOR_RELEASE}, \
         start or remove the absent members, or transfer the leadership to this node"
    )
}

/// A leader that no majority has answered within the lease serves nobody: another one may have been elected.
fn quorum_answers(cluster: &Cluster) -> bool {
    cluster.quorum_age().is_none_or(|age| age < cluster.lease())
}

/// A node's standing in its cluster.
pub(crate) struct Standing {
    pub(crate) role: &'static str,
    pub(crate) term: u64,
    pub(crate) committed: u64,
    /// Whether it knows who leads.
    pub(crate) has_leader: bool,
    /// How old what it shows is, where that is too far behind the leader.
    pub(crate) lag: Duration,
    /// Since a majority was heard of.
    pub(crate) quorum_ack: Option<Duration>,
    /// Why it cannot serve, for a person.
    pub(crate) reason: Option<String>,
}

impl Readiness {
    /// How late a follower is, `behind` entries after its leader and with a last one of this age.
    fn lag(&self, behind: u64, age_us: i64) -> Duration {
        if behind <= self.behind_max {
            return Duration::ZERO;
        }
        Duration::from_micros(u64::try_from(age_us).unwrap_or(0))
    }

    /// Why one that stands still since `moved` is not healthy.
    fn stuck(behind: u64, moved: Duration) -> Option<String> {
        let seconds = moved.as_secs();
        (behind > 0 && moved > STUCK_MAX).then(|| {
            format!("this node is {behind} entries behind and has applied none for {seconds} s")
        })
    }

    /// Why one that is so late is not healthy.
    fn refusal(&self, behind: u64, lag: Duration) -> Option<String> {
        let age = lag.as_millis();
        (lag > self.lag_max).then(|| {
            format!(
                "this node is {behind} entries behind, and its last applied entry is {age} ms old"
            )
        })
    }
}

/// How the node stands; one alone leads in term 1.
pub(crate) fn standing(shared: &Shared, applied: u64) -> Standing {
    let Some(cluster) = shared.node.lifecycle.cluster.get() else {
        return Standing {
            role: "leader",
            term: 1,
            committed: applied,
            has_leader: true,
            lag: Duration::ZERO,
            quorum_ack: None,
            reason: shared.health.round.stall(shared.data.clock.monotonic_us()).map(disk_problem),
        };
    };
    let view = cluster.view();
    let committed = view.committed.0.max(applied);
    let behind = committed - applied;
    let lag = if shared.node.lifecycle.is_leading() {
        Duration::ZERO
    } else {
        let age_us = shared.data.clock.now().0 - shared.data.state.read().last_now().0;
        shared.health.readiness.lag(behind, age_us)
    };
    let moved = shared.health.moved.age(behind, applied, Micros(shared.data.clock.monotonic_us()));
    let (role, reason) = role(shared, cluster, &view, (behind, lag));
    // How long a node may be without a leader is for `Readiness` to say.
    let cut_off = cluster.cut_off().filter(|cause| *cause != CutOff::NoLeader);
    let reason = (cluster.disk_stall().map(disk_problem))
        .or_else(|| cut_off.map(|cause| cause.to_string()))
        .or(reason)
        .or_else(|| Readiness::stuck(behind, moved))
        .or_else(|| shared.node.lifecycle.awaits_floor().then(floor_problem))
        .or_else(|| {
            let is_waiting = shared.node.lifecycle.reads_await_time.load(Ordering::Acquire);
            is_waiting.then(|| "this node has not compared its clock with a majority's yet".into())
        });
    Standing {
        role,
        term: view.term,
        committed,
        has_leader: leader(
            shared,
            &view,
            view.is_leader && place(&shared.node.lifecycle) == Place::Here,
        )
        .is_some(),
        lag,
        quorum_ack: if shared.node.lifecycle.is_leading() { view.quorum_age } else { view.heard },
        reason,
    }
}

/// Who leads, as far as the node knows; `leads` says whether it serves as the leader itself. One that nobody answers is none,
/// nor is one that calls nobody any more.
fn leader(shared: &Shared, view: &View, leads: bool) -> Option<u64> {
    let is_heard = view.heard.is_some_and(|age| age < shared.health.readiness.heard_max);
    view.leader.filter(|leader| leads || (*leader != view.node && is_heard))
}

/// A member's role, and why it cannot serve.
fn role(
    shared: &Shared,
    cluster: &Cluster,
    view: &View,
    (behind, lag): (u64, Duration),
) -> (&'static str, Option<String>) {
    let own = view.members.iter().find(|member| member.node == view.node);
    if let Some(reason) = cluster.refused() {
        return ("learner", Some(reason));
    }
    if shared.node.lifecycle.is_leading() {
        return ("leader", leader_problem(quorum_answers(cluster), cluster.commit_stall()));
    }
    let Some(own) = own else {
        let reason = if view.members.is_empty() {
            "this node is empty: waiting to be added to a cluster, or to form one with all nodes in QUEEN_RAFT_PEERS"
        } else {
            "this node is not a cluster member: waiting to be added"
        };
        return ("learner", Some(reason.to_owned()));
    };
    if view.leader.is_none() || view.is_leader {
        return ("candidate", Some("there is no leader".to_owned()));
    }
    if view.heard.is_none_or(|age| age >= shared.health.readiness.heard_max) {
        let reason = "no contact from a leader: check the logs of this node and the leader";
        return ("candidate", Some(reason.to_owned()));
    }
    let role = if own.is_voter { "follower" } else { "learner" };
    (role, shared.health.readiness.refusal(behind, lag))
}

/// Why a leader is not healthy. Heartbeats can succeed while entries do not commit, so both are checked.
fn leader_problem(has_quorum: bool, commit_stall: Option<Duration>) -> Option<String> {
    if !has_quorum {
        return Some("this leader cannot reach a majority of the voters".to_owned());
    }
    let seconds = commit_stall?.as_secs();
    Some(format!(
        "this leader cannot commit: no progress for {seconds} s; check the disks of the voters and the links between them"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readiness::Moved;

    #[test]
    fn a_leader_that_cannot_commit_is_not_healthy() {
        let long = Some(Duration::from_secs(7));
        assert_eq!(leader_problem(true, None), None);
        assert!(leader_problem(true, long).unwrap().contains("cannot commit: no progress for 7 s"));
        assert!(leader_problem(false, long).unwrap().contains("cannot reach a majority"));
    }

    #[test]
    fn a_follower_that_is_behind_and_stands_still_is_not_healthy() {
        let moved = Moved::default();
        let at = |seconds: i64| Micros(seconds * 1_000_000);
        assert_eq!(moved.age(3, 7, at(100)), Duration::ZERO);
        assert_eq!(moved.age(3, 7, at(110)), Duration::from_secs(10));
        assert_eq!(moved.age(3, 8, at(120)), Duration::ZERO);
        assert_eq!(moved.age(0, 8, at(150)), Duration::ZERO);
        assert_eq!(moved.age(1, 8, at(170)), Duration::ZERO);
        assert_eq!(Readiness::stuck(1, STUCK_MAX), None);
        assert!(Readiness::stuck(1, Duration::from_secs(20)).is_some());
        assert_eq!(Readiness::stuck(0, Duration::from_secs(20)), None);
    }

    #[test]
    fn a_follower_is_late_by_entries_and_by_time() {
        let readiness = Readiness::default();
        let second = 1_000_000;
        assert_eq!(readiness.lag(1000, 9 * second), Duration::ZERO);
        assert_eq!(readiness.lag(1001, 2 * second), Duration::from_secs(2));
        // The leader's clock may be ahead.
        assert_eq!(readiness.lag(1001, -second), Duration::ZERO);
        assert_eq!(readiness.refusal(1001, Duration::from_secs(2)), None);
        let refusal = readiness.refusal(1001, Duration::from_millis(2001)).unwrap();
        assert_eq!(
            refusal,
            "this node is 1001 entries behind, and its last applied entry is 2001 ms old"
        );
    }
}
