//! Three nodes with the default timeouts on a given network. All times are simulated.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use queen_broker::api::{KvAction, KvOp};
use queen_raft::{Change, CutOff};
use queen_sim_env::net::{Delays, Net};
use queen_sim_env::trace::Trace;
use queen_sim_judge::Judge;
use tokio::time::{Instant, sleep, timeout};

use super::liveness::{BadDisk, BadLink, commits_without, serves, settled_leader, survives, write};
use super::nemesis::{admit, change};
use super::node::{LiveNode, Sizes, Watchers, member_of};
use super::world::{End, World};
use super::{live, sizes, within};
use crate::client::keys;
use crate::rng::Rng;

const SECOND: Duration = Duration::from_secs(1);
const ZONES: Delays = Delays { latency_ms: 9, ..Delays::LOCAL };
const REGIONS: Delays = Delays { latency_ms: 99, connect_ms: 120, ..Delays::LOCAL };

fn start(seed: u64, delays: Delays, election: Duration) -> World {
    let world = stopped(seed, delays, election);
    world.begin_all();
    world
}

fn stopped(seed: u64, delays: Delays, election: Duration) -> World {
    let trace = Trace::new(false);
    let (judge, net) =
        (Judge::new(trace.clone()), Net::new(Rng::new(seed).into_below(), delays, trace.clone()));
    let sizes = Sizes {
        election,
        disk_ms: 1,
        log_keep: 4096,
        cache_bytes: 64 << 20,
        ..sizes(&mut Rng::new(seed))
    };
    World::new(Watchers { trace, judge, net }, sizes, 3, seed, &[])
}

/// The cluster, its leader and the followers' ids.
async fn cluster(seed: u64, delays: Delays) -> (World, Arc<LiveNode>, [u64; 2]) {
    let world = start(seed, delays, SECOND);
    settled_leader(&world).await.unwrap();
    sleep(2 * SECOND).await;
    let leader = settled_leader(&world).await.unwrap();
    let followers = [leader.node % 3 + 1, (leader.node + 1) % 3 + 1];
    (world, leader, followers)
}

/// Mean latency of consecutive writes.
async fn latency(node: &LiveNode, count: u32) -> Duration {
    let began = Instant::now();
    for _ in 0..count {
        write(node, keys::incr("n")).await.unwrap();
    }
    began.elapsed() / count
}

