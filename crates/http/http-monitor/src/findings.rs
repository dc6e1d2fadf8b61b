//! `GET /api/v1/resources/findings`: one ranked list of what needs a person.
//!
//! The leader judges the work, and asks each member about itself. Without a leader, the node that
//! was asked reports what it knows.

mod node;
mod work;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::{CallError, ClusterRole, Place, WorkQuery, WorkReport};
use queen_findings::Finding;
use queen_findings::batches::of_batch;
use queen_findings::queues::{self, QueueState};
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::guard::check_memory;
use queen_http_core::route::rules::Load;
use queen_http_core::wire::ErrorResponse;
use queen_http_core::{attempt, routes};
use serde::Serialize;
use utoipa::ToSchema;

use node::NodeFindings;

const LISTED_MAX: usize = 100;
/// A leader change that ends within this time is no finding. `QueenNoQuorum` has the same limit.
const ELECTION_S: u64 = 5;
/// A member that looks unwell is asked again after this long, because a transfer may be under way.
const SECOND_LOOK: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 8 << 20;

routes! {
    findings().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: LeaderIfAny, load: Light,
        timeout: Some(|_| Ok(Duration::from_secs(ELECTION_S))),
    }
    of_node() {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
}

/// List what needs attention.
///
/// Returns the [findings](status.md#findings) that the dashboard's overview and `queen status` show, the worst first. Each cause is
/// reported once. A token with grants gets those about the queues, groups and partitions that it may read or consume. It and other
/// tenants than the default get only the critical findings about nodes.
#[utoipa::path(
    get, path = "/api/v1/resources/findings", tag = "monitoring", operation_id = "Findings",
    params(
        ("queue" = Option<String>, Query, description = "Leave out the findings about other queues"),
        ("queues" = Option<bool>, Query, description = "Add the state of each queue. Default: false"),
    ),
    responses(
        (status = 200, body = FindingsResponse, description = "The first 100 findings"),
        (status = 400, body = ErrorResponse, description = "Invalid parameter"),
    ),
)]
async fn findings(call: &Call<'_>) -> Handled {
    let queue = call.query.filled("queue")?.map(Cow::into_owned);
    let lists_queues = call.query.boolean("queues")?.unwrap_or(false);
    let has_led = leads(call);
    let (nodes, report) = tokio::join!(node::of_all(call), report(call, queue.clone()));
    let mut nodes = nodes?;
    if has_led && nodes.findings.iter().any(Finding::may_be_election) {
        tokio::time::sleep(SECOND_LOOK).await;
        nodes = node::of_all(call).await?;
    }
    if !leads(call) {
        if attempt::is_forwarded(call.headers) {
            return Err(ApiError::unavailable("no_leader", "this node no longer leads".to_owned()));
        }
        if has_led && let Some(body) = ask_next_leader(call).await {
            return Ok(error::answer(StatusCode::OK, "application/json", body));
        }
    }
    let NodeFindings { mut findings, fetched_queues } = nodes;
    let mut queues = Vec::new();
    if let Ok(report) = &report {
        // The members are still learning of their new leader.
        if report.observed_seconds < ELECTION_S {
            findings.retain(|finding| !finding.may_be_election());
        }
        findings.extend(work::judge(call, report, &fetched_queues).await?);
        let mut stalled = if report.queues.is_empty() {
            Vec::new()
        } else {
            call.api()?.stalled_batches(call.tenant).await?
        };
        stalled.retain(|(batch, _)| queue.as_ref().is_none_or(|name| *name == batch.queue));
        findings.extend(stalled.iter().map(|(batch, stall)| of_batch(batch, stall, report.now)));
    }
    findings.sort_by_key(Finding::rank);
    if let (Ok(report), true) = (&report, lists_queues) {
        let api = call.api()?;
        queues = queues::states(report, &findings, |group| {
            api.kafka_group(call.tenant, group).is_some_and(|it| it.live_members > 0)
        });
    }
    let total = findings.len();
    let firing = findings.iter().filter(|it| it.firing).map(|it| it.code.to_string()).collect();
    findings.truncate(LISTED_MAX);
    call.respond(&FindingsResponse {
        findings,
        total,
        firing_codes: firing,
        complete: report.is_ok(),
        limited: call.grants.is_some(),
        workers_known: report.as_ref().is_ok_and(|it| it.are_workers_known),
        stats_age: report.as_ref().map_or(0, |it| it.age_seconds),
        incomplete_reason: report.err(),
        queues: lists_queues.then_some(queues),
    })
    .await
}

