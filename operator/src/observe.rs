//! Reads the state of a cluster from the API server and from its nodes. Nothing is cached, so no step rests on stale objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::SocketAddr;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Container, EnvVar, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::jiff::Timestamp;
use kube::{Client, Resource, ResourceExt};
use queen_rollout::{
    self as rollout, MAX_NODES, Node, Observed, Phase, Progress, Resize, bytes_of,
};
use serde::de::DeserializeOwned;

use crate::broker::{Nodes, View};
use crate::crd::{PAUSE, QueenCluster, REPLACE_POD};
use crate::manifests::{
    CONFIG_HASH, CONTAINER, INSTANCE, JOIN, MANAGED_BY, MANAGER, Manifests, RAFT_TOKEN, SHARDS,
};
use crate::refusals;
use crate::tls::{self, Tls};

const OPEN_POLICY: &str = "the network policy admits every source, even in a namespace that denies \
                           all ingress: name the sources in spec.networkPolicy.clients";

/// A kind of object that the operator reads or applies.
pub(crate) trait Kind:
    Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>
    + Clone
    + Debug
    + DeserializeOwned
{
}

impl<K> Kind for K where
    K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned
{
}

/// The state of a cluster at one time.
#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) observed: Observed,
    pub(crate) nodes: Nodes,
    /// The leaders' views; empty without them.
    pub(crate) views: Vec<View>,
    /// The node that provided the views.
    pub(crate) contact: Option<Node>,
    /// Why there are no views.
    pub(crate) view_error: Option<String>,
    /// Why pods do not start or stop.
    pub(crate) hints: Vec<String>,
    /// Whether the cluster has a policy that admits every source, and the spec names none.
    pub(crate) keeps_open_policy: bool,
    /// Whether new directories get one shared log.
    pub(crate) shares_log: bool,
    /// Whether the Secret has an encryption key.
    has_key: bool,
    /// The image tag of each pod.
    pub(crate) versions: BTreeMap<Node, String>,
    /// The UID of each existing object that the cluster owns, by kind and name.
    pub(crate) uids: BTreeMap<(String, String), String>,
}

/// Returns the snapshot, and the TLS that the pod template is to have.
pub(crate) async fn observe(
    client: &Client,
    cluster: &QueenCluster,
    pod_host: &str,
    progress: &mut Progress,
) -> kube::Result<(Snapshot, Tls)> {
    let mut reader = Reader { client, cluster, snapshot: Snapshot::default() };
    reader.resource();
    let name = cluster.name_any();
    let set = reader.owned::<StatefulSet>(&name).await?;
    reader.snapshot.observed.set = set.as_ref().map(set_of);
    reader.snapshot.shares_log = shares_log(set.as_ref());
    let mut pods = BTreeMap::new();
    for node in 1..=MAX_NODES {
        pods.extend(reader.pod_and_claim(node).await?.map(|pod| (node, pod)));
    }
    let template = set.as_ref().and_then(|set| set.spec.as_ref()).map(|spec| {
        let annotations = spec.template.metadata.as_ref().and_then(|it| it.annotations.as_ref());
        Tls::of(annotations, spec.template.spec.as_ref())
    });
    let existing: Vec<Tls> = template.into_iter().chain(pods.values().map(tls_of)).collect();
    let tls = Tls::next(cluster.spec.tls.as_ref(), &existing);
    let manifests = Manifests { cluster, pod_host, tls: &tls };
    if let Some(conflict) = manifests.conflict() {
        reader.block(conflict);
    }
    reader.owned::<Service>(&name).await?;
    reader.owned::<Service>(&manifests.headless_name()).await?;
    reader.owned::<PodDisruptionBudget>(&name).await?;
    reader.network_policy(&name).await?;
    reader.secret().await?;
    reader.certificates(&tls, &existing).await?;
    let hash = manifests.config_hash();
    for (node, pod) in &pods {
        reader.pod(*node, pod, &hash);
        if tls_of(pod).is_https() {
            reader.snapshot.nodes.tls_names.insert(*node, manifests.host(*node));
        }
    }
    reader.upgrade_path().await;
    reader.membership(progress).await;
    if !rollout::runs_beside_old_nodes(&cluster.spec.version) {
        if let Some(refusal) = refusals::of_settings(client, cluster).await? {
            reader.block(refusal);
        }
        reader.queues_without_key().await;
    }
    if reader.snapshot.keeps_open_policy {
        reader.snapshot.hints.push(OPEN_POLICY.to_owned());
    }
    Ok((reader.snapshot, tls))
}

