//! What a job of a kind costs from its enqueue to its ack, alone and as a part of a batch.

use std::path::Path;

use anyhow::ensure;

use super::{Lowest, PASSES, THREADS, check, instructions, pop_path, show, take_counts};
use crate::batches::store;
use crate::node::Node;
use crate::wire::{Popped, ack_body};

/// The jobs of one enqueue, and those of one pop and ack.
const STORED: u32 = 128;
const TAKEN: u32 = 16;

/// Prints the counts and their ratio. With `is_checked`, returns whether they are within their budgets.
pub(super) async fn measure(
    node: &Node,
    dumps: &Path,
    functions: usize,
    is_checked: bool,
) -> anyhow::Result<bool> {
    let mut client = node.connect().await?.with_separate_jobs();
    let (mut totals, mut is_within) = (Vec::new(), true);
    for queue in ["job", "part"] {
        let (pop, mut passes) = (pop_path(queue, TAKEN), Vec::new());
        for pass in (0..).take(PASSES + 1) {
            store(&mut client, queue, pass * STORED..(pass + 1) * STORED, queue == "part").await?;
            let mut left = STORED as usize;
            while left > 0 {
                let (answer, mut acks) = (client.get(&pop).await?, Vec::new());
                let Popped { messages, .. } = serde_json::from_slice(answer.body)?;
                let count = messages.len();
                ensure!((1..=left).contains(&count), "pop: {}", answer.excerpt());
                ack_body(&mut acks, &messages, Some("g"));
                client.ack(&acks, count).await?;
                left -= count;
            }
            passes.push(take_counts(node, dumps)?);
        }
        let threads: [Lowest; THREADS.len()] =
            std::array::from_fn(|thread| Lowest::of(passes.iter().map(|threads| &threads[thread])));
        let name = format!("whole {queue}");
        for ((thread, _), lowest) in THREADS.iter().zip(&threads) {
            show((&name, thread), lowest, STORED.into(), functions);
        }
        is_within &= !is_checked || check(&name, &threads, STORED.into());
        totals.push(threads.iter().map(|lowest| instructions(&lowest.counted)).sum::<u64>());
    }
    println!(
        "\nA part takes {}% of the instructions of the same job alone.",
        totals[1] * 100 / totals[0]
    );
    Ok(is_within)
}
