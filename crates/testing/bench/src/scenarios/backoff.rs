//! What partitions that wait for a retry cost the healthy partitions of the same queue and group.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::drain::{Ask, Goal};
use crate::http::Client;
use crate::load::Shape;
use crate::measure::Line;
use crate::node::Node;
use crate::scenarios::{Bed, compare, drain_limit, warm_up};
use crate::table::{median, sorted};

pub(super) const QUEUE: &str = "backoff";
const CONNECTIONS: u32 = 32;
const RATIO_MIN: f64 = 0.9;

pub(super) async fn backoff(bed: &Bed<'_>, waiting: u32) -> anyhow::Result<Line> {
    let set_up = async |node: &Node, is_changed| {
        fail_partitions(node, if is_changed { waiting } else { 0 }).await
    };
    against_plain(bed, (&format!("{waiting} partitions in backoff"), RATIO_MIN), set_up).await
}

/// Push, pop and ack of single messages, alternately on a node that `set_up` has changed and on one that it has not.
///
/// Both nodes stay up for all runs. On fresh nodes, only the one that the set-up has filled would seal a file while it is measured.
pub(super) async fn against_plain(
    bed: &Bed<'_>,
    (case, ratio_min): (&str, f64),
    set_up: impl AsyncFn(&Node, bool) -> anyhow::Result<()>,
) -> anyhow::Result<Line> {
    let dirs = [bed.scratch()?, bed.scratch()?];
    let mut nodes = Vec::new();
    for (dir, is_changed) in dirs.iter().zip([false, true]) {
        let node = Node::start(&bed.broker(), dir.path()).await?;
        set_up(&node, is_changed).await?;
        warm_up(&bed.load(QUEUE, CONNECTIONS, Shape::OneLane(1)), &node).await?;
        nodes.push(node);
    }
    let mut runs = [Vec::new(), Vec::new()];
    for side in compare::alternating(bed.options.pairs) {
        runs[side].push(run(bed, &nodes[side]).await?);
    }
    for node in nodes {
        node.stop()?;
    }
    let [without, with] = runs.each_ref().map(|runs| sorted(&Vec::from_iter(runs), "msg_s"));
    let ratio = median(&with) / median(&without);
    let mut line = Line::default();
    let measured =
        format!("{:.0} against {:.0} per second, {ratio:.2} x", median(&with), median(&without));
    line.case(case, &measured);
    line.require(&format!("at least {ratio_min} x"), ratio >= ratio_min);
    line.number("over_without", ratio);
    line.add("rates_without", without);
    line.add("rates", with);
    line.is_wrong = runs.iter().flatten().any(|run| run.is_wrong);
    Ok(line)
}

async fn run(bed: &Bed<'_>, node: &Node) -> anyhow::Result<Line> {
    let load = bed.load(QUEUE, CONNECTIONS, Shape::OneLane(1));
    let drain = load.drain(Ask::fixed(1, 1), bed.options.time * 6 + drain_limit(0));
    let goal = Goal::open();
    let pushing = load.run_for(node, &goal);
    let (pushed, drained) = tokio::join!(pushing, drain.run(node.port, goal.clone()));
    let (pushed, drained) = (pushed?, drained?);
    let mut line = Line::default();
    line.number("msg_s", (drained.messages as f64 / drained.seconds).round());
    line.verdict(drained.check.verdict(&pushed.confirmed));
    Ok(line)
}

/// Creates partitions whose only message waits an hour for its retry.
async fn fail_partitions(node: &Node, count: u32) -> anyhow::Result<()> {
    let mut client = Client::connect(node.port).await?;
    post(&mut client, "configure", json!({"queue": QUEUE, "options": {"retryDelay": 3_600_000}}))
        .await?;
    for first in (0..count).step_by(64) {
        let item = |n| json!({"queue": QUEUE, "partition": format!("waiting-{n}"), "payload": n});
        let items: Vec<Value> = (first..count.min(first + 64)).map(item).collect();
        post(&mut client, "push", json!({"items": items})).await?;
        let popped = client.get(&format!("/api/v1/pop/queue/{QUEUE}?partitions=64")).await?;
        let popped: Value = serde_json::from_slice(popped.body)?;
        let nack = |message: &Value| json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"], "status": "failed"});
        let nacks: Vec<Value> = popped["messages"]
            .as_array()
            .context("the pop has no messages")?
            .iter()
            .map(nack)
            .collect();
        let counts =
            post(&mut client, "ack/batch", json!({"acknowledgments": nacks, "answer": "counts"}))
                .await?;
        ensure!(counts["success"] == items.len(), "unexpected ack counts: {counts}");
    }
    Ok(())
}

pub(super) async fn post(client: &mut Client, route: &str, body: Value) -> anyhow::Result<Value> {
    let response = client.post(&format!("/api/v1/{route}"), body.to_string().as_bytes()).await?;
    ensure!(response.status < 300, "{route}: {} {}", response.status, response.excerpt());
    Ok(serde_json::from_slice(response.body)?)
}
