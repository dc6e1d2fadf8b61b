//! The `QueenCluster` resource. The comments on its fields become the descriptions in its schema.

use std::collections::BTreeMap;

use kube::{CustomResource, ResourceExt};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) const REPLACE_POD: &str = "queenmq.com/replace-pod";
pub(crate) const PAUSE: &str = "queenmq.com/pause";
pub(crate) const RESTART: &str = "queenmq.com/restart";

fn immutable() -> Value {
    json!([{"rule": "self == oldSelf", "message": "the field is immutable"}])
}

/// The desired state of a Queen cluster.
#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(
    group = "queenmq.com",
    version = "v1alpha1",
    kind = "QueenCluster",
    shortname = "qc",
    namespaced,
    status = "Status",
    doc = "A Queen cluster.",
    printcolumn = r#"{"name":"Version","type":"string","jsonPath":".status.version"}"#,
    printcolumn = r#"{"name":"Voters","type":"string","jsonPath":".status.voters"}"#,
    printcolumn = r#"{"name":"Commits","type":"boolean","jsonPath":".status.commits"}"#,
    printcolumn = r#"{"name":"Phase","type":"string","jsonPath":".status.phase"}"#,
    printcolumn = r#"{"name":"Message","type":"string","jsonPath":".status.message","priority":1}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterSpec {
    /// Tag of the broker's image.
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"))]
    pub(crate) version: String,
    /// Secret with the Raft token, and optionally an encryption key and a bearer token.
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"))]
    pub(crate) secret_name: String,
    /// Image of the broker, without a tag.
    #[serde(default = "defaults::image")]
    #[schemars(regex(pattern = r"^([^\s@]+/)?[^\s@:/]+$"))]
    pub(crate) image: String,
    /// Pull policy of the image.
    #[serde(default = "defaults::pull_policy")]
    #[schemars(extend("enum" = ["Always", "IfNotPresent", "Never"]))]
    pub(crate) image_pull_policy: String,
    /// Number of voters.
    #[serde(default = "defaults::number::<3>")]
    #[schemars(extend("enum" = [1, 3, 5], "format" = "int32"))]
    pub(crate) replicas: u16,
    /// The data volume of each node.
    #[serde(default)]
    pub(crate) storage: Storage,
    /// Resources of the container, as in a pod.
    #[serde(default = "defaults::resources")]
    pub(crate) resources: Object,
    /// Whether the pods must run on different hosts.
    #[serde(default = "defaults::anti_affinity")]
    #[schemars(extend("enum" = ["required", "preferred"]))]
    pub(crate) pod_anti_affinity: String,
    /// What the scheduler does if it cannot spread the pods evenly over zones.
    #[serde(default = "defaults::zone_spread")]
    #[schemars(extend("enum" = ["ScheduleAnyway", "DoNotSchedule"]))]
    pub(crate) zone_spread: String,
    /// HTTP port. Immutable.
    #[serde(default = "defaults::number::<6632>")]
    #[schemars(range(min = 1), extend("format" = "int32", "x-kubernetes-validations" = immutable()))]
    pub(crate) port: u16,
    /// Raft port of group 0. Group N uses this port plus N. Immutable.
    #[serde(default = "defaults::number::<7400>")]
    #[schemars(range(min = 1), extend("format" = "int32", "x-kubernetes-validations" = immutable()))]
    pub(crate) raft_port: u16,
    /// DNS domain of the Kubernetes cluster. Immutable.
    #[serde(default = "defaults::cluster_domain")]
    #[schemars(length(max = 128), regex(pattern = r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"))]
    #[schemars(extend("x-kubernetes-validations" = immutable()))]
    pub(crate) cluster_domain: String,
    /// How long all other voters must have been ready before a pod is restarted.
    #[serde(default = "defaults::number::<30>")]
    #[schemars(extend("format" = "int32"))]
    pub(crate) min_ready_seconds: u16,
    /// Time for a node to transfer leadership and write a checkpoint before it is killed.
    #[serde(default = "defaults::number::<90>")]
    #[schemars(extend("format" = "int32"))]
    pub(crate) termination_grace_period_seconds: u16,
    /// Additional settings of the broker, as in a container.
    #[serde(default)]
    pub(crate) env: Vec<Variable>,
    /// Additional labels of the pods.
    #[serde(default)]
    pub(crate) pod_labels: BTreeMap<String, String>,
    /// Additional annotations of the pods.
    #[serde(default)]
    pub(crate) pod_annotations: BTreeMap<String, String>,
    /// Node selector of the pods.
    #[serde(default)]
    pub(crate) node_selector: BTreeMap<String, String>,
    /// Tolerations of the pods.
    #[serde(default)]
    pub(crate) tolerations: Vec<Object>,
    /// Priority class of the pods.
    #[serde(default)]
    pub(crate) priority_class_name: String,
    /// Secrets for pulling the image.
    #[serde(default)]
    pub(crate) image_pull_secrets: Vec<Reference>,
    /// Security context of the pods. It replaces the default, which runs as user and group 10001.
    pub(crate) pod_security_context: Option<Object>,
    /// The network policy of the pods.
    pub(crate) network_policy: Option<NetworkPolicySpec>,
    /// The proxy. The broker does not support it, so enabling it blocks the cluster.
    pub(crate) proxy: Option<Proxy>,
    /// The Kafka listener.
    pub(crate) kafka: Option<Kafka>,
    /// TLS for clients and between the nodes. Adding or removing it restarts each pod up to three times.
    pub(crate) tls: Option<TlsSpec>,
}

