//! The changes to a queue's options that can lose or repeat messages.

use queen_time::span;
use serde_json::{Map, Value};

/// Options by their names in the API.
#[derive(Clone, Copy)]
struct Options<'a>(&'a Map<String, Value>);

impl Options<'_> {
    fn is_on(self, name: &str) -> bool {
        self.0.get(name) == Some(&Value::Bool(true))
    }

    fn number(self, name: &str) -> u64 {
        self.0.get(name).and_then(Value::as_u64).unwrap_or(0)
    }

    /// A limit, of which 0 is none.
    fn limit(self, name: &str) -> u64 {
        Some(self.number(name)).filter(|limit| *limit > 0).unwrap_or(u64::MAX)
    }

    /// The age at which the option `name` deletes messages, if it is in effect.
    fn age_max(self, name: &str) -> u64 {
        let is_on = name == "maxWaitTimeSeconds" || self.is_on("retentionEnabled");
        match name {
            _ if is_on && self.number(name) > 0 => self.number(name),
            "completedRetentionSeconds" => self.limit("consumedRetentionSeconds"),
            _ => u64::MAX,
        }
    }

    fn hold_seconds(self) -> u64 {
        let has_hold = self.0.get("retentionSinkHold").is_some_and(|name| name != "");
        if has_hold { self.number("retentionSinkHoldMaxSeconds") } else { 0 }
    }

    fn drops_failures(self) -> bool {
        !self.is_on("deadLetterQueue")
            && !self.is_on("dlqAfterMaxRetries")
            && self.0.get("onRetriesExhausted").is_none_or(|action| action != "hold")
    }
}

/// Describes the messages that `changes` let expire by age, and that `current` would keep.
pub fn new_deletions(current: &Map<String, Value>, changes: &Map<String, Value>) -> Vec<String> {
    let mut merged = current.clone();
    merged.extend(changes.clone());
    let rules = [
        ("retentionSeconds", "messages"),
        ("completedRetentionSeconds", "consumed messages"),
        ("maxWaitTimeSeconds", "messages"),
    ];
    let deletion = |(name, subject): (&str, &str)| {
        let age = Options(&merged).age_max(name);
        (age < Options(current).age_max(name))
            .then(|| format!("{subject} older than {}", span(age)))
    };
    rules.into_iter().filter_map(deletion).collect()
}

/// Describes each other way in which the options `after` lose or repeat messages that those `before` would not.
pub fn other_risks(before: &Map<String, Value>, after: &Map<String, Value>) -> Vec<String> {
    let (before, after) = (Options(before), Options(after));
    let is_lower = |name| after.number(name) < before.number(name);
    let is_stricter = |name| after.limit(name) < before.limit(name);
    let compacts_more = !before.is_on("compaction")
        || is_lower("compactionLagSeconds")
        || is_lower("tombstoneRetentionSeconds");
    let drops_more =
        !before.drops_failures() || is_lower("retryLimit") || is_stricter("maxDeliveries");
    let (bytes, window) = (after.number("retentionBytes"), after.number("dedupWindowSeconds"));
    let risks = [
        is_stricter("retentionBytes").then(|| {
            format!("the oldest messages of a partition beyond {bytes} bytes are deleted, consumed or not")
        }),
        (after.hold_seconds() < before.hold_seconds())
            .then(|| "retention may delete messages that the sink hold has kept".to_owned()),
        (after.is_on("compaction") && compacts_more)
            .then(|| "compaction deletes more records, consumed or not".to_owned()),
        is_lower("dedupWindowSeconds").then(|| {
            format!("a push that is repeated after more than {} is stored again", span(window))
        }),
        (after.drops_failures() && drops_more)
            .then(|| "messages that run out of retries are dropped without a dead letter".to_owned()),
    ];
    risks.into_iter().flatten().collect()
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
        let default = json!({"consumedRetentionSeconds": 60});
        assert_eq!(check(json!({}), default.clone()), ["consumed messages older than 1m"]);
        let longer = json!({"retentionEnabled": true, "completedRetentionSeconds": 61});
        assert_eq!(check(default, longer), [""; 0]);
        let disabled = json!({"retentionEnabled": false, "retentionSeconds": 3600});
        assert_eq!(check(disabled, json!({"retentionEnabled": true})), ["messages older than 1h"]);
    }

    #[test]
    fn a_change_is_a_risk_in_one_direction_only() {
        let hold =
            |seconds| json!({"retentionSinkHold": "s3", "retentionSinkHoldMaxSeconds": seconds});
        let lag = |seconds| json!({"compaction": true, "compactionLagSeconds": seconds});
        for (safer, riskier) in [
            (json!({}), json!({"retentionBytes": 9})),
            (json!({"retentionBytes": 10}), json!({"retentionBytes": 9})),
            (hold(120), hold(60)),
            (hold(120), json!({"retentionSinkHold": ""})),
            (json!({}), lag(5)),
            (lag(6), lag(5)),
            (json!({"dedupWindowSeconds": 9}), json!({"dedupWindowSeconds": 0})),
            (json!({"dlqAfterMaxRetries": true}), json!({})),
            (json!({"onRetriesExhausted": "hold"}), json!({"onRetriesExhausted": "dlq"})),
            (json!({"retryLimit": 2}), json!({"retryLimit": 1})),
        ] {
            let (safer, riskier) = (safer.as_object().unwrap(), riskier.as_object().unwrap());
            assert_eq!(other_risks(safer, riskier).len(), 1, "{riskier:?}");
            assert_eq!(other_risks(riskier, safer), [""; 0], "{safer:?}");
        }
    }
}
