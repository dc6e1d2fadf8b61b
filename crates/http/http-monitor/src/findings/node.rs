//! The findings about nodes, their cluster and its standby link.

use std::collections::BTreeSet;

use queen_api::{Api, FollowerState, LinkStatus, Members, MemoryPressure, OtherCluster};
use queen_http_admin::members::is_live;
use queen_http_core::call::Call;
use queen_http_core::error::ApiError;
use queen_http_core::warning::quoted;
use queen_record::ids::Tenant;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use utoipa::ToSchema;

use super::RESPONSE_BYTES_MAX;
use super::finding::Finding;
use super::finding::Severity::{Critical, Info, Warning};
use super::words::capitalized;

const PATH: &str = "/api/v1/resources/findings/node";
const CLUSTER_STATUS: &str = "queen cluster status";

#[derive(Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeFindings {
    pub(super) findings: Vec<Finding>,
    pub(super) fetched_queues: BTreeSet<String>,
}

/// Those of this node and its cluster, and on the leader those of each member that answers.
pub(super) async fn of_all<A: Api>(call: &Call<'_, A>) -> Result<NodeFindings, ApiError> {
    let mut all = own(call);
    let brokers = call.gate.all().unwrap_or_default();
    let members = brokers.get(call.group).and_then(|api| api.members());
    let mut asked = JoinSet::new();
    if let Some(members) = &members {
        all.findings.extend(of_cluster(members));
        for member in members.members.iter().filter(|it| it.node != members.node) {
            if is_live(members, member) {
                let (peers, headers, http) =
                    (call.peers.clone(), call.headers.clone(), member.http.clone());
                asked.spawn(
                    async move { peers.ask(&headers, &http, PATH, RESPONSE_BYTES_MAX).await },
                );
            }
        }
    }
    for api in brokers {
        all.findings.extend(of_link(&api.link_status()));
    }
    while let Some(body) = asked.join_next().await {
        let read = |body: bytes::Bytes| serde_json::from_slice(&body).map_err(|it| it.to_string());
        match body.map_err(|_| ApiError::panicked())?.and_then(read) {
            Ok(NodeFindings { findings, fetched_queues }) => {
                all.findings.extend(findings);
                all.fetched_queues.extend(fetched_queues);
            }
            // An absent member has its own finding.
            Err(error) => tracing::debug!("cannot get the findings of a member: {error}"),
        }
    }
    // A node without a leader is also unavailable, and Raft groups share their link.
    let has_leader = all.findings.iter().all(|it| it.code != "no_leader");
    let mut causes = BTreeSet::new();
    all.findings.retain(|it| {
        is_shown(call, it)
            && (has_leader || it.code != "node_unavailable")
            && causes.insert(it.cause.clone())
    });
    Ok(all)
}

/// Whether a leader change causes it for a moment.
pub(super) fn may_be_election(finding: &Finding) -> bool {
    let is_member = finding.code == "node_unavailable" && finding.node_id.is_some();
    is_member || ["no_leader", "nodes_unreachable"].contains(&&*finding.code)
}

/// What stops a tenant's work concerns it. The rest is for operators.
fn is_shown<A>(call: &Call<'_, A>, finding: &Finding) -> bool {
    finding.severity == Critical || call.grants.is_none() && call.tenant == Tenant::DEFAULT
}

/// What this node knows about itself.
pub(super) fn own<A: Api>(call: &Call<'_, A>) -> NodeFindings {
    let (health, brokers) = (call.gate.health(), call.gate.all().unwrap_or_default());
    let node_id = brokers.first().and_then(|api| Some(api.members()?.node));
    let name = node_id.map_or("the node".to_owned(), |id| format!("node {id}"));
    let page = (call.options.prometheus)();
    let is_above_zero = |metric: &str| {
        let mut series = page.lines().filter_map(|line| line.strip_prefix(metric));
        series.any(|rest| rest.starts_with([' ', '{']) && !rest.ends_with(" 0"))
    };
    let mut findings = Vec::new();
    let refused = brokers.iter().find_map(|api| api.health().refused);
    let is_damaged = health.damage.is_some() || is_above_zero("queen_raft_checksum_failures_total");
    if let Some(refused) = &refused {
        let cause = format!("A log entry cannot be applied on {name}: {}", refused.error);
        let next = "Keep its data directory, and see docs/cluster-recovery.md.";
        findings.push(Finding::new("apply_failure", Critical, [&cause, "It has stopped.", next]));
    } else if !health.serving && !is_damaged {
        let cause = format!("{} is not serving.", capitalized(&name));
        let effect = format!("Its health check fails: {}", health.reason.unwrap_or_default());
        let next = "If this does not end by itself, read the node's log.";
        // The other members serve while one of them catches up.
        let severity =
            if health.is_clustered && health.role != "leader" { Warning } else { Critical };
        findings.push(Finding::new("node_unavailable", severity, [&cause, &effect, next]));
    }
    if brokers.iter().any(|api| api.is_storage_full()) {
        let cause = match node_id {
            Some(id) => format!("The disk of node {id} is full, or those of a majority are."),
            None => "The disk is full.".to_owned(),
        };
        let effect = "Pushes are refused. Pops and acks still work.";
        let next = "Enlarge the volume, or see what holds the space.";
        let finding = Finding::new("disk_full", Critical, [&cause, effect, next]);
        findings.push(finding.with_command("queen usage"));
    }
    if is_damaged {
        let cause = format!("Corrupt data was detected on {name}.");
        let effect = "That data is never served, so reads of it fail.";
        let next = "The node's log names the file. Check the disk, and replace the node or restore a backup.";
        findings.push(Finding::new("damage", Critical, [&cause, effect, next]));
    }
    if let Some(pressure) = brokers.iter().map(|api| api.memory_pressure()).max()
        && pressure != MemoryPressure::None
    {
        let cause = format!("Memory is short on {name}.");
        let (severity, effect) = if pressure == MemoryPressure::Hard {
            (Critical, "Pushes and listings are refused.")
        } else {
            (Warning, "Listings are refused.")
        };
        let texts = [&*cause, effect, "Give the node more memory, or see what holds it."];
        findings.push(Finding::new("memory_pressure", severity, texts).with_command("queen usage"));
    }
    for finding in &mut findings {
        finding.node_id = node_id;
    }
    if is_above_zero("queen_shared_logs_advised") {
        let texts = [
            "Each round of writes syncs the logs of many queues.",
            "Writes are slower than with one shared log.",
            "Read how to change the layout.",
        ];
        findings
            .push(Finding::new("shared_logs", Info, texts).with_command("queen relayout --help"));
    }
    findings.retain(|finding| is_shown(call, finding));
    let fetched = call.options.stats.fetches.recent().into_iter().filter(|(tenant, queue, _)| {
        *tenant == call.tenant && call.api().is_ok_and(|api| api.sees_queue(queue))
    });
    NodeFindings { findings, fetched_queues: fetched.map(|(_, queue, _)| queue).collect() }
}