/// For a node that has stopped leading during the request.
async fn ask_next_leader(call: &Call<'_>) -> Option<Bytes> {
    let place =
        call.gate.group(call.group).ok()?.cluster.place(Duration::from_secs(ELECTION_S)).await;
    let Place::At(leader) = place else { return None };
    let known = call.query.pairs().filter(|(name, _)| ["queue", "queues"].contains(name));
    let query: Vec<_> = known.map(|(name, value)| format!("{name}={value}")).collect();
    let path = format!("/api/v1/resources/findings?{}", query.join("&"));
    let body = call.peers.ask(call.headers, &leader, &path, RESPONSE_BYTES_MAX).await;
    body.inspect_err(|error| tracing::debug!("cannot get the leader's findings: {error}")).ok()
}

fn leads(call: &Call<'_>) -> bool {
    call.gate.group(call.group).is_ok_and(|node| node.cluster.health().role == "leader")
}

/// The error says why the queues were not checked.
async fn report(call: &Call<'_>, queue: Option<String>) -> Result<WorkReport, String> {
    let unchecked = |why: &str| format!("The queues were not checked, because {why}.");
    let node = call.gate.group(call.group).map_err(|_| unchecked("the node is starting"))?;
    if !leads(call) {
        return Err(unchecked("no leader has answered"));
    }
    // No worker is expected on a cluster that refuses writes.
    if matches!(node.standby.link_status().role, ClusterRole::Standby | ClusterRole::Demoted) {
        return Ok(WorkReport { observed_seconds: u64::MAX, ..WorkReport::default() });
    }
    check_memory(Load::HeavyRead, node.cluster.memory_pressure())
        .map_err(|_| unchecked("the leader is short of memory"))?;
    let _slot = call.guard.heavy_read().await.map_err(|_| unchecked("the leader is too busy"))?;
    let api = call.api().map_err(|_| unchecked("the node is starting"))?;
    let report =
        api.work(WorkQuery { tenant: Some(call.tenant), queue, ..WorkQuery::default() }).await;
    report.map_err(|error| match error {
        queen_access::Error::Broker(CallError::Timeout(_)) => {
            unchecked("the leader has not read them in time")
        }
        error => unchecked(&format!("the read has failed: {error}")),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FindingsResponse {
    findings: Vec<Finding>,
    total: usize,
    /// The codes of all findings that fire, listed or not.
    firing_codes: BTreeSet<String>,
    /// False if the queues were not checked.
    complete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    incomplete_reason: Option<String>,
    /// Whether the token has grants.
    limited: bool,
    /// False for 30 seconds after a start or a leader change. No worker is reported as missing in that time.
    workers_known: bool,
    /// The age of the backlog figures, in seconds.
    stats_age: u64,
    /// On request, by name: the queues that the token may read as a whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    queues: Option<Vec<QueueState>>,
}

/// Get this node's findings about itself.
///
/// The leader uses this route to collect them.
#[utoipa::path(
    get, path = "/api/v1/resources/findings/node", tag = "monitoring", operation_id = "NodeFindings",
    responses((status = 200, body = NodeFindings, description = "The findings, and the queues that this node has served fetches of")),
)]
fn of_node(call: &Call<'_>) -> Handled {
    queen_http_core::wire::ok(&node::own(call))
}
