//! Changes a cluster: applies its objects and takes a step. Every change to an existing object has a UID precondition.

use anyhow::{Context, ensure};
use hyper::Method;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Client, ResourceExt};
use queen_rollout::{Layout, Node, Step};
use serde_json::{Value, json};

use crate::crd::{QueenCluster, REPLACE_POD};
use crate::manifests::{MANAGER, Manifests};
use crate::observe::{Kind, Snapshot};

/// Whether the API server refused a request, so that a retry cannot succeed until the administrator acts.
pub(crate) fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if [400, 403, 422, 500].contains(&status.code))
}

/// The text of an error. An error of the API server is reduced to its message.
pub(crate) fn describe(error: &anyhow::Error) -> String {
    match error.downcast_ref() {
        Some(kube::Error::Api(status)) => format!("{error}: {}", status.message),
        _ => format!("{error:#}"),
    }
}

/// Makes changes on the basis of one snapshot.
pub(crate) struct Actor<'a> {
    pub(crate) client: &'a Client,
    pub(crate) manifests: Manifests<'a>,
    pub(crate) snapshot: &'a Snapshot,
}

impl Actor<'_> {
    /// Applies all objects and returns the stateful set.
    pub(crate) async fn apply_all(
        &self,
        layout: &Layout,
        own_namespace: &str,
    ) -> anyhow::Result<StatefulSet> {
        let (name, headless) = (self.manifests.cluster.name_any(), self.manifests.headless_name());
        self.apply::<Service>(&name, self.manifests.service()).await?;
        let service: Service = self.apply(&headless, self.manifests.headless_service()).await?;
        let families = service.spec.and_then(|spec| spec.ip_families).unwrap_or_default();
        let has_ipv6 = families.iter().any(|family| family == "IPv6");
        self.apply::<PodDisruptionBudget>(&name, self.manifests.disruption_budget()).await?;
        if let Some(policy) =
            self.manifests.network_policy(own_namespace, self.snapshot.keeps_open_policy)
        {
            self.apply::<NetworkPolicy>(&name, policy).await?;
        } else if let Some(uid) = self.uid_of::<NetworkPolicy>(&name) {
            self.delete::<NetworkPolicy>(&name, uid, DeleteParams::default()).await?;
        }
        let set = self.manifests.stateful_set(layout, has_ipv6, self.snapshot.shares_log);
        self.apply(&name, set).await
    }

    /// The UID of an object, if it exists and the cluster owns it.
    fn uid_of<K: Kind>(&self, name: &str) -> Option<&String> {
        self.snapshot.uids.get(&(K::kind(&()).to_string(), name.to_owned()))
    }

    async fn apply<K: Kind>(&self, name: &str, mut object: Value) -> anyhow::Result<K> {
        let (kind, uid) = (K::kind(&()), self.uid_of::<K>(name));
        if let (Some(uid), Some(Value::Object(metadata))) = (uid, object.get_mut("metadata")) {
            metadata.insert("uid".into(), uid.as_str().into());
        }
        let (api, params) = (self.manifests.cluster.api(self.client), PatchParams::apply(MANAGER));
        let applied = api.patch(name, &params.force(), &Patch::Apply(object)).await;
        applied.with_context(|| format!("cannot apply {kind} {name}"))
    }

    pub(crate) async fn take(&self, step: &Step) -> anyhow::Result<()> {
        let (cluster, spec) = (self.manifests.cluster, &self.snapshot.observed.spec);
        match step {
            // The status that is written after the step records the claim.
            Step::BeginReplacement => Ok(()),
            Step::FinishReplacement => {
                // The version keeps an annotation that was changed meanwhile.
                let version = cluster.resource_version();
                let metadata =
                    json!({"resourceVersion": version, "annotations": {REPLACE_POD: null}});
                self.merge::<QueenCluster>(&spec.name, json!({"metadata": metadata})).await
            }
            Step::AddLearner(node) => {
                let (raft, http) = self.manifests.addresses(*node);
                let body = json!({"id": node, "raft": raft, "http": http});
                self.change(Method::POST, "membership/learners", body).await
            }
            Step::Promote(nodes) => {
                self.change(Method::POST, "membership/promote", json!({"ids": nodes})).await
            }
            Step::FinishChange(voters) => {
                self.change(Method::PUT, "membership/voters", json!({"voters": voters})).await
            }
            Step::RemoveMember { node, successor } => self.remove(*node, *successor).await,
            Step::RestartPod { node, uid, probe_through } => {
                if let Some(other) = probe_through {
                    let probed = self.snapshot.nodes.probe(*other).await;
                    probed.with_context(|| format!("probe through {}", spec.pod_name(*other)))?;
                }
                self.delete::<Pod>(&spec.pod_name(*node), uid, DeleteParams::default()).await
            }
            Step::DeleteClaim { node, uid } => {
                let name = spec.claim_name(*node);
                self.delete::<PersistentVolumeClaim>(&name, uid, DeleteParams::default()).await
            }
            Step::GrowClaim { node, uid } => {
                let resources = json!({"requests": {"storage": spec.size}});
                let patch = json!({"metadata": {"uid": uid}, "spec": {"resources": resources}});
                self.merge::<PersistentVolumeClaim>(&spec.claim_name(*node), patch).await
            }
            Step::RecreateSet { uid } => {
                self.delete::<StatefulSet>(&spec.name, uid, DeleteParams::orphan()).await
            }
        }
    }

    async fn change(&self, method: Method, path: &str, body: Value) -> anyhow::Result<()> {
        let contact = self.snapshot.contact.context("no leader responds")?;
        self.snapshot.nodes.change(contact, method, path, Some(body)).await
    }

    /// Fails if a group's leader, or their `successor`, has no room to send a snapshot.
    fn check_snapshot_room(&self, successor: Option<Node>) -> anyhow::Result<()> {
        for view in &self.snapshot.views {
            let sender = successor.or(view.leader);
            let Some(sender) = view.members.iter().find(|it| Some(it.node_id) == sender) else {
                continue;
            };
            let mib = sender.report.copy_missing_bytes.div_ceil(1 << 20);
            ensure!(
                mib == 0,
                "{} lacks about {mib} MiB to send a snapshot: remove the annotation queenmq.com/replace-pod, and raise spec.storage.size first",
                self.snapshot.observed.spec.pod_name(sender.node_id)
            );
        }
        Ok(())
    }

    async fn remove(&self, node: Node, successor: Option<Node>) -> anyhow::Result<()> {
        let observed = &self.snapshot.observed;
        // A replacement can be canceled only while the node votes in every group.
        let is_intact = observed.groups.iter().all(|group| group.voters().any(|it| it == node));
        if observed.memory.replacement.is_some() && is_intact {
            self.check_snapshot_room(successor)?;
        }
        if let Some(successor) = successor {
            self.change(Method::POST, "transfer-leader", json!({"id": successor})).await?;
        }
        // The request goes through a node that stays.
        let leader = self.snapshot.observed.groups.first().map(|group| group.leader);
        let through = successor.or(leader).context("no leader responds")?;
        let path = format!("membership/members/{node}");
        self.snapshot.nodes.change(through, Method::DELETE, &path, None).await
    }

    async fn merge<K: Kind>(&self, name: &str, patch: Value) -> anyhow::Result<()> {
        let api = self.manifests.cluster.api::<K>(self.client);
        let patched = api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await;
        patched.map(drop).with_context(|| format!("cannot update {} {name}", K::kind(&())))
    }

    async fn delete<K: Kind>(
        &self,
        name: &str,
        uid: &str,
        params: DeleteParams,
    ) -> anyhow::Result<()> {
        let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
        let api = self.manifests.cluster.api::<K>(self.client);
        let deleted = api.delete(name, &params.preconditions(preconditions)).await;
        deleted.map(drop).with_context(|| format!("cannot delete {} {name}", K::kind(&())))
    }
}
