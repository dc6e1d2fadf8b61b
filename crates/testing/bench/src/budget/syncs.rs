//! The syncs of an ack that also pops.

use std::path::Path;

use anyhow::{Context, ensure};

use crate::node::{Node, Program};
use crate::wire::{Item, Pad, Popped, Pusher, ack_body, with_next};

const WIDTHS: [u32; 3] = [1, 16, 64];
/// Enough that a few unrelated syncs, or one that is counted late, do not use up the margin.
const EXCHANGES: u32 = 120;
const SYNCS_MAX: f64 = 1.05;
const SYNC_DELAY_MS: f64 = 10.0;

/// Prints the counts, and returns whether they are within the budget.
pub(super) async fn run(binary: &Path) -> anyhow::Result<bool> {
    // Not below TMPDIR: a read from tmpfs cannot ask whether it would wait.
    let base = binary.parent().context("the broker is in no directory")?;
    let _library = crate::slow_sync::enable(base, SYNC_DELAY_MS)?;
    println!("\n| syncs for an ack with its pop | {WIDTHS:?} partitions |\n| --- | --- |");
    let mut is_within = true;
    for is_encrypted in [false, true] {
        let key = is_encrypted.then(|| ("QUEEN_ENCRYPTION_KEY".to_owned(), "ab".repeat(32)));
        let (scratch, settings) = (crate::node::scratch(base)?, key.as_slice());
        let node = Node::start(&Program::Broker { binary, settings }, scratch.path()).await?;
        for is_filtered in [false, true] {
            let mut counts = Vec::new();
            for width in WIDTHS {
                counts.push(count(&node, width, (is_encrypted, is_filtered)).await?);
            }
            let name = match (is_encrypted, is_filtered) {
                (false, false) => "plain",
                (false, true) => "filtered",
                (true, false) => "encrypted",
                (true, true) => "encrypted and filtered",
            };
            println!("| {name} | {counts:.2?} |");
            if counts.iter().any(|count| *count > SYNCS_MAX) {
                println!("an ack with its pop, {name}, takes more than {SYNCS_MAX} syncs");
                is_within = false;
            }
        }
        node.stop()?;
    }
    Ok(is_within)
}

async fn count(
    node: &Node,
    width: u32,
    (is_encrypted, is_filtered): (bool, bool),
) -> anyhow::Result<f64> {
    let (queue, pad) = (format!("syncs-{width}-{is_filtered}"), Pad::new());
    let (mut client, mut body) = (node.connect().await?, Vec::new());
    client.configure(&queue, &format!(r#"{{"encryptionEnabled":{is_encrypted}}}"#)).await?;
    let lanes = |seq: u32| (0..width).map(move |lane| Item { lane, seq: seq.into() });
    let items: Vec<Item> = (0..=EXCHANGES).flat_map(lanes).collect();
    let mut pusher = Pusher::json(&queue, &pad, "id".to_owned())?;
    // With larger records, 64 encrypted partitions exceed what the core thread may read in a round.
    for part in items.chunks(20 * usize::try_from(width)?) {
        pusher.body(&mut body, part)?;
        client.post("/api/v1/push", &body).await?.require_queued(part.len())?;
    }
    let filter = if is_filtered { "&where=data.s%3E%3D0" } else { "" };
    let query = format!(
        "consumerGroup=g&subscriptionMode=all&batch={width}&partitions={width}&perPartition=1{filter}"
    );
    let answer = client.get(&format!("/api/v1/pop/queue/{queue}?wait=true&{query}")).await?;
    let Popped { messages, .. } = serde_json::from_slice(answer.body)?;
    ack_body(&mut body, &messages, Some("g"));
    let before = syncs(node).await?;
    for _ in 0..EXCHANGES {
        let answer = client.post(&format!("/api/v1/ack/pop/{queue}?{query}"), &body).await?;
        let (_, messages) = with_next(&answer)?;
        ensure!(!messages.is_empty(), "nothing was popped: {}", answer.excerpt());
        ack_body(&mut body, &messages, Some("g"));
    }
    let syncs = syncs(node).await? - before;
    // The counter is updated after the response, so it can miss one at either end.
    ensure!(syncs >= f64::from(EXCHANGES - 1), "only {syncs} syncs were counted");
    Ok(syncs / f64::from(EXCHANGES))
}

async fn syncs(node: &Node) -> anyhow::Result<f64> {
    Ok(node.metrics().await?.value("queen_raft_log_syncs_total"))
}
