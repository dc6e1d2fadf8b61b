//! J18: a connected majority commits and keeps its leader, whatever happens to the links of one follower.
//! A majority with working disks commits, whichever node's disk hangs or is slow.

use std::sync::Arc;
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{KvOp, KvOutcome, RequestId};
use queen_raft::CutOff;
use queen_record::ids::Tenant;
use tokio::time::{Instant, sleep, timeout};

use super::node::LiveNode;
use super::world::World;
use super::{SERVES_WITHIN, live, within};
use crate::client::keys;
use crate::rng::Rng;

/// How long a write or a read barrier may take.
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// How long writes may pause when the leader's disk goes bad, beyond twenty round trips for the election and its connections.
const HAND_OVER_MAX: Duration = Duration::from_secs(5);
/// How long a follower may take to find that it cannot connect to the leader.
const CUT_OFF_WITHIN: Duration = Duration::from_secs(6);

/// What happens to one follower while the others stay connected.
#[derive(Clone, Copy, Debug)]
pub(super) enum BadLink {
    /// It receives nothing from the leader, and can still send to everyone.
    Deaf,
    /// Its connections with the leader are reset and refused.
    Rejected,
    /// It reaches no other node.
    Isolated,
    /// Everything from the leader takes longer than the election timeout.
    Slow,
    /// It hears the leader, but the connections that it opens to the leader are dropped.
    CannotConnect,
    /// It can connect to the leader, but the leader's connections to it are dropped.
    Unreachable,
}

impl BadLink {
    pub(super) const ALL: [Self; 6] = [
        Self::Deaf,
        Self::Rejected,
        Self::Isolated,
        Self::Slow,
        Self::CannotConnect,
        Self::Unreachable,
    ];

    fn apply(self, world: &World, leader: u64, follower: u64) {
        let net = &world.watchers.net;
        match self {
            Self::Deaf => net.cut(leader, follower),
            Self::Rejected => {
                net.reject(leader, follower);
                net.reject(follower, leader);
            }
            Self::Isolated => {
                for other in world.nodes() {
                    net.cut(other, follower);
                    net.cut(follower, other);
                }
            }
            Self::Slow => net.slow(leader, follower, 2 * world.sizes.election),
            Self::CannotConnect => net.firewall(follower, leader),
            Self::Unreachable => net.firewall(leader, follower),
        }
    }
}

/// Checks a healed cluster with one bad link, and then one bad disk, that the seed draws.
pub(super) async fn check(world: &World, rng: &mut Rng) {
    let judge = &world.watchers.judge;
    let Some(leader) = settled_leader(world).await else {
        return judge.violated("J18 the nodes never agree on a leader".to_owned());
    };
    let mut followers = world.nodes();
    followers.retain(|node| *node != leader.node);
    let mut draw = |count: usize| usize::try_from(rng.below(count as u64)).unwrap_or(0);
    // With fewer than three nodes, the majority needs every follower.
    if followers.len() >= 2
        && let Some(follower) = followers.get(draw(followers.len()))
        && let Some(link) = BadLink::ALL.get(draw(BadLink::ALL.len()))
    {
        match survives(world, &leader, *follower, *link).await {
            Ok(()) => judge.count("liveness checked"),
            Err(reason) => judge.violated(format!("J18 with node {follower} {link:?}: {reason}")),
        }
        let disk = if draw(2) == 0 { BadDisk::Hung } else { BadDisk::Slow };
        let follower = (draw(3) == 0).then_some(*follower);
        match commits_without(world, follower, disk).await {
            Ok(()) => judge.count("liveness checked with a bad disk"),
            Err(reason) => judge.violated(format!("J18 with a {disk:?} disk: {reason}")),
        }
    }
}

/// What happens to one node's disk while the others work.
#[derive(Clone, Copy, Debug)]
pub(super) enum BadDisk {
    Hung,
    /// Each write takes an election timeout.
    Slow,
}

