//! The objects that the operator maintains for a cluster.

use std::collections::BTreeMap;

use kube::{Resource, ResourceExt};
use queen_rollout::{Layout, Node};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::crd::{QueenCluster, RESTART};

/// The field manager, the reporter of events, and the value of the [`MANAGED_BY`] label.
pub(crate) const MANAGER: &str = "queen-operator";
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(crate) const INSTANCE: &str = "app.kubernetes.io/instance";
pub(crate) const CONFIG_HASH: &str = "queenmq.com/config-hash";
pub(crate) const CONTAINER: &str = "queen";
pub(crate) const JOIN: &str = "QUEEN_RAFT_JOIN";
pub(crate) const RAFT_TOKEN: &str = "QUEEN_RAFT_TOKEN";

/// The host name under which the members reach a pod.
pub(crate) const POD_HOST: &str = "{pod}.{service}.{namespace}.svc.{domain}";

const DATA_PATH: &str = "/var/lib/queen/raft";

/// Builds the manifests of one cluster.
#[derive(Clone, Copy)]
pub(crate) struct Manifests<'a> {
    pub(crate) cluster: &'a QueenCluster,
    /// A pattern like [`POD_HOST`], which may also contain `{node}`.
    pub(crate) pod_host: &'a str,
}

impl Manifests<'_> {
    pub(crate) fn headless_name(self) -> String {
        format!("{}-headless", self.cluster.name_any())
    }

    /// A node's Raft address in group 0, and its HTTP address.
    pub(crate) fn addresses(self, node: Node) -> (String, String) {
        let spec = &self.cluster.spec;
        let host = self
            .pod_host
            .replace("{pod}", &self.cluster.rollout_spec().pod_name(node))
            .replace("{node}", &node.to_string())
            .replace("{service}", &self.headless_name())
            .replace("{namespace}", &self.cluster.namespace().unwrap_or_default())
            .replace("{domain}", &spec.cluster_domain);
        (format!("{host}:{}", spec.raft_port), format!("{host}:{}", spec.port))
    }

    fn selector(self) -> BTreeMap<String, String> {
        let name = ("app.kubernetes.io/name".into(), "queen".into());
        [name, (INSTANCE.into(), self.cluster.name_any())].into()
    }

    fn labels(self) -> BTreeMap<String, String> {
        let mut labels = self.selector();
        labels.insert(MANAGED_BY.into(), MANAGER.into());
        labels
    }

    fn object(self, api_version: &str, kind: &str, name: &str, spec: &Value) -> Value {
        let owners = Vec::from_iter(self.cluster.controller_owner_ref(&()));
        let metadata = json!({"name": name, "labels": self.labels(), "ownerReferences": owners});
        json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})
    }

    /// The name and number of each port: HTTP, then one for each Raft group.
    fn ports(self) -> Vec<(String, u16)> {
        let spec = &self.cluster.spec;
        let raft = (0..self.cluster.rollout_spec().groups().unwrap_or(1)).map(|group| {
            let name = if group == 0 { "raft".into() } else { format!("raft-{group}") };
            (name, spec.raft_port.saturating_add(group))
        });
        [("http".into(), spec.port)].into_iter().chain(raft).collect()
    }

    pub(crate) fn service(self) -> Value {
        let ports = [json!({"name": "http", "port": self.cluster.spec.port})];
        let spec = json!({"selector": self.selector(), "ports": ports});
        self.object("v1", "Service", &self.cluster.name_any(), &spec)
    }

    /// Gives each member a DNS name, even while it is not ready.
    pub(crate) fn headless_service(self) -> Value {
        let ports =
            self.ports().into_iter().map(|(name, port)| json!({"name": name, "port": port}));
        let spec = json!({
            "clusterIP": "None",
            "publishNotReadyAddresses": true,
            "selector": self.selector(),
            "ports": ports.collect::<Value>(),
        });
        self.object("v1", "Service", &self.headless_name(), &spec)
    }

    pub(crate) fn disruption_budget(self) -> Value {
        let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": self.selector()}});
        self.object("policy/v1", "PodDisruptionBudget", &self.cluster.name_any(), &spec)
    }

    /// Lets only members reach the Raft ports.
    pub(crate) fn network_policy(self) -> Value {
        let members = json!({"matchLabels": self.selector()});
        let ports =
            self.ports().into_iter().map(|(_, port)| json!({"protocol": "TCP", "port": port}));
        let spec = json!({
            "podSelector": members,
            "policyTypes": ["Ingress"],
            "ingress": [
                {"from": [{"podSelector": members}], "ports": ports.collect::<Value>()},
                {"ports": [{"protocol": "TCP", "port": self.cluster.spec.port}]},
            ],
        });
        self.object("networking.k8s.io/v1", "NetworkPolicy", &self.cluster.name_any(), &spec)
    }

    pub(crate) fn stateful_set(self, layout: &Layout) -> Value {
        let peer = |node| {
            let (raft, http) = self.addresses(node);
            format!("{node}={raft}/{http}")
        };
        let peers = (1..=layout.replicas).map(peer).collect::<Vec<_>>().join(",");
        let mut unhashed = vec![json!({"name": "QUEEN_RAFT_PEERS", "value": peers})];
        unhashed.extend(layout.joins.then(|| json!({"name": JOIN, "value": "true"})));
        let manager = format!("QueenCluster {}", self.cluster.name_any());
        unhashed.push(json!({"name": "QUEEN_MANAGED_BY", "value": manager}));
        let spec = json!({
            "serviceName": self.headless_name(),
            "replicas": layout.replicas,
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            // Only the operator deletes claims, so scaling the set by hand cannot destroy data.
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
            "selector": {"matchLabels": self.selector()},
            "template": self.template(unhashed, &self.config_hash()),
            "volumeClaimTemplates": [{
                "metadata": {"name": "data", "labels": self.labels()},
                "spec": {
                    "accessModes": ["ReadWriteOnce"],
                    "storageClassName": self.cluster.spec.storage.storage_class_name,
                    "resources": {"requests": {"storage": layout.size}},
                },
            }],
        });
        self.object("apps/v1", "StatefulSet", &self.cluster.name_any(), &spec)
    }

    /// The hash of the pod template, without the variables that matter only to an empty node.
    pub(crate) fn config_hash(self) -> String {
        let mut template = self.template(Vec::new(), "");
        template.sort_all_objects();
        format!("{:016x}", xxh3_64(template.to_string().as_bytes()))
    }

    fn template(self, unhashed: Vec<Value>, hash: &str) -> Value {
        let spec = &self.cluster.spec;
        // The broker's alert rules select `job="queen"`.
        let mut labels = BTreeMap::from([("job".to_owned(), "queen".to_owned())]);
        labels.extend(spec.pod_labels.clone().into_iter().chain(self.labels()));
        let port = spec.port.to_string();
        let mut annotations = BTreeMap::from([
            ("prometheus.io/scrape", "true"),
            ("prometheus.io/port", &port),
            ("prometheus.io/path", "/metrics/prometheus"),
        ]);
        annotations.extend(spec.pod_annotations.iter().map(|(key, value)| (&**key, &**value)));
        annotations.extend(self.cluster.restart().map(|value| (RESTART, &**value)));
        annotations.insert(CONFIG_HASH, hash);
        let members = json!({"matchLabels": self.selector()});
        let host = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": members});
        let anti_affinity = if spec.pod_anti_affinity == "required" {
            json!({"requiredDuringSchedulingIgnoredDuringExecution": [host]})
        } else {
            let term = json!({"weight": 100, "podAffinityTerm": host});
            json!({"preferredDuringSchedulingIgnoredDuringExecution": [term]})
        };
        json!({
            "metadata": {"labels": labels, "annotations": annotations},
            "spec": {
                "terminationGracePeriodSeconds": spec.termination_grace_period_seconds,
                "automountServiceAccountToken": false,
                // Service links would add `QUEEN_*` variables, which look like misspelled settings.
                "enableServiceLinks": false,
                "securityContext": pod_security(),
                "affinity": {"podAntiAffinity": anti_affinity},
                "topologySpreadConstraints": [{
                    "maxSkew": 1,
                    "topologyKey": "topology.kubernetes.io/zone",
                    "whenUnsatisfiable": spec.zone_spread,
                    "labelSelector": members,
                }],
                "nodeSelector": spec.node_selector,
                "tolerations": spec.tolerations,
                "priorityClassName": spec.priority_class_name,
                "imagePullSecrets": spec.image_pull_secrets,
                "containers": [self.container(unhashed)],
                "volumes": [{"name": "tmp", "emptyDir": {}}],
            },
        })
    }

    fn container(self, mut env: Vec<Value>) -> Value {
        let spec = &self.cluster.spec;
        let secret = |name: &str| {
            let key =
                json!({"name": spec.secret_name, "key": name, "optional": name != RAFT_TOKEN});
            json!({"name": name, "valueFrom": {"secretKeyRef": key}})
        };
        env.extend([
            json!({"name": "PORT", "value": spec.port.to_string()}),
            json!({"name": "QUEEN_RAFT_DIR", "value": DATA_PATH}),
            json!({"name": "QUEEN_RAFT_REPLICATOR", "value": "openraft"}),
            json!({"name": "QUEEN_RAFT_NODE_ID", "value": "ordinal"}),
        ]);
        env.extend([RAFT_TOKEN, "QUEEN_RAFT_TOKEN_ACCEPT", "QUEEN_ENCRYPTION_KEY"].map(secret));
        env.extend(spec.env.iter().map(|variable| json!(variable)));
        let ports = self.ports().into_iter();
        let ports = ports.map(|(name, port)| json!({"name": name, "containerPort": port}));
        json!({
            "name": CONTAINER,
            "image": format!("{}:{}", spec.image, spec.version),
            "imagePullPolicy": spec.image_pull_policy,
            "resources": spec.resources,
            "ports": ports.collect::<Value>(),
            "env": env,
            // Keeps serving until the pod has been removed from the Service's endpoints.
            "lifecycle": {"preStop": {"exec": {"command": ["sleep", "5"]}}},
            // `/health` responds 503 during an election, so it controls only readiness.
            "readinessProbe": {"httpGet": {"path": "/health", "port": "http"}, "periodSeconds": 5},
            "livenessProbe": {
                "tcpSocket": {"port": "http"},
                "initialDelaySeconds": 60,
                "periodSeconds": 10,
                "failureThreshold": 6,
            },
            "securityContext": container_security(),
            "volumeMounts": [
                {"name": "data", "mountPath": DATA_PATH},
                {"name": "tmp", "mountPath": "/tmp"},
            ],
        })
    }
}