/// Waits until another node leads and has committed a write.
async fn successor(world: &World, old: u64) -> Arc<LiveNode> {
    let find = || live(world).into_iter().find(|node| node.node != old && node.leads());
    assert!(within(30 * SECOND, || find().is_some()).await);
    let next = find().unwrap();
    latency(&next, 1).await;
    next
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_take_one_round_trip_each() {
    let (_world, leader, _) = cluster(1, REGIONS).await;
    let alone = latency(&leader, 1).await;
    let client = async |number: u32| {
        sleep(number * Duration::from_millis(7)).await;
        latency(&leader, 10).await
    };
    let slowest = join_all((0..16).map(client)).await.into_iter().max().unwrap();
    assert!(slowest < alone.mul_f64(1.2), "{slowest:?} against {alone:?}");
}

/// Four are the least: the entry and its response, for each follower. Heartbeats count too.
#[tokio::test(start_paused = true)]
async fn an_entry_takes_at_most_four_and_a_half_messages_under_steady_load() {
    let (world, leader, _) = cluster(25, Delays::LOCAL).await;
    let before = world.watchers.net.writes();
    latency(&leader, 400).await;
    let messages = world.watchers.net.writes() - before;
    assert!((1600..=1800).contains(&messages), "{messages} messages for 400 entries");
}

#[tokio::test(start_paused = true)]
async fn followers_learn_the_last_commit_without_a_heartbeat_and_reads_do_not_wait_for_it() {
    let (world, leader, [follower, _]) = cluster(26, Delays::LOCAL).await;
    let follower = world.node(follower).unwrap();
    let read = async || {
        let began = Instant::now();
        follower.cluster().ready_to_read().await.unwrap();
        began.elapsed()
    };
    read().await;
    // The network's delay varies.
    let mut idle = Duration::ZERO;
    for _ in 0..20 {
        idle = idle.max(read().await);
    }
    for writes in 1..12 {
        latency(&leader, writes).await;
        assert!(read().await <= idle, "after {writes} writes");
        latency(&leader, writes).await;
        sleep(Duration::from_millis(10)).await;
        assert_eq!(follower.cluster().view().committed, leader.cluster().view().committed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_cluster_keeps_its_leader_and_serves_reads_on_followers() {
    let (world, leader, [follower, _]) = cluster(2, REGIONS).await;
    serves(&leader, leader.cluster().view().term, 20 * SECOND).await.unwrap();
    let follower = world.node(follower).unwrap();
    timeout(2 * SECOND, follower.cluster().ready_to_read()).await.unwrap().unwrap();
    for peer in follower.cluster().peers() {
        assert!((200..210).contains(&peer.round_trip.unwrap().as_millis()), "{peer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_entry_on_a_slow_link_is_sent_once() {
    let (world, leader, [follower, _]) = cluster(3, Delays { bytes_per_ms: 100, ..ZONES }).await;
    let (term, began) = (leader.cluster().view().term, Instant::now());
    let is_stalled = within(30 * SECOND, || leader.cluster().commit_stall().is_some());
    tokio::select! {
        written = write(&leader, keys::put("large", &"x".repeat(1_000_000))) => assert!(written.is_some()),
        is_stalled = is_stalled => panic!("no commit; reported as stalled: {is_stalled}"),
    }
    assert!(began.elapsed() >= 10 * SECOND);
    serves(&leader, term, SECOND).await.unwrap();
    let sent = world.watchers.net.sent_bytes(leader.node, follower);
    let logged = leader.qlog.counters().appended_bytes;
    assert!(sent < logged + 100_000, "{sent} of {logged}");
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_at_once_and_a_silent_one_after_its_lease() {
    for (seed, delays, is_killed, limit_ms) in [
        (4, ZONES, true, 400),
        (5, ZONES, true, 400),
        (6, ZONES, false, 2000),
        (7, REGIONS, true, 2500),
    ] {
        let (world, leader, _) = cluster(seed, delays).await;
        latency(&leader, 100).await;
        let (old, began) = (leader.node, Instant::now());
        drop(leader);
        if is_killed {
            world.end(old, &End::Kill);
        } else {
            world.pause(old, true);
        }
        successor(&world, old).await;
        assert!(began.elapsed().as_millis() < limit_ms, "seed {seed}: {:?}", began.elapsed());
        for node in world.nodes() {
            world.end(node, &End::Kill);
        }
    }
}

/// Both followers take turns, so each also votes after it has wrongly found the leader gone.
#[tokio::test(start_paused = true)]
async fn one_follower_with_a_bad_link_does_not_depose_the_leader() {
    let (world, leader, followers) = cluster(8, ZONES).await;
    for link in BadLink::ALL {
        for follower in followers {
            assert_eq!(survives(&world, &leader, follower, link).await, Ok(()), "{link:?}");
            settled_leader(&world).await.unwrap();
        }
    }
    // Without writes the follower's log is current, so only the lease protects the leader.
    let term = leader.cluster().view().term;
    world.watchers.net.cut(leader.node, followers[0]);
    sleep(5 * SECOND).await;
    serves(&leader, term, SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_only_looks_dead_gives_no_stale_response() {
    let (world, leader, followers) = cluster(9, ZONES).await;
    for follower in followers {
        world.watchers.net.reject(follower, leader.node);
        world.watchers.net.reject(leader.node, follower);
    }
    successor(&world, leader.node).await;
    assert!(leader.leads() && leader.cluster().quorum_age().unwrap() < SECOND);
    // The successor has created the key.
    let is_absent =
        KvOp { action: KvAction::Check { key: "n".to_owned(), expect: 0 }, ..keys::get("n") };
    let (checked, read) = tokio::join!(
        timeout(5 * SECOND, write(&leader, is_absent)),
        leader.cluster().ready_to_read()
    );
    assert!(checked.is_err() && read.is_err(), "{checked:?} {read:?}");
}

#[tokio::test(start_paused = true)]
async fn slow_disks_on_the_followers_are_reported_and_cause_no_election() {
    let (world, leader, followers) = cluster(10, ZONES).await;
    let term = leader.cluster().view().term;
    for follower in followers {
        world.slow_disk(follower, 8000);
    }
    let is_stalled = within(7 * SECOND, || leader.cluster().commit_stall().is_some());
    assert!(tokio::join!(is_stalled, latency(&leader, 1)).0);
    assert!(within(SECOND, || leader.cluster().commit_stall().is_none()).await);
    assert_eq!((leader.leads(), leader.cluster().view().term), (true, term));
}

#[tokio::test(start_paused = true)]
async fn writes_resume_within_five_seconds_when_the_leaders_disk_hangs() {
    for (seed, delays) in [(17, Delays::LOCAL), (18, ZONES), (19, REGIONS)] {
        let (world, leader, _) = cluster(seed, delays).await;
        let began = Instant::now();
        world.hang_disk(leader.node, 60 * SECOND);
        assert!(timeout(5 * SECOND, write(&leader, keys::incr("n"))).await.unwrap().is_none());
        successor(&world, leader.node).await;
        assert!(began.elapsed() < 5 * SECOND, "seed {seed}: {:?}", began.elapsed());
        assert!(within(SECOND, || leader.cluster().cut_off() == Some(CutOff::DiskBlocked)).await);
        for node in world.nodes() {
            world.end(node, &End::Kill);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_handed_over_blames_its_disk_even_if_no_vote_request_arrives() {
    let (world, leader, followers) = cluster(24, ZONES).await;
    for follower in followers {
        world.watchers.net.firewall(follower, leader.node);
    }
    world.hang_disk(leader.node, 60 * SECOND);
    assert!(write(&leader, keys::incr("n")).await.is_none());
    assert!(within(SECOND, || leader.cluster().cut_off() == Some(CutOff::DiskBlocked)).await);
}

#[tokio::test(start_paused = true)]
async fn a_majority_with_working_disks_commits() {
    let (world, _, _) = cluster(20, ZONES).await;
    for disk in [BadDisk::Hung, BadDisk::Slow] {
        assert_eq!(commits_without(&world, None, disk).await, Ok(()), "{disk:?}");
        let follower = settled_leader(&world).await.unwrap().node % 3 + 1;
        assert_eq!(commits_without(&world, Some(follower), disk).await, Ok(()), "{disk:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_syncs_take_a_fifth_of_a_second_hands_over_to_faster_peers() {
    let (world, leader, _) = cluster(21, Delays::LOCAL).await;
    world.slow_disk(leader.node, 200);
    let writes = async { while write(&leader, keys::incr("n")).await.is_some() {} };
    timeout(10 * SECOND, writes).await.unwrap();
    let next = successor(&world, leader.node).await;
    serves(&next, next.cluster().view().term, 20 * SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn equally_slow_disks_cause_no_election() {
    let (world, leader, followers) = cluster(22, ZONES).await;
    let term = leader.cluster().view().term;
    // The leader's disk is always the slowest, so the followers commit without it.
    for slow_ms in [100, 400, 2000, 8000] {
        world.slow_disk(leader.node, slow_ms * 3 / 2);
        for follower in followers {
            world.slow_disk(follower, slow_ms);
        }
        tokio::join!(latency(&leader, 10), latency(&leader, 10));
    }
    for node in world.nodes() {
        world.slow_disk(node, 0);
        world.hang_disk(node, 20 * SECOND);
    }
    latency(&leader, 10).await;
    assert_eq!((leader.leads(), leader.cluster().view().term), (true, term));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_had_no_leader_for_long_lets_no_request_wait() {
    let (world, leader, [follower, other]) = cluster(23, ZONES).await;
    for node in [leader.node, other] {
        world.watchers.net.cut(follower, node);
        world.watchers.net.cut(node, follower);
    }
    let cluster = world.node(follower).unwrap().cluster().clone();
    assert!(!within(8 * SECOND, || cluster.cut_off().is_some()).await);
    assert!(timeout(3 * SECOND, cluster.errand("x".into())).await.unwrap().is_err());
    assert!(within(3 * SECOND, || cluster.cut_off() == Some(CutOff::NoLeader)).await);
    world.watchers.net.heal(|_, _| true);
    assert!(within(5 * SECOND, || cluster.cut_off().is_none()).await);
}

/// openraft refuses entries once the lease has lapsed, and accepts them again in the same term.
#[tokio::test(start_paused = true)]
async fn entries_refused_during_a_lapsed_lease_commit_in_order() {
    // The seed must let the delayed responses arrive before the followers campaign, which about half of them do.
    let (world, leader, followers) = cluster(15, ZONES).await;
    let term = leader.cluster().view().term;
    for follower in followers {
        world.watchers.net.cut(follower, leader.node);
    }
    let client = async |number: u32| {
        sleep(Duration::from_millis(1400) + number * Duration::from_millis(7)).await;
        if number == 30 {
            world.watchers.net.heal(|_, _| true);
        }
        write(&leader, keys::incr("n")).await
    };
    assert!(join_all((0..80).map(client)).await.iter().all(Option::is_some));
    assert_eq!(
        (leader.cluster().view().term, world.watchers.judge.violations()),
        (term, Vec::new())
    );
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_forwards_nothing_until_a_leader_has_contacted_it() {
    let (world, leader, [follower, _]) = cluster(12, ZONES).await;
    world.end(follower, &End::Kill);
    world.watchers.net.cut(leader.node, follower);
    sleep(SECOND).await;
    world.begin(follower);
    assert!(within(SECOND, || world.node(follower).is_some()).await);
    let cluster = world.node(follower).unwrap().cluster().clone();
    assert_eq!((cluster.view().leader, cluster.leader()), (Some(leader.node), None));
    world.watchers.net.heal(|_, _| true);
    assert!(within(10 * SECOND, || cluster.leader().is_some()).await);
}

#[tokio::test(start_paused = true)]
async fn an_election_timeout_below_the_round_trip_opens_a_bounded_number_of_connections() {
    let world = start(13, REGIONS, Duration::from_millis(3));
    sleep(5 * SECOND).await;
    // Six directions, 16 attempts at a time, half a second each.
    let connections = world.watchers.net.connections();
    assert!(connections < 1000, "{connections}");
}

/// The first vote request or heartbeat times out while its response is under way (500 ms), or while it still connects.
#[tokio::test(start_paused = true)]
async fn a_connect_that_uses_up_the_election_timeout_is_not_repeated() {
    for connect_ms in [500, 900] {
        let (_world, leader, _) = cluster(14, Delays { connect_ms, ..REGIONS }).await;
        serves(&leader, leader.cluster().view().term, 3 * SECOND).await.unwrap();
    }
}

/// The log begins with a membership whose only voter is node 1.
#[tokio::test(start_paused = true)]
async fn the_replacement_of_a_founder_does_not_elect_itself_while_it_catches_up() {
    let mut world = stopped(16, Delays { bytes_per_ms: 500, ..ZONES }, SECOND);
    (world.sizes.segment_bytes, world.sizes.purge_hold) = (1 << 20, 60 * SECOND);
    world.found_alone(1);
    world.begin_all();
    assert!(within(5 * SECOND, || world.node(1).is_some_and(|node| node.leads())).await);
    latency(&world.node(1).unwrap(), 2000).await;
    for node in [2, 3] {
        assert!(admit(&world, node, Instant::now() + 30 * SECOND).await);
    }
    world.node(1).unwrap().cluster().give_lead(2).await;
    assert!(within(5 * SECOND, || world.node(2).unwrap().leads()).await);
    assert!(change(&world, Change::Remove { id: 1 }, 5 * SECOND).await);
    world.end(1, &End::Kill);
    world.wipe(1);
    world.begin(1);
    let added = world.clone();
    tokio::spawn(async move {
        let learner = || Change::AddLearner { id: 1, at: member_of(1) };
        while !change(&added, learner(), 5 * SECOND).await {
            sleep(SECOND).await;
        }
    });
    let is_alone =
        || world.node(1).is_some_and(|node| node.cluster().view().voters.iter().flatten().eq(&[1]));
    assert!(within(10 * SECOND, is_alone).await);
    let term = world.node(2).unwrap().cluster().view().term;
    world.watchers.net.reject(2, 1);
    for restarts in [false, true] {
        if restarts {
            world.end(1, &End::Kill);
            world.begin(1);
        }
        sleep(10 * SECOND).await;
        assert!(is_alone());
        assert_eq!(world.node(1).unwrap().cluster().view().term, term);
    }
    world.watchers.net.heal(|_, _| true);
    assert!(admit(&world, 1, Instant::now() + 30 * SECOND).await);
    assert_eq!(world.watchers.judge.violations(), Vec::<String>::new());
}