mod defaults {
    use super::{Object, json};

    pub(super) fn number<const N: u16>() -> u16 {
        N
    }

    pub(super) fn yes() -> bool {
        true
    }

    pub(super) fn image() -> String {
        "queen".into()
    }

    pub(super) fn pull_policy() -> String {
        "IfNotPresent".into()
    }

    pub(super) fn anti_affinity() -> String {
        "required".into()
    }

    pub(super) fn zone_spread() -> String {
        "ScheduleAnyway".into()
    }

    pub(super) fn cluster_domain() -> String {
        "cluster.local".into()
    }

    pub(super) fn size() -> String {
        "50Gi".into()
    }

    /// There is no CPU limit, because throttling delays heartbeats.
    pub(super) fn resources() -> Object {
        Object(json!({"requests": {"cpu": "1", "memory": "4Gi"}, "limits": {"memory": "4Gi"}}))
    }
}

/// A part of the pod's spec. The API server validates it when the stateful set is applied.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Object(Value);

impl JsonSchema for Object {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Object".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
    }
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.storageClassName) == has(oldSelf.storageClassName)",
    "message": "storageClassName is immutable",
}]))]
pub(crate) struct Storage {
    /// Size of each volume. Volumes can only grow.
    #[serde(default = "defaults::size")]
    #[schemars(length(max = 32), regex(pattern = r"^[0-9]+(\.[0-9]+)?([kMGTP]|[KMGTP]i)?$"))]
    pub(crate) size: String,
    /// Storage class of the volumes. Immutable.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), extend("x-kubernetes-validations" = immutable()))]
    pub(crate) storage_class_name: Option<String>,
}

