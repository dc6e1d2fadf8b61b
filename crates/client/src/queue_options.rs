//! Refuses the queue options that the broker would ignore (rule R13).

use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;

use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::transport::Request;

const NAMES: &[&str] = &[
    "preset",
    "leaseTime",
    "retryLimit",
    "retryDelay",
    "retryBackoff",
    "retryDelayMax",
    "retryJitter",
    "maxDeliveries",
    "onRetriesExhausted",
    "deadLetterQueue",
    "dlqAfterMaxRetries",
    "dedupWindowSeconds",
    "delayedProcessing",
    "windowBuffer",
    "timeline",
    "declaredGroupsOnly",
    "unorderedSpread",
    "retentionEnabled",
    "retentionSeconds",
    "completedRetentionSeconds",
    "maxWaitTimeSeconds",
    "retentionBytes",
    "compaction",
    "compactionLagSeconds",
    "tombstoneRetentionSeconds",
    "retentionSinkHold",
    "retentionSinkHoldMaxSeconds",
    "consumedRetentionSeconds",
    "namespace",
    "task",
    "encryptionEnabled",
    "priority",
    "ttl",
    "maxSize",
    "minPopWaitTime",
    "maxQueueSize",
];
const RETENTIONS: [&str; 2] = ["retentionSeconds", "completedRetentionSeconds"];

pub(crate) async fn check(
    connection: &Arc<Connection>,
    queue: &str,
    options: &Value,
) -> Result<(), Error> {
    let options = match options {
        Value::Null => return Ok(()),
        Value::Object(options) => options,
        _ => return Err(Error::invalid(format!("invalid queue options {options}: use an object"))),
    };
    if let Some(name) = options.keys().find(|name| !NAMES.contains(&name.as_str())) {
        let known = NAMES.join(", ");
        return Err(Error::invalid(format!("unknown queue option {name:?}: use one of {known}")));
    }
    let is_set = |name: &&str| options.get(*name).and_then(Value::as_f64) > Some(0.0);
    let Some(retention) = RETENTIONS.into_iter().find(is_set) else { return Ok(()) };
    // Null resets the switch, and an omitted one keeps its value.
    let has_switch = match options.get("retentionEnabled") {
        Some(value) => !value.is_null(),
        None => has_retention(connection, queue).await?,
    };
    if has_switch {
        return Ok(());
    }
    Err(Error::invalid(format!("{retention} has no effect without retentionEnabled: set that too")))
}

async fn has_retention(connection: &Arc<Connection>, queue: &str) -> Result<bool, Error> {
    #[derive(Deserialize)]
    struct Response {
        options: Options,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Options {
        retention_enabled: bool,
    }
    match connection.call::<Response>(&Request::get(&["resources", "queues", queue])).await {
        Ok(response) => Ok(response.options.retention_enabled),
        Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