fn tls_of(pod: &Pod) -> Tls {
    Tls::of(pod.metadata.annotations.as_ref(), pod.spec.as_ref())
}

struct Reader<'a> {
    client: &'a Client,
    cluster: &'a QueenCluster,
    snapshot: Snapshot,
}

impl Reader<'_> {
    fn resource(&mut self) {
        let (observed, annotations) = (&mut self.snapshot.observed, self.cluster.annotations());
        observed.spec = self.cluster.rollout_spec();
        // A misspelled value must not let the operator interfere with a manual recovery.
        observed.is_paused = annotations.get(PAUSE).is_some_and(|value| value != "false");
        observed.replace_request = annotations.get(REPLACE_POD).cloned();
        let Some(status) = &self.cluster.status else { return };
        observed.phase = Phase::ALL.into_iter().find(|phase| phase.to_string() == status.phase);
        observed.memory.is_formed = status.formed;
        observed.memory.replacement = status.replace.as_ref().and_then(|replace| {
            let node = observed.spec.node_of(&replace.pod)?;
            Some(rollout::Replacement { node, claim_uid: replace.claim_uid.clone() })
        });
    }

    fn block(&mut self, reason: String) {
        self.snapshot.observed.obstacle.get_or_insert(reason);
    }

    /// Gets an object. One that `is_ours` rejects blocks the cluster and is not returned.
    async fn get<K: Kind>(
        &mut self,
        name: &str,
        is_ours: impl Fn(&K) -> bool,
    ) -> kube::Result<Option<K>> {
        let object = self.cluster.api::<K>(self.client).get_opt(name).await?;
        if object.as_ref().is_some_and(|object| !is_ours(object)) {
            self.block(format!(
                "{} {name} exists and does not belong to this QueenCluster: remove it, or use another name",
                K::kind(&())
            ));
            return Ok(None);
        }
        Ok(object)
    }

    async fn owned<K: Kind>(&mut self, name: &str) -> kube::Result<Option<K>> {
        let uid = self.cluster.uid().unwrap_or_default();
        let is_ours = |object: &K| object.owner_references().iter().any(|owner| owner.uid == uid);
        let object = self.get(name, is_ours).await?;
        if let Some(uid) = object.as_ref().and_then(ResourceExt::uid) {
            self.snapshot.uids.insert((K::kind(&()).into(), name.into()), uid);
        }
        Ok(object)
    }

    /// If the spec wants no policy, one of this name may be the administrator's.
    async fn network_policy(&mut self, name: &str) -> kube::Result<()> {
        let obstacle = self.snapshot.observed.obstacle.clone();
        let policy = self.owned::<NetworkPolicy>(name).await?;
        let wanted = self.cluster.spec.network_policy.as_ref();
        if wanted.is_some_and(|wanted| !wanted.enabled) {
            self.snapshot.observed.obstacle = obstacle;
        } else if wanted.is_none_or(|wanted| wanted.clients.is_none()) {
            let rules = policy.and_then(|policy| policy.spec?.ingress).unwrap_or_default();
            self.snapshot.keeps_open_policy =
                rules.iter().any(|rule| rule.from.as_ref().is_none_or(Vec::is_empty));
        }
        Ok(())
    }

    /// Pods and claims outlive their owners, so labels identify them.
    async fn labeled<K: Kind>(&mut self, name: &str) -> kube::Result<Option<K>> {
        let instance = self.cluster.name_any();
        let has =
            |object: &K, key, value: &str| object.labels().get(key).is_some_and(|it| it == value);
        self.get(name, |it| has(it, MANAGED_BY, MANAGER) && has(it, INSTANCE, &instance)).await
    }

    async fn secret(&mut self) -> kube::Result<()> {
        let name = &self.cluster.spec.secret_name;
        let Some(secret) = self.cluster.api::<Secret>(self.client).get_opt(name).await? else {
            self.block(format!(
                "Secret {name} does not exist: create it with the key {RAFT_TOKEN}"
            ));
            return Ok(());
        };
        let text = |key: &str| {
            let value = String::from_utf8_lossy(&secret.data.as_ref()?.get(key)?.0);
            Some(value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        if text(RAFT_TOKEN).is_none() {
            self.block(format!("{RAFT_TOKEN} is missing or empty in Secret {name}"));
        }
        self.snapshot.has_key = text("QUEEN_ENCRYPTION_KEY").is_some();
        self.snapshot.nodes.token = text("QUEEN_TOKEN");
        Ok(())
    }

    /// Trusts the CAs of every Secret in use, and checks the Secret of the next template.
    async fn certificates(&mut self, next: &Tls, existing: &[Tls]) -> kube::Result<()> {
        let in_use = existing.iter().chain([next]).filter(|tls| tls.is_on());
        for name in in_use.map(|tls| &tls.secret).collect::<BTreeSet<_>>() {
            let secret = self.cluster.api::<Secret>(self.client).get_opt(name).await?;
            let data = secret.map(|secret| secret.data.unwrap_or_default());
            let value = |key: &str| data.as_ref()?.get(key).filter(|value| !value.0.is_empty());
            let trusted = value(tls::CA).map(|ca| self.snapshot.nodes.trust(&ca.0));
            let problem = match (tls::KEYS.into_iter().find(|key| value(key).is_none()), trusted) {
                _ if data.is_none() => {
                    format!(
                        "Secret {name} does not exist: create it with the keys {}",
                        tls::KEYS.join(", ")
                    )
                }
                (Some(key), _) => format!("{key} is missing or empty in Secret {name}"),
                (None, Some(Err(error))) => {
                    format!("invalid {} in Secret {name}: {error:#}", tls::CA)
                }
                (None, _) => continue,
            };
            if *name == next.secret {
                self.block(problem);
            }
        }
        Ok(())
    }

    async fn pod_and_claim(&mut self, node: Node) -> kube::Result<Option<Pod>> {
        let spec = &self.snapshot.observed.spec;
        let (pod_name, claim_name) = (spec.pod_name(node), spec.claim_name(node));
        let pod = self.labeled::<Pod>(&pod_name).await?;
        if let Some(claim) = self.labeled(&claim_name).await? {
            self.snapshot.observed.claims.insert(node, claim_of(&claim, pod.as_ref()));
        }
        Ok(pod)
    }

    fn pod(&mut self, node: Node, pod: &Pod, hash: &str) {
        let seen = pod_of(pod, hash, Timestamp::now());
        self.snapshot.hints.extend(crate::hints::of(pod, Timestamp::now()));
        let ip = pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()?.parse().ok());
        if let Some(ip) = ip.filter(|_| seen.is_running) {
            self.snapshot.nodes.addresses.insert(node, SocketAddr::new(ip, self.cluster.spec.port));
        }
        let image = pod.spec.as_ref().and_then(|spec| broker_of(&spec.containers)?.image.as_ref());
        let tag = image.and_then(|image| image.split('@').next()?.rsplit(':').next());
        self.snapshot.versions.insert(node, tag.unwrap_or_default().to_owned());
        self.snapshot.observed.pods.insert(node, seen);
    }

    /// Blocks a change of the version that the first upgraded node would refuse. The pod template
    /// then stays, so a pod that is evicted meanwhile returns on the old release.
    async fn upgrade_path(&mut self) {
        let Snapshot { observed, versions, nodes, .. } = &self.snapshot;
        let version = &self.cluster.spec.version;
        let is_changed = versions.values().any(|running| running != version);
        if versions.len() < 2 || !is_changed || rollout::runs_beside_old_nodes(version) {
            return;
        }
        let Some(node) = nodes.below_floor().await.into_iter().next() else { return };
        let (pod, name) = (observed.spec.pod_name(node), &observed.spec.name);
        let floor = rollout::FLOOR_RELEASE;
        self.block(format!(
            "a rolling upgrade to {version} needs the cluster version of release {floor}, which \
             {pod} lacks. Either set version to {floor} first, or stop all nodes with `kubectl \
             delete statefulset {name}`: the claims stay, and the nodes return on {version}"
        ));
    }

    /// Releases before 0.8.0 stored plain text in an encrypted queue if they had no key. Later ones
    /// refuse its writes.
    async fn queues_without_key(&mut self) {
        let Snapshot { versions, nodes, contact, has_key, .. } = &self.snapshot;
        let is_due = !has_key && versions.values().all(|it| rollout::runs_beside_old_nodes(it));
        let Some(contact) = contact.filter(|_| is_due) else { return };
        let (version, secret) = (&self.cluster.spec.version, &self.cluster.spec.secret_name);
        let problem = match nodes.encrypted_queues(contact).await {
            Ok(queues) if queues.is_empty() => return,
            Ok(queues) => format!("these queues have encryptionEnabled: {}", queues.join(", ")),
            Err(error) => format!("the queues cannot be listed: {error:#}"),
        };
        self.block(format!(
            "{version} refuses writes to an encrypted queue without a key. Add QUEEN_ENCRYPTION_KEY \
             to Secret {secret}, or turn the option off; {problem}"
        ));
    }

    async fn membership(&mut self, progress: &mut Progress) {
        let snapshot = &mut self.snapshot;
        let mut order: Vec<Node> = snapshot.nodes.addresses.keys().copied().collect();
        order.sort_by_key(|node| {
            let pod = snapshot.observed.pods.get(node);
            pod.map(|pod| (pod.is_terminating, pod.ready_seconds.is_none()))
        });
        match snapshot.nodes.views(&order).await {
            Ok((contact, views)) => (snapshot.contact, snapshot.views) = (Some(contact), views),
            Err(error) => snapshot.view_error = Some(format!("{error:#}")),
        }
        let now = Timestamp::now().as_second().unsigned_abs();
        let groups = snapshot.views.iter().enumerate();
        snapshot.observed.groups =
            groups.map(|(at, view)| group_of(at, view, progress, now)).collect();
    }
}

