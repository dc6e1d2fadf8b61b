//! What a part of a batch costs from its enqueue to its ack, beside the same job alone.

use std::path::Path;

use anyhow::ensure;

use super::{Lowest, PASSES, THREADS, instructions, pop_path, show, take_counts};
use crate::batches::store;
use crate::node::Node;
use crate::wire::{Popped, ack_body};

/// The jobs of one enqueue, and those of one pop and ack.
const STORED: u32 = 128;
const TAKEN: u32 = 16;

/// Prints the counts and their ratio.
pub(super) async fn measure(node: &Node, dumps: &Path, functions: usize) -> anyhow::Result<()> {
    let (mut client, mut totals) = (node.connect().await?, Vec::new());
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
        let mut total = 0;
        for (at, (thread, _)) in THREADS.iter().enumerate() {
            let lowest = Lowest::of(passes.iter().map(|threads| &threads[at]));
            show((&format!("whole {queue}"), thread), &lowest, STORED.into(), functions);
            total += instructions(&lowest.counted);
        }
        totals.push(total);
    }
    println!(
        "\nA part takes {}% of the instructions of the same job alone.",
        totals[1] * 100 / totals[0]
    );
    Ok(())
}
