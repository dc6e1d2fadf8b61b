//! The stages of the operator's test in which Kubernetes or its administrator does not cooperate.

use anyhow::{Context, ensure};
use queen_testkit::wait::until;
use serde_json::json;

use super::kubelet::{CLAIMS, DEAD_HOST, ONE_HOST, PODS, TOO_LARGE};
use super::rig::Rig;
use super::stages::{create_secret, first_spec, post, ready, replaced};
use crate::json::{items, text};

const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/queen/networkpolicies";

/// Leaves one bound claim and two unbound ones.
pub(super) fn one_host(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    create_secret(rig)?;
    let mut spec = first_spec(rig, 3);
    spec.as_object_mut().context("no spec")?.insert("podLabels".into(), json!({ONE_HOST: "true"}));
    post(rig, &spec)?;
    rig.wait_phase("Forming", "queen-1 cannot be scheduled: 0/1 nodes are available")?;
    until("three claims", || Ok(rig.uids(CLAIMS)?.len() == 3))?;
    rig.plane.kubectl("-n queen delete --cascade=foreground queencluster/queen secret/queen")?;
    until("the pods to be deleted", || Ok(rig.uids(PODS)?.is_empty()))
}

/// Starts with volumes of 2Gi.
pub(super) fn withdrawn_resize(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    rig.patch(&json!({"version": "3", "storage": {"size": TOO_LARGE}}).to_string())?;
    rig.wait_phase("Blocked", "to withdraw the resize")?;
    let lower = r#"-n queen patch pvc data-queen-0 -p {"spec":{"resources":{"requests":{"storage":"2Gi"}}}}"#;
    let refused = rig.plane.try_kubectl(lower)?;
    ensure!(refused.text.contains("less than status.capacity"), "{}", refused.text);
    rig.patch(r#"{"storage":{"size":"2Gi"}}"#)?;
    ensure!(text(&ready(rig, 3)?, "/status/version") == "3", "the upgrade did not go on");
    rig.patch(r#"{"storage":{"size":"3Gi"}}"#)?;
    ready(rig, 3)?;
    for claim in rig.api.list(CLAIMS)? {
        ensure!(text(&claim, "/status/capacity/storage") == "3Gi", "{claim}");
    }
    Ok(())
}

pub(super) fn deleted_claim(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let before = rig.uids(PODS)?;
    rig.plane.kubectl("-n queen delete pvc data-queen-2 --wait=false")?;
    rig.patch(r#"{"version":"4"}"#)?;
    rig.wait_phase("Degraded", "claim data-queen-2 is being deleted")?;
    ensure!(rig.uids(PODS)? == before, "a pod was restarted");
    rig.annotate("queenmq.com/replace-pod=queen-2")?;
    replaced(rig)
}

pub(super) fn dead_host(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    rig.plane.kubectl(&format!("-n queen label pod queen-1 {DEAD_HOST}=true"))?;
    // Kubernetes evicts the pods of a dead host. The test does not wait for the whole grace period.
    rig.plane.kubectl("-n queen delete pod queen-1 --grace-period=1 --wait=false")?;
    rig.annotate("queenmq.com/replace-pod=queen-1")?;
    let cluster =
        rig.wait_phase("Replacing", "releases claim data-queen-1; queen-1 has not stopped")?;
    let (_, advice) =
        text(&cluster, "/status/message").split_once("run: kubectl ").context("no advice")?;
    rig.plane.kubectl(advice)?;
    replaced(rig)
}

pub(super) fn policy_and_user(rig: &mut Rig<'_>) -> anyhow::Result<()> {
    let context = json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
    let clients = json!({"clients": [{"podSelector": {"matchLabels": {"app": "shop"}}}]});
    rig.patch(&json!({"podSecurityContext": context, "networkPolicy": clients}).to_string())?;
    ready(rig, 3)?;
    for pod in rig.api.list(PODS)? {
        ensure!(pod.pointer("/spec/securityContext") == Some(&context), "{pod}");
    }
    let policy = rig.api.get(&format!("{POLICIES}/queen"))?;
    ensure!(items(&policy, "/spec/ingress/1/from").len() == 2, "{policy}");
    rig.patch(r#"{"networkPolicy":{"enabled":false}}"#)?;
    ready(rig, 3)?;
    ensure!(rig.uids(POLICIES)?.is_empty(), "the policy was kept");
    // The administrator's own policy may have the cluster's name.
    let own = json!({"metadata": {"name": "queen"}, "spec": {"podSelector": {}}});
    ensure!(rig.api.send("POST", POLICIES, &own)?, "cannot create a policy");
    rig.patch(r#"{"networkPolicy":{"clients":null}}"#)?;
    ready(rig, 3)?;
    rig.plane.kubectl("-n queen delete networkpolicy queen")?;
    rig.patch(r#"{"networkPolicy":null}"#)?;
    until("the default policy", || Ok(rig.uids(POLICIES)?.len() == 1))
}