/// Writes while the disk of `follower`, or else of the leader, is bad. A leader must hand over, and only then.
pub(super) async fn commits_without(
    world: &World,
    follower: Option<u64>,
    disk: BadDisk,
) -> Result<(), String> {
    let first = settled_leader(world).await.ok_or("the nodes never agree on a leader")?;
    // A write that must first connect to a restarted follower makes that follower's disk look slow, and the leader then waits longer.
    write(&first, keys::incr("liveness")).await;
    let mut leader = settled_leader(world).await.ok_or("the nodes never agree on a leader")?;
    let bad = follower.unwrap_or(leader.node);
    world.watchers.trace.note(format_args!("liveness: the disk of node {bad} is {disk:?}"));
    let round_trip = leader.cluster().peers().iter().filter_map(|peer| peer.round_trip).max();
    let pause_max = HAND_OVER_MAX + 20 * round_trip.unwrap_or_default();
    let checked_for = 3 * world.sizes.election;
    match disk {
        BadDisk::Hung => world.hang_disk(bad, pause_max + checked_for + RESPONSE_MAX),
        BadDisk::Slow => {
            world.slow_disk(bad, world.sizes.election.as_millis().try_into().unwrap_or(u64::MAX));
        }
    }
    if bad == leader.node {
        let next = timeout(pause_max, successor(world, &leader)).await;
        leader = next.map_err(|_| format!("no other node than {bad} commits in {pause_max:?}"))?;
    }
    serves(&leader, leader.cluster().view().term, checked_for).await?;
    world.slow_disk(bad, 0);
    settled_leader(world).await.map(drop).ok_or(format!("node {bad} does not catch up"))
}

/// Writes to `old` for as long as it leads, and returns the next leader once that has committed a write.
async fn successor(world: &World, old: &LiveNode) -> Arc<LiveNode> {
    loop {
        if old.leads() {
            write(old, keys::incr("liveness")).await;
        }
        let next = live(world).into_iter().find(|node| node.node != old.node && node.leads());
        if let Some(next) = next
            && write(&next, keys::incr("liveness")).await.is_some()
        {
            return next;
        }
        sleep(Duration::from_millis(5)).await;
    }
}

/// Waits for a leader that plans and that all nodes have heard recently, while all of them run.
pub(super) async fn settled_leader(world: &World) -> Option<Arc<LiveNode>> {
    let find = || {
        let leader = live(world).into_iter().find(|node| node.leads())?;
        let view = leader.cluster().view();
        let follows = |node: &u64| {
            view.members.iter().any(|member| {
                let is_recent = member.answered.is_some_and(|age| age < world.sizes.election / 2);
                member.node == *node && is_recent && member.matched >= Some(view.last)
            })
        };
        // A node confirms a snapshot just before it restarts to load it.
        let is_running = live(world).len() == world.nodes().len();
        (is_running && world.nodes().iter().all(follows)).then_some(leader)
    };
    within(SERVES_WITHIN, || find().is_some()).await;
    find()
}

/// Writes and reads while a follower's link is bad, and after it has healed.
pub(super) async fn survives(
    world: &World,
    leader: &LiveNode,
    follower: u64,
    link: BadLink,
) -> Result<(), String> {
    world.watchers.trace.note(format_args!("liveness: node {follower} is {link:?}"));
    let term = leader.cluster().view().term;
    link.apply(world, leader.node, follower);
    serves(leader, term, 5 * world.sizes.election).await?;
    let cut_off = || world.node(follower).and_then(|node| node.cluster().cut_off());
    let is_told = || matches!(cut_off(), Some(CutOff::Unreachable(_)));
    if matches!(link, BadLink::CannotConnect) && !within(CUT_OFF_WITHIN, is_told).await {
        return Err("it does not report that it cannot connect".to_owned());
    }
    world.watchers.net.heal(|_, _| true);
    serves(leader, term, 3 * world.sizes.election).await?;
    within(CUT_OFF_WITHIN, || cut_off().is_none()).await;
    cut_off().map_or(Ok(()), |cause| Err(format!("after the link has healed: {cause}")))
}

/// Checks for a while that the leader stays in its term, commits writes and confirms reads.
pub(super) async fn serves(leader: &LiveNode, term: u64, duration: Duration) -> Result<(), String> {
    let until = Instant::now() + duration;
    while Instant::now() < until {
        let written = timeout(RESPONSE_MAX, write(leader, keys::incr("liveness"))).await;
        let read = timeout(RESPONSE_MAX, leader.cluster().ready_to_read()).await;
        let now = leader.cluster().view().term;
        if !matches!((&written, &read), (Ok(Some(_)), Ok(Ok(())))) || now != term {
            return Err(format!(
                "leader {} of term {term} is in term {now}; write {written:?}, read {read:?}",
                leader.node
            ));
        }
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Sends one operation on a key to a node; `None` if it has no outcome.
pub(super) async fn write(node: &LiveNode, op: KvOp) -> Option<KvOutcome> {
    let id = node.new_request_id();
    let request = RequestId { id, asked_before: None };
    node.api.kv(Tenant::DEFAULT, vec![op], request, Duration::from_hours(1)).await.ok()
}
