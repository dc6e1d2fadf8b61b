//! Checks that a queue or consumer group exists, and suggests a similar name if it does not.
//!
//! These checks must not need more permissions than the command itself, so a check that the token may not make passes.
//! A command that relieves memory pressure must not need a listing either, because the node then refuses those.

pub(crate) use queen_input::did_you_mean;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::failure::Failure;
use crate::node::{Call, CallError, Node, Reply};
use crate::note;

/// The group of pops that name no group.
pub(crate) const DEFAULT_GROUP: &str = "__QUEUE_MODE__";
/// The error of an offset read for a queue that does not exist.
const UNKNOWN_QUEUE: &str = "UNKNOWN_TOPIC_OR_PARTITION";

#[derive(Debug, Deserialize)]
pub(crate) struct QueueSummary {
    pub(crate) name: String,
    pub(crate) partitions: u64,
}

/// A consumer group on one queue.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Subscription {
    pub(crate) name: String,
    pub(crate) queue_name: String,
    pub(crate) total_lag: u64,
    pub(crate) max_time_lag: u64,
    #[serde(default)]
    pub(crate) partitions: u64,
    pub(crate) partitions_with_lag: u64,
    #[serde(rename = "subscriptionMode")]
    pub(crate) mode: Option<String>,
    #[serde(rename = "subscriptionTimestamp")]
    start_time: Option<String>,
    #[serde(rename = "whereText", skip_serializing_if = "Option::is_none")]
    pub(crate) filter: Option<String>,
}

pub(crate) fn queues(node: &Node) -> Result<Vec<QueueSummary>, Failure> {
    #[derive(Deserialize)]
    struct Response {
        queues: Vec<QueueSummary>,
    }
    let call = Call::get(&["api", "v1", "resources", "queues"]).query("stats", "lanes");
    Ok(node.call(&call)?.read::<Response>()?.queues)
}

pub(crate) fn subscriptions_call() -> Call {
    Call::get(&["api", "v1", "consumer-groups"])
}

/// All groups, ordered by name and queue.
pub(crate) fn subscriptions(node: &Node) -> Result<Vec<Subscription>, Failure> {
    read_subscriptions(&node.call(&subscriptions_call())?)
}

fn read_subscriptions(reply: &Reply) -> Result<Vec<Subscription>, Failure> {
    let mut rows: Vec<Subscription> = reply.read()?;
    rows.sort_by(|a, b| (&a.name, &a.queue_name).cmp(&(&b.name, &b.queue_name)));
    Ok(rows)
}

/// A request that shows whether a queue exists, at a cost that does not grow with the queue.
pub(crate) fn probe(queue: &str) -> Result<Call, Failure> {
    let body = json!({"entries": [{"queue": queue, "limit": 1}]});
    Call::post(&["api", "v1", "partitions", "changed"], &body).map(Call::repeatable)
}

/// Whether the response to a [`probe`] found the queue.
pub(crate) fn is_found(reply: &Reply) -> Result<bool, Failure> {
    let response: serde_json::Value = reply.read()?;
    Ok(response.pointer("/entries/0/error").is_none_or(|error| error != UNKNOWN_QUEUE))
}

pub(crate) fn queue_exists(node: &Node, queue: &str) -> Result<bool, Failure> {
    is_found(&node.call(&probe(queue)?)?)
}

pub(crate) fn require_queue(node: &Node, queue: &str) -> Result<(), Failure> {
    match if_permitted(node.call(&probe(queue)?))? {
        Some(reply) if !is_found(&reply)? => Err(no_queue(node, queue)),
        _ => Ok(()),
    }
}

/// `None` if the token may not send the request.
pub(crate) fn if_permitted(reply: Result<Reply, CallError>) -> Result<Option<Reply>, CallError> {
    match reply {
        Err(error) if error.is_forbidden() => Ok(None),
        other => other.map(Some),
    }
}

/// `None` if the node is too busy for the request.
pub(crate) fn if_served<T>(reply: Result<T, CallError>) -> Result<Option<T>, CallError> {
    match reply {
        Err(error) if error.is_overloaded() => Ok(None),
        other => other.map(Some),
    }
}

/// Like [`subscriptions`], but `None` if the node is too busy for a listing.
pub(crate) fn subscriptions_if_served(node: &Node) -> Result<Option<Vec<Subscription>>, Failure> {
    if_served(node.call(&subscriptions_call()))?.as_ref().map(read_subscriptions).transpose()
}

