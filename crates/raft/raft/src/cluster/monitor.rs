//! The member's periodic work: sends heartbeats, pings peers, and reports leader changes, quorum loss and stalled commits.
//!
//! It also gives up the leadership when this node's disk holds the cluster back, and finds out when this node is cut off.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use queen_record::ids::EntryIndex;
use tokio::sync::RwLock;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::disk_watch::LostTime;
use super::member::View;
use super::network::{Caller, Peer};
use super::reach::{CutOff, Port};
use super::room::RoomWatch;
use super::runtime::spawn;
use super::store::Shared;
use super::types::Raft;

pub(crate) const PING_EVERY: Duration = Duration::from_secs(1);
const LEADER_PING_EVERY: Duration = Duration::from_millis(150);
/// After this long without a leader, and at least five leases, requests no longer wait for one.
const LEADERLESS_MAX: Duration = Duration::from_secs(8);
/// A leader is stalled when it has applied nothing for this long although entries wait, and no voter is receiving any. A disk
/// is stalled when one write takes this long.
pub(crate) const STALL_AFTER: Duration = Duration::from_secs(3);
/// The same while entries are being transferred. By then the waiting requests have timed out.
const STALL_AFTER_TRANSFER: Duration = Duration::from_secs(30);

/// The monitor's latest findings.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Status {
    /// Leaders seen since this node started.
    pub(crate) leader_changes: u64,
    /// When a stalled leader last made progress.
    pub(crate) stalled_since: Option<Instant>,
    /// The round-trip time to the nearest majority; zero while it is unknown.
    pub(crate) quorum_round_trip: Duration,
}

pub(crate) struct Monitor {
    node: u64,
    raft: Raft,
    caller: Caller,
    store: Arc<Shared>,
    status: Status,
    /// The last leader and its term, and when this node first saw it.
    leader: Option<((u64, u64), Instant)>,
    /// The last unbroken period in which this node led a majority or heard a leader.
    had_leader: Option<Range<Instant>>,
    has_lost_quorum: bool,
    was_leader: bool,
    room: RoomWatch,
    lost_to_disk: LostTime,
    /// The applied index, and when it last moved or nothing was waiting.
    applied: (EntryIndex, Instant),
    /// The last ping of each member.
    pings: BTreeMap<u64, JoinHandle<()>>,
}

