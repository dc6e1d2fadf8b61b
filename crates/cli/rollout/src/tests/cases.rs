//! The order of steps for each kind of change, and the conditions that hold a step back.

use super::world::{BAD, World};
use crate::{Node, Observed, Phase, Resize, Step, decide, layout};

/// Settles, and returns the steps taken, each with its nodes.
fn steps(world: &mut World, phase: Phase) -> String {
    let decision = world.settle();
    assert_eq!(decision.phase, phase, "{}", decision.message);
    let text = |step: Step| match &step {
        Step::AddLearner(node)
        | Step::RemoveMember { node, .. }
        | Step::RestartPod { node, .. }
        | Step::DeleteClaim { node, .. }
        | Step::GrowClaim { node, .. } => format!("{} {node}", step.name()),
        Step::Promote(nodes) => format!("Promote {nodes:?}"),
        _ => step.name().to_owned(),
    };
    world.steps.drain(..).map(text).collect::<Vec<_>>().join(", ")
}

#[test]
fn scaling_promotes_once_and_removes_from_the_highest() {
    let mut world = World::ready(1, 2);
    world.seen.spec.replicas = 3;
    assert_eq!(steps(&mut world, Phase::Ready), "AddLearner 2, AddLearner 3, Promote [2, 3]");
    (world.seen.spec.replicas, world.leader) = (1, 3);
    assert_eq!(
        steps(&mut world, Phase::Ready),
        "RemoveMember 3, RemoveMember 2, DeleteClaim 3, DeleteClaim 2"
    );
}

#[test]
fn an_upgrade_restarts_the_leader_last() {
    let mut world = World::ready(3, 1);
    (world.template, world.leader) = (2, 2);
    assert_eq!(steps(&mut world, Phase::Ready), "RestartPod 3, RestartPod 1, RestartPod 2");
}

#[test]
fn an_upgrade_is_never_reported_as_degraded() {
    let mut world = World::ready(3, 1);
    world.template = 2;
    let mut phases = Vec::new();
    for _ in 0..50 {
        phases.push(world.reconcile(1, true).phase);
        (1..=3).for_each(|node| world.advance(node));
    }
    phases.dedup();
    assert_eq!(phases, [Phase::Upgrading, Phase::Ready]);
}

#[test]
fn a_bad_image_stops_at_one_pod_and_rolls_back() {
    let mut world = World::ready(3, 1);
    world.template = BAD;
    assert_eq!(steps(&mut world, Phase::Upgrading), "RestartPod 3");
    world.template = 1;
    assert_eq!(steps(&mut world, Phase::Ready), "RestartPod 3");
}

#[test]
fn a_new_cluster_recovers_from_a_bad_image() {
    let mut world = World::new(3, 1);
    world.template = BAD;
    assert_eq!(steps(&mut world, Phase::Forming), "");
    assert!(!world.seen.set.as_ref().unwrap().joins);
    world.template = 1;
    assert!(steps(&mut world, Phase::Ready).starts_with("RestartPod 1"));
    assert!(world.seen.set.unwrap().joins);
}

#[test]
fn each_condition_holds_a_restart() {
    let mut world = World::ready(3, 2);
    let mut due = world.observe();
    due.pods.get_mut(&3).unwrap().is_outdated = true;
    let step = decide(&due).step;
    assert!(matches!(step, Some(Step::RestartPod { node: 3, probe_through: Some(1), .. })));
    let holds: [fn(&mut Observed); 8] = [
        |seen| seen.pods.get_mut(&2).unwrap().ready_seconds = Some(1),
        |seen| seen.pods.get_mut(&2).unwrap().ready_seconds = None,
        |seen| seen.pods.get_mut(&2).unwrap().is_terminating = true,
        |seen| seen.groups[1].members.get_mut(&2).unwrap().is_current = false,
        |seen| seen.groups[1].members.get_mut(&2).unwrap().is_stalled = true,
        |seen| seen.groups[1].is_changing = true,
        |seen| seen.groups.clear(),
        |seen| seen.set.as_mut().unwrap().is_settled = false,
    ];
    for (number, hold) in holds.into_iter().enumerate() {
        let mut observed = due.clone();
        hold(&mut observed);
        assert_eq!(decide(&observed).step, None, "condition {number}");
    }
}

