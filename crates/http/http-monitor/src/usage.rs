//! What a node's disk and memory hold, and the commands that free them.

mod advice;

use std::cmp::Reverse;
use std::ops::Not;

use queen_api::usage::{HeldBy, QueueUsage, UsagePart, Volume};
use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::{routes, truncation};
use queen_record::ids::Tenant;
use serde::Serialize;
use utoipa::ToSchema;

use advice::{Advice, disk_bytes};

const QUEUES_DEFAULT: usize = 100;
/// The largest parts of a queue that are listed.
const PARTS_MAX: usize = 32;
/// Less time says nothing about the growth.
const OBSERVED_S_MIN: u64 = 10;

routes! {
    usage().await {
        access: ReadOnly, scope: Operator, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
}

/// Get disk and memory usage by queue.
///
/// Describes the node that receives the request, also under memory pressure. [The reference](retention-reference.md#what-holds-space)
/// explains each value of `heldBy`. Only the leader knows of an offline member. A token with grants or a tenant is refused.
#[utoipa::path(
    get, path = "/api/v1/resources/usage", tag = "monitoring", operation_id = "Usage",
    params(("limit" = Option<i64>, Query, description = "Maximum number of queues, 1 to 10,000. Default: 100")),
    responses((status = 200, body = UsageResponse, description = "The queues of all tenants, largest first")),
)]
async fn usage(call: &Call<'_>) -> Handled {
    let limit = truncation::limit(call, QUEUES_DEFAULT)?;
    let mut response = UsageResponse {
        resident_bytes: (call.options.resident_bytes)(),
        ..UsageResponse::default()
    };
    for api in call.groups()? {
        let mut usage = api.monitoring.usage().await?;
        for QueueUsage { tenant, abandoned_groups, .. } in &mut usage.queues {
            // Kafka consumers never pop.
            let scoped = queen_access::Scoped::new(api, None);
            abandoned_groups.retain(|group| scoped.kafka_group(*tenant, group).is_none());
        }
        response.volume = usage.volume.map(VolumeUsage::of);
        response.log_bytes += usage.log_bytes;
        response.store_bytes += usage.store_bytes;
        response.key_bytes += usage.key_bytes;
        response.timer_bytes += usage.timer_bytes;
        let node = Advice {
            is_full: usage.volume.is_some_and(|it| it.is_full),
            window_min_s: usage.window_min_s,
            largest_bytes: usage.queues.iter().map(disk_bytes).max().unwrap_or(0),
        };
        response.queues.extend(usage.queues.into_iter().map(|queue| UsageRow::of(queue, node)));
    }
    response
        .queues
        .sort_by_key(|row| Reverse((row.expiry_suspended, row.disk_bytes + row.memory_bytes)));
    response.truncated = response.queues.len() > limit;
    response.queues.truncate(limit);
    call.respond(&response).await
}

#[derive(Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UsageResponse {
    /// Null if the volume reports no size.
    volume: Option<VolumeUsage>,
    log_bytes: u64,
    store_bytes: u64,
    resident_bytes: u64,
    /// Keys and their values, which are in the store and in memory.
    key_bytes: u64,
    /// The same of timers.
    timer_bytes: u64,
    queues: Vec<UsageRow>,
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VolumeUsage {
    size_bytes: u64,
    used_bytes: u64,
    /// Until pushes are refused, at the growth of the last `observedSeconds`. Null if the usage does not grow.
    days_until_full: Option<f64>,
    observed_seconds: u64,
}

impl VolumeUsage {
    #[expect(clippy::cast_precision_loss, reason = "an estimate")]
    fn of(volume: Volume) -> Self {
        let observed_seconds = volume.observed.as_secs();
        let left = volume.limit_bytes.saturating_sub(volume.used_bytes) as f64;
        let days = left / volume.grown_bytes as f64 * volume.observed.as_secs_f64() / 86_400.0;
        let grows = volume.grown_bytes > 0 && observed_seconds >= OBSERVED_S_MIN;
        let days_until_full =
            if volume.is_full { Some(0.0) } else { grows.then(|| (days * 1000.0).ceil() / 1000.0) };
        Self {
            size_bytes: volume.size_bytes,
            used_bytes: volume.used_bytes,
            days_until_full,
            observed_seconds,
        }
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UsageRow {
    queue: String,
    /// Absent for the default tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    disk_bytes: u64,
    memory_bytes: u64,
    #[serde(skip_serializing_if = "Not::not")]
    expiry_suspended: bool,
    parts: Vec<UsagePartRow>,
}

impl UsageRow {
    fn of(mut usage: QueueUsage, advice: Advice) -> Self {
        usage.parts.sort_by_key(|part| Reverse(part.disk_bytes + part.memory_bytes));
        let tenant = (usage.tenant != Tenant::DEFAULT).then(|| usage.tenant.to_string());
        let row = |part: &UsagePart| {
            let (held_by, name) = describe(&part.held_by);
            let command = advice.command(&part.held_by, &usage);
            UsagePartRow {
                held_by,
                name,
                disk_bytes: part.disk_bytes,
                memory_bytes: part.memory_bytes,
                command,
            }
        };
        Self {
            disk_bytes: disk_bytes(&usage),
            memory_bytes: usage.parts.iter().map(|part| part.memory_bytes).sum(),
            expiry_suspended: usage.is_expiry_suspended,
            parts: usage.parts.iter().take(PARTS_MAX).map(row).collect(),
            queue: usage.queue,
            tenant,
        }
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UsagePartRow {
    held_by: &'static str,
    /// The group, the paused partition, the member or the standby.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    disk_bytes: u64,
    memory_bytes: u64,
    /// A shell command that frees the part or, where that may not be safe, shows why it is held. It runs with a token of the queue's tenant. Most delete data, and their limits are only suggestions.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<String>,
}

fn describe(holder: &HeldBy) -> (&'static str, Option<String>) {
    match holder {
        HeldBy::NoRetention => ("noRetention", None),
        HeldBy::NoGroup => ("noGroup", None),
        HeldBy::Retention(_)
        | HeldBy::CompletedRetention(_)
        | HeldBy::DefaultRetention(_)
        | HeldBy::SizeLimit(_) => ("retention", None),
        HeldBy::SinkHold => ("sinkHold", None),
        HeldBy::SuspendedExpiry => ("suspendedExpiry", None),
        HeldBy::Group(group) | HeldBy::KafkaGroup(group) => ("group", Some(group.clone())),
        HeldBy::OpenJob(group) => ("openJob", Some(group.clone())),
        HeldBy::Scheduler(group) => ("scheduler", Some(group.clone())),
        HeldBy::Pause(group, partition) => ("pause", partition.clone().or_else(|| group.clone())),
        HeldBy::PrefixPause(scope) => {
            ("pause", scope.partition.clone().or_else(|| scope.prefix.clone()))
        }
        HeldBy::Deduplication(_) => ("deduplication", None),
        HeldBy::DeadLetters => ("deadLetters", None),
        HeldBy::JobEvents => ("jobEvents", None),
        HeldBy::Traces => ("traces", None),
        HeldBy::Partitions => ("partitions", None),
        HeldBy::Member(id) => ("member", Some(id.to_string())),
        HeldBy::Standby(name) => ("standby", Some(name.clone())),
        HeldBy::Reclaim => ("reclaim", None),
    }
}
