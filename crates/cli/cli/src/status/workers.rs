//! `queen workers`.

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::output::Output;
use crate::table::Column::{Number, Text};
use crate::table::{Table, or_dash};
use crate::time::whole_seconds;
use crate::{names, note};

/// The jobs that a row names.
const JOBS_MAX: usize = 3;

/// The arguments of `queen workers`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen workers
  queen workers orders --group billing --json

A worker is busy while it holds a lease or reports a job, and gone 30 seconds after its last poll. It is then listed for 15 minutes.
JOBS names its oldest jobs by partition and offset, with their start times. --json has up to 100.")]
pub struct Args {
    /// Only this queue.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Only this consumer group.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Maximum number of workers of each group.
    #[arg(long, value_name = "N", default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
struct Report {
    known: bool,
    groups: Vec<Roster>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Roster {
    queue: String,
    consumer_group: String,
    live_workers: Option<u64>,
    truncated: bool,
    workers: Vec<Worker>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Worker {
    name: String,
    state: String,
    last_contact_at: String,
    running_jobs: u64,
    jobs: Vec<Job>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Job {
    partition: String,
    offset: u64,
    started_at: String,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let call = Call::get(&["api", "v1", "resources", "workers"])
        .query_some("queue", args.queue.as_ref())
        .query_some("consumerGroup", args.group.as_ref())
        .query("limit", args.limit);
    let reply = node.call(&call)?;
    let report: Report = reply.read()?;
    if report.groups.is_empty() {
        names::require(&node, args.queue.as_deref(), args.group.as_deref())?;
    }
    let mut output = Output::new();
    if args.json {
        output.json(reply.read::<&RawValue>()?)?;
        return output.flush();
    }
    output.table(&table(&report.groups), "no consumer groups")?;
    output.flush()?;
    if report.groups.iter().any(|group| group.truncated) {
        note("a group has more workers: raise --limit");
    }
    if !report.known {
        note("the leader is new, and may not have seen every worker yet");
    }
    Ok(())
}

/// A group without workers has a row too.
fn table(groups: &[Roster]) -> Table {
    let rows = groups.iter().flat_map(|group| {
        let workers =
            group.workers.iter().map(Some).chain(group.workers.is_empty().then_some(None));
        workers.map(move |worker| (group, worker))
    });
    Table::of(rows, |(group, worker)| {
        let absent = if group.live_workers.is_some() { "none" } else { "unknown" };
        let jobs = worker.iter().flat_map(|it| &it.jobs).take(JOBS_MAX).map(|job| {
            format!("{}@{} since {}", job.partition, job.offset, whole_seconds(&job.started_at))
        });
        [
            Text("QUEUE").with(&group.queue),
            Text("GROUP").with(&group.consumer_group),
            Text("WORKER").with(or_dash(worker.map(|it| &it.name))),
            Text("STATE").with(worker.map_or(absent, |it| &it.state)),
            Text("LAST CONTACT").with(or_dash(worker.map(|it| whole_seconds(&it.last_contact_at)))),
            Number("RUNNING").with(or_dash(worker.map(|it| it.running_jobs))),
            Text("JOBS").with(jobs.collect::<Vec<_>>().join(", ")),
        ]
    })
}
