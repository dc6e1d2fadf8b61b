//! Members of different versions: one after the other is replaced by a build that writes more, and taken back.

use std::time::Duration;

use queen_model::KINDS_VERSION;
use queen_sim_env::net::{Delays, Net};
use queen_sim_env::trace::Trace;
use queen_sim_judge::Judge;
use tokio::time::{Instant, sleep};

use super::liveness::write;
use super::node::Watchers;
use super::world::{End, World};
use super::{LATER, begin_clients, finish, live, sizes, within};
use crate::client::keys;
use crate::rng::Rng;

/// What the next version reads.
const NEXT: u32 = KINDS_VERSION + 1;
const LIMIT: Duration = Duration::from_secs(30);

fn world(seed: u64) -> (World, Rng) {
    let mut rng = Rng::new(seed);
    let trace = Trace::new(false);
    let judge = Judge::new(trace.clone());
    let delays = Delays { usual_ms: 2, odd_one_in: 100, odd_ms: 20, ..Delays::LOCAL };
    let net = Net::new(Rng::new(rng.draw()).into_below(), delays, trace.clone());
    let sizes = sizes(&mut rng);
    let world = World::new(Watchers { trace, judge, net }, sizes, 3, rng.draw(), &[]);
    (world, rng)
}

/// Ends a node and starts another build there, and waits until it has caught up.
async fn replace(world: &World, node: u64, catalogue: u32) {
    world.end(node, &End::Kill);
    world.install(node, catalogue);
    sleep(Duration::from_millis(200)).await;
    world.begin(node);
    let is_back = || {
        let nodes = live(world);
        let most = nodes.iter().map(|node| node.applied()).max();
        let own = nodes.iter().find(|live| live.node == node).map(|live| live.applied());
        nodes.len() == 3 && own.zip(most).is_some_and(|(own, most)| own.0 + 50 > most.0)
    };
    assert!(within(LIMIT, is_back).await, "node {node} does not come back");
}

fn catalogues(world: &World) -> Vec<u32> {
    live(world).iter().map(|node| node.state.read().catalogue()).collect()
}

#[tokio::test(start_paused = true)]
async fn members_are_upgraded_one_by_one_and_back_until_the_last_one_is() {
    let (world, mut rng) = world(1);
    world.begin_all();
    let clients = begin_clients(&world, &mut rng);
    assert!(within(LIMIT, || world.leader().is_some()).await);
    // Two of three: what is written stays what the third one reads, whoever leads, and they may go back.
    replace(&world, 3, NEXT).await;
    replace(&world, 2, NEXT).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(catalogues(&world), [KINDS_VERSION; 3]);
    replace(&world, 2, KINDS_VERSION).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(catalogues(&world), [KINDS_VERSION; 3]);
    // All of them: from then on there is no way back.
    for node in [2, 1] {
        replace(&world, node, NEXT).await;
    }
    assert!(within(LIMIT, || catalogues(&world) == [NEXT; 3]).await, "{:?}", catalogues(&world));
    let checkpointed = Instant::now() + Duration::from_secs(3);
    tokio::time::sleep_until(checkpointed).await;
    assert_eq!(world.watchers.judge.violations(), Vec::<String>::new());
    world.end(3, &End::Kill);
    world.install(3, KINDS_VERSION);
    world.begin(3);
    sleep(Duration::from_secs(3)).await;
    assert!(world.node(3).is_none(), "an older build goes on");
    // The newer one again finds all as it was.
    world.end(3, &End::Kill);
    world.install(3, NEXT);
    world.begin(3);
    world.end_clients();
    finish(&world, clients, &mut rng).await;
    // It says why it does not start, and nothing else is wrong.
    let violations = world.watchers.judge.violations();
    let (refused, others): (Vec<String>, Vec<String>) =
        violations.into_iter().partition(|text| text.contains("start the newer release"));
    assert_eq!((refused.is_empty(), others), (false, Vec::new()));
    assert!(world.watchers.judge.pushes(LATER).1 > 50);
}

async fn write_through_node_1(world: &World) {
    assert!(within(LIMIT, || world.leader().is_some()).await);
    let leader = world.leader().unwrap();
    if leader.node != 1 {
        leader.cluster().give_lead(1).await;
    }
    assert!(within(LIMIT, || world.node(1).is_some_and(|node| node.leads())).await);
    write(&world.node(1).unwrap(), keys::incr("n")).await.unwrap();
}

/// The leader remembers what a stopped member supports, so the version can rise without it.
#[tokio::test(start_paused = true)]
async fn a_member_that_was_rolled_back_before_the_rise_stops_and_advises_the_newer_release() {
    let (mut world, _) = world(2);
    (world.sizes.log_keep, world.sizes.purge_hold) = (4096, LIMIT);
    world.install(1, NEXT);
    world.install(2, NEXT);
    world.begin_all();
    write_through_node_1(&world).await;
    sleep(Duration::from_secs(5)).await;
    for node in [2, 3] {
        world.end(node, &End::Kill);
    }
    world.install(3, NEXT);
    world.begin(3);
    sleep(Duration::from_secs(5)).await;
    write_through_node_1(&world).await;
    assert!(within(LIMIT, || catalogues(&world) == [NEXT; 2]).await, "{:?}", catalogues(&world));
    world.install(2, KINDS_VERSION);
    world.begin(2);
    assert!(within(LIMIT, || !world.watchers.judge.violations().is_empty()).await);
    let reason = world.watchers.judge.violations().remove(0);
    assert!(reason.contains("node 2 stopped: APPLY FAILED NEWER VERSION"), "{reason}");
    assert!(reason.contains("start the newer release") && !reason.contains("SKIP"), "{reason}");
}