/// With [`container_security`], this meets the `restricted` Pod Security Standard.
pub(crate) fn pod_security() -> Value {
    json!({
        "runAsNonRoot": true,
        "runAsUser": 10001,
        "fsGroup": 10001,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": {"type": "RuntimeDefault"},
    })
}

pub(crate) fn container_security() -> Value {
    json!({
        "readOnlyRootFilesystem": true,
        "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]},
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::{Status, Variable, example};

    fn of(cluster: &QueenCluster) -> Manifests<'_> {
        Manifests { cluster, pod_host: POD_HOST }
    }

    #[test]
    fn scaling_and_joining_do_not_change_the_hash() {
        let mut cluster = example();
        let before = of(&cluster).config_hash();
        cluster.spec.replicas = 5;
        cluster.spec.storage.size = "1Ti".into();
        let set = of(&cluster).stateful_set(&Layout { replicas: 1, joins: true, size: "1".into() });
        let template = &set["spec"]["template"];
        assert_eq!(template["metadata"]["annotations"][CONFIG_HASH], before);
        let host = "queen-0.queen-headless.queen.svc.cluster.local";
        let env = &template["spec"]["containers"][0]["env"];
        assert_eq!(env[0]["value"], format!("1={host}:7400/{host}:6632"));
        assert_eq!(env[1]["name"], JOIN);
    }

    /// A change of this hash restarts every cluster when the operator is upgraded.
    #[test]
    fn the_hash_of_the_example_is_stable() {
        assert_eq!(of(&example()).config_hash(), "bca713b9279e753a");
    }

    #[test]
    fn setting_the_restart_annotation_changes_the_hash_and_removing_it_does_not() {
        let mut cluster = example();
        let before = of(&cluster).config_hash();
        cluster.annotations_mut().insert(RESTART.into(), "1".into());
        let after = of(&cluster).config_hash();
        assert_ne!(after, before);
        cluster.annotations_mut().clear();
        cluster.status = Some(Status { restart: Some("1".into()), ..Status::default() });
        assert_eq!(of(&cluster).config_hash(), after);
    }

    #[test]
    fn every_group_has_a_port_that_only_members_reach() {
        let mut cluster = example();
        let name = "QUEEN_RAFT_GROUPS".into();
        cluster.spec.env.push(Variable { name, value: Some("3".into()), value_from: None });
        let ingress = &of(&cluster).network_policy()["spec"]["ingress"];
        assert_eq!(ingress[0]["ports"][3]["port"], 7402);
        assert_eq!(ingress[1], json!({"ports": [{"protocol": "TCP", "port": 6632}]}));
        assert_eq!(of(&cluster).headless_service()["spec"]["ports"][3]["name"], "raft-2");
    }
}