fn of_cluster(members: &Members) -> Option<Finding> {
    if members.leader.is_none() {
        let texts = [
            "The cluster has no leader.",
            "Writes are unavailable until a majority of the nodes is running.",
            "Restart the unreachable nodes, and change nothing else.",
        ];
        return Some(Finding::new("no_leader", Critical, texts).with_command(CLUSTER_STATUS));
    }
    let voters = || members.members.iter().filter(|member| member.is_voter);
    let away = voters().filter(|it| it.node != members.node && !is_live(members, it)).count();
    // Only the leader observes the others.
    if away == 0 || !members.leads {
        return None;
    }
    let all = voters().count();
    let cause =
        format!("{away} of {all} nodes {} unreachable.", if away == 1 { "is" } else { "are" });
    let effect = if all - away <= all / 2 + 1 {
        "One more failure will stop all writes."
    } else {
        "The cluster still has a quorum."
    };
    let texts = [&*cause, effect, "Restart or replace the unreachable nodes."];
    Some(Finding::new("nodes_unreachable", Critical, texts).with_command(CLUSTER_STATUS))
}

fn of_link(link: &LinkStatus) -> Vec<Finding> {
    const UNPROTECTED: &str = "A failover would lose every write since copying stopped.";
    const SEED: &str = "Seed the standby again.";
    let mut found = Vec::new();
    let mut add = |code, severity, texts: [&str; 3]| {
        found.push(Finding::new(code, severity, texts).with_command("queen standby status"));
    };
    let breakage = |missing: u64| match missing {
        0 => "it has another history".to_owned(),
        _ => format!("the source has purged entries that it needs ({missing})"),
    };
    if let Some(fence) = link.fence {
        let why = if fence.is_manual {
            "an operator has fenced it"
        } else {
            "the other cluster was promoted"
        };
        let lost =
            fence.uncopied.map(|it| format!(" The other cluster lacks its last {it} entries."));
        let effect = format!("It refuses writes.{}", lost.unwrap_or_default());
        let cause = format!("This cluster is fenced: {why}.");
        add("link_fenced", Critical, [&cause, &effect, "Seed this cluster again, or unfence it."]);
    }
    match link.other {
        Some(OtherCluster::Writable) => {
            let (cause, next) = ("Both clusters accept writes.", "Stop or fence one of them.");
            add("link_split_brain", Critical, [cause, "Their data diverges.", next]);
        }
        Some(_) => {
            let next = "Back it up, and seed it again to make it a standby.";
            let effect = "This cluster has no standby.";
            add("link_other_fenced", Warning, ["The other cluster is fenced.", effect, next]);
        }
        None => {}
    }
    for (name, missing) in link.readers.iter().filter_map(|it| Some((&it.name, it.missing?))) {
        let cause =
            format!("The link to standby {} is broken: {}.", quoted(name), breakage(missing));
        add("link_broken", Critical, [&cause, UNPROTECTED, SEED]);
    }
    if let Some(follower) = link.follower.as_ref().filter(|_| link.fence.is_none()) {
        let why = follower.error.as_ref().map_or(".".to_owned(), |error| format!(": {error}"));
        if let Some(missing @ 1..) = follower.missing {
            let cause = format!("The link to the source is broken: {}.", breakage(missing));
            add("link_broken", Critical, [&cause, UNPROTECTED, SEED]);
        } else if follower.state == FollowerState::Halted {
            add(
                "link_halted",
                Critical,
                [&format!("The standby has halted{why}"), UNPROTECTED, SEED],
            );
        } else if follower.state == FollowerState::Waiting {
            let cause = format!("The standby is not copying{why}");
            add(
                "link_waiting",
                Warning,
                [&cause, UNPROTECTED, "Check the source and the network."],
            );
        }
        if matches!(follower.digest, Some((_, false))) {
            let next = "Keep a backup of both clusters, and seed the standby again.";
            let effect = "A failover would serve other data.";
            add("link_differs", Critical, ["The standby differs from its source.", effect, next]);
        }
    }
    if !link.is_holding && link.readers.iter().any(|reader| reader.missing.is_none()) {
        let texts = [
            "The log is not held for the standby.",
            "A standby that is behind may need a new seed.",
            "Check that the standby is running, and that this disk has room.",
        ];
        add("link_not_held", Warning, texts);
    }
    found
}
