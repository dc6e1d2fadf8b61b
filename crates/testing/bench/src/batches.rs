//! What the parts of a batch cost beside the same jobs alone: the requests of both, and their memory.

use std::ops::Range;
use std::path::PathBuf;

use anyhow::ensure;
use serde_json::{Value, json};

use crate::http::Client;
use crate::node::{Node, Program};
use crate::options::beside;
use crate::{usage, wire};

/// The jobs of one request when the memory is measured, as a library sends them.
const JOBS_PER_REQUEST: u32 = 500;

/// Stores unordered jobs of one customer, with these numbers as their IDs.
pub(crate) async fn store(
    client: &mut Client,
    queue: &str,
    ids: Range<u32>,
    are_parts: bool,
) -> anyhow::Result<()> {
    let job = |kind: &str, id: String| json!({"queue": queue, "kind": kind, "key": "acme", "transactionId": id, "payload": {"l": 0, "s": 0, "t": 0}});
    let (count, mut jobs): (_, Vec<Value>) =
        (ids.len(), ids.map(|id| job("parse", id.to_string())).collect());
    if !are_parts {
        let body = json!({"jobs": jobs}).to_string();
        let answer = client.post("/api/v1/jobs/enqueue", body.as_bytes()).await?;
        ensure!(
            wire::count(answer.body, b"\"status\":\"stored\"") == count,
            "enqueue: {}",
            answer.excerpt()
        );
        return Ok(());
    }
    for part in jobs.iter_mut().filter_map(Value::as_object_mut) {
        part.insert("consumerGroup".to_owned(), "g".into());
    }
    let body = json!({"queue": queue, "kind": "done", "key": "acme", "transactionId": "all", "payload": {}, "batch": {"parts": jobs}});
    let answer = client.post("/api/v1/jobs/batch", body.to_string().as_bytes()).await?;
    ensure!(
        wire::count(answer.body, format!("\"added\":{count},").as_bytes()) == 1,
        "batch: {}",
        answer.excerpt()
    );
    Ok(())
}

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The broker. Default: `queen` beside this program
    #[arg(long = "bin", value_name = "PATH")]
    binary: Option<PathBuf>,
    /// The number of parts
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    parts: u32,
}

/// Prints the memory of a node with the parts of one batch, and of one with the same jobs alone.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let binary = &args.binary.unwrap_or_else(|| beside("queen"));
    println!("| stored | resident, MiB | anonymous, MiB |\n| --- | --- | --- |");
    for (name, are_parts) in [("jobs", false), ("parts", true)] {
        let scratch = crate::node::scratch(&std::env::temp_dir())?;
        let node = Node::start(&Program::Broker { binary, settings: &[] }, scratch.path()).await?;
        let mut client = node.connect().await?;
        for first in (0..args.parts).step_by(JOBS_PER_REQUEST as usize) {
            store(&mut client, "q", first..args.parts.min(first + JOBS_PER_REQUEST), are_parts)
                .await?;
        }
        let memory = usage::memory(node.pid());
        println!(
            "| {} {name} | {} | {} |",
            args.parts,
            memory.rss_bytes >> 20,
            memory.anon_bytes >> 20
        );
        node.stop()?;
    }
    Ok(())
}
