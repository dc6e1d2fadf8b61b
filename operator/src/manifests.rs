//! The objects that the operator maintains for a cluster.

use std::collections::BTreeMap;

use kube::{Resource, ResourceExt};
use queen_rollout::{Layout, Node};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::crd::{QueenCluster, RESTART};
use crate::tls::{self, Tls};

/// The field manager, the reporter of events, and the value of the [`MANAGED_BY`] label.
pub(crate) const MANAGER: &str = "queen-operator";
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(crate) const INSTANCE: &str = "app.kubernetes.io/instance";
pub(crate) const CONFIG_HASH: &str = "queenmq.com/config-hash";
/// The label of the pods that a default policy admits. Its value is the name of the cluster.
const CLIENT: &str = "queenmq.com/client";
pub(crate) const CONTAINER: &str = "queen";
pub(crate) const JOIN: &str = "QUEEN_RAFT_JOIN";
pub(crate) const SHARDS: &str = "QUEEN_QLOG_SHARDS";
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
    /// The TLS of the pod template.
    pub(crate) tls: &'a Tls,
}

impl Manifests<'_> {
    pub(crate) fn headless_name(self) -> String {
        format!("{}-headless", self.cluster.name_any())
    }

    fn host_of(self, pod: &str) -> String {
        self.pod_host
            .replace("{pod}", pod)
            .replace("{service}", &self.headless_name())
            .replace("{namespace}", &self.cluster.namespace().unwrap_or_default())
            .replace("{domain}", &self.cluster.spec.cluster_domain)
    }

    /// A node's host name, which its certificate must list.
    pub(crate) fn host(self, node: Node) -> String {
        self.host_of(&self.cluster.rollout_spec().pod_name(node))
            .replace("{node}", &node.to_string())
    }

    /// A node's Raft address in group 0, and its HTTP address.
    pub(crate) fn addresses(self, node: Node) -> (String, String) {
        let (spec, host) = (&self.cluster.spec, self.host(node));
        (format!("{host}:{}", spec.raft_port), format!("{host}:{}", spec.port))
    }

    /// What is wrong with `spec.kafka` or `spec.tls`.
    pub(crate) fn conflict(self) -> Option<String> {
        let mut others = self.ports().into_iter().filter(|(name, _)| name != "kafka");
        if let Some((name, port)) =
            others.find(|(_, port)| Some(*port) == self.cluster.kafka_port())
        {
            return Some(format!("spec.kafka.port {port} is also the port {name}: choose another"));
        }
        let mut names = self.cluster.spec.env.iter().map(|variable| &variable.name);
        let name = names.find(|name| self.tls.is_on() && tls::is_reserved(name))?;
        Some(format!("{name} cannot be combined with spec.tls: remove it from spec.env"))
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

    /// The name and number of each port for clients.
    fn client_ports(self) -> Vec<(String, u16)> {
        let kafka = self.cluster.kafka_port().map(|port| ("kafka".into(), port));
        [("http".into(), self.cluster.spec.port)].into_iter().chain(kafka).collect()
    }

    /// The ports for clients, then one for each Raft group.
    fn ports(self) -> Vec<(String, u16)> {
        let spec = &self.cluster.spec;
        let raft = (0..self.cluster.rollout_spec().groups().unwrap_or(1)).map(|group| {
            let name = if group == 0 { "raft".into() } else { format!("raft-{group}") };
            (name, spec.raft_port.saturating_add(group))
        });
        self.client_ports().into_iter().chain(raft).collect()
    }

    pub(crate) fn service(self) -> Value {
        let ports =
            self.client_ports().into_iter().map(|(name, port)| json!({"name": name, "port": port}));
        let spec = json!({"selector": self.selector(), "ports": ports.collect::<Value>()});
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

    /// Lets only members reach the Raft ports, unless the spec wants no policy. The operator runs in `own_namespace`.
    ///
    /// If the spec names no clients, pods with the [`CLIENT`] label are admitted. With `is_open`,
    /// every source is, as the cluster's present policy says.
    pub(crate) fn network_policy(self, own_namespace: &str, is_open: bool) -> Option<Value> {
        let wanted = self.cluster.spec.network_policy.as_ref();
        if wanted.is_some_and(|wanted| !wanted.enabled) {
            return None;
        }
        let members = json!({"matchLabels": self.selector()});
        let tcp = |ports: Vec<(String, u16)>| -> Value {
            ports.into_iter().map(|(_, port)| json!({"protocol": "TCP", "port": port})).collect()
        };
        let ports = tcp(self.client_ports());
        let clients = match wanted.and_then(|wanted| wanted.clients.as_ref()) {
            None if is_open => json!({"ports": ports}),
            clients => {
                let labeled =
                    json!({"podSelector": {"matchLabels": {CLIENT: self.cluster.name_any()}}});
                let clients =
                    clients.map_or(vec![labeled], |all| all.iter().map(|it| json!(it)).collect());
                // With the operator, `from` is never empty, which would mean every source.
                let operator = json!({
                    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": own_namespace}},
                    "podSelector": {"matchLabels": {"app.kubernetes.io/name": MANAGER}},
                });
                let from: Value = clients.into_iter().chain([operator]).collect();
                json!({"from": from, "ports": ports})
            }
        };
        let spec = json!({
            "podSelector": members,
            "policyTypes": ["Ingress"],
            "ingress": [
                {"from": [{"podSelector": members}], "ports": tcp(self.ports())},
                clients,
            ],
        });
        Some(self.object("networking.k8s.io/v1", "NetworkPolicy", &self.cluster.name_any(), &spec))
    }

    /// The listen addresses. They are not hashed, because the IP families are known only once the Service exists.
    fn listeners(self, has_ipv6: bool) -> Vec<Value> {
        let any = if has_ipv6 { "[::]" } else { "0.0.0.0" };
        let listeners = [
            (has_ipv6 && !self.cluster.sets("QUEEN_BIND_ADDR"))
                .then(|| ("QUEEN_BIND_ADDR", any.into())),
            has_ipv6
                .then(|| ("QUEEN_RAFT_LISTEN", format!("{any}:{}", self.cluster.spec.raft_port))),
            self.cluster.kafka_port().map(|port| ("QUEEN_KAFKA_ADDR", format!("{any}:{port}"))),
        ];
        listeners
            .into_iter()
            .flatten()
            .map(|(name, value)| json!({"name": name, "value": value}))
            .collect()
    }

    /// `spec.env` can replace the advertised address, and use `$(POD_NAME)` in it.
    fn kafka_env(self) -> Vec<Value> {
        const ADVERTISED: &str = "QUEEN_KAFKA_ADVERTISED_ADDR";
        let Some(port) = self.cluster.kafka_port() else { return Vec::new() };
        let mut env = vec![
            json!({"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}),
            json!({"name": "QUEEN_KAFKA_EMBEDDED", "value": "true"}),
        ];
        if !self.cluster.sets(ADVERTISED) {
            let address = format!("{}:{port}", self.host_of("$(POD_NAME)"));
            env.push(json!({"name": ADVERTISED, "value": address}));
        }
        env
    }

    /// `has_ipv6` says whether the members' DNS names have IPv6 addresses, and `shares_log` whether new
    /// directories get one shared log, unless the spec says otherwise.
    pub(crate) fn stateful_set(self, layout: &Layout, has_ipv6: bool, shares_log: bool) -> Value {
        let peer = |node| {
            let (raft, http) = self.addresses(node);
            format!("{node}={raft}/{http}")
        };
        let peers = (1..=layout.replicas).map(peer).collect::<Vec<_>>().join(",");
        let mut unhashed = vec![json!({"name": "QUEEN_RAFT_PEERS", "value": peers})];
        unhashed.extend(layout.joins.then(|| json!({"name": JOIN, "value": "true"})));
        let manager = format!("QueenCluster {}", self.cluster.name_any());
        unhashed.push(json!({"name": "QUEEN_MANAGED_BY", "value": manager}));
        unhashed.extend(self.listeners(has_ipv6));
        // The kubelet restarts a node whose log has failed. Not hashed, so that upgrading the operator restarts nothing.
        let exit = "QUEEN_EXIT_ON_STORAGE_FAILURE";
        unhashed.extend((!self.cluster.sets(exit)).then(|| json!({"name": exit, "value": "true"})));
        let shares_log = shares_log && !self.cluster.sets(SHARDS);
        unhashed.extend(shares_log.then(|| json!({"name": SHARDS, "value": "1"})));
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

    /// The hash of the pod template, without the variables that are no reason to restart a running pod.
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
        annotations.extend(self.tls.is_https().then_some(("prometheus.io/scheme", "https")));
        annotations.extend(spec.pod_annotations.iter().map(|(key, value)| (&**key, &**value)));
        annotations.extend(self.cluster.restart().map(|value| (RESTART, &**value)));
        annotations.extend(self.tls.is_on().then(|| (tls::STAGE, self.tls.mode())));
        annotations.insert(CONFIG_HASH, hash);
        let volumes = [json!({"name": "tmp", "emptyDir": {}})].into_iter().chain(self.tls.volume());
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
                "securityContext": spec.pod_security_context.as_ref().map_or_else(pod_security, |own| json!(own)),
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
                "volumes": volumes.collect::<Value>(),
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
        env.extend(self.tls.env(spec.tls.as_ref().is_some_and(|tls| tls.allow_plaintext)));
        env.extend(self.kafka_env());
        env.extend(spec.env.iter().map(|variable| json!(variable)));
        let ports = self.ports().into_iter();
        let ports = ports.map(|(name, port)| json!({"name": name, "containerPort": port}));
        let get = |path: &str| {
            if self.tls.is_https() {
                json!({"path": path, "port": "http", "scheme": "HTTPS"})
            } else {
                json!({"path": path, "port": "http"})
            }
        };
        let mounts = [
            json!({"name": "data", "mountPath": DATA_PATH}),
            json!({"name": "tmp", "mountPath": "/tmp"}),
        ];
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
            "readinessProbe": {"httpGet": get("/health"), "periodSeconds": 5},
            "livenessProbe": {
                "tcpSocket": {"port": "http"},
                "initialDelaySeconds": 60,
                "periodSeconds": 10,
                "failureThreshold": 6,
            },
            "securityContext": container_security(),
            "volumeMounts": mounts.into_iter().chain(self.tls.mount()).collect::<Value>(),
        })
    }
}

/// With [`container_security`], this meets the `restricted` Pod Security Standard.
fn pod_security() -> Value {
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
mod policy_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::{Status, Variable, example};

    pub(super) fn of(cluster: &QueenCluster) -> Manifests<'_> {
        Manifests {
            cluster,
            pod_host: POD_HOST,
            tls: Box::leak(Tls::next(cluster.spec.tls.as_ref(), &[]).into()),
        }
    }

    #[test]
    fn scaling_and_joining_do_not_change_the_hash() {
        let mut cluster = example();
        let before = of(&cluster).config_hash();
        cluster.spec.replicas = 5;
        cluster.spec.storage.size = "1Ti".into();
        let set = of(&cluster).stateful_set(
            &Layout { replicas: 1, joins: true, size: "1".into() },
            false,
            true,
        );
        let template = &set["spec"]["template"];
        assert_eq!(template["metadata"]["annotations"][CONFIG_HASH], before);
        let host = "queen-0.queen-headless.queen.svc.cluster.local";
        let env = &template["spec"]["containers"][0]["env"];
        assert_eq!(env[0]["value"], format!("1={host}:7400/{host}:6632"));
        assert_eq!(env[1]["name"], JOIN);
    }

    /// A change of this hash restarts every cluster when the operator is upgraded.
    #[test]
    fn the_hash_of_a_fixed_spec_is_stable() {
        let cluster = serde_json::from_value(json!({
            "apiVersion": "queenmq.com/v1alpha1",
            "kind": "QueenCluster",
            "metadata": {"name": "queen", "namespace": "queen"},
            "spec": {"version": "0.1.0", "secretName": "queen", "replicas": 3, "storage": {"size": "50Gi"}},
        }));
        assert_eq!(of(&cluster.unwrap()).config_hash(), "bca713b9279e753a");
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

    fn container(cluster: &QueenCluster, has_ipv6: bool) -> (Value, BTreeMap<String, Value>) {
        let layout = Layout { replicas: 3, joins: false, size: "1".into() };
        let set = of(cluster).stateful_set(&layout, has_ipv6, true);
        let container = set["spec"]["template"]["spec"]["containers"][0].clone();
        let env = container["env"].as_array().unwrap().iter();
        let env =
            env.map(|it| (it["name"].as_str().unwrap().to_owned(), it["value"].clone())).collect();
        (container, env)
    }

    #[test]
    fn a_new_cluster_shares_its_log_and_an_existing_one_keeps_its_layout() {
        let layout = Layout { replicas: 3, joins: false, size: "1".into() };
        let is_kept = |cluster: &QueenCluster, shares_log| {
            let set = serde_json::from_value(of(cluster).stateful_set(&layout, false, shares_log));
            crate::observe::shares_log(Some(&set.unwrap()))
        };
        let mut cluster = example();
        assert!(crate::observe::shares_log(None));
        assert_eq!([is_kept(&cluster, true), is_kept(&cluster, false)], [true, false]);
        let name = SHARDS.into();
        cluster.spec.env.push(Variable { name, value: Some("0".into()), value_from: None });
        assert_eq!(container(&cluster, false).1[SHARDS], "0");
        assert!(!is_kept(&cluster, true));
    }

    #[test]
    fn kafka_has_a_port_and_each_pod_advertises_its_own_name() {
        let mut cluster = example();
        cluster.spec.kafka =
            serde_json::from_value(json!({"enabled": true, "port": 9093})).unwrap();
        let (_, env) = container(&cluster, false);
        assert_eq!(env["QUEEN_KAFKA_ADDR"], "0.0.0.0:9093");
        let advertised = "$(POD_NAME).queen-headless.queen.svc.cluster.local:9093";
        assert_eq!(env["QUEEN_KAFKA_ADVERTISED_ADDR"], advertised);
        assert_eq!(of(&cluster).service()["spec"]["ports"][1]["port"], 9093);
        assert_eq!(
            of(&cluster).network_policy("own", false).unwrap()["spec"]["ingress"][1]["ports"][1]["port"],
            9093
        );
        assert_eq!(of(&cluster).conflict(), None);
        cluster.spec.raft_port = 9093;
        assert!(of(&cluster).conflict().unwrap().contains("spec.kafka.port"));
    }

    #[test]
    fn with_ipv6_every_listener_binds_it() {
        let mut cluster = example();
        cluster.spec.kafka = serde_json::from_value(json!({"enabled": true})).unwrap();
        let (_, env) = container(&cluster, true);
        let names = ["QUEEN_BIND_ADDR", "QUEEN_RAFT_LISTEN", "QUEEN_KAFKA_ADDR"];
        assert_eq!(names.map(|name| &env[name]), ["[::]", "[::]:7400", "[::]:9092"]);
        assert!(!container(&cluster, false).1.contains_key("QUEEN_BIND_ADDR"));
    }

    #[test]
    fn a_new_cluster_with_tls_requires_it_from_the_start() {
        let mut cluster = example();
        cluster.spec.tls = serde_json::from_value(json!({"secretName": "certificates"})).unwrap();
        let (container, env) = container(&cluster, false);
        assert_eq!(
            [&env["QUEEN_RAFT_TLS"], &env["QUEEN_TLS_ALLOW_PLAINTEXT"]],
            ["require", "false"]
        );
        assert_eq!(container["readinessProbe"]["httpGet"]["scheme"], "HTTPS");
        let name = "QUEEN_RAFT_TLS".into();
        cluster.spec.env.push(Variable { name, value: Some("off".into()), value_from: None });
        assert!(of(&cluster).conflict().unwrap().contains("QUEEN_RAFT_TLS"));
    }

    #[test]
    fn the_network_policy_can_be_narrowed_or_omitted() {
        let policy = |spec| {
            let mut cluster = example();
            cluster.spec.network_policy = serde_json::from_value(spec).unwrap();
            Some(of(&cluster).network_policy("own", false)?["spec"]["ingress"][1]["from"].clone())
        };
        let labeled = json!({"podSelector": {"matchLabels": {CLIENT: example().name_any()}}});
        assert_eq!(policy(json!({})).unwrap()[0], labeled);
        assert_eq!(policy(json!({"enabled": false})), None);
        let operator = policy(json!({"clients": []})).unwrap()[0].clone();
        assert_eq!(
            operator["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"],
            "own"
        );
        let client = json!({"podSelector": {}});
        assert_eq!(policy(json!({"clients": [client]})), Some(json!([client, operator])));
    }

    #[test]
    fn the_security_context_can_leave_the_user_to_the_platform() {
        let (mut cluster, context) = (example(), json!({"runAsNonRoot": true}));
        cluster.spec.pod_security_context = serde_json::from_value(context.clone()).unwrap();
        assert_eq!(of(&cluster).template(Vec::new(), "")["spec"]["securityContext"], context);
    }

    #[test]
    fn every_group_has_a_port_that_only_members_reach() {
        let mut cluster = example();
        let name = "QUEEN_RAFT_GROUPS".into();
        cluster.spec.env.push(Variable { name, value: Some("3".into()), value_from: None });
        let ingress = &of(&cluster).network_policy("own", true).unwrap()["spec"]["ingress"];
        assert_eq!(ingress[0]["ports"][3]["port"], 7402);
        assert_eq!(ingress[1], json!({"ports": [{"protocol": "TCP", "port": 6632}]}));
        assert_eq!(of(&cluster).headless_service()["spec"]["ports"][3]["name"], "raft-2");
    }
}
