//! What an enqueue costs beside a push, in the requests that 16 callers share.

use std::path::Path;

use anyhow::ensure;

use super::{Lowest, PASSES, THREADS, check, instructions, show, take_counts};
use crate::node::Node;
use crate::wire::{self, Item, Pad, Pusher};

const CALLERS: u32 = 16;
const REQUESTS: u32 = 8;
/// Prints the counts and their ratio. With `is_checked`, returns whether they are within their budgets.
pub(super) async fn measure(
    node: &Node,
    dumps: &Path,
    functions: usize,
    is_checked: bool,
) -> anyhow::Result<bool> {
    let (pad, mut client) = (Pad::new(), node.connect().await?);
    let items: Vec<Item> = (0..CALLERS).map(|lane| Item { lane, seq: 0 }).collect();
    let (mut totals, mut is_within) = (Vec::new(), true);
    for step in ["push", "push-with-kind", "enqueue"] {
        let preset = format!(r#"{{"queue":"{step}","options":{{"preset":"jobs"}}}}"#);
        client.post("/api/v1/configure", preset.as_bytes()).await?.require(200, "configure")?;
        let (mut pusher, mut passes) = (Pusher::json(step, &pad, "id".to_owned())?, Vec::new());
        // The first pass creates the partitions, so it is never the lowest.
        for _ in 0..=PASSES {
            for _ in 0..REQUESTS {
                let mut body = Vec::new();
                if step == "push" {
                    pusher.body(&mut body, &items)?;
                } else {
                    pusher.jobs(&mut body, &items, step == "enqueue");
                }
                if step == "enqueue" {
                    let answer = client.post("/api/v1/jobs/enqueue", &body).await?;
                    let stored = wire::count(answer.body, b"\"status\":\"stored\"");
                    ensure!(stored == items.len(), "enqueue: {}", answer.excerpt());
                } else {
                    client.post("/api/v1/push", &body).await?.require_queued(items.len())?;
                }
            }
            passes.push(take_counts(node, dumps)?);
        }
        let threads: [Lowest; THREADS.len()] =
            std::array::from_fn(|thread| Lowest::of(passes.iter().map(|threads| &threads[thread])));
        let (name, messages) = (format!("{step} of {CALLERS}"), u64::from(CALLERS * REQUESTS));
        for ((thread, _), lowest) in THREADS.iter().zip(&threads) {
            show((&name, thread), lowest, messages, functions);
        }
        is_within &= !is_checked || check(&name, &threads, messages);
        totals.push(threads.iter().map(|lowest| instructions(&lowest.counted)).sum::<u64>());
    }
    let [plain, with_kind] = [totals[0], totals[1]].map(|push| totals[2] * 100 / push);
    println!(
        "\nAn enqueue takes {plain}% of the instructions of a push, and {with_kind}% of one with a kind."
    );
    Ok(is_within)
}
