//! Queue options that are stored but do not do what their names suggest.

use queen_api::StoredLimits;
use queen_http_core::warning::quoted;
use queen_model::{DeliveryLimits, QueueOptions, RetryPolicy};

pub(super) const BEYOND_DELIVERIES: &str =
    "is never reached, because maxDeliveries ends the retries first: set maxDeliveries above it";

/// Whether `maxDeliveries` cuts short a `retryLimit` that somebody has chosen.
pub(super) fn exceeds_deliveries(options: &QueueOptions) -> bool {
    (1..=i64::from(options.retry_limit)).contains(&options.max_deliveries.into())
        && options.retry_limit != options.preset.defaults().retry_limit
}

/// A warning for the queue's limits and one for those of its groups, if they differ from a preset's.
pub(super) fn kept_limits(
    preset: &DeliveryLimits,
    stored: &[StoredLimits],
) -> impl Iterator<Item = String> {
    let differing = stored
        .iter()
        .filter_map(|it| Some((it.scope.group.as_deref(), it.limits.missing_from_preset(preset)?)));
    let (groups, own): (Vec<_>, Vec<_>) = differing.partition(|(group, _)| group.is_some());
    let others = if groups.len() > 1 { " (other groups differ too)" } else { "" };
    own.into_iter().chain(groups.into_iter().min()).map(move |(group, missing)| match group {
        None => format!(
            "the preset jobs keeps the queue's existing limits, which lack {missing}: \
             change them with queen limits set"
        ),
        Some(group) => format!(
            "the preset jobs keeps the limits of the group {}, which lack {missing}{others}: \
             change them with queen limits set --group",
            quoted(group)
        ),
    })
}

/// Each affected option with its problem. Defaults have none.
pub(crate) fn problems(
    options: &QueueOptions,
    policy: Option<RetryPolicy>,
) -> impl Iterator<Item = (&'static str, &'static str)> {
    const NEGATIVE: &str = "is negative and is treated as 0";
    const NO_SWITCH: &str = "has no effect unless retentionEnabled is true";
    const NO_COMPACTION: &str = "has no effect unless compaction is true";
    const NO_DELAY: &str = "has no effect while retries are immediate: set retryDelay";
    const OTHER_SWITCH: &str =
        "has no effect unless deadLetterQueue and dlqAfterMaxRetries are both false";
    let plain = QueueOptions::default();
    let is_immediate = policy.is_some_and(|policy| policy.delay_ms == 0);
    let retains = options.retention_enabled;
    let has_age = options.retention_seconds > 0 || options.completed_retention_seconds > 0;
    let keeps_letters = options.files_dead_letters();
    let holds = options.on_retries_exhausted == queen_model::OnRetriesExhausted::Hold;
    let removes_unconsumed = retains && options.retention_seconds > 0
        || options.max_wait_time_seconds > 0
        || options.cleanup.retention_bytes > 0;
    let (cleanup, compacts) = (options.cleanup, options.cleanup.compaction);
    let caps_first_delay = options.retry_delay_max_ms > 0
        && i64::from(options.retry_delay_max_ms) < options.retry_delay.into();
    #[rustfmt::skip]
    let rules = [
        ("ttl", ![0, plain.ttl].contains(&options.ttl), "has no effect: to delete old messages, set retentionSeconds and retentionEnabled"),
        ("maxSize", options.max_queue_size != 0, "has no effect: the size of a queue is not limited"),
        ("priority", options.priority != 0, "has no effect: queues are served round-robin"),
        ("minPopWaitTime", options.min_pop_wait_time != 0, "has no effect: to collect larger batches, set windowBuffer"),
        ("leaseTime", options.lease_time < 1, "is below 1 and is treated as 1 second"),
        ("retryLimit", options.retry_limit < 0, "is negative and is treated as 0: a failed message is not retried"),
        ("retryLimit", exceeds_deliveries(options), BEYOND_DELIVERIES),
        ("retryDelay", options.retry_delay < 0, NEGATIVE),
        ("delayedProcessing", options.delayed_processing < 0, NEGATIVE),
        ("windowBuffer", options.window_buffer < 0, NEGATIVE),
        ("maxWaitTimeSeconds", options.max_wait_time_seconds < 0, NEGATIVE),
        ("maxWaitTimeSeconds", (1..=options.delayed_processing).contains(&options.max_wait_time_seconds), "removes messages before delayedProcessing lets them be delivered"),
        ("retentionSeconds", options.retention_seconds < 0, NEGATIVE),
        ("retentionSeconds", options.retention_seconds > 0 && !retains, NO_SWITCH),
        ("completedRetentionSeconds", options.completed_retention_seconds < 0, NEGATIVE),
        ("completedRetentionSeconds", options.completed_retention_seconds > 0 && !retains, NO_SWITCH),
        ("consumedRetentionSeconds", cleanup.consumed_retention_seconds > 0 && retains && options.completed_retention_seconds > 0, "has no effect while completedRetentionSeconds applies: change that instead"),
        ("retentionSinkHold", !options.retention_sink_hold.is_empty() && !retains && cleanup.consumed_retention_seconds <= 0, NO_SWITCH),
        ("retentionEnabled", retains && !has_age, "has no effect without retentionSeconds or completedRetentionSeconds"),
        ("compactionLagSeconds", cleanup.compaction_lag_seconds > 0 && !compacts, NO_COMPACTION),
        ("tombstoneRetentionSeconds", cleanup.tombstone_retention_seconds != plain.cleanup.tombstone_retention_seconds && !compacts, NO_COMPACTION),
        ("deadLetterQueue", !options.dead_letter_queue && keeps_letters, OTHER_SWITCH),
        ("dlqAfterMaxRetries", !options.dlq_after_max_retries && keeps_letters, OTHER_SWITCH),
        ("onRetriesExhausted", holds && removes_unconsumed, "does not stop retention from deleting a held message, after which its partition continues"),
        ("retryBackoff", options.retry_backoff != plain.retry_backoff && is_immediate, NO_DELAY),
        ("retryJitter", options.retry_jitter != 0 && is_immediate, NO_DELAY),
        ("retryDelayMax", options.retry_delay_max_ms != 0 && is_immediate, NO_DELAY),
        ("retryDelayMax", caps_first_delay && !is_immediate, "is below retryDelay and shortens it: both are in milliseconds"),
    ];
    rules.into_iter().filter(|(_, applies, _)| *applies).map(|(name, _, problem)| (name, problem))
}
