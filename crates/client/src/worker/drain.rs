//! Decides whether a draining worker is done. An empty poll does not prove it, because a message can wait for a retry.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use super::Running;
use super::event::Event;
use crate::error::Error;
use crate::lock;
use crate::transport::Request;

/// Rows of one request: more than a group has leases in practice.
const ROWS: u32 = 1000;
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a check under memory pressure, which can take many requests.
const PRESSURE_PAUSE: Duration = Duration::from_secs(1);

pub(super) enum Backlog {
    Empty,
    CheckAgainAfter(Duration),
}

/// The backlog is empty if no job is running, and other consumers have leased whatever remains.
pub(super) async fn check(worker: &Running) -> Result<Backlog, Error> {
    if !worker.is_idle() {
        return Ok(Backlog::CheckAgainAfter(Duration::ZERO));
    }
    let (remaining, pause) = match first_lagging(worker).await {
        Err(pressure) if pressure.code.as_deref() == Some("memory_pressure") => {
            match first_behind(worker).await {
                // The token may not list partitions, so only the end of the pressure helps.
                Err(error) if error.status == Some(403) => return Err(pressure),
                found => (found?, PRESSURE_PAUSE),
            }
        }
        found => (found?, Duration::ZERO),
    };
    match remaining {
        None if worker.is_idle() => return Ok(Backlog::Empty),
        Some(reason) if !worker.has_reported_backlog.swap(true, SeqCst) => {
            worker.emit(&Event::WaitingForBacklog { reason: &reason });
        }
        _ => {}
    }
    Ok(Backlog::CheckAgainAfter(pause))
}

/// Describes a partition with a backlog that no other consumer is processing.
async fn first_lagging(worker: &Running) -> Result<Option<String>, Error> {
    #[derive(Deserialize)]
    struct Response {
        partitions: Vec<Row>,
    }
    #[derive(Deserialize)]
    struct Row {
        partition: String,
        reason: String,
        explanation: String,
    }
    let options = &worker.options;
    let request = Request::get(&["resources", "partition-lag"])
        .with("queue", &options.queue)
        .with("consumerGroup", &options.group)
        .with_some("partition", options.partition.as_ref())
        .with("limit", ROWS);
    let Response { partitions } = worker.attempt(&request, TIMEOUT).await?;
    // A lease from a lost response looks like another consumer's, but nobody processes its message.
    let with_leased = !lock(&worker.lost_lease_until).has_passed();
    let row = partitions.into_iter().find(|row| with_leased || row.reason != "leased");
    Ok(row.map(|row| format!("partition {}: {}", row.partition, row.explanation)))
}

/// Compares the group's offsets with the ends of the partitions, by routes that the broker serves under memory pressure.
/// They do not show leases or start positions, so this can find a backlog where [`first_lagging`] finds none.
async fn first_behind(worker: &Running) -> Result<Option<String>, Error> {
    #[derive(Deserialize)]
    struct Entries<T> {
        entries: T,
    }
    #[derive(Deserialize)]
    struct Page {
        #[serde(default)]
        partitions: Vec<Partition>,
        next: Option<String>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Partition {
        name: String,
        last_offset: i64,
        log_start: i64,
    }
    #[derive(Deserialize)]
    struct Position {
        offset: Option<i64>,
    }
    let options = &worker.options;
    let mut after = None;
    loop {
        let body = json!({"entries": [{"queue": options.queue, "limit": ROWS, "after": after}]});
        let request = Request::post(&["partitions", "changed"]).json(&body);
        let Entries::<[Page; 1]> { entries: [Page { mut partitions, next }] } =
            worker.attempt(&request, TIMEOUT).await?;
        partitions.retain(|row| options.partition.as_ref().is_none_or(|name| *name == row.name));
        if !partitions.is_empty() {
            let entry = |row: &Partition| json!({"queue": options.queue, "partition": row.name});
            let entries: Vec<_> = partitions.iter().map(entry).collect();
            let body = json!({"consumerGroup": options.group, "entries": entries});
            let request = Request::post(&["consumer-groups", "positions"]).json(&body);
            let Entries::<Vec<Position>> { entries } = worker.attempt(&request, TIMEOUT).await?;
            for (row, position) in partitions.iter().zip(entries) {
                if position.offset.unwrap_or(0).max(row.log_start) <= row.last_offset {
                    return Ok(Some(format!(
                        "partition {} has unacknowledged messages, and the broker gives no details under memory pressure",
                        row.name
                    )));
                }
            }
        }
        if next.is_none() {
            return Ok(None);
        }
        after = next;
    }
}
