//! `filters`: a group whose filter matches 1% of the messages, against a group that filters in the client.
//!
//! All consumers run the same code: they parse each batch, test each payload, and acknowledge each message.

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::http::Client;
use crate::measure::Line;
use crate::node::Node;
use crate::scenarios::{Bed, drain_limit};
use crate::table::median;

const QUEUE: &str = "filtered";
const PARTITIONS: u64 = 100;
const CONSUMERS: usize = 8;
/// The messages of one push, all for one partition. Every hundredth matches, so no record can be skipped.
const PUSHED: u64 = 500;
const WHERE: &str = "&where=data.kind%20%3D%20%27refund%27";
const RUNS: usize = 3;

pub(super) async fn filters(bed: &Bed<'_>, messages: u32) -> Result<Line> {
    let (_scratch, node) = bed.start_with_queue(QUEUE).await?;
    let (messages, mut client) = (u64::from(messages), node.connect().await?);
    for run in 0..RUNS {
        let path = format!("{}{WHERE}", pop_path(&format!("standing-{run}")));
        client.get(&path).await?.require(200, "creating a filtered group")?;
    }
    let started = Instant::now();
    fill(&mut client, messages).await?;
    let push_s = started.elapsed().as_secs_f64();
    let matches = messages.div_ceil(100);
    let mut seconds = [Vec::new(), Vec::new(), Vec::new()];
    for run in 0..RUNS {
        let kinds =
            [("client", "", messages), ("standing", WHERE, matches), ("new", WHERE, matches)];
        for ((kind, filter, expected), seconds) in kinds.into_iter().zip(&mut seconds) {
            let started = Instant::now();
            let found = drain(&node, (&format!("{kind}-{run}"), filter), expected).await?;
            seconds.push(started.elapsed().as_secs_f64());
            ensure!(found == matches, "the {kind} group found {found} of {matches} matches");
        }
    }
    node.stop()?;
    let [client_s, standing_s, new_s] = seconds.map(|mut seconds| {
        seconds.sort_by(f64::total_cmp);
        median(&seconds)
    });
    let (ratio, new_ratio) = (client_s / standing_s, client_s / new_s);
    let mut line = Line::default();
    line.case(
        &format!("a filter that matches 1% of {messages} messages"),
        &format!(
            "{standing_s:.3} s against {client_s:.3} s in the client, {ratio:.1} x; \
             {new_ratio:.1} x for a group that is created after the pushes"
        ),
    );
    line.require("at least 10 x", ratio >= 10.0);
    let numbers =
        [("over_client", ratio), ("new_group_over_client", new_ratio), ("push_s", push_s)];
    for (name, value) in numbers {
        line.number(name, value);
    }
    Ok(line)
}

fn pop_path(group: &str) -> String {
    format!("/api/v1/pop/queue/{QUEUE}?consumerGroup={group}&subscriptionMode=all&batch=1000")
}

async fn fill(client: &mut Client, messages: u64) -> Result<()> {
    for first in (0..messages.div_ceil(PUSHED)).map(|push| push * PUSHED) {
        let (mut items, partition) = (String::new(), first / PUSHED % PARTITIONS);
        let numbers = first..messages.min(first + PUSHED);
        for n in numbers.clone() {
            let kind = if n % 100 == 0 { "refund" } else { "order" };
            let (customer, cents) = (n.wrapping_mul(2_654_435_761) % 1_000_003, n % 9973);
            write!(
                items,
                r#",{{"queue":"{QUEUE}","partition":"{partition}","transactionId":"t{n}","payload":{{"id":{n},"kind":"{kind}","customer":"customer-{customer}","cents":{cents},"currency":"EUR"}}}}"#
            )?;
        }
        let body = format!(r#"{{"items":[{}]}}"#, items.trim_start_matches(','));
        client.post("/api/v1/push", body.as_bytes()).await?.require_queued(numbers.count())?;
    }
    Ok(())
}

/// Consumes until `expected` messages are acknowledged, and returns how many of them match.
async fn drain(node: &Node, (group, filter): (&str, &str), expected: u64) -> Result<u64> {
    let (left, mut consumers) = (Arc::new(AtomicU64::new(expected)), JoinSet::new());
    for _ in 0..CONSUMERS {
        let path = format!("{}{filter}", pop_path(group));
        consumers.spawn(consume(node.connect().await?, path, group.to_owned(), left.clone()));
    }
    let found = tokio::time::timeout(drain_limit(expected), consumers.join_all()).await?;
    found.into_iter().sum()
}

#[derive(Deserialize)]
struct Batch<'a> {
    #[serde(borrow)]
    messages: Vec<Message<'a>>,
}

/// It is written back as its acknowledgment.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Message<'a> {
    transaction_id: &'a str,
    partition_id: &'a str,
    lease_id: &'a str,
    #[serde(skip_serializing)]
    data: Payload<'a>,
}

#[derive(Deserialize)]
struct Payload<'a> {
    kind: &'a str,
}

async fn consume(
    mut client: Client,
    path: String,
    group: String,
    left: Arc<AtomicU64>,
) -> Result<u64> {
    let mut found = 0;
    while left.load(Ordering::Relaxed) > 0 {
        let popped = client.get(&path).await?;
        if popped.status == 204 {
            continue;
        }
        popped.require(200, "a pop")?;
        let Batch { messages } = serde_json::from_slice(popped.body)?;
        found += messages.iter().filter(|message| message.data.kind == "refund").count() as u64;
        let (count, acks) = (messages.len(), serde_json::to_string(&messages)?);
        if count > 0 {
            let before = left.fetch_sub(count as u64, Ordering::Relaxed);
            ensure!(before >= count as u64, "group {group} received too many messages");
            let body = format!(r#"{{"consumerGroup":"{group}","acknowledgments":{acks}}}"#);
            client.ack(body.as_bytes(), count).await?;
        }
    }
    Ok(found)
}
