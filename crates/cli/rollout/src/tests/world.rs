//! A model of a stateful set, its kubelets and the Raft groups. It panics at a step that is unsafe.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Claim, Decision, Group, MAX_NODES, Member, Node, Observed, Phase, Pod, Resize, Set, Spec, Step,
    bytes_of, decide, layout,
};

/// A template with this number never starts.
pub(crate) const BAD: u32 = 0;

#[derive(Clone, Debug, Default)]
pub(crate) struct World {
    /// The state in Kubernetes. Its groups are filled by `observe`.
    pub(crate) seen: Observed,
    /// The template of the spec, of the set, and of each pod.
    pub(crate) template: u32,
    set_template: u32,
    pod_templates: BTreeMap<Node, u32>,
    /// The members of each group, and whether they vote.
    pub(crate) members: Vec<BTreeMap<Node, bool>>,
    pub(crate) leader: Node,
    /// Nodes whose process has crashed.
    pub(crate) down: BTreeSet<Node>,
    /// Set by tests that have made the spec invalid, or paused the cluster.
    pub(crate) is_frozen: bool,
    uids: u64,
    pub(crate) steps: Vec<Step>,
}

impl World {
    pub(crate) fn new(replicas: u64, groups: usize) -> Self {
        let spec = Spec {
            name: "queen".into(),
            replicas,
            size: "1Gi".into(),
            port: 6632,
            raft_port: 7400,
            min_ready_seconds: 2,
            env: [("QUEEN_RAFT_GROUPS".into(), Some(groups.to_string()))].into(),
            ..Spec::default()
        };
        let seen = Observed { spec, commits: true, ..Observed::default() };
        let members = vec![(1..=replicas).map(|node| (node, true)).collect(); groups];
        Self { seen, template: 1, members, leader: 1, ..Self::default() }
    }

    /// A cluster that has formed, with no steps recorded.
    pub(crate) fn ready(replicas: u64, groups: usize) -> Self {
        let mut world = Self::new(replicas, groups);
        assert_eq!(world.settle().phase, Phase::Ready);
        assert_eq!(world.steps, []);
        world
    }

    fn uid(&mut self) -> String {
        self.uids += 1;
        self.uids.to_string()
    }

    /// Whether the node's process responds. It does so even while its pod is terminating.
    fn responds(&self, node: Node) -> bool {
        self.seen.pods.get(&node).is_some_and(|pod| pod.is_running) && !self.down.contains(&node)
    }

    fn stays_up(&self, node: Node) -> bool {
        self.responds(node) && !self.seen.pods[&node].is_terminating
    }

    fn has_majority(&self, is_up: impl Fn(Node) -> bool) -> bool {
        self.members.iter().all(|members| {
            let voters = || members.iter().filter(|(_, votes)| **votes);
            voters().filter(|(node, _)| is_up(**node)).count() * 2 > voters().count()
        })
    }

    fn is_member(&self, node: Node) -> bool {
        self.members.iter().any(|members| members.contains_key(&node))
    }

    pub(crate) fn observe(&mut self) -> Observed {
        let can_lead = |node: &Node| {
            self.responds(*node) && self.members.iter().all(|group| group.get(node) == Some(&true))
        };
        let leader = [self.leader].into_iter().chain(1..=MAX_NODES).find(can_lead);
        let mut observed = self.seen.clone();
        for (node, pod) in &mut observed.pods {
            pod.is_outdated = self.pod_templates[node] != self.template;
        }
        if let Some(leader) = leader.filter(|_| self.has_majority(|node| self.responds(node))) {
            self.leader = leader;
            let group = |members: &BTreeMap<Node, bool>| {
                let members = members.iter().map(|(&node, &is_voter)| {
                    (node, Member { is_voter, is_current: self.responds(node), is_stalled: false })
                });
                Group { leader, members: members.collect(), ..Group::default() }
            };
            observed.groups = self.members.iter().map(group).collect();
        }
        observed
    }

    /// One reconciliation. A membership change reaches only the first `reach` groups. The status is stored if `survives`.
    pub(crate) fn reconcile(&mut self, reach: usize, survives: bool) -> Decision {
        let mut observed = self.observe();
        if let Some(layout) = layout(&observed) {
            assert!(!self.is_frozen, "applied {layout:?}");
            assert!(!(layout.replicas + 1..=MAX_NODES).any(|node| self.is_member(node)));
            assert!(layout.joins || !self.seen.memory.is_formed);
            let uid = self.uid();
            let new = Set { uid, size: layout.size.clone(), ..Set::default() };
            let set = self.seen.set.get_or_insert(new);
            assert_eq!(set.size, layout.size, "the claim template is immutable");
            (set.replicas, set.joins) = (layout.replicas, layout.joins);
            set.is_settled &= self.set_template == self.template;
            self.set_template = self.template;
            observed.set.clone_from(&self.seen.set);
        }
        let decision = decide(&observed);
        if self.is_frozen {
            assert_eq!((decision.phase, &decision.step), (Phase::Blocked, &None));
        }
        if let Some(step) = &decision.step {
            let had_majority = self.has_majority(|node| self.stays_up(node));
            let is_alone = self.members[0].len() == 1;
            self.take(step, reach);
            let is_excused = is_alone && matches!(step, Step::RestartPod { .. });
            let has_majority = self.has_majority(|node| self.stays_up(node));
            assert!(has_majority || !had_majority || is_excused, "{step:?} in {observed:#?}");
            self.steps.push(step.clone());
        }
        if survives {
            (self.seen.memory, self.seen.phase) = (decision.memory.clone(), Some(decision.phase));
        }
        decision
    }

