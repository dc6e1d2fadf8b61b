//! Several Raft groups behind one listener: which group serves a request.
//!
//! `fan_out` runs cluster-wide requests in every group, `record` keeps the placement in each group's log, and `balance`
//! spreads the leaders.

mod balance;
mod fan_out;
mod record;

use std::time::Duration;

use futures_util::future::{join, join_all};
use hyper::HeaderMap;
use queen_api::{CallError, ClusterRole};
use queen_groups::{Placement, RECORD_TENANT};
use queen_http_core::error::ApiError;
use queen_http_core::route::Rules;
use queen_http_core::route::rules::{Groups, Locality};
use queen_http_core::tenancy::GROUP_HEADER;
use queen_record::ids::Tenant;
use serde_json::Value;
use tokio::time::Instant;

use crate::app::App;

/// How long a request waits for its group's placement record. As long as it would wait for a leader.
const RECORD_WAIT: Duration = Duration::from_secs(8);

/// The largest `/health` response of another member.
const HEALTH_BYTES_MAX: usize = 1 << 20;

fn named_group(headers: &HeaderMap, count: usize) -> Result<Option<usize>, ApiError> {
    let Some(value) = headers.get(GROUP_HEADER) else { return Ok(None) };
    let group = value.to_str().ok().and_then(|text| text.parse().ok());
    group.filter(|group| *group < count).map(Some).ok_or_else(|| {
        ApiError::bad_request(format!("invalid {GROUP_HEADER} header: use 0 to {}", count - 1))
    })
}

impl App {
    /// The group that serves a request, or `None` if it runs in every group.
    pub(crate) async fn group_for(
        &self,
        placement: &Placement,
        headers: &HeaderMap,
        rules: &Rules,
        tenant: Tenant,
    ) -> Result<Option<usize>, ApiError> {
        match rules.groups {
            Groups::All(_) => return named_group(headers, placement.count()),
            Groups::Named => return Ok(named_group(headers, placement.count())?.or(Some(0))),
            Groups::Tenant => {}
        }
        if tenant == RECORD_TENANT {
            return Err(ApiError::forbidden("this tenant ID is reserved"));
        }
        let group = placement.group_of(tenant);
        if rules.locality == Locality::ThisNode || rules.covers_all_tenants() {
            return Ok(Some(group));
        }
        let retry = |text: String| ApiError::unavailable("retry", text);
        let unknown = || {
            retry(format!(
                "Raft group {group} has not confirmed its tenants yet: it needs a leader, and so does every other \
                 group when it is new"
            ))
        };
        let state = self.gate.state(group).ok_or_else(unknown)?;
        let (record, is_owned) = (&state.record, || state.owns(tenant, group));
        if is_owned() {
            return Ok(Some(group));
        }
        let until = Instant::now() + RECORD_WAIT;
        // A standby gets its record from its source, so it never gets one that matches if their pins differ.
        if rules.is_change() && Box::pin(self.refuses_writes(group)).await {
            return Err(CallError::from(queen_api::Unserved::Standby).into());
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
        refuses(api.standby.link_status().role)
            && api
                .standby
                .leader_link_status(RECORD_WAIT)
                .await
                .is_ok_and(|status| refuses(status.role))
    }

    /// Keeps the placement in each group's log and spreads the leaders. Call it once the gate is open.
    ///
    /// The future completes at once if there is one group.
    pub async fn maintain_groups(&self) {
        let Some(placement) = self.gate.placement() else { return };
        let maintain = |group| join(self.settle(placement, group), self.balance(group));
        join_all((0..placement.count()).map(maintain)).await;
    }

    /// The `/health` body of another member, if that member is ready.
    async fn member_health(&self, address: &str) -> Result<Value, String> {
        let headers = HeaderMap::new();
        let body = self.peers.ask(&headers, address, "/health", HEALTH_BYTES_MAX).await?;
        serde_json::from_slice(&body)
            .map_err(|error| format!("unexpected response from {address}: {error}"))
    }
}