impl Default for Storage {
    fn default() -> Self {
        Self { size: defaults::size(), storage_class_name: None }
    }
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Variable {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value_from: Option<Object>,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub(crate) struct Reference {
    name: String,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Proxy {
    #[serde(default)]
    enabled: bool,
    #[serde(default = "defaults::number::<6711>")]
    #[schemars(range(min = 1), extend("format" = "int32"))]
    port: u16,
    public_url: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub(crate) struct NetworkPolicySpec {
    /// Whether the operator maintains a policy.
    #[serde(default = "defaults::yes")]
    pub(crate) enabled: bool,
    /// Who may reach the client ports, as `from` in a policy. Members and the operator always may. By default, the pods of this namespace whose label queenmq.com/client is the name of the cluster.
    pub(crate) clients: Option<Vec<Object>>,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub(crate) struct Kafka {
    /// Whether the nodes serve Kafka clients.
    #[serde(default)]
    enabled: bool,
    /// Port of the listener.
    #[serde(default = "defaults::number::<9092>")]
    #[schemars(range(min = 1), extend("format" = "int32"))]
    port: u16,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TlsSpec {
    /// Secret with the keys tls.crt, tls.key and ca.crt.
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"))]
    pub(crate) secret_name: String,
    /// Whether clients may also connect without TLS.
    #[serde(default)]
    pub(crate) allow_plaintext: bool,
}

/// The observed state of a Queen cluster.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    /// Generation of the spec that this status describes.
    pub(crate) observed_generation: i64,
    /// Forming, Ready, Scaling, Upgrading, Replacing, Resizing, Degraded or Blocked.
    pub(crate) phase: String,
    /// The current step, or what the operator is waiting for.
    pub(crate) message: String,
    /// Image tag of all pods. Empty while they differ.
    pub(crate) version: String,
    /// Node id of the leader of group 0.
    #[schemars(with = "Option<i64>")]
    pub(crate) leader: Option<u64>,
    /// Term of group 0.
    #[schemars(with = "Option<i64>")]
    pub(crate) term: Option<u64>,
    /// Node ids of the voters of group 0.
    #[schemars(with = "Vec<i64>")]
    pub(crate) voters: Vec<u64>,
    /// Node ids of the learners of group 0.
    #[schemars(with = "Vec<i64>")]
    pub(crate) learners: Vec<u64>,
    /// The members of group 0, each with its worst state in any group.
    pub(crate) members: Vec<MemberStatus>,
    /// Whether a leader responds and the last probe succeeded.
    pub(crate) commits: bool,
    /// Time of the last probe.
    pub(crate) last_probe_time: Option<String>,
    /// Whether the cluster has ever had a leader.
    pub(crate) formed: bool,
    /// The replacement in progress.
    pub(crate) replace: Option<Replace>,
    /// The last value of the restart annotation.
    pub(crate) restart: Option<String>,
    /// The Ready condition.
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberStatus {
    #[schemars(with = "i64")]
    pub(crate) node_id: u64,
    pub(crate) pod: String,
    pub(crate) voter: bool,
    pub(crate) live: bool,
    #[schemars(with = "Option<i64>")]
    pub(crate) lag: Option<u64>,
    pub(crate) ready: bool,
    pub(crate) version: String,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
pub(crate) struct Replace {
    pub(crate) pod: String,
    #[serde(rename = "claimUID")]
    pub(crate) claim_uid: String,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) observed_generation: i64,
    pub(crate) last_transition_time: String,
}

impl QueenCluster {
    /// `namespace/name`.
    pub(crate) fn key(&self) -> String {
        format!("{}/{}", self.namespace().unwrap_or_default(), self.name_any())
    }

    /// The API for objects in this cluster's namespace.
    pub(crate) fn api<K>(&self, client: &kube::Client) -> kube::Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        kube::Api::namespaced(client.clone(), &self.namespace().unwrap_or_default())
    }

    /// The value of the restart annotation. The status remembers it, so that removing the annotation restarts nothing.
    pub(crate) fn restart(&self) -> Option<&String> {
        self.annotations().get(RESTART).or_else(|| self.status.as_ref()?.restart.as_ref())
    }

    /// The port of the Kafka listener, if it is enabled.
    pub(crate) fn kafka_port(&self) -> Option<u16> {
        self.spec.kafka.as_ref().filter(|kafka| kafka.enabled).map(|kafka| kafka.port)
    }

    /// Whether `spec.env` has a variable.
    pub(crate) fn sets(&self, name: &str) -> bool {
        self.spec.env.iter().any(|variable| variable.name == name)
    }

    /// The fields that affect decisions.
    pub(crate) fn rollout_spec(&self) -> queen_rollout::Spec {
        let spec = &self.spec;
        queen_rollout::Spec {
            name: self.name_any(),
            replicas: spec.replicas.into(),
            size: spec.storage.size.clone(),
            port: spec.port,
            raft_port: spec.raft_port,
            min_ready_seconds: spec.min_ready_seconds.into(),
            env: spec.env.iter().map(|it| (it.name.clone(), it.value.clone())).collect(),
            pod_labels: spec.pod_labels.keys().cloned().collect(),
            has_proxy: spec.proxy.as_ref().is_some_and(|proxy| proxy.enabled),
            has_kafka: self.kafka_port().is_some(),
        }
    }
}

/// The cluster of the shipped example, without its additional settings.
#[cfg(test)]
pub(crate) fn example() -> QueenCluster {
    let mut cluster: QueenCluster =
        serde_saphyr::from_str(include_str!("../../deploy/operator/example.yaml")).unwrap();
    cluster.spec.env.clear();
    cluster
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resource_has_every_field_of_the_production_example() {
        let text = include_str!("../../deploy/operator/production.yaml");
        let given: Value = serde_saphyr::from_str(text).unwrap();
        let cluster: QueenCluster = serde_saphyr::from_str(text).unwrap();
        let kept = serde_json::to_value(&cluster.spec).unwrap();
        assert!(given["spec"].as_object().unwrap().keys().all(|name| kept.get(name).is_some()));
        assert_eq!(kept["env"], given["spec"]["env"]);
        assert_eq!(kept["tls"]["secretName"], "queen-tls");
    }
}
