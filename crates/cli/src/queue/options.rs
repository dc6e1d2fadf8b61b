//! The flags of `queen queue create` and `queen queue configure`, and the API options that they set.

use clap::builder::NonEmptyStringValueParser;
use serde_json::{Map, Number, Value};

use crate::failure::Failure;
use crate::time;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Queue options")]
pub(super) struct Options {
    /// How long a pop holds its messages, for example 30s.
    #[arg(long, value_name = "DURATION", value_parser = time::positive_seconds)]
    lease_time: Option<u64>,
    /// Retries of a failed message before it becomes a dead letter.
    #[arg(long, value_name = "N")]
    retry_limit: Option<u32>,
    /// Delay before the first retry.
    #[arg(long, value_name = "DURATION", value_parser = time::millis)]
    retry_delay: Option<u64>,
    /// Multiplier for the delay of each further retry, 1 to 100.
    #[arg(long, value_name = "FACTOR")]
    retry_backoff: Option<Number>,
    /// Longest delay between retries.
    #[arg(long, value_name = "DURATION", value_parser = time::millis)]
    retry_delay_max: Option<u64>,
    /// Deliveries, including expired leases, before a message becomes a dead letter; 0 is no limit.
    #[arg(long, value_name = "N")]
    max_deliveries: Option<u32>,
    /// How long a transactionId is remembered for deduplication; 0 disables it.
    #[arg(long, value_name = "DURATION", value_parser = time::seconds)]
    dedup_window: Option<u64>,
    /// Delay between the push of a message and its first delivery.
    #[arg(long, value_name = "DURATION", value_parser = time::seconds)]
    delivery_delay: Option<u64>,
    /// Delete messages older than this, consumed or not; 0 disables it.
    #[arg(long, value_name = "DURATION", value_parser = time::seconds)]
    retention: Option<u64>,
    /// Delete messages older than this once every group has consumed them; 0 disables it.
    #[arg(long, value_name = "DURATION", value_parser = time::seconds)]
    completed_retention: Option<u64>,
    /// Set any option by its API name, for example retryJitter=0.2. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    set: Vec<(String, Value)>,
    /// Reset an option to its default, by its API name. Repeatable.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    reset: Vec<String>,
}

/// Options whose values are strings, even if they look like numbers.
const STRING_OPTIONS: &[&str] = &["namespace", "task", "retentionSinkHold"];

fn assignment(text: &str) -> Result<(String, Value), &'static str> {
    let (name, value) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or("use NAME=VALUE, for example retryJitter=0.2")?;
    if matches!(name, "queue" | "mode" | "options") {
        return Err("this is not a queue option: `queen queue info` lists them");
    }
    let parsed = serde_json::from_str(value).ok().filter(|_| !STRING_OPTIONS.contains(&name));
    Ok((name.to_owned(), parsed.unwrap_or_else(|| value.into())))
}

impl Options {
    /// The `options` object of the request.
    pub(super) fn to_json(&self) -> Result<Map<String, Value>, Failure> {
        let flags = [
            ("leaseTime", self.lease_time.map(Value::from)),
            ("retryLimit", self.retry_limit.map(Value::from)),
            ("retryDelay", self.retry_delay.map(Value::from)),
            ("retryBackoff", self.retry_backoff.clone().map(Value::from)),
            ("retryDelayMax", self.retry_delay_max.map(Value::from)),
            ("maxDeliveries", self.max_deliveries.map(Value::from)),
            ("dedupWindowSeconds", self.dedup_window.map(Value::from)),
            ("delayedProcessing", self.delivery_delay.map(Value::from)),
            ("retentionSeconds", self.retention.map(Value::from)),
            ("completedRetentionSeconds", self.completed_retention.map(Value::from)),
        ];
        let flags = flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let resets = self.reset.iter().map(|name| (name.clone(), Value::Null));
        let mut options = Map::new();
        for (name, value) in flags.chain(self.set.iter().cloned()).chain(resets) {
            if options.insert(name.clone(), value).is_some() {
                return Err(Failure::said(format!("option {name} is given twice: remove one")));
            }
        }
        if self.retention.max(self.completed_retention) > Some(0) {
            options.entry("retentionEnabled").or_insert(true.into());
        }
        Ok(options)
    }
}

/// Describes the messages that `changes` make eligible for deletion and that `current` would keep.
pub(super) fn new_deletions(
    current: &Map<String, Value>,
    changes: &Map<String, Value>,
) -> Vec<String> {
    let mut merged = current.clone();
    merged.extend(changes.clone());
    let rules = [
        ("retentionSeconds", "messages", true),
        ("completedRetentionSeconds", "consumed messages", true),
        ("maxWaitTimeSeconds", "messages", false),
    ];
    let deletion = |(name, subject, needs_switch): (&str, &str, bool)| {
        let age_max = |options: &Map<String, Value>| {
            let is_on = !needs_switch || options.get("retentionEnabled") == Some(&true.into());
            options.get(name).and_then(Value::as_u64).filter(|seconds| is_on && *seconds > 0)
        };
        let age = age_max(&merged).filter(|new| age_max(current).is_none_or(|old| *new < old))?;
        Some(format!("{subject} older than {}", time::span(age)))
    };
    rules.into_iter().filter_map(deletion).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_stricter_retention_deletes_more() {
        let check = |current: Value, changes: Value| {
            new_deletions(current.as_object().unwrap(), changes.as_object().unwrap())
        };
        let hour = json!({"retentionEnabled": true, "retentionSeconds": 3600});
        assert_eq!(
            check(hour.clone(), json!({"retentionSeconds": 60})),
            ["messages older than 1m"]
        );
        assert_eq!(check(hour, json!({"retentionSeconds": 7200})), [""; 0]);
        let disabled = json!({"retentionEnabled": false, "retentionSeconds": 3600});
        assert_eq!(check(disabled, json!({"retentionEnabled": true})), ["messages older than 1h"]);
    }
}