#[test]
fn a_new_template_reaches_a_cluster_that_is_down() {
    let mut world = World::ready(3, 1);
    (1..=3).for_each(|node| world.crash(node));
    world.template = 2;
    assert_eq!(steps(&mut world, Phase::Ready), "RestartPod 1, RestartPod 2, RestartPod 3");
}

#[test]
fn a_new_template_reaches_two_pods_that_cannot_start() {
    let mut world = World::ready(5, 1);
    world.crash(4);
    world.crash(5);
    world.template = 2;
    assert!(steps(&mut world, Phase::Ready).starts_with("RestartPod 4, RestartPod 5"));
}

#[test]
fn a_cluster_that_is_down_gets_larger_volumes() {
    let mut world = World::ready(3, 1);
    world.down.extend(1..=3);
    world.seen.spec.size = "1Ti".into();
    assert!(
        steps(&mut world, Phase::Ready)
            .starts_with("GrowClaim 1, GrowClaim 2, GrowClaim 3, RestartPod 1")
    );
}

#[test]
fn a_template_that_does_not_help_stops_at_one_pod() {
    let mut world = World::ready(3, 1);
    world.down.extend(1..=3);
    world.template = BAD;
    assert_eq!(steps(&mut world, Phase::Degraded), "RestartPod 1");
}

fn replacement(node: Node) -> String {
    format!(
        "BeginReplacement, RemoveMember {node}, DeleteClaim {node}, RestartPod {node}, \
         AddLearner {node}, Promote [{node}]"
    )
}

#[test]
fn the_leader_is_replaced() {
    let mut world = World::ready(3, 2);
    world.seen.replace_request = Some("queen-0".into());
    assert_eq!(steps(&mut world, Phase::Ready), replacement(1) + ", FinishReplacement");
}

#[test]
fn a_replacement_finishes_when_the_annotation_changes_midway() {
    let mut world = World::ready(3, 1);
    world.seen.replace_request = Some("queen-2".into());
    world.reconcile(1, true);
    world.reconcile(1, true);
    world.seen.replace_request = Some("queen-1".into());
    let both = format!("{}, {}, FinishReplacement", replacement(3), replacement(2));
    assert_eq!(steps(&mut world, Phase::Ready), both);
}

#[test]
fn a_healthy_pod_is_not_replaced_while_another_is_down() {
    let mut world = World::ready(5, 1);
    world.down.extend([2, 4]);
    world.seen.replace_request = Some("queen-2".into());
    assert_eq!(steps(&mut world, Phase::Replacing), "BeginReplacement");
    world.seen.replace_request = Some("queen-3".into());
    assert_eq!(steps(&mut world, Phase::Degraded), replacement(4) + ", FinishReplacement");
}

#[test]
fn the_sole_voter_and_unknown_pods_are_not_replaced() {
    for pod in ["queen-0", "queen-1", "queen-00", "other-0", ""] {
        let mut world = World::ready(1, 1);
        world.seen.replace_request = Some(pod.into());
        assert_eq!(steps(&mut world, Phase::Blocked), "");
    }
}

#[test]
fn volumes_grow_before_the_set_is_recreated() {
    let mut world = World::ready(3, 1);
    world.seen.spec.size = "2Gi".into();
    assert_eq!(
        steps(&mut world, Phase::Ready),
        "GrowClaim 1, GrowClaim 2, GrowClaim 3, RestartPod 3, RestartPod 2, RestartPod 1, \
         RecreateStatefulSet"
    );
}

