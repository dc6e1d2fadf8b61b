//! The stages of the operator's test, in the order in which they run on one cluster.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_testkit::ports::free_address;
use queen_testkit::wait::until;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::kubelet::{BAD_TAG, CLAIMS, PODS, RAFT_TOKEN, address};
use super::rig::{Rig, patch_line};
use super::{listeners, load, static_manifest, trouble};
use crate::http::Client;
use crate::json::{items, text};
use crate::shell;

const LIMIT: Duration = Duration::from_mins(1);
pub(super) const SET: &str = "/apis/apps/v1/namespaces/queen/statefulsets/queen";
/// The node that is made the leader and then replaced.
const REPLACED_LEADER: u64 = 1;

type Stage = fn(&mut Rig<'_>) -> anyhow::Result<()>;

pub(super) const STAGES: [(&str, Stage); 23] = [
    ("the static manifest", static_manifest::update),
    ("three pods on one host", trouble::one_host),
    ("create one node", create),
    ("scale to 3", |rig| scale(rig, 3)),
    ("scale to 5", |rig| scale(rig, 5)),
    ("scale to 3 again", |rig| scale(rig, 3)),
    ("invalid specs", invalid_specs),
    ("upgrade", upgrade),
    ("bad image and rollback", rollback),
    ("grow the volumes", grow),
    ("withdraw a resize", trouble::withdrawn_resize),
    ("replace pods", replace),
    ("a deleted claim", trouble::deleted_claim),
    ("a dead host", trouble::dead_host),
    ("network policy, user ID", trouble::policy_and_user),
    ("memory pressure", memory_pressure),
    ("IPv6", listeners::ipv6),
    ("add TLS and Kafka", listeners::add),
    ("remove TLS and Kafka", listeners::remove),
    ("pause, restart without keys", restart),
    ("delete and recreate", recreate),
    ("commands, metrics, Lease", interfaces),
    ("confirmed messages", |rig| {
        let confirmed = rig.shared.confirmed.load(Ordering::Relaxed);
        (1..=3).try_for_each(|node| load::verify(node, rig.port, confirmed))
    }),
];

pub(super) fn ready(rig: &mut Rig<'_>, voters: u64) -> anyhow::Result<Value> {
    let cluster = rig.wait_phase("Ready", "")?;
    ensure!(
        items(&cluster, "/status/voters").iter().eq(&(1..=voters).collect::<Vec<_>>()),
        "{cluster}"
    );
    let confirmed = || rig.shared.confirmed.load(Ordering::Relaxed);
    let before = confirmed();
    until("a confirmed push", || Ok(confirmed() > before))?;
    Ok(cluster)
}

pub(super) fn post(rig: &mut Rig<'_>, spec: &Value) -> anyhow::Result<()> {
    let path = "/apis/queenmq.com/v1alpha1/namespaces/queen/queenclusters";
    let cluster = json!({
        "apiVersion": "queenmq.com/v1alpha1", "kind": "QueenCluster", "metadata": {"name": "queen"}, "spec": spec,
    });
    ensure!(rig.api.send("POST", path, &cluster)?, "cannot create the cluster");
    Ok(())
}

pub(super) fn first_spec(rig: &Rig<'_>, replicas: u64) -> Value {
    json!({
        "version": "1", "secretName": "queen", "replicas": replicas, "minReadySeconds": 1,
        "port": rig.port, "raftPort": rig.raft_port,
        "storage": {"size": "1Gi", "storageClassName": "test"},
        "env": [{"name": "QUEEN_RAFT_GROUPS", "value": rig.groups.to_string()}, open()],
    })
}

/// The variable with which a cluster serves every client.
fn open() -> Value {
    json!({"name": "JWT_ENABLED", "value": "false"})
}

pub(super) fn create_secret(rig: &Rig<'_>) -> anyhow::Result<()> {
    let line = format!(
        "-n queen create secret generic queen --from-literal=QUEEN_RAFT_TOKEN={RAFT_TOKEN}"
    );
    rig.plane.kubectl(&line).map(drop)
}

/// The unbound claims of the previous stage must not bring back their pods.
fn create(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let plane = rig.plane;
    plane.kubectl("apply --dry-run=server -f deploy/operator/example.yaml")?;
    plane.kubectl("apply --dry-run=server -f deploy/operator/production.yaml")?;
    plane.kubectl("-n queen create service clusterip queen --tcp=80")?;
    let class =
        json!({"metadata": {"name": "test"}, "provisioner": "test", "allowVolumeExpansion": false});
    rig.api.send("POST", "/apis/storage.k8s.io/v1/storageclasses", &class)?;
    post(rig, &first_spec(rig, 1))?;
    rig.wait_phase("Blocked", "Service queen exists")?;
    let service = rig.api.get("/api/v1/namespaces/queen/services/queen")?;
    ensure!(service.pointer("/spec/ports/0/port") == Some(&json!(80)), "changed {service}");
    plane.kubectl("-n queen delete service queen")?;
    rig.wait_phase("Blocked", "Secret queen does not exist")?;
    create_secret(rig)?;
    ready(rig, 1)?;
    until("one claim", || Ok(rig.uids(CLAIMS)?.len() == 1))?;
    ensure!(rig.api.get(SET)?.to_string().contains("QUEEN_RAFT_JOIN"), "new pods would not join");
    rig.annotate("queenmq.com/replace-pod=queen-0")?;
    rig.wait_phase("Blocked", "only voter")?;
    rig.annotate("queenmq.com/replace-pod-")
}

fn scale(rig: &mut Rig<'_>, replicas: u64) -> anyhow::Result<()> {
    let before = rig.uids(PODS)?;
    rig.patch(&json!({"replicas": replicas}).to_string())?;
    ready(rig, replicas)?;
    let is_kept = rig.uids(PODS)?.iter().zip(&before).all(|(new, old)| new == old);
    ensure!(is_kept, "scaling restarted a pod");
    until("one claim for each pod", || Ok(rig.uids(CLAIMS)?.len() as u64 == replicas))
}

fn invalid_specs(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let before = (rig.uids(PODS)?, rig.uids(CLAIMS)?);
    for (spec, words) in [
        (r#"{"replicas":2}"#, "Unsupported value"),
        (r#"{"version":null}"#, "Required"),
        (r#"{"image":"queen:1"}"#, "should match"),
        (r#"{"port":1}"#, "immutable"),
        (r#"{"raftPort":1}"#, "immutable"),
        (r#"{"clusterDomain":"other"}"#, "immutable"),
        (r#"{"storage":{"storageClassName":"other"}}"#, "immutable"),
        (r#"{"storage":{"storageClassName":null}}"#, "immutable"),
    ] {
        let done = rig.plane.try_kubectl(&patch_line(spec))?;
        ensure!(!done.status.success() && done.text.contains(words), "{spec}: {}", done.text);
    }
    // Each of these would also remove two nodes if it were valid.
    for (spec, words) in [
        (r#"{"replicas":1,"proxy":{"enabled":true}}"#, "spec.proxy"),
        (r#"{"proxy":null,"storage":{"size":"1Mi"}}"#, "cannot shrink"),
        (r#"{"storage":{"size":"1Gi"},"tolerations":[{"operator":"No"}]}"#, "cannot apply"),
        (r#"{"tolerations":[{"misspelled":1}]}"#, "misspelled"),
    ] {
        rig.patch(spec)?;
        rig.wait_phase("Blocked", words)?;
    }
    rig.patch(r#"{"replicas":3,"tolerations":null}"#)?;
    ready(rig, 3)?;
    ensure!(before == (rig.uids(PODS)?, rig.uids(CLAIMS)?), "a pod or claim was deleted");
    Ok(())
}

/// The number of objects of a collection that are not among `before`.
fn changed(rig: &mut Rig<'_>, collection: &str, before: &[String]) -> anyhow::Result<usize> {
    Ok(rig.uids(collection)?.iter().filter(|uid| !before.contains(uid)).count())
}

fn upgrade(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    rig.patch(r#"{"version":"2"}"#)?;
    let cluster = ready(rig, 3)?;
    ensure!(text(&cluster, "/status/version") == "2", "{cluster}");
    Ok(())
}

fn rollback(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let before = rig.uids(PODS)?;
    rig.patch(&json!({"version": BAD_TAG}).to_string())?;
    rig.wait("the upgrade to stop at the bad pod", |cluster| {
        items(cluster, "/status/members").iter().any(|it| text(it, "/version") == BAD_TAG)
            && text(cluster, "/status/message").contains("is not ready")
    })?;
    rig.patch(r#"{"version":"2"}"#)?;
    ready(rig, 3)?;
    ensure!(changed(rig, PODS, &before)? == 1, "the bad image reached more than one pod");
    Ok(())
}

fn grow(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let before = rig.uids(CLAIMS)?;
    rig.patch(r#"{"storage":{"size":"2Gi"}}"#)?;
    rig.wait_phase("Blocked", "must support resize")?;
    rig.plane.kubectl(r#"patch storageclass test -p {"allowVolumeExpansion":true}"#)?;
    ready(rig, 3)?;
    ensure!(rig.uids(CLAIMS)? == before, "a claim was replaced");
    for claim in rig.api.list(CLAIMS)? {
        ensure!(text(&claim, "/status/capacity/storage") == "2Gi", "{claim}");
    }
    let (set, size) =
        (rig.api.get(SET)?, "/spec/volumeClaimTemplates/0/spec/resources/requests/storage");
    ensure!(text(&set, size) == "2Gi", "{set}");
    Ok(())
}

/// Waits for the end of a replacement.
pub(super) fn replaced(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    rig.wait("the annotation to be removed", |cluster| {
        cluster.pointer("/metadata/annotations/queenmq.com~1replace-pod").is_none()
    })?;
    ready(rig, 3).map(drop)
}

fn replace(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let mut client = Client::new(address(1, rig.port)?, LIMIT);
    until("the leadership transfer", || {
        let path = "/api/v1/system/raft/transfer-leader";
        Ok(client.post(path, &json!({"id": REPLACED_LEADER}))?.status == 200)
    })?;
    for pod in [&*format!("queen-{}", REPLACED_LEADER - 1), "queen-2"] {
        let before = rig.uids(CLAIMS)?;
        rig.annotate(&format!("queenmq.com/replace-pod={pod}"))?;
        replaced(rig)?;
        let claim = rig.api.get(&format!("{CLAIMS}/data-{pod}"))?;
        ensure!(
            !before.iter().any(|uid| uid == text(&claim, "/metadata/uid")),
            "{pod} kept its claim"
        );
        ensure!(changed(rig, CLAIMS, &before)? == 1, "another claim was replaced");
    }
    Ok(())
}

fn memory_pressure(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let groups = json!({"name": "QUEEN_RAFT_GROUPS", "value": rig.groups.to_string()});
    // The test's kubelet has no cgroups, so the limit is a setting. One percent of it is less than an idle node uses.
    let low = json!({"env": [
        open(),
        groups,
        {"name": "QUEEN_MEMORY_LIMIT_BYTES", "value": (256_u64 << 20).to_string()},
        {"name": "QUEEN_MEMGUARD_SOFT_PCT", "value": "1"},
        {"name": "QUEEN_MEMGUARD_HARD_PCT", "value": "2"},
    ]});
    rig.patch(&low.to_string())?;
    rig.wait_phase("Ready", "")?;
    for node in 1..=3 {
        let mut client = Client::new(address(node, rig.port)?, LIMIT);
        until("memory pressure", || {
            let response =
                client.call("PUT", "/api/v1/kv/n/k", br#"{"value":1,"ttlSeconds":1}"#)?;
            Ok(response.json().to_string().contains("memory_pressure"))
        })?;
    }
    rig.patch(&json!({"env": [groups]}).to_string())?;
    rig.wait_phase("Blocked", "whom the cluster serves")?;
    rig.patch(&json!({"env": [groups, open()]}).to_string())?;
    ready(rig, 3).map(drop)
}

fn restart(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let before = rig.uids(PODS)?;
    let mut client = Client::new(address(1, rig.port)?, LIMIT);
    let switched = client.post("/api/v1/system/kv-timers", &json!({"kv": false}))?;
    ensure!(switched.status == 200, "cannot switch keys off: {}", switched.json());
    rig.annotate("queenmq.com/pause=true queenmq.com/restart=1")?;
    rig.wait_phase("Blocked", "paused")?;
    ensure!(rig.uids(PODS)? == before, "a paused cluster was restarted");
    rig.annotate("queenmq.com/pause-")?;
    ready(rig, 3)?;
    ensure!(changed(rig, PODS, &before)? == 3, "not every pod was restarted");
    Ok(())
}

fn recreate(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let (cluster, before) = (ready(rig, 3)?, rig.uids(CLAIMS)?);
    rig.plane.kubectl("-n queen delete queencluster queen")?;
    until("the pods to be deleted", || Ok(rig.uids(PODS)?.is_empty()))?;
    post(rig, cluster.get("spec").context("no spec")?)?;
    ready(rig, 3)?;
    ensure!(rig.uids(CLAIMS)? == before, "a claim was replaced");
    Ok(())
}

fn has_series(metrics: SocketAddr, series: &str) -> bool {
    let response = Client::new(metrics, LIMIT).get("/metrics");
    response.is_ok_and(|it| it.text().lines().any(|line| line == series))
}

fn interfaces(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let table = shell::must(rig.command().args(["status", "-n", "queen"]), LIMIT)?;
    ensure!(table.contains("queen/queen: Ready") && table.contains("leader"), "{table}");
    let columns = rig.plane.kubectl("-n queen get qc")?;
    ensure!(columns.contains("[1,2,3]"), "{columns}");
    let events = rig.plane.kubectl("-n queen get events")?;
    for reason in ["AddLearner", "RemoveMember", "RestartPod", "GrowClaim", "Blocked"] {
        ensure!(events.contains(reason), "no event {reason} in\n{events}");
    }
    let series = r#"queen_operator_cluster_phase{queencluster="queen/queen",phase="Ready"} 1"#;
    until("the phase in the metrics", || Ok(has_series(rig.metrics, series)))?;
    let metrics = free_address()?;
    let _second = rig.instance("second", metrics)?;
    until("a second instance that waits", || Ok(has_series(metrics, "queen_operator_leader 0")))?;
    let first = rig.process()?;
    first.signal(Signal::TERM)?;
    ensure!(first.wait(LIMIT)?.success(), "the operator failed on SIGTERM");
    until("the second instance to take over", || Ok(has_series(metrics, series)))
}
