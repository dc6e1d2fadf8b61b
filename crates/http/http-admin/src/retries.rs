//! A queue's options with its effective retry policy, and `GET /api/v1/resources/stuck-partitions`.

use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::queue_options::{Options, RetryOptions};
use queen_http_core::routes;
use queen_http_core::wire::{self, Decimal};
use queen_model::{DelaySource, QueueOptions, RetryPolicy};
use serde::Serialize;
use utoipa::ToSchema;

use crate::configure::advice;

/// Rows of a list of stuck partitions.
const STUCK_MAX: usize = 1000;

/// Writes the fields `options`, `retryPolicy` and `warnings` of a queue.
pub(super) fn option_fields(options: &QueueOptions, policy: Option<RetryPolicy>) -> QueueConfig {
    let describe = |(name, problem)| format!("{name} {problem}");
    let warnings = || advice::problems(options, policy).map(describe).collect();
    QueueConfig {
        options: AllOptions {
            options: Options::of(options),
            retry_options: policy.map(|_| RetryOptions::of(options)),
        },
        retry_policy: policy.map(|policy| EffectiveRetryPolicy {
            delay_ms: policy.delay_ms,
            source: match policy.source {
                DelaySource::Queue => RetrySource::Queue,
                DelaySource::Node => RetrySource::Node,
                DelaySource::None => RetrySource::None,
            },
            backoff: Decimal::thousandths(policy.backoff),
            delay_max_ms: policy.delay_max_ms,
            jitter: Decimal::thousandths(policy.jitter),
            retry_limit: options.retry_limit.max(0),
            max_deliveries: options.max_deliveries,
        }),
        warnings: policy.is_some().then(warnings),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueConfig {
    options: AllOptions,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_policy: Option<EffectiveRetryPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Vec<String>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct AllOptions {
    #[serde(flatten)]
    options: Options,
    #[serde(flatten)]
    retry_options: Option<RetryOptions>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EffectiveRetryPolicy {
    delay_ms: u32,
    source: RetrySource,
    backoff: Decimal,
    delay_max_ms: u32,
    jitter: Decimal,
    retry_limit: i32,
    max_deliveries: u32,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum RetrySource {
    Queue,
    Node,
    None,
}

routes! {
    stuck() {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// List stuck partitions.
///
/// A partition is stuck when its leases keep expiring without an ack.
#[utoipa::path(
    get, path = "/api/v1/resources/stuck-partitions", tag = "queues", operation_id = "StuckPartitions",
    responses((status = 200, body = StuckResponse<'static>, description = "Up to 1,000 partitions. Every affected queue and group gets one row before any gets a second")),
)]
fn stuck(call: &Call<'_>) -> Handled {
    let stuck = call.api()?.stuck_partitions(call.tenant, STUCK_MAX);
    wire::ok(&StuckResponse {
        partitions: stuck
            .rows
            .iter()
            .map(|row| StuckRow {
                queue: &row.queue,
                partition: &row.partition,
                consumer_group: &row.group,
                offset: row.offset.0,
                expired_leases: row.expired_leases.into(),
            })
            .collect(),
        total: stuck.total,
        truncated: stuck.total > stuck.rows.len(),
    })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct StuckResponse<'a> {
    partitions: Vec<StuckRow<'a>>,
    total: usize,
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StuckRow<'a> {
    queue: &'a str,
    partition: &'a str,
    consumer_group: &'a str,
    offset: u64,
    expired_leases: u64,
}
