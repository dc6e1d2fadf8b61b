//! The handle on a running member: who leads, who belongs to it, and its end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use queen_record::ids::EntryIndex;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::agree::{Compared, Digested};
use super::changes::{Rules, at_rest};
use super::errands::NotRun;
use super::identity::Identity;
use super::machine::{Core, Event};
use super::monitor::STALL_AFTER;
use super::network::{Caller, PeerStats, Traffic};
use super::purge::LogRetention;
use super::reach::{CutOff, Port};
use super::snapshot::receive::SnapshotNeed;
use super::start::ClusterOptions;
use super::store::Shared;
use super::timing::Timing;
use super::types::{Member, Raft, entry_index, log_id, raft_index};

/// How long the library has to end.
const END_MAX: Duration = Duration::from_secs(5);

/// How long handing over may take, and how often it is asked again.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);
const HAND_OVER_EVERY: Duration = Duration::from_millis(100);

/// A member is live that answered within this many times the least silence before an election.
pub(crate) const LIVE_ELECTIONS: u32 = 2;

/// A member of a cluster.
pub struct Cluster {
    node: u64,
    pub(crate) raft: Raft,
    /// Held while a change of the membership runs.
    pub(crate) changing: tokio::sync::Semaphore,
    /// Held while directories are named in the membership.
    pub(crate) naming: Arc<tokio::sync::Mutex<()>>,
    /// Shared by the core's entries in flight; exclusive during a change of the membership.
    pub(crate) turn: Arc<tokio::sync::RwLock<()>>,
    /// When the lead was last given away for a client.
    pub(crate) passed_on: tokio::sync::Mutex<Option<tokio::time::Instant>>,
    /// What changes are held against.
    pub(crate) rules: Rules,
    pub(crate) identity: Arc<Identity>,
    /// Reaches other members.
    pub(crate) caller: Caller,
    pub(crate) holds: Arc<super::remote::Holds>,
    core: Core,
    shared: Arc<Shared>,
    /// What runs it, when that is its own.
    ends: Mutex<Option<(Runtime, JoinHandle<()>)>>,
}

/// What a member shares with its tasks.
pub(crate) struct Handles {
    pub(crate) holds: Arc<super::remote::Holds>,
    pub(crate) raft: Raft,
    pub(crate) caller: Caller,
    pub(crate) naming: Arc<tokio::sync::Mutex<()>>,
    pub(crate) turn: Arc<tokio::sync::RwLock<()>>,
}

/// What a member knows of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Whose view it is.
    pub node: u64,
    /// The current term.
    pub term: u64,
    /// Who leads; `None` while nobody is known to.
    pub leader: Option<u64>,
    /// Whether this member leads.
    pub is_leader: bool,
    /// Voters of the membership in force; two sets while it changes.
    pub voters: Vec<Vec<u64>>,
    /// Entry of that membership.
    pub membership_index: Option<EntryIndex>,
    /// Whether that membership is committed.
    pub is_committed: bool,
    /// The last entry in this member's log.
    pub last: EntryIndex,
    /// The last entry that this member knows to be committed.
    pub committed: EntryIndex,
    /// Time since a majority answered the leader, if this member leads others.
    pub quorum_age: Option<Duration>,
    /// Time since a leader called, if one did.
    pub heard: Option<Duration>,
    /// All members.
    pub members: Vec<MemberView>,
}

/// A member as another one sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// Its number.
    pub node: u64,
    /// Where it is reached.
    pub at: Member,
    /// Whether it votes.
    pub is_voter: bool,
    /// The last entry that it is known to hold; only a leader knows.
    pub matched: Option<EntryIndex>,
    /// Time since its last answer; only a leader knows.
    pub answered: Option<Duration>,
}