#[test]
fn a_resize_that_fails_can_be_lowered_or_withdrawn() {
    let mut world = World::ready(3, 1);
    // One volume has grown, one has failed, and one is waiting.
    let claims = &mut world.seen.claims;
    for claim in claims.values_mut() {
        claim.requested = 1 << 40;
    }
    claims.get_mut(&1).unwrap().capacity = Some(1 << 40);
    claims.get_mut(&2).unwrap().resize = Resize::Failed("quota".into());
    for size in ["1Ti", "1Mi"] {
        world.seen.spec.size = size.into();
        assert_eq!(steps(&mut world, Phase::Blocked), "");
    }
    let mut withdrawn = world.clone();
    withdrawn.seen.spec.size = "1Gi".into();
    assert_eq!(steps(&mut withdrawn, Phase::Ready), "");
    withdrawn.template = 2;
    assert!(decide(&withdrawn.observe()).message.starts_with("restarting"));
    world.seen.spec.size = "2Gi".into();
    assert!(steps(&mut world, Phase::Ready).starts_with("GrowClaim 2, GrowClaim 3, RestartPod"));
}

#[test]
fn a_pod_whose_claim_was_deleted_is_not_restarted_until_it_is_replaced() {
    for (replicas, down) in [(1, None), (1, Some(1)), (3, None)] {
        let mut world = World::ready(replicas, 1);
        world.seen.claims.get_mut(&1).unwrap().is_terminating = true;
        world.down.extend(down);
        assert_eq!(steps(&mut world, Phase::Degraded), "");
        (world.template, world.seen.spec.replicas) = (2, 1);
        assert_eq!(steps(&mut world, Phase::Degraded), "");
        assert!(world.settle().message.starts_with("claim data-queen-0 is being deleted"));
        world.down.clear();
        world.seen.spec.replicas = 3;
        assert!(!steps(&mut world, Phase::Degraded).contains("RestartPod 1"));
        world.seen.replace_request = Some("queen-0".into());
        assert!(steps(&mut world, Phase::Ready).starts_with("BeginReplacement, RemoveMember 1"));
    }
}

#[test]
fn an_interrupted_membership_change_is_completed_first() {
    let mut observed = World::ready(3, 2).observe();
    observed.groups[1].joint_target = Some([1, 2].into());
    assert_eq!(decide(&observed).step, Some(Step::FinishChange(vec![1, 2])));
}

#[test]
fn a_recreated_object_starts_a_pod_for_every_claim() {
    let ready = World::ready(5, 1).observe();
    let mut observed = Observed { spec: ready.spec, claims: ready.claims, ..Observed::default() };
    observed.spec.replicas = 1;
    assert_eq!(layout(&observed).unwrap().replicas, 5);
    observed.claims.values_mut().skip(1).for_each(|claim| claim.capacity = None);
    assert_eq!(layout(&observed).unwrap().replicas, 1, "an unbound claim holds no data");
}

#[test]
fn an_invalid_spec_is_blocked_with_the_name_of_the_field() {
    type Change = fn(&mut Observed);
    let cases: [(&str, Change); 11] = [
        ("name", |seen| seen.spec.name = "a.b".into()),
        ("spec.replicas", |seen| seen.spec.replicas = 2),
        ("spec.storage.size", |seen| seen.spec.size = "1GB".into()),
        ("cannot shrink", |seen| seen.spec.size = "1G".into()),
        ("spec.proxy", |seen| seen.spec.has_proxy = true),
        ("spec.kafka", |seen| {
            seen.spec.has_kafka = true;
            seen.spec.env.insert("QUEEN_KAFKA_ADDR".into(), None);
        }),
        ("spec.port", |seen| seen.spec.port = 7401),
        ("spec.raftPort", |seen| seen.spec.raft_port = 65535),
        ("spec.podLabels", |seen| seen.spec.pod_labels.push("app.kubernetes.io/name".into())),
        ("PORT", |seen| drop(seen.spec.env.insert("PORT".into(), None))),
        ("QUEEN_RAFT_GROUPS to 2", |seen| seen.spec.env.clear()),
    ];
    let ready = World::ready(3, 2).observe();
    for (text, change) in cases {
        let mut observed = ready.clone();
        change(&mut observed);
        let decision = decide(&observed);
        assert_eq!((decision.phase, decision.step), (Phase::Blocked, None));
        assert!(decision.message.contains(text), "{}", decision.message);
        assert_eq!(layout(&observed), None);
    }
}
