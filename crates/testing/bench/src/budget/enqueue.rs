//! What an enqueue costs beside a push, in the requests that 16 callers share.

use std::path::Path;

use anyhow::ensure;

use super::{Lowest, PASSES, THREADS, instructions, show, take_counts};
use crate::node::Node;
use crate::wire::{self, Item, Pad, Pusher};

const CALLERS: u32 = 16;
const REQUESTS: u32 = 8;
/// The instructions of an enqueue, in percent of those of a push.
const PERCENT_MAX: u64 = 120;

/// Prints the counts, and returns whether their ratio is within its budget.
pub(super) async fn measure(node: &Node, dumps: &Path, functions: usize) -> anyhow::Result<bool> {
    let (pad, mut client) = (Pad::new(), node.connect().await?);
    let items: Vec<Item> = (0..CALLERS).map(|lane| Item { lane, seq: 0 }).collect();
    let mut totals = Vec::new();
    for step in ["push", "enqueue"] {
        let (mut pusher, mut passes) = (Pusher::json(step, &pad, "id".to_owned())?, Vec::new());
        // The first pass creates the queue and its partitions, so it is never the lowest.
        for _ in 0..=PASSES {
            for _ in 0..REQUESTS {
                let mut body = Vec::new();
                if step == "push" {
                    pusher.body(&mut body, &items)?;
                    client.post("/api/v1/push", &body).await?.require_queued(items.len())?;
                } else {
                    pusher.jobs(&mut body, &items);
                    let answer = client.post("/api/v1/jobs/enqueue", &body).await?;
                    let stored = wire::count(answer.body, b"\"status\":\"stored\"");
                    ensure!(stored == items.len(), "enqueue: {}", answer.excerpt());
                }
            }
            passes.push(take_counts(node, dumps)?);
        }
        let mut total = 0;
        for (at, (thread, _)) in THREADS.iter().enumerate() {
            let lowest = Lowest::of(passes.iter().map(|threads| &threads[at]));
            show(
                (&format!("{step} of {CALLERS}"), thread),
                &lowest,
                u64::from(CALLERS * REQUESTS),
                functions,
            );
            total += instructions(&lowest.counted);
        }
        totals.push(total);
    }
    let percent = totals[1] * 100 / totals[0];
    println!(
        "an enqueue takes {percent}% of the instructions of a push, and may take {PERCENT_MAX}%"
    );
    Ok(percent <= PERCENT_MAX)
}
