//! The node's part of the usage report, and the end of suspended expiry.

use std::sync::atomic::Ordering;
use std::time::Duration;

use queen_api::CallError;
use queen_api::prelude::*;
use queen_api::usage::{HeldBy, Usage, UsagePart};
use queen_cycle::{Command, KvCommand};
use queen_model::INTERNAL_TENANT;
use queen_ops::kv::KvOp;
use queen_planner::consume::SchedulerBytes;
use queen_record::ids::Tenant;
use queen_service::Node;
use queen_state::internal::{InternalTable, SuspensionTable};
use queen_views::NodeUsage;

use super::Broker;
use crate::shared::Shared;

/// The report is needed most when the node is in trouble, so it does not wait long for the core.
const CORE_DEADLINE: Duration = Duration::from_secs(2);

impl Broker {
    /// Only a leader has schedulers.
    pub(super) async fn scheduler_bytes(&self) -> SchedulerBytes {
        let lifecycle = &self.shared.node.lifecycle;
        if !lifecycle.is_planning() || lifecycle.is_standby() {
            return SchedulerBytes::new();
        }
        let asked = self.shared.service.call(CORE_DEADLINE, Command::SchedulerBytes).await;
        asked.unwrap_or_else(|error| {
            tracing::warn!("the usage report leaves out the memory of schedulers: {error}");
            SchedulerBytes::new()
        })
    }

    /// The member or standby for which this node holds its log, if it knows one.
    pub(super) fn laggard(&self) -> Option<HeldBy> {
        let absent = self.members().and_then(|all| {
            let others = all.members.iter().filter(|member| all.leads && member.node != all.node);
            let absent =
                others.filter(|member| member.answered.is_none_or(|age| age > all.live_within));
            absent.min_by_key(|member| member.matched).map(|member| HeldBy::Member(member.node))
        });
        absent.or_else(|| {
            let held = self
                .link_status()
                .readers
                .into_iter()
                .filter(|it| it.behind > 0 && it.missing.is_none());
            held.max_by_key(|it| it.behind).map(|it| HeldBy::Standby(it.name))
        })
    }

    pub(super) async fn end_suspensions(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        deadline: Duration,
    ) -> Result<Vec<String>, CallError> {
        self.shared.node.read_barrier(deadline).await?;
        let (names, ops): (Vec<String>, Vec<KvOp>) = {
            let state = self.shared.data.state.read();
            let chosen = state.suspended_queues().filter(|it| {
                it.tenant == tenant && queue.as_deref().is_none_or(|name| *it.name == *name)
            });

            chosen
                .map(|it| (it.name.to_string(), KvOp::from(SuspensionTable::delete(it.number))))
                .unzip()
        };
        if !ops.is_empty() {
            let command = |reply| {
                Command::Kv(KvCommand { tenant: INTERNAL_TENANT, ops, request: None, reply })
            };
            self.shared.service.call(deadline, command).await?;
        }
        Ok(names)
    }
}

pub(super) fn of_node(
    shared: &Shared,
    laggard: Option<HeldBy>,
    mut schedulers: SchedulerBytes,
) -> Result<Usage, CallError> {
    let mut node = NodeUsage::default();
    node.laggard = laggard;
    node.is_leader = shared.node.lifecycle.is_planning() && !shared.node.lifecycle.is_standby();
    node.id_bytes = shared.usage.id_bytes.by_log();
    node.filter_bytes = shared.usage.filter_bytes.load(Ordering::Relaxed);
    let mut usage = queen_views::usage(&shared.data.views, &node)?;
    for row in &mut usage.queues {
        let groups = schedulers.remove(&(row.tenant, row.queue.as_str().into()));
        for (group, bytes) in groups.unwrap_or_default() {
            row.parts.push(UsagePart::new(HeldBy::Scheduler(group.to_string()), 0, bytes));
        }
    }
    usage.window_min_s = shared.usage.hash_window_min_s;
    usage.volume = shared.node.disk_gate.volume();
    usage.store_bytes = shared.progress.store_bytes.load(Ordering::Relaxed);
    Ok(usage)
}
