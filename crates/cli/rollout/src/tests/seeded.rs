//! Random changes and failures. The model checks every step, and the cluster must converge afterwards.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::world::{BAD, World};
use crate::{MAX_NODES, Phase, Step, bytes_of};

fn disturb(world: &mut World, rng: &mut StdRng, round: u32) {
    let node = rng.random_range(1..=MAX_NODES);
    let seen = &mut world.seen;
    match rng.random_range(0..16) {
        0..=2 => seen.spec.replicas = [1, 3, 5][rng.random_range(0..3)],
        3 | 4 => world.template = round + 2,
        5 => world.template = BAD,
        6 => seen.spec.size = format!("{}Gi", round + 2),
        7 | 8 => seen.replace_request = Some(seen.spec.pod_name(node)),
        9 => seen.replace_request = None,
        10 => drop(world.down.insert(node)),
        11 => seen.pods.get_mut(&node).into_iter().for_each(|pod| pod.is_terminating = true),
        12 => world.leader = node,
        13 => freeze(world, rng),
        _ => world.down.clear(),
    }
}

/// Blocks the cluster for a while, with a spec that would otherwise remove members.
fn freeze(world: &mut World, rng: &mut StdRng) {
    let (spec, seen) = (world.seen.spec.clone(), &mut world.seen);
    seen.spec.replicas = 1;
    match rng.random_range(0..6) {
        0 => seen.spec.replicas = 0,
        1 => seen.spec.size = "1Mi".into(),
        2 => seen.spec.has_proxy = true,
        3 => drop(seen.spec.env.insert("QUEEN_RAFT_DIR".into(), None)),
        4 => seen.obstacle = Some("a foreign Service".into()),
        _ => seen.is_paused = true,
    }
    world.is_frozen = true;
    for node in 1..=MAX_NODES {
        world.reconcile(usize::MAX, true);
        world.advance(node);
    }
    world.is_frozen = false;
    (world.seen.spec, world.seen.obstacle, world.seen.is_paused) = (spec, None, false);
}

fn run(seed: u64) -> Vec<Step> {
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut world = World::ready([1, 3, 5][rng.random_range(0..3)], rng.random_range(1..=3));
    for round in 0..400 {
        if rng.random_ratio(1, 10) {
            disturb(&mut world, rng, round);
        }
        world.reconcile(rng.random_range(0..=4), rng.random_ratio(4, 5));
        for _ in 0..rng.random_range(0..6) {
            world.advance(rng.random_range(1..=MAX_NODES));
        }
    }
    // The administrator corrects the spec, and deletes the pods that cannot start.
    world.down.clear();
    (world.template, world.seen.replace_request) = (1, None);
    world.settle();
    for node in world.bad_pods() {
        world.seen.pods.remove(&node);
    }
    let decision = world.settle();
    assert_eq!(decision.phase, Phase::Ready, "{decision:?} in {:#?}", world.observe());
    let observed = world.observe();
    let wanted = || 1..=observed.spec.replicas;
    for group in &observed.groups {
        assert!(group.voters().eq(wanted()) && group.members.keys().copied().eq(wanted()));
    }
    assert!(observed.claims.keys().copied().eq(wanted()));
    assert!(observed.claims.values().all(|claim| claim.capacity == bytes_of(&observed.spec.size)));
    assert!(observed.pods.values().all(|pod| !pod.is_outdated));
    assert_eq!(decision.memory.replacement, None);
    world.steps
}

#[test]
fn no_step_costs_the_majority_and_the_cluster_converges() {
    let mut kinds = BTreeSet::new();
    for seed in 0..200 {
        println!("seed {seed}");
        kinds.extend(run(seed).iter().map(Step::name));
    }
    assert_eq!(kinds.len(), 9, "every step except FinishChange occurs: {kinds:?}");
}
