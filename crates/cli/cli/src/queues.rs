//! `queen queues`: the queues, or the partitions of one.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::failure::Failure;
use super::node::{Call, CallError, Connection, Node};
use super::output::Output;
use super::table::Column::{Number, Text};
use super::table::{Table, or_dash};
use super::{names, note};

/// The arguments of `queen queues`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen queues
  queen queues orders
  queen queues --json | jq -r '.[] | select(.messages.pending > 1000) | .name'

PENDING is the number of messages that the slowest group has not yet popped, and PROCESSING those that it has leased.
FINISHED messages were completed, skipped or cancelled, or their dead letters were deleted. In --json, they are
`completed`, and a partition's `pending` includes its `processing`.")]
pub struct Args {
    /// Show the partitions of this queue.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Print the result as a JSON array.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Numbers of messages.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Counts {
    total: i64,
    pending: i64,
    processing: i64,
    completed: i64,
    dead_letter: i64,
}

#[derive(Debug, Deserialize)]
struct Queue {
    name: String,
    partitions: u64,
    #[serde(default)]
    warnings: Vec<String>,
    messages: Counts,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Partition {
    name: String,
    messages: Counts,
    newest_message: Option<String>,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let mut output = Output::new();
    match args.queue.as_deref() {
        None => queues(args, &node, &mut output)?,
        Some(queue) => partitions(args, &node, queue, &mut output)?,
    }
    output.flush()
}

fn queues(args: &Args, node: &Node, output: &mut Output) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Answer<'a> {
        #[serde(borrow)]
        queues: &'a RawValue,
    }
    let reply = node.call(&Call::get(&["api", "v1", "resources", "queues"]))?;
    let answer: Answer<'_> = reply.read()?;
    if args.json {
        return output.json(answer.queues);
    }
    let mut rows: Vec<Queue> = reply.part(answer.queues)?;
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    let table = Table::of(&rows, |Queue { name, partitions, warnings, messages: counts }| {
        warn(name, warnings);
        let Counts { total, pending, processing, completed, dead_letter } = counts;
        [
            Text("QUEUE").with(name),
            Number("PARTITIONS").with(partitions),
            Number("MESSAGES").with(total),
            Number("PENDING").with(pending),
            Number("PROCESSING").with(processing),
            Number("FINISHED").with(completed),
            Number("DEAD").with(dead_letter),
        ]
    });
    let is_filtered = table.is_empty() && names::is_limited(node);
    output
        .table(&table, if is_filtered { "no queues that this token can read" } else { "no queues" })
}

fn partitions(args: &Args, node: &Node, queue: &str, output: &mut Output) -> Result<(), Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Answer<'a> {
        #[serde(borrow)]
        partitions: &'a RawValue,
        #[serde(default)]
        partitions_truncated: bool,
        #[serde(default)]
        warnings: Vec<String>,
    }
    let reply = node.call(&Call::get(&["api", "v1", "resources", "queues", queue]));
    let reply = reply.map_err(|error| missing(node, error, queue))?;
    let answer: Answer<'_> = reply.read()?;
    warn(queue, &answer.warnings);
    if answer.partitions_truncated {
        note("the list of partitions is truncated");
    }
    if args.json {
        return output.json(answer.partitions);
    }
    let rows: Vec<Partition> = reply.part(answer.partitions)?;
    let table = Table::of(&rows, |Partition { name, messages: counts, newest_message }| {
        let Counts { total, pending, processing, completed, dead_letter } = counts;
        let newest = or_dash(newest_message.as_ref());
        [
            Text("PARTITION").with(name),
            Number("MESSAGES").with(total),
            Number("PENDING").with(pending - processing),
            Number("PROCESSING").with(processing),
            Number("FINISHED").with(completed),
            Number("DEAD").with(dead_letter),
            Text("NEWEST").with(newest),
        ]
    });
    output.table(&table, "no partitions")
}

fn warn(queue: &str, warnings: &[String]) {
    for warning in warnings {
        note(&format!("warning: queue {queue}: {warning}"));
    }
}

/// A failure that may be the queue's absence.
pub(super) fn missing(node: &Node, error: CallError, queue: &str) -> Failure {
    if error.is_missing() { names::no_queue(node, queue) } else { error.into() }
}