impl Monitor {
    pub(crate) fn new(node: u64, raft: Raft, caller: Caller, turn: Arc<RwLock<()>>) -> Self {
        let store = caller.store.clone();
        Self {
            room: RoomWatch::new(raft.clone(), turn),
            was_leader: false,
            node,
            raft,
            caller,
            store,
            status: Status::default(),
            leader: None,
            had_leader: None,
            has_lost_quorum: false,
            lost_to_disk: LostTime::default(),
            applied: (EntryIndex(0), Instant::now()),
            pings: BTreeMap::new(),
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut leader_since = None;
        while !self.store.stopped.subscribe().is_set() {
            let view = View::of(self.node, &self.raft, &self.store);
            if view.is_leader && self.raft.trigger().heartbeat().await.is_err() {
                // openraft has stopped, which the role watcher reports.
                return;
            }
            self.room.check(&view, &self.caller.refresh_members(&view));
            // openraft's leader never steps down by itself, however long no majority responds.
            let has_leader = view.is_leader && !self.has_lost_quorum
                || view.heard.is_some_and(|age| age < self.caller.timing.lease());
            leader_since = has_leader.then(|| leader_since.unwrap_or_else(Instant::now));
            if let Some(since) = leader_since {
                self.had_leader = Some(since..Instant::now());
                self.check_leader(&view);
                // Without a leader this node's membership may be out of date, and its greetings would mislead others.
                self.ping(&view);
            }
            self.check_quorum(&view);
            self.check_commits(&view);
            self.status.quorum_round_trip = self.quorum_round_trip(&view);
            *self.store.status.lock() = self.status;
            self.check_cut_off(&view, leader_since);
            self.check_disk(&view).await;
            self.pause(&view).await;
        }
    }

    /// Waits for one heartbeat interval, or until this node is elected.
    async fn pause(&self, view: &View) {
        let mut metrics = self.raft.server_metrics();
        let elected = async {
            while metrics.changed().await.is_ok() {
                if metrics.borrow_watched().state.is_leader() {
                    return true;
                }
            }
            false
        };
        let has_resigned = *self.store.resigned.borrow() == Some(view.term);
        tokio::select! {
            biased;
            () = sleep(self.caller.timing.heartbeat) => {}
            true = elected, if !view.is_leader && !has_resigned => {}
        }
    }

    fn check_leader(&mut self, view: &View) {
        let Some(leader) = view.leader else { return };
        if self.leader.is_none_or(|(known, _)| known != (leader, view.term)) {
            let previous = self.leader.map(|((previous, _), _)| previous);
            tracing::info!(leader, term = view.term, previous, "leader changed");
            self.leader = Some(((leader, view.term), Instant::now()));
            self.status.leader_changes += 1;
        }
    }

    fn check_quorum(&mut self, view: &View) {
        let has_followers = view.voters.iter().flatten().any(|voter| *voter != self.node);
        let age = view.quorum_age.or_else(|| self.leader.map(|(_, since)| since.elapsed()));
        let lease = self.caller.timing.lease();
        let is_lost = view.is_leader && has_followers && age.is_some_and(|age| age > lease);
        if is_lost && !self.has_lost_quorum {
            tracing::warn!(
                term = view.term,
                "no quorum acknowledgement for {lease:?}: this leader cannot commit until a majority of the voters responds"
            );
        } else if !is_lost && self.has_lost_quorum && view.is_leader {
            tracing::info!(term = view.term, "a majority of the voters responds again");
        }
        self.has_lost_quorum = is_lost;
    }

    fn check_commits(&mut self, view: &View) {
        let applied = *self.store.applied.borrow();
        if !view.is_leader || applied >= view.last || applied != self.applied.0 {
            self.applied = (applied, Instant::now());
            if self.status.stalled_since.take().is_some() && view.is_leader {
                tracing::info!(applied = applied.0, "the leader commits again");
            }
            return;
        }
        let voters = view.voters.iter().flatten();
        let transferred = voters.filter_map(|voter| self.store.network.replicated_at(*voter)).max();
        let is_transferring = transferred.is_some_and(|at| at.elapsed() < STALL_AFTER);
        let limit = if is_transferring { STALL_AFTER_TRANSFER } else { STALL_AFTER };
        if self.status.stalled_since.is_none() && self.applied.1.elapsed() > limit {
            self.status.stalled_since = Some(self.applied.1);
            tracing::error!(
                last = view.last.0,
                synced = self.store.flushed.borrow().0,
                committed = view.committed.0,
                applied = applied.0,
                "the leader cannot commit: no entry was applied for {limit:?}; check the disks of the voters and the links to them"
            );
        }
    }

    /// Transfers the leadership once this node's disk has delayed committed entries for as long as a leader may be silent.
    async fn check_disk(&mut self, view: &View) {
        if !view.is_leader {
            self.lost_to_disk = LostTime::default();
            return;
        }
        let (timing, disk) = (self.caller.timing, &self.store.disk_watch);
        let round_trips = view.members.iter().filter(|member| member.is_voter);
        let round_trips = round_trips.filter_map(|voter| self.store.network.round_trip(voter.node));
        let peers = disk.outpaced(round_trips.max().unwrap_or_default(), timing);
        if self.lost_to_disk.count(timing.heartbeat, peers.is_some()) < timing.lease() {
            return;
        }
        let (Some(peers), Some(to)) = (peers, view.successor(view.committed, timing, &self.store))
        else {
            return;
        };
        tracing::error!(
            to,
            own_ms = disk.busy_for().unwrap_or_default().as_millis(),
            peers_ms = peers.as_millis(),
            "the leader's disk is too slow: transferring leadership to a node with a faster one"
        );
        // openraft proposes nothing more in this term and stops its heartbeats, so the others elect even if `to` does not.
        if self.raft.trigger().transfer_leader(to).await.is_ok() {
            self.store.resigned.send_replace(Some(view.term));
        }
    }

    fn check_cut_off(&self, view: &View, leader_since: Option<Instant>) {
        let lease = self.caller.timing.lease();
        let disk = &self.store.disk_watch;
        // The next leader will need a vote stored here, whether or not its request has arrived.
        let blocked = if leader_since.is_some() { disk.blocking_for() } else { disk.busy_for() };
        let now = if blocked > Some(lease) {
            Some(CutOff::DiskBlocked)
        } else if let Some(since) = leader_since {
            let leader = view.leader.filter(|_| !view.is_leader).zip(*self.store.heard.lock());
            let broken = |(id, at)| self.store.probes.broken((id, view.term), &(since..at), lease);
            leader.and_then(broken).map(CutOff::Unreachable)
        } else {
            let is_long = |had: &Range<Instant>| had.end.elapsed() > LEADERLESS_MAX.max(5 * lease);
            self.had_leader.as_ref().is_some_and(is_long).then_some(CutOff::NoLeader)
        };
        if *self.store.cut_off.borrow() == now {
            return;
        }
        match (self.store.cut_off.send_replace(now.clone()), now) {
            (None, Some(cause)) => tracing::warn!("this node refuses requests: {cause}"),
            (_, None) => tracing::info!("this node accepts requests again"),
            // The error of a probe may differ each time.
            (Some(_), Some(_)) => {}
        }
    }

    fn quorum_round_trip(&self, view: &View) -> Duration {
        let of_set = |voters: &Vec<u64>| {
            let time = |voter: &u64| {
                if *voter == self.node {
                    Some(Duration::ZERO)
                } else {
                    self.store.network.round_trip(*voter)
                }
            };
            let mut times: Vec<Duration> = voters.iter().filter_map(time).collect();
            times.sort_unstable();
            times.get(voters.len() / 2).copied()
        };
        view.voters.iter().filter_map(of_set).max().unwrap_or_default()
    }

    /// Gets each member's report and measures the round trip, which also keeps a connection ready
    /// for an election. A failed ping of the leader is recorded, and repeated sooner.
    fn ping(&mut self, view: &View) {
        let is_leader = view.is_leader;
        if !std::mem::replace(&mut self.was_leader, is_leader) && is_leader {
            // A new leader asks at once.
            std::mem::take(&mut self.pings).values().for_each(JoinHandle::abort);
        }
        self.pings.retain(|_, ping| !ping.is_finished());
        let is_current =
            *self.store.applied.borrow() >= view.membership_index.unwrap_or(EntryIndex(0));
        if !is_leader && !is_current {
            return;
        }
        let every = if is_leader { LEADER_PING_EVERY } else { PING_EVERY };
        for member in view
            .members
            .iter()
            .filter(|member| member.node != self.node && member.at.disk.is_some())
        {
            self.pings.entry(member.node).or_insert_with(|| {
                let mut peer = Peer::new(self.caller.clone(), member.node, member.at.raft.clone());
                let leader = view.leader.filter(|leader| *leader == member.node);
                let (store, term) = (self.store.clone(), view.term);
                let caller = self.caller.clone();
                let node = member.node;
                spawn(async move {
                    let began = Instant::now();
                    let result = caller.fetch_report(node, &mut peer).await;
                    let result = result.map_err(|failed| failed.to_string());
                    drop(peer);
                    let is_urgent = result.is_err() && leader.is_some();
                    if let Err(failed) = &result {
                        tracing::debug!("ping failed: {failed}");
                    }
                    if let Some(leader) = leader {
                        store.probes.record(Port::Raft, (leader, term), began.elapsed(), result);
                    }
                    sleep(if is_urgent { PING_EVERY / 4 } else { every }).await;
                })
            });
        }
    }
}