impl View {
    /// What a member knows now.
    pub(crate) fn of(node: u64, raft: &Raft, shared: &Shared) -> Self {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let voters: Vec<Vec<u64>> =
            stored.get_joint_config().iter().map(|set| set.iter().copied().collect()).collect();
        let matched = metrics.replication.as_ref();
        let heard = metrics.heartbeat.as_ref();
        let has_resigned = *shared.resigned.borrow() == Some(metrics.current_term);
        let is_leader = metrics.state.is_leader() && !has_resigned;
        let committed = metrics.cluster_committed.or(metrics.local_committed);
        let last = metrics.last_log_index.map_or(EntryIndex(0), entry_index);
        let members = stored.nodes().map(|(id, at)| {
            let own = is_leader && *id == node;
            let matching = matched.and_then(|all| all.get(id)).copied().flatten();
            let age = heard.and_then(|all| all.get(id)).and_then(Option::as_ref);
            MemberView {
                node: *id,
                at: at.clone(),
                is_voter: voters.iter().any(|set| set.contains(id)),
                matched: if own { Some(last) } else { matching.map(|id| entry_index(id.index)) },
                answered: if own { Some(Duration::ZERO) } else { age.map(|at| at.elapsed()) },
            }
        });
        Self {
            node,
            term: metrics.current_term,
            leader: metrics.current_leader.filter(|_| !has_resigned),
            is_leader,
            membership_index: stored.log_id().map(|id| entry_index(id.index)),
            is_committed: metrics.committed_membership_config.log_id() == stored.log_id(),
            last,
            committed: committed.map_or(EntryIndex(0), |id| entry_index(id.index)),
            quorum_age: quorum_age(
                node,
                &voters,
                metrics.last_quorum_acked.as_ref().map(|at| at.elapsed()),
            ),
            heard: shared.heard.lock().map(|at| at.elapsed()),
            members: members.collect(),
            voters,
        }
    }

    /// The voter that is best to lead next: it has answered lately, holds an entry, and has the most of the log.
    /// A full voter comes last.
    pub(crate) fn successor(
        &self,
        holds: EntryIndex,
        timing: Timing,
        store: &Shared,
    ) -> Option<u64> {
        let reports = store.members();
        let has_room = |node| reports.get(node).is_none_or(|member| !member.is_full());
        let is_able = |member: &&MemberView| {
            member.is_voter
                && member.node != self.node
                && member.answered.is_some_and(|age| age < timing.recent())
                && member.matched.unwrap_or(EntryIndex(0)) >= holds
        };
        // Of two that have the same, who answered last.
        let most = |member: &&MemberView| {
            (has_room(member.node), member.matched, std::cmp::Reverse(member.answered))
        };
        self.members.iter().filter(is_able).max_by_key(most).map(|member| member.node)
    }
}

impl Cluster {
    pub(crate) fn new(
        options: &ClusterOptions,
        handles: Handles,
        core: Core,
        shared: Arc<Shared>,
    ) -> Self {
        let Handles { raft, caller, naming, turn, holds } = handles;
        let changing = tokio::sync::Semaphore::new(1);
        let ends = Mutex::default();
        let rules = Rules {
            promote_lag_max: options.promote_lag_max,
            live_within: LIVE_ELECTIONS * options.election,
        };
        Self {
            node: options.node,
            raft,
            changing,
            naming,
            turn,
            holds,
            passed_on: tokio::sync::Mutex::default(),
            rules,
            identity: caller.identity.clone(),
            caller,
            core,
            shared,
            ends,
        }
    }

    /// Why this member's directory has no place in its cluster, and what to do about it; `None` when it has.
    pub fn refused(&self) -> Option<String> {
        self.identity.refused()
    }

    /// The runtime and the writer's thread are this member's own, and end with it.
    pub(crate) fn own(&self, runtime: Runtime, writer: JoinHandle<()>) {
        *self.ends.lock() = Some((runtime, writer));
    }