fn broker_of(containers: &[Container]) -> Option<&Container> {
    containers.iter().find(|container| container.name == CONTAINER)
}

fn storage(resources: Option<&BTreeMap<String, Quantity>>) -> Option<&str> {
    Some(&resources?.get("storage")?.0)
}

fn requested(claim: &PersistentVolumeClaim) -> Option<&str> {
    storage(claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref())
}

fn env_of(set: &StatefulSet) -> &[EnvVar] {
    let pod = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
    pod.and_then(|pod| broker_of(&pod.containers)?.env.as_deref()).unwrap_or_default()
}

/// A new cluster has a shared log, and an existing one keeps what it has.
pub(crate) fn shares_log(set: Option<&StatefulSet>) -> bool {
    let is_shared = |it: &EnvVar| it.name == SHARDS && it.value.as_deref() == Some("1");
    set.is_none_or(|set| env_of(set).iter().any(is_shared))
}

pub(crate) fn set_of(set: &StatefulSet) -> rollout::Set {
    let spec = set.spec.as_ref();
    let size = spec.and_then(|spec| requested(spec.volume_claim_templates.as_ref()?.first()?));
    let seen = set.status.as_ref().and_then(|status| status.observed_generation);
    rollout::Set {
        uid: set.uid().unwrap_or_default(),
        replicas: spec.and_then(|spec| spec.replicas).unwrap_or(1).unsigned_abs().into(),
        size: size.unwrap_or_default().to_owned(),
        joins: env_of(set).iter().any(|variable| variable.name == JOIN),
        is_settled: seen == set.metadata.generation,
        is_terminating: set.metadata.deletion_timestamp.is_some(),
    }
}