    fn take(&mut self, step: &Step, reach: usize) {
        let groups = self.members.iter_mut().take(reach);
        match step {
            Step::BeginReplacement => {}
            Step::FinishReplacement => self.seen.replace_request = None,
            Step::FinishChange(_) => panic!("the model has no joint configuration"),
            Step::AddLearner(node) => {
                // A group in which the node already votes refuses, which ends the request.
                for members in groups.take_while(|members| members.get(node) != Some(&true)) {
                    members.insert(*node, false);
                }
            }
            Step::Promote(nodes) => groups.for_each(|members| {
                for node in nodes {
                    *members.get_mut(node).expect("a learner") = true;
                }
            }),
            Step::RemoveMember { node, successor } => {
                groups.for_each(|members| members.retain(|member, _| member != node));
                self.leader = successor.unwrap_or(self.leader);
                assert_ne!(self.leader, *node, "removed the leader");
            }
            Step::RestartPod { node, uid, probe_through } => {
                assert_ne!(*probe_through, Some(*node));
                let erases = self.seen.claims.get(node).is_some_and(|claim| claim.is_terminating);
                assert!(!erases || !self.is_member(*node), "erased the volume of a member");
                let pod = self.seen.pods.get_mut(node).unwrap();
                assert_eq!(&pod.uid, uid);
                pod.is_terminating = true;
            }
            Step::DeleteClaim { node, uid } => {
                assert!(!self.is_member(*node), "deleted the claim of a member");
                let replaced = self.seen.memory.replacement.as_ref().map(|old| &old.claim_uid);
                assert!(*node > self.seen.spec.replicas || replaced == Some(uid));
                self.seen.claims.get_mut(node).unwrap().is_terminating = true;
            }
            Step::GrowClaim { node, .. } => {
                let claim = self.seen.claims.get_mut(node).unwrap();
                claim.requested = bytes_of(&self.seen.spec.size).unwrap();
                claim.resize = Resize::NeedsRestart;
            }
            Step::RecreateSet { .. } => self.seen.set.as_mut().unwrap().is_terminating = true,
        }
    }

    /// Lets Kubernetes make one transition for a node.
    pub(crate) fn advance(&mut self, node: Node) {
        let uid = self.uid();
        let has_quorum = self.has_majority(|node| self.responds(node));
        let Observed { set, pods, claims, .. } = &mut self.seen;
        set.take_if(|set| set.is_terminating);
        let Some(set) = set else { return };
        set.is_settled = true;
        let Some(pod) = pods.get_mut(&node) else {
            if claims.get(&node).is_some_and(|claim| claim.is_terminating) {
                claims.remove(&node);
            } else if node <= set.replicas {
                let requested = bytes_of(&set.size).unwrap();
                let new = Claim { uid: uid.clone(), requested, ..Claim::default() };
                let claim = claims.entry(node).or_insert(new);
                (claim.capacity, claim.resize) = (Some(claim.requested), Resize::Unattended);
                pods.insert(node, Pod { uid, ..Pod::default() });
                self.pod_templates.insert(node, self.set_template);
                self.down.remove(&node);
            }
            return;
        };
        if pod.is_terminating {
            pods.remove(&node);
        } else if node > set.replicas {
            pod.is_terminating = true;
        } else {
            pod.is_running = self.pod_templates[&node] != BAD;
            let is_member = self.members[0].contains_key(&node);
            let is_ready = has_quorum && pod.is_running && is_member && !self.down.contains(&node);
            pod.ready_seconds = is_ready.then(|| pod.ready_seconds.map_or(0, |time| time + 1));
        }
    }

    /// Runs without failures for long enough to finish any change, and returns the last decision.
    pub(crate) fn settle(&mut self) -> Decision {
        for _ in 0..150 {
            self.reconcile(usize::MAX, true);
            (1..=MAX_NODES).for_each(|node| self.advance(node));
        }
        self.reconcile(usize::MAX, true)
    }

    /// Makes a pod fail until it is replaced, as one with too little memory does.
    pub(crate) fn crash(&mut self, node: Node) {
        self.pod_templates.insert(node, BAD);
        self.advance(node);
    }

    /// The pods that run the bad template.
    pub(crate) fn bad_pods(&self) -> Vec<Node> {
        self.seen.pods.keys().copied().filter(|node| self.pod_templates[node] == BAD).collect()
    }
}