    /// Runs `work` in the context of this member's runtime, so that it can spawn tasks there.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let runtime = self.ends.lock().as_ref().map(|(runtime, _)| runtime.handle().clone());
        let _entered = runtime.as_ref().map(tokio::runtime::Handle::enter);
        work()
    }

    /// Entries that a learner may be behind when it becomes a voter.
    pub fn promote_lag_max(&self) -> u64 {
        self.rules.promote_lag_max
    }

    /// A member that answered the leader within this time is live.
    pub fn live_within(&self) -> Duration {
        self.rules.live_within
    }

    /// The silence after which the other members replace a leader.
    pub fn lease(&self) -> Duration {
        self.caller.timing.lease()
    }

    /// Whether this member is receiving a snapshot, or may be about to.
    pub fn snapshot_need(&self) -> SnapshotNeed {
        SnapshotNeed::of(&self.shared)
    }

    /// What this member knows now.
    pub fn view(&self) -> View {
        View::of(self.node, &self.raft, &self.shared)
    }

    /// Time since a majority answered; `None` when this member leads nobody else.
    pub fn quorum_age(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acked = metrics.last_quorum_acked.as_ref().map(|at| at.elapsed());
        let sets = metrics.membership_config.get_joint_config();
        let voters: Vec<Vec<u64>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
        quorum_age(self.node, &voters, acked)
    }

    /// Completes when what is read from this node's state is no older than this call, whoever leads.
    ///
    /// # Errors
    /// There is no leader, or it cannot know.
    pub async fn ready_to_read(&self) -> Result<(), String> {
        let index = self.shared.reads.get().await?;
        tokio::select! {
            biased;
            () = self.shared.applied.until_at_least(index) => Ok(()),
            cause = self.shared.until_cut_off() => Err(cause.to_string()),
        }
    }

    /// Why this member should refuse requests at once, if it should.
    pub fn cut_off(&self) -> Option<CutOff> {
        self.shared.cut_off.borrow().clone()
    }

    /// Whether this node is outside its cluster, so that no leader serves it until it is added.
    pub fn is_outside(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let has_cluster =
            membership.nodes().next().is_some() || self.shared.is_joining.load(Ordering::Relaxed);
        has_cluster && membership.get_node(&self.node).is_none() && !metrics.state.is_leader()
    }

    /// Records a probe of the leader's HTTP port at `address`, which took `took` and has just ended.
    pub fn leader_probed(&self, address: &str, took: Duration, result: Result<(), String>) {
        let view = self.view();
        let leader = view.members.iter().find(|member| Some(member.node) == view.leader);
        if let Some(leader) = leader.filter(|leader| leader.at.http == address) {
            self.shared.probes.record(Port::Http, (leader.node, view.term), took, result);
        }
    }

    /// How long the current write to the log has taken, once that is too long for a healthy disk.
    pub fn disk_stall(&self) -> Option<Duration> {
        self.shared.disk_watch.busy_for().filter(|time| *time > STALL_AFTER)
    }

    /// How long this leader has been unable to commit its entries; `None` while it makes progress, and on other nodes.
    pub fn commit_stall(&self) -> Option<Duration> {
        self.shared.status.lock().stalled_since.map(|since| since.elapsed())
    }

    /// The number of leaders that this node has seen since it started, the first one included.
    pub fn leader_changes(&self) -> u64 {
        self.shared.status.lock().leader_changes
    }

    /// Bytes exchanged with all other nodes since the start, by channel.
    pub fn traffic(&self) -> Vec<Traffic> {
        self.shared.network.total()
    }

    /// Round-trip time and traffic for each other member.
    pub fn peers(&self) -> Vec<PeerStats> {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let others = membership.nodes().filter(|(node, _)| **node != self.node);
        others.map(|(node, _)| self.shared.network.of(*node)).collect()
    }

    /// Where the leader is reached, if it is another node. The stored vote is not enough: this node must be a member and must
    /// have heard from a leader since it started, which a removed node or one with the wrong token has not.
    pub fn leader(&self) -> Option<Member> {
        let has_heard = self.shared.heard.lock().is_some();
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        if !has_heard || metrics.membership_config.get_node(&self.node).is_none() {
            return None;
        }
        let leader = metrics.current_leader.filter(|leader| *leader != self.node)?;
        metrics.membership_config.get_node(&leader).cloned()
    }

    /// Bounds the raft log by bytes and by disk usage, in addition to the limits of [`ClusterOptions`].
    pub fn set_log_retention(&self, limits: LogRetention) {
        *self.shared.retention.lock() = limits;
    }

    /// Purges the entries up to `index` as soon as no member and no standby needs them.
    pub fn purge_through(&self, index: EntryIndex) {
        *self.shared.unwanted.lock() = index;
    }

    /// Notes that the store covers this entry, which has this term.
    pub fn checkpointed(&self, index: EntryIndex, term: u64) {
        let id = raft_index(index).map(|at| log_id(term, at));
        self.shared.durable.send_if_modified(|known| {
            let is_newer = id > *known;
            if is_newer {
                *known = id;
            }
            is_newer
        });
    }

    /// Has the leader carry something out.
    ///
    /// # Errors
    /// [`NotRun`]: whether it was sent.
    pub async fn errand(&self, errand: Bytes) -> Result<Bytes, NotRun> {
        self.shared.outbox.run(errand).await
    }

    /// Notes the digest of this node's rows after an entry: the others are asked for theirs.
    pub fn digested(&self, digest: Digested) {
        self.shared.digests.add(digest);
    }

    /// What came of the newest comparison with the others.
    pub fn compared(&self) -> watch::Receiver<Option<Compared>> {
        self.shared.digests.compared.subscribe()
    }

    /// Gives the lead to the voter that has the most of the log, if this member leads. Blocks until another one leads, or
    /// nobody took it in time.
    pub fn hand_over(&self) {
        let Some(runtime) = self.ends.lock().as_ref().map(|(runtime, _)| runtime.handle().clone())
        else {
            return;
        };
        let began = Instant::now();
        let mut successor = None;
        while began.elapsed() < HAND_OVER_MAX {
            let view = self.view();
            if !view.is_leader {
                if let Some(to) = successor {
                    let ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
                    tracing::info!(to = view.leader.unwrap_or(to), ms, "leadership handed off");
                }
                return;
            }
            let Some(to) = view.successor(EntryIndex(0), self.caller.timing, &self.shared) else {
                return;
            };
            let raft = self.raft.clone();
            runtime.spawn(at_rest(self.turn.clone(), async move {
                raft.trigger().transfer_leader(to).await
            }));
            successor = Some(to);
            std::thread::park_timeout(HAND_OVER_EVERY);
        }
        tracing::warn!("leadership transfer timed out: the other nodes will hold an election");
    }

    /// Takes this member out of its cluster's business at once, because it cannot go on: a leader that only called the others
    /// would keep them from electing one. Returns before that is done.
    pub fn abandon(&self) {
        self.shared.stopped.set();
        if let Some((runtime, _)) = self.ends.lock().as_ref() {
            let raft = self.raft.clone();
            runtime.spawn(async move {
                if let Err(error) = raft.shutdown().await {
                    tracing::warn!("the consensus library did not shut down cleanly: {error}");
                }
            });
        }
    }

    /// Lets go of the proposal that is out, if one is, and takes no other: the core comes to rest.
    pub fn begin_stop(&self) {
        self.core.tell(Event::Stop);
    }

    /// Ends the library, its threads and its connections. Blocks; the core has ended before.
    pub fn stop(&self) {
        let Some((runtime, writer)) = self.ends.lock().take() else { return };
        runtime.block_on(self.end());
        // The store, and with it the writer's orders, go with the library's tasks.
        runtime.shutdown_timeout(END_MAX);
        if writer.join().is_err() {
            tracing::error!("the log writer panicked");
        }
    }
}