fn pod_of(pod: &Pod, hash: &str, now: Timestamp) -> rollout::Pod {
    let status = pod.status.as_ref();
    let mut conditions = status.and_then(|status| status.conditions.as_ref()).into_iter().flatten();
    let ready = conditions.find(|it| it.type_ == "Ready" && it.status == "True");
    let since = ready.map(|it| it.last_transition_time.as_ref().map_or(now, |time| time.0));
    let mut containers = status.and_then(|it| it.container_statuses.as_ref()).into_iter().flatten();
    let state = containers.find(|it| it.name == CONTAINER).and_then(|it| it.state.as_ref());
    rollout::Pod {
        uid: pod.uid().unwrap_or_default(),
        is_running: state.is_some_and(|state| state.running.is_some()),
        ready_seconds: since.map(|since| now.duration_since(since).as_secs().max(0).unsigned_abs()),
        is_outdated: pod.annotations().get(CONFIG_HASH).is_none_or(|found| found != hash),
        is_terminating: pod.metadata.deletion_timestamp.is_some(),
    }
}

fn claim_of(claim: &PersistentVolumeClaim, pod: Option<&Pod>) -> rollout::Claim {
    let bound = claim.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"));
    let condition = |kind: &str| {
        let mut conditions = bound?.conditions.as_ref()?.iter();
        conditions.find(|condition| condition.type_ == kind && condition.status == "True")
    };
    let state =
        bound.and_then(|status| status.allocated_resource_statuses.as_ref()?.get("storage"));
    let error = condition("ControllerResizeError").or_else(|| condition("NodeResizeError"));
    // A pod that was created after the volume grew resizes the file system when it mounts it.
    let needs_restart = condition("FileSystemResizePending").is_some_and(|pending| {
        pod.is_some_and(|pod| pod.metadata.creation_timestamp <= pending.last_transition_time)
    });
    let resize = match state.filter(|state| state.ends_with("Infeasible")) {
        Some(state) => {
            Resize::Failed(error.and_then(|it| it.message.as_ref()).unwrap_or(state).clone())
        }
        None if needs_restart => Resize::NeedsRestart,
        None => Resize::Unattended,
    };
    rollout::Claim {
        uid: claim.uid().unwrap_or_default(),
        requested: requested(claim).and_then(bytes_of).unwrap_or_default(),
        capacity: bound.and_then(|status| bytes_of(storage(status.capacity.as_ref())?)),
        resize,
        is_terminating: claim.metadata.deletion_timestamp.is_some(),
    }
}