/// Whether the token has grants, so that listings may omit rows. No grant allows this route.
pub(crate) fn is_limited(node: &Node) -> bool {
    node.call(&Call::get(&["api", "v1", "raft", "status"])).is_err_and(|error| error.is_forbidden())
}

/// The subscriptions of a group, on one queue or on all. Fails if there are none.
pub(crate) fn require_group(
    node: &Node,
    group: &str,
    queue: Option<&str>,
) -> Result<Vec<Subscription>, Failure> {
    if let Some(queue) = queue {
        require_queue(node, queue)?;
    }
    select_group(node, subscriptions(node)?, group, queue)
}

/// Like [`require_group`], but `None` if the node is too busy for a listing.
pub(crate) fn require_group_if_served(
    node: &Node,
    group: &str,
    queue: Option<&str>,
) -> Result<Option<Vec<Subscription>>, Failure> {
    if let Some(queue) = queue {
        require_queue(node, queue)?;
    }
    subscriptions_if_served(node)?.map(|rows| select_group(node, rows, group, queue)).transpose()
}

fn select_group(
    node: &Node,
    mut rows: Vec<Subscription>,
    group: &str,
    queue: Option<&str>,
) -> Result<Vec<Subscription>, Failure> {
    rows.retain(|row| queue.is_none_or(|queue| row.queue_name == queue));
    if rows.iter().any(|row| row.name == group) {
        rows.retain(|row| row.name == group);
        return Ok(rows);
    }
    let scope = queue.map_or_else(String::new, |queue| format!(" on queue {queue}"));
    let advice = did_you_mean(group, rows.iter().map(|row| &*row.name))
        .or_else(|| is_limited(node).then(|| "the token's grants may hide it".to_owned()))
        .unwrap_or_else(|| "run `queen groups` to list groups".to_owned());
    Err(Failure::said(format!("group {group} not found{scope}: {advice}")))
}

/// Checks the names in a filter.
pub(crate) fn require(
    node: &Node,
    queue: Option<&str>,
    group: Option<&str>,
) -> Result<(), Failure> {
    match (queue, group) {
        (_, Some(group)) => match require_group_if_served(node, group, queue) {
            Ok(None) => {
                note(&format!("warning: the node is too busy to check that group {group} exists"));
                Ok(())
            }
            Err(_) if is_limited(node) => require(node, queue, None),
            found => found.map(drop),
        },
        (Some(queue), None) => require_queue(node, queue),
        (None, None) => Ok(()),
    }
}

/// Explains an empty result on standard error if a name in the filter does not exist. The command still succeeds.
pub(crate) fn warn_if_missing(node: &Node, queue: Option<&str>, group: Option<&str>) {
    if let Err(Failure::Said(text)) = require(node, queue, group) {
        note(&format!("warning: {text}"));
    }
}

/// Explains an empty result on standard error if the partition of a filter has never had a message.
pub(crate) fn warn_if_no_partition(node: &Node, queue: Option<&str>, partition: Option<&str>) {
    let (Some(queue), Some(partition)) = (queue, partition) else { return };
    let body =
        json!({"entries": [{"queue": queue, "partition": partition, "timestamp": "latest"}]});
    let is_missing = || -> Result<bool, Failure> {
        let call = Call::post(&["api", "v1", "fetch", "offsets"], &body)?.repeatable();
        let Some(reply) = if_permitted(node.call(&call))? else { return Ok(false) };
        let response: serde_json::Value = reply.read()?;
        Ok(response.pointer("/entries/0/highWatermark") == Some(&json!(0)))
    };
    match is_missing() {
        Ok(true) => note(&format!(
            "warning: queue {queue} has no partition {partition}: run `queen queues {queue}` to list partitions"
        )),
        Err(Failure::Said(reason)) => {
            note(&format!("warning: cannot check the partition: {reason}"));
        }
        _ => {}
    }
}

/// The error for a queue that does not exist.
pub(crate) fn no_queue(node: &Node, queue: &str) -> Failure {
    let advice = suggest_queue(node, queue).unwrap_or_else(|| {
        "run `queen queues` to list queues, or push a message to create it".to_owned()
    });
    Failure::said(format!("queue {queue} not found: {advice}"))
}

/// Suggests another queue with a similar name. There is no suggestion if the token may not list queues.
pub(crate) fn suggest_queue(node: &Node, queue: &str) -> Option<String> {
    did_you_mean(queue, queues(node).ok()?.iter().map(|row| &*row.name))
}