impl Cluster {
    /// Ends the library and its connections; the core has ended before.
    pub async fn end(&self) {
        self.shared.stopped.set();
        let ended = tokio::time::timeout(END_MAX, self.raft.shutdown()).await;
        if !matches!(ended, Ok(Ok(()))) {
            tracing::warn!("the consensus library did not shut down cleanly");
        }
    }

    /// Tells this member, if it leads, to give the lead to another one, whether that is well or not.
    pub async fn give_lead(&self, to: u64) {
        // One that does not lead, or has ended, has nothing to give.
        drop(self.raft.trigger().transfer_leader(to).await);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Time since a majority answered. A sole voter is its own majority: nobody answers it, and it waits for nobody.
fn quorum_age(node: u64, voters: &[Vec<u64>], acked: Option<Duration>) -> Option<Duration> {
    let is_alone = voters.iter().all(|set| *set == [node]);
    acked.filter(|_| !is_alone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sole_voter_needs_no_answer() {
        let age = Some(Duration::from_mins(1));
        assert_eq!(quorum_age(1, &[vec![1]], age), None);
        assert_eq!(quorum_age(1, &[vec![1, 2, 3]], age), age);
        // While the membership changes both sets must agree.
        assert_eq!(quorum_age(1, &[vec![1], vec![1, 2]], age), age);
        assert_eq!(quorum_age(1, &[vec![2]], age), age);
    }
}
