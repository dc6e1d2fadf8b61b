//! Collects the evidence about this node, and the findings of the other members about themselves.

use std::collections::BTreeSet;

use queen_api::{Health, MemoryPressure};
use queen_findings::node::{NodeEvidence, drop_repeats, of_cluster, of_link, of_node};
use queen_findings::{Finding, Severity::Critical};
use queen_http_admin::members::is_live;
use queen_http_core::call::Call;
use queen_http_core::error::ApiError;
use queen_record::ids::Tenant;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use utoipa::ToSchema;

use super::RESPONSE_BYTES_MAX;

const PATH: &str = "/api/v1/resources/findings/node";

#[derive(Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeFindings {
    pub(super) findings: Vec<Finding>,
    pub(super) fetched_queues: BTreeSet<String>,
}

/// Those of this node and its cluster, and on the leader those of each member that answers.
pub(super) async fn of_all(call: &Call<'_>) -> Result<NodeFindings, ApiError> {
    let mut all = own(call);
    let brokers = call.gate.all().unwrap_or_default();
    let members = brokers.get(call.group).and_then(|api| api.cluster.members());
    let mut asked = JoinSet::new();
    if let Some(members) = &members {
        all.findings.extend(of_cluster(members, |member| is_live(members, member)));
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
        all.findings.extend(of_link(&api.standby.link_status()));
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
    all.findings.retain(|finding| is_shown(call, finding));
    drop_repeats(&mut all.findings);
    Ok(all)
}

/// What stops a tenant's work concerns it. The rest is for operators.
fn is_shown(call: &Call<'_>, finding: &Finding) -> bool {
    finding.severity == Critical || call.grants.is_none() && call.tenant == Tenant::DEFAULT
}

/// What this node knows about itself.
pub(super) fn own(call: &Call<'_>) -> NodeFindings {
    let brokers = call.gate.all().unwrap_or_default();
    let refused = brokers.iter().find_map(|api| api.cluster.health().refused);
    let mut findings = of_node(NodeEvidence {
        id: brokers.first().and_then(|api| Some(api.cluster.members()?.node)),
        health: Health { refused, ..call.gate.health() },
        has_met_damage: brokers.iter().any(|api| api.monitoring.has_met_damage()),
        is_storage_full: brokers.iter().any(|api| api.monitoring.is_storage_full()),
        memory: brokers
            .iter()
            .map(|api| api.cluster.memory_pressure())
            .max()
            .unwrap_or(MemoryPressure::None),
        advises_shared_logs: brokers.iter().any(|api| api.monitoring.advises_shared_logs()),
    });
    findings.retain(|finding| is_shown(call, finding));
    let fetched = call.options.stats.fetches.recent().into_iter().filter(|(tenant, queue, _)| {
        *tenant == call.tenant && call.api().is_ok_and(|api| api.sees_queue(queue))
    });
    NodeFindings { findings, fetched_queues: fetched.map(|(_, queue, _)| queue).collect() }
}
