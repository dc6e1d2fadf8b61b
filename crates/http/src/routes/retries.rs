//! A queue's options with its effective retry policy, and `GET /api/v1/resources/stuck-partitions`.

use queen_api::Api;
use queen_model::{DelaySource, QueueOptions, RetryPolicy};

use super::configure::advice;
use super::shared::{self, wide};
use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;

/// Rows of a list of stuck partitions.
const STUCK_MAX: usize = 1000;

/// Writes the fields `options`, `retryPolicy` and `warnings` of a queue.
pub(super) fn option_fields(json: &mut Json, options: &QueueOptions, policy: Option<RetryPolicy>) {
    let Some(policy) = policy else {
        shared::options(json.field("options"), options);
        return;
    };
    let [backoff, jitter] = [policy.options.backoff, policy.options.jitter]
        .map(|factor| (f64::from(factor) / 1000.0).to_string());
    shared::option_fields(json.field("options").raw("{"), options);
    json.field("retryBackoff").raw(&backoff).field("retryJitter").raw(&jitter);
    json.field("retryDelayMax").u64(policy.options.delay_max_ms.into());
    json.field("maxDeliveries").u64(policy.options.max_deliveries.into()).raw("}");

    json.field("retryPolicy").raw("{").field("delayMs").u64(policy.delay_ms.into());
    json.field("source").string(match policy.source {
        DelaySource::Queue => "queue",
        DelaySource::Node => "node",
        DelaySource::None => "none",
    });
    json.field("backoff").raw(&backoff).field("delayMaxMs").u64(policy.delay_max_ms.into());
    json.field("jitter").raw(&jitter).field("retryLimit").i64(options.retry_limit.max(0).into());
    json.field("maxDeliveries").u64(policy.options.max_deliveries.into()).raw("}");

    json.field("warnings").raw("[");
    for (name, problem) in advice::problems(options, Some(policy)) {
        json.next().string(&format!("{name} {problem}"));
    }
    json.raw("]");
}

/// Lists the partitions whose leases keep expiring.
pub(super) fn stuck<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let stuck = call.api()?.stuck_partitions(Some(call.tenant), STUCK_MAX);
    let mut json = Json::new();
    json.raw("{").field("partitions").raw("[");
    for row in &stuck.rows {
        json.next()
            .raw("{")
            .field("queue")
            .string(&row.queue)
            .field("partition")
            .string(&row.partition);
        json.field("consumerGroup").string(&row.group).field("offset").u64(row.offset.0);
        json.field("expiredLeases").u64(row.expired_leases.into()).raw("}");
    }
    json.raw("]").field("total").u64(wide(stuck.total));
    json.field("truncated").bool(stuck.total > stuck.rows.len()).raw("}");
    Ok(error::ok(json))
}
