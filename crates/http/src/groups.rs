//! Several Raft groups behind one listener: which group serves a request.
//!
//! `fan_out` runs cluster-wide requests in every group, `record` keeps the placement in each group's log, and `balance`
//! spreads the leaders.

mod balance;
mod fan_out;
mod record;

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::{join, join_all};
use hyper::HeaderMap;
use hyper::header::HeaderName;
use queen_api::{Api, CallError, ClusterRole};
use queen_groups::{Placement, RECORD_TENANT};
use queen_record::ids::Tenant;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::app::App;
use crate::error::ApiError;
use crate::routes::{Op, Route, Scope, members};
use record::Record;

/// Limits a request about the cluster to one group.
const HEADER: HeaderName = HeaderName::from_static("x-queen-group");

/// How long a request waits for its group's placement record. As long as it would wait for a leader.
const RECORD_WAIT: Duration = Duration::from_secs(8);

/// The largest `/health` response of another member.
const HEALTH_BYTES_MAX: usize = 1 << 20;

/// What this node knows about one group, beside its broker.
#[derive(Debug, Default)]
pub(crate) struct GroupState {
    /// `None` until it has been read.
    record: watch::Sender<Option<Record>>,
    /// When an operator last made this node the leader.
    chosen: watch::Sender<Option<Instant>>,
    /// Whether the leader has responded to a forwarded request since the last probe.
    pub(crate) has_forwarded: AtomicBool,
}

impl GroupState {
    /// Whether the group enforces exactly this placement.
    pub(crate) fn is_settled(&self, placement: &Placement) -> bool {
        self.record.borrow().as_ref().is_some_and(|record| record.is_only(placement))
    }

    /// Whether this group, which has the number `group`, may serve a tenant.
    pub(crate) fn owns(&self, tenant: Tenant, group: usize) -> bool {
        self.record.borrow().as_ref().is_some_and(|record| record.owns(tenant, group))
    }

    /// Keeps the balancer from undoing an operator's leadership transfer.
    pub(crate) fn keep_leadership(&self) {
        self.chosen.send_replace(Some(Instant::now()));
    }
}

/// Whether a request is about the cluster, and has to run in every group.
fn is_cluster_wide(op: Op) -> bool {
    members::is_about(op)
        || matches!(
            op,
            Op::Switches | Op::SetSwitches | Op::EphemeralSwitch | Op::SetEphemeralSwitch
        )
}

fn named_group(headers: &HeaderMap, count: usize) -> Result<Option<usize>, ApiError> {
    let Some(value) = headers.get(HEADER) else { return Ok(None) };
    let group = value.to_str().ok().and_then(|text| text.parse().ok());
    group.filter(|group| *group < count).map(Some).ok_or_else(|| {
        ApiError::bad_request(format!("invalid {HEADER} header: use 0 to {}", count - 1))
    })
}

impl<A: Api> App<A> {
    /// The group that serves a request, or `None` if it runs in every group.
    pub(crate) async fn group_for(
        &self,
        placement: &Placement,
        headers: &HeaderMap,
        route: &Route,
        tenant: Tenant,
    ) -> Result<Option<usize>, ApiError> {
        let op = route.spec.op;
        if is_cluster_wide(op) {
            return named_group(headers, placement.count());
        }
        if matches!(op, Op::RaftStatus | Op::RaftMembers | Op::RaftLiveness) {
            return Ok(named_group(headers, placement.count())?.or(Some(0)));
        }
        if tenant == RECORD_TENANT {
            return Err(ApiError::forbidden("this tenant ID is reserved"));
        }
        let group = placement.group_of(tenant);
        if route.is_local() || Scope::of(op) == Scope::Node {
            return Ok(Some(group));
        }
        let retry = |text: String| ApiError::unavailable("retry", text);
        let unknown = || {
            retry(format!(
                "Raft group {group} has not confirmed its tenants yet: it needs a leader, and so does group 0 when \
                 the group is new"
            ))
        };
        let state = self.gate.state(group).ok_or_else(unknown)?;
        let (record, is_owned) = (&state.record, || state.owns(tenant, group));
        if is_owned() {
            return Ok(Some(group));
        }
        let until = Instant::now() + RECORD_WAIT;
        // A standby gets its record from its source, so it never gets one that matches if their pins differ.
        if route.is_change() && Box::pin(self.refuses_writes(group)).await {
            return Err(CallError::standby().into());
        }
        if record.borrow().is_none() {
            let mut record = record.subscribe();
            let read = async { record.wait_for(Option::is_some).await.is_ok() };
            Box::pin(tokio::time::timeout_at(until, read)).await.map_err(|_| unknown())?;
        }
        if is_owned() {
            return Ok(Some(group));
        }
        Err(retry(format!(
            "this node places the tenant in Raft group {group}, which does not own it yet: a pin takes effect when \
             all nodes run with the same QUEEN_TENANT_GROUPS and the tenant has no data in another group"
        )))
    }

    /// Whether a group is a standby or demoted. Its leader must confirm that, because this node may not have applied a promotion.
    async fn refuses_writes(&self, group: usize) -> bool {
        let Ok(api) = self.gate.group(group) else { return false };
        let refuses = |role| matches!(role, ClusterRole::Standby | ClusterRole::Demoted);
        refuses(api.link_status().role)
            && api.leader_link_status(RECORD_WAIT).await.is_ok_and(|status| refuses(status.role))
    }

    /// Keeps the placement in each group's log and spreads the leaders. Call it once the gate is open.
    ///
    /// `tenants` lists the tenants that have data in a broker. The future completes at once if there is one group.
    pub async fn maintain_groups(&self, tenants: fn(&A) -> Vec<Tenant>) {
        let Some(placement) = self.gate.placement() else { return };
        let maintain = |group| join(self.settle(placement, group, tenants), self.balance(group));
        join_all((0..placement.count()).map(maintain)).await;
    }

    /// The `/health` body of another member, if that member is ready.
    async fn member_health(&self, address: &str) -> Result<Value, String> {
        let headers = HeaderMap::new();
        let body = self.forwarder.ask(&headers, address, "/health", HEALTH_BYTES_MAX).await?;
        serde_json::from_slice(&body)
            .map_err(|error| format!("unexpected response from {address}: {error}"))
    }
}

/// Copies the group of a request to one that is sent to another member.
pub(crate) fn copy_header(from: &HeaderMap, to: &mut HeaderMap) {
    if let Some(group) = from.get(HEADER) {
        to.insert(HEADER, group.clone());
    }
}
