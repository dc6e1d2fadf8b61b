//! `queen lag`: the partitions that consumer groups have not caught up with, and why.

use clap::builder::NonEmptyStringValueParser;
use queen_input::durations;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::output::Output;
use crate::scope::ScopeArgs;
use crate::table::Column::{Number, Text};
use crate::table::Table;
use crate::{names, note, time};

/// The arguments of `queen lag`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen lag
  queen lag orders --group billing --min-age 5m
  queen lag orders --key acme
  queen lag orders --partition customer-42 --json

LAG is the number of unacknowledged messages, and AGE is the age of the oldest one. Held and failing partitions
are listed first, and those that wait for a pause, a limit or a delay last. Among equals, the oldest is first.")]
pub struct Args {
    /// Only this queue.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Only this consumer group.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    #[command(flatten)]
    partitions: ScopeArgs,
    /// Only partitions whose oldest unacknowledged message is at least this old, for example 5m.
    #[arg(long, value_name = "DURATION", value_parser = durations::seconds)]
    min_age: Option<u64>,
    /// Maximum number of rows.
    #[arg(long, value_name = "N", default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Print the result as a JSON array.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Report {
    pub(crate) partitions: Box<RawValue>,
    pub(crate) truncated: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    queue: String,
    consumer_group: String,
    partition: String,
    lag: u64,
    lag_seconds: Option<u64>,
    reason: String,
    explanation: String,
    offset: Option<u64>,
    transaction_id: Option<String>,
    last_error: Option<LastError>,
    lease_holder: Option<String>,
    #[serde(default)]
    key_delays: u32,
    failures: Option<u32>,
}

#[derive(Debug, Deserialize)]
struct LastError {
    error: String,
    attempt: u32,
    at: String,
}

impl Row {
    /// The node's explanation, with the lease holder and the last error.
    fn explained(&self) -> String {
        let holder = self.lease_holder.as_ref().map(|holder| format!("The holder is {holder}."));
        let failure = self.last_error.as_ref().zip(self.offset).map(
            |(LastError { error, attempt, at }, offset)| {
                let at = time::whole_seconds(at);
                let error = if error.is_empty() { ".".to_owned() } else { format!(": {error}") };
                // The error can be that of a `retry` ack, unless every delivery has failed.
                let failures = self.failures.unwrap_or(*attempt);
                if self.key_delays == 0 && failures == *attempt {
                    return format!("Offset {offset} failed on delivery {attempt} at {at}{error}");
                }
                let failed = match failures {
                    0 => String::new(),
                    1 => " has failed once, and".to_owned(),
                    _ => format!(" has failed {failures} times, and"),
                };
                format!("Offset {offset}{failed} was last returned at {at}{error}")
            },
        );
        let message = self.transaction_id.as_ref().map(|id| format!("The message is {id:?}."));
        [Some(self.explanation.clone()), holder, message, failure]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" ")
    }
}

pub(crate) fn request(queue: Option<&str>, group: Option<&str>, limit: u32) -> Call {
    Call::get(&["api", "v1", "resources", "partition-lag"])
        .query_some("queue", queue)
        .query_some("consumerGroup", group)
        .query("limit", limit)
}

pub(crate) fn fetch(node: &Node, call: &Call) -> Result<(Report, Table), Failure> {
    let reply = node.call(call)?;
    let report: Report = reply.read()?;
    let table = Table::of(reply.part::<Vec<Row>>(&report.partitions)?, |row| {
        [
            Text("QUEUE").with(&row.queue),
            Text("GROUP").with(&row.consumer_group),
            Text("PARTITION").with(&row.partition),
            Number("LAG").with(row.lag),
            Number("AGE").with(crate::table::or_dash(row.lag_seconds.map(queen_time::span))),
            Text("REASON").with(&row.reason),
            Text("EXPLANATION").with(row.explained()),
        ]
    });
    Ok((report, table))
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let (queue, group) = (args.queue.as_deref(), args.group.as_deref());
    names::require(&node, queue, group)?;
    args.partitions.require_support(&node)?;
    let call = args.partitions.in_query(request(queue, group, args.limit));
    let call = call.query_some("minLagSeconds", args.min_age);
    let (report, table) = fetch(&node, &call)?;
    let mut output = Output::new();
    if args.json {
        output.json(&report.partitions)?;
    } else {
        output.table(&table, "no lagging partitions")?;
    }
    output.flush()?;
    if report.truncated {
        note("the list is truncated: raise --limit, or select a queue, group, key or partition");
    }
    if table.is_empty() {
        names::warn_if_no_partition(&node, queue, args.partitions.partition.as_deref());
    }
    if let Some(queue) = queue
        && table.is_empty()
        && names::subscriptions(&node)?.iter().all(|row| row.queue_name != queue)
        && !names::is_limited(&node)
    {
        note(&format!("queue {queue} has no consumer group: nothing has popped from it yet"));
    }
    Ok(())
}
