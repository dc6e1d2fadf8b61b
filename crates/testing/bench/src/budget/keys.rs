//! The cost of a job in a queue whose keys all have a backlog.
//!
//! Each partition has one waiting message. The next one is pushed while that is leased, so no key
//! becomes idle, and every pop takes one message from each of its partitions.

use std::path::Path;

use anyhow::ensure;
use serde_json::{Value, json};

use super::{Lowest, PASSES, SHAPES, THREADS, instructions, pop_path, show, take_counts, vgdb};
use crate::http::Client;
use crate::node::Node;
use crate::wire::{Item, Pad, Popped, ack_body};

const QUEUE: &str = "budget-keys";
const STEPS: [&str; 3] = ["pop", "push", "ack"];
/// The messages of a request before the measurement.
const FILL_WIDTH: u32 = 500;

#[derive(clap::Args)]
pub(super) struct KeyArgs {
    /// Measure a queue in which so many keys have a backlog; check nothing
    #[arg(long, value_name = "N", conflicts_with = "has_limits")]
    pub(super) keys: Option<u32>,
    /// The partitions of each key, which are named KEY/spread-N
    #[arg(long, value_name = "N", default_value_t = 1, requires = "keys")]
    spread: u32,
    /// What the keys share
    #[arg(long, value_parser = ["messages", "time"], requires = "keys")]
    share: Option<String>,
    /// The options of that queue
    #[arg(long, value_name = "JSON", default_value = "{}", requires = "keys")]
    options: String,
}

pub(super) struct Backlog {
    client: Client,
    pad: Pad,
    spread: u32,
    pushed: u64,
    /// The numbers of each pop's partitions, and the body of its ack.
    leased: Vec<(Vec<u32>, Vec<u8>)>,
}

impl Backlog {
    /// Also runs one job for each partition, so that cursors exist and job times are known.
    pub(super) async fn fill(node: &Node, keys: u32, args: &KeyArgs) -> anyhow::Result<Self> {
        let partitions = keys.saturating_mul(args.spread);
        let least = SHAPES.iter().map(|(width, requests)| width * requests).fold(0, u32::max);
        ensure!(partitions >= least, "--keys times --spread must be at least {least}");
        let mut client = node.connect().await?;
        client.configure(QUEUE, &args.options).await?;
        let per_key = args.share.as_ref().map_or_else(
            || json!({"separator": "/"}),
            |share| json!({"separator": "/", "share": share}),
        );
        let limits = serde_json::to_vec(&json!({"perKey": per_key}))?;
        client.put(&format!("/api/v1/limits/{QUEUE}"), &limits).await?.require(200, "limits")?;
        let mut backlog =
            Self { client, pad: Pad::new(), spread: args.spread, pushed: 0, leased: Vec::new() };
        for lanes in (0..partitions).collect::<Vec<_>>().chunks(FILL_WIDTH as usize) {
            backlog.push(lanes).await?;
        }
        while backlog.pushed < 2 * u64::from(partitions) {
            backlog.pop(FILL_WIDTH).await?;
            backlog.refill().await?;
            backlog.ack().await?;
        }
        Ok(backlog)
    }

    pub(super) async fn measure(
        mut self,
        node: &Node,
        dumps: &Path,
        functions: usize,
    ) -> anyhow::Result<()> {
        vgdb(node, &["instrumentation", "on"])?;
        for (width, requests) in SHAPES {
            let mut passes = STEPS.map(|_| Vec::new());
            let [pops, pushes, acks] = &mut passes;
            for _ in 0..PASSES {
                for _ in 0..requests {
                    let count = self.pop(width).await?;
                    ensure!(count == width as usize, "a pop of {width} returned {count} messages");
                }
                pops.push(take_counts(node, dumps)?);
                self.refill().await?;
                pushes.push(take_counts(node, dumps)?);
                self.ack().await?;
                acks.push(take_counts(node, dumps)?);
            }
            let messages = u64::from(width * requests);
            let mut total = 0;
            for (step, counts) in STEPS.iter().zip(&passes) {
                for (at, (thread, _)) in THREADS.iter().enumerate() {
                    let lowest = Lowest::of(counts.iter().map(|threads| &threads[at]));
                    show((&format!("{step} of {width}"), thread), &lowest, messages, functions);
                    total += instructions(&lowest.counted);
                }
            }
            println!("| job of {width} | all | {} |", total / messages);
        }
        vgdb(node, &["instrumentation", "off"])
    }

    async fn pop(&mut self, width: u32) -> anyhow::Result<usize> {
        let answer = self.client.get(&pop_path(QUEUE, width)).await?;
        answer.require(200, "pop")?;
        let Popped { messages } = serde_json::from_slice(answer.body)?;
        ensure!(!messages.is_empty(), "pop: {}", answer.excerpt());
        let mut ack = Vec::new();
        ack_body(&mut ack, &messages, Some("g"));
        self.leased.push((messages.iter().map(|message| message.data.lane).collect(), ack));
        Ok(messages.len())
    }

    async fn refill(&mut self) -> anyhow::Result<()> {
        let pops: Vec<_> = self.leased.iter().map(|(lanes, _)| lanes.clone()).collect();
        for lanes in pops {
            self.push(&lanes).await?;
        }
        Ok(())
    }

    async fn push(&mut self, lanes: &[u32]) -> anyhow::Result<()> {
        let mut items = Vec::new();
        for &lane in lanes {
            let mut payload = Vec::new();
            self.pad.payload(&mut payload, Item { lane, seq: 0 });
            let payload: Value = serde_json::from_slice(&payload)?;
            let partition = format!("k{}/spread-{}", lane / self.spread, lane % self.spread);
            items.push(json!({"queue": QUEUE, "partition": partition, "payload": payload,
                "transactionId": format!("id-{:x}", self.pushed)}));
            self.pushed += 1;
        }
        let body = serde_json::to_vec(&json!({"items": items}))?;
        self.client.post("/api/v1/push", &body).await?.require_queued(lanes.len())
    }

    async fn ack(&mut self) -> anyhow::Result<()> {
        for (lanes, body) in self.leased.drain(..) {
            self.client.ack(&body, lanes.len()).await?;
        }
        Ok(())
    }
}
