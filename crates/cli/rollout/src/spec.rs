//! The desired state, and the checks that the resource's schema cannot make.

use std::collections::BTreeMap;

use crate::observed::{Node, Observed};
use crate::quantity::bytes_of;

/// The largest number of replicas, and so the highest node id.
pub const MAX_NODES: Node = 5;

/// Longer names do not fit into the revision label of a stateful set's pods.
const NAME_MAX: usize = 52;

const GROUPS: &str = "QUEEN_RAFT_GROUPS";

/// Variables that the operator sets, or that would cut it off from the nodes.
const RESERVED_ENV: [&str; 13] = [
    "HOSTNAME",
    "PORT",
    "QUEEN_ENCRYPTION_KEY",
    "QUEEN_RAFT_DIR",
    "QUEEN_RAFT_FORCE_RECOVER",
    "QUEEN_RAFT_JOIN",
    "QUEEN_RAFT_LISTEN",
    "QUEEN_RAFT_NODE_ID",
    "QUEEN_RAFT_PEERS",
    "QUEEN_RAFT_REPLICATOR",
    "QUEEN_RAFT_TOKEN",
    "QUEEN_RAFT_TOKEN_ACCEPT",
    "QUEEN_TLS_CERT_FILE",
];

/// Variables that the operator sets for the Kafka listener.
const KAFKA_ENV: [&str; 3] = ["POD_NAME", "QUEEN_KAFKA_ADDR", "QUEEN_KAFKA_EMBEDDED"];

const RESERVED_LABELS: [&str; 3] =
    ["app.kubernetes.io/name", "app.kubernetes.io/instance", "app.kubernetes.io/managed-by"];

/// The fields of a `QueenCluster` that affect decisions.
#[derive(Clone, Debug, Default)]
pub struct Spec {
    /// The object's name.
    pub name: String,
    /// The number of voters.
    pub replicas: u64,
    /// The size of each volume, as a quantity.
    pub size: String,
    /// The HTTP port.
    pub port: u16,
    /// The Raft port of group 0.
    pub raft_port: u16,
    /// How long the other voters must have been ready before a restart.
    pub min_ready_seconds: u64,
    /// Additional variables. The value is `None` if it comes from a reference.
    pub env: BTreeMap<String, Option<String>>,
    /// The keys of the additional pod labels.
    pub pod_labels: Vec<String>,
    /// Whether the proxy is enabled.
    pub has_proxy: bool,
    /// Whether the Kafka listener is enabled.
    pub has_kafka: bool,
}

impl Spec {
    /// The name of a node's pod.
    pub fn pod_name(&self, node: Node) -> String {
        format!("{}-{}", self.name, node.saturating_sub(1))
    }

    /// The name of a node's claim.
    pub fn claim_name(&self, node: Node) -> String {
        format!("data-{}", self.pod_name(node))
    }

    /// The node of a pod name, if a cluster of this name can have such a pod.
    pub fn node_of(&self, pod: &str) -> Option<Node> {
        (1..=MAX_NODES).find(|node| self.pod_name(*node) == pod)
    }

    /// The number of Raft groups, or `None` if the variable is invalid.
    pub fn groups(&self) -> Option<u16> {
        let Some(value) = self.env.get(GROUPS) else { return Some(1) };
        value.as_ref()?.parse().ok().filter(|count| (1..=64).contains(count))
    }

    fn check(&self) -> Result<(), String> {
        let Self { name, replicas, port, raft_port, .. } = self;
        if name.len() > NAME_MAX || name.contains('.') || !name.starts_with(char::is_alphabetic) {
            return Err(format!(
                "invalid name {name:?}: start with a letter, and use at most {NAME_MAX} characters and no dot"
            ));
        }
        if ![1, 3, 5].contains(replicas) {
            return Err(format!("invalid spec.replicas {replicas}: use 1, 3 or 5"));
        }
        if self.has_proxy {
            return Err(
                "the operator does not support proxy: set spec.proxy.enabled to false".into()
            );
        }
        if let Some(name) =
            KAFKA_ENV.iter().find(|name| self.has_kafka && self.env.contains_key(**name))
        {
            return Err(format!("{name} is set by spec.kafka: remove it from spec.env"));
        }
        if let Some(name) = RESERVED_ENV.iter().find(|name| self.env.contains_key(**name)) {
            return Err(format!("{name} is reserved by the operator: remove it from spec.env"));
        }
        if let Some(key) = self.pod_labels.iter().find(|key| RESERVED_LABELS.contains(&&***key)) {
            return Err(format!(
                "{key} is reserved by the operator: remove it from spec.podLabels"
            ));
        }
        let groups = self.groups().ok_or_else(|| {
            format!("invalid {GROUPS} in spec.env: use a literal value from 1 to 64")
        })?;
        match raft_port.checked_add(groups - 1) {
            Some(last) if (*raft_port..=last).contains(port) => {
                Err(format!("spec.port {port} is among the Raft ports {raft_port} to {last}"))
            }
            Some(_) => Ok(()),
            None => Err(format!("spec.raftPort {raft_port} is too high for {groups} groups")),
        }
    }
}

/// Checks the spec, also against the existing cluster. Returns the volume size in bytes.
pub(crate) fn validate(observed: &Observed) -> Result<u64, String> {
    let spec = &observed.spec;
    spec.check()?;
    let size = bytes_of(&spec.size).filter(|size| *size > 0).ok_or_else(|| {
        format!("invalid spec.storage.size {:?}: use a quantity such as 50Gi", spec.size)
    })?;
    let template = observed.set.as_ref().and_then(|set| bytes_of(&set.size));
    // A resize can be withdrawn until every volume has grown.
    let sizes =
        observed.claims.values().filter_map(|claim| Some(claim.requested.min(claim.capacity?)));
    if let Some(least) = sizes.min().max(template).filter(|least| *least > size) {
        return Err(format!(
            "volumes cannot shrink: spec.storage.size is {}, but they already have {least} bytes",
            spec.size
        ));
    }
    let running = observed.groups.len();
    if running > 0 && spec.groups().map(usize::from) != Some(running) {
        return Err(format!(
            "a rolling restart cannot change the number of Raft groups: set {GROUPS} to {running} in spec.env"
        ));
    }
    Ok(size)
}