fn group_of(group: usize, view: &View, progress: &mut Progress, now: u64) -> rollout::Group {
    let members = view.members.iter().map(|member| {
        let (matched, lag) = (member.matched.unwrap_or(0), member.lag.unwrap_or(u64::MAX));
        let seen = rollout::Member {
            is_voter: member.voter,
            is_current: view.is_current(member),
            is_stalled: progress.observe(group, member.node_id, matched, lag, now),
        };
        (member.node_id, seen)
    });
    let target = view.joint.as_ref().and_then(|sets| sets.last());
    rollout::Group {
        leader: view.leader.unwrap_or_default(),
        members: members.collect(),
        is_changing: view.change_in_flight,
        joint_target: target.map(|voters| voters.iter().copied().collect()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn resize(status: &Value, pod_created: &str) -> Resize {
        let claim = from_value(json!({"metadata": {}, "status": status})).unwrap();
        let pod = from_value(json!({"metadata": {"creationTimestamp": pod_created}})).unwrap();
        claim_of(&claim, Some(&pod)).resize
    }

    #[test]
    fn a_pending_resize_restarts_a_pod_only_once() {
        let status = json!({"phase": "Bound", "conditions": [
            {"type": "FileSystemResizePending", "status": "True", "lastTransitionTime": "2026-01-02T00:00:00Z"},
        ]});
        assert_eq!(resize(&status, "2026-01-01T00:00:00Z"), Resize::NeedsRestart);
        assert_eq!(resize(&status, "2026-01-03T00:00:00Z"), Resize::Unattended);
    }

    #[test]
    fn an_infeasible_resize_fails_with_the_message_of_the_driver() {
        let status = json!({
            "phase": "Bound",
            "allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"},
            "conditions": [{"type": "ControllerResizeError", "status": "True", "message": "too large"}],
        });
        assert_eq!(resize(&status, "2026-01-01T00:00:00Z"), Resize::Failed("too large".into()));
    }
}
