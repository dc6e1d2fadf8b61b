//! `queen groups`: the consumer groups and how far behind they are, or one by partition.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::activity::Activity;
use super::failure::Failure;
use super::node::{Call, CallError, Connection, Node};
use super::output::Output;
use super::table::Column::{Number, Text};
use super::table::{Column, Table, or_dash};
use super::{names, note};

const LAST_POLL: Column = Text("LAST POLL");
const KAFKA_MEMBERS: Column = Number("KAFKA MEMBERS");

/// The arguments of `queen groups`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen groups
  queen groups billing
  queen groups --json | jq '.[] | select(.totalLag > 1000)'

LAG is the number of messages that the group has not yet acknowledged, and SECONDS is the age of the oldest one. A group
is created by its first pop. Pops without a group use __QUEUE_MODE__.

STATE is Lagging if SECONDS is above 300, New until the group completes its first message, and otherwise Stable. Output
for scripts has Dead instead of New. Only LAST POLL shows whether consumers are running. A Kafka group counts as
polling while it has members, which KAFKA MEMBERS counts.")]
pub struct Args {
    /// Show this group by partition.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Print the result as a JSON array; for a single group, each row includes the queue.
    #[arg(long)]
    json: bool,
    /// Add the time of each group's last poll. A table on a terminal always has it.
    #[arg(long)]
    activity: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    name: String,
    queue_name: String,
    state: String,
    total_lag: i64,
    max_time_lag: i64,
    partition_cursors: i64,
    /// Not told by other nodes that speak this API.
    partitions: Option<i64>,
    partitions_with_lag: i64,
    subscription_mode: Option<String>,
    /// Only a Kafka group has it.
    live_members: Option<u64>,
    where_text: Option<String>,
}

/// A group's place in one partition.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Cursor {
    partition: String,
    worker_id: Option<String>,
    last_consumed_at: Option<String>,
    total_consumed: i64,
    offset_lag: i64,
    time_lag_seconds: i64,
    lease_active: bool,
}

/// One with the name that the API has it under.
#[derive(Debug, Serialize)]
struct Row<'a> {
    queue: &'a str,
    #[serde(flatten)]
    cursor: &'a Cursor,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let mut output = Output::new();
    match args.group.as_deref() {
        None => groups(args, &node, &mut output)?,
        Some(group) => cursors(args, &node, group, &mut output)?,
    }
    output.flush()
}

/// The last polls, if they are to be shown. Output for scripts keeps its columns unless `--activity` is given.
fn activity(args: &Args, node: &Node) -> Result<Option<Activity>, Failure> {
    if !args.activity && (args.json || !io::stdout().is_terminal()) {
        return Ok(None);
    }
    match Activity::fetch(node) {
        Err(Failure::Said(reason)) if !args.activity => {
            note(&format!("warning: the last polls are not shown: {reason}"));
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn groups(args: &Args, node: &Node, output: &mut Output) -> Result<(), Failure> {
    let reply = node.call(&Call::get(&["api", "v1", "consumer-groups"]))?;
    let activity = activity(args, node)?;
    if args.json && activity.is_none() {
        return output.json(reply.read()?);
    }
    let mut rows: Vec<Group> = reply.read()?;
    if let (true, Some(activity)) = (args.json, &activity) {
        let objects = reply.read::<Vec<Value>>()?.into_iter().zip(&rows);
        let objects =
            objects.map(|(object, row)| activity.attach(object, &row.name, &row.queue_name));
        return output.json_of(&objects.collect::<Vec<_>>());
    }
    rows.sort_by(|a, b| (&a.name, &a.queue_name).cmp(&(&b.name, &b.queue_name)));
    let mut table = Table::of(&rows, |row| {
        let mode = or_dash(row.subscription_mode.as_ref());
        // Scripts keep the API's word, which people take for a failure.
        let state = if activity.is_some() && row.state == "Dead" { "New" } else { &row.state };
        [
            Text("GROUP").with(&row.name),
            Text("QUEUE").with(&row.queue_name),
            Text("STATE").with(state),
            Number("LAG").with(row.total_lag),
            Number("SECONDS").with(row.max_time_lag),
            Number("PARTITIONS").with(row.partitions.unwrap_or(row.partition_cursors)),
            Number("LAGGING").with(row.partitions_with_lag),
            Text("MODE").with(mode),
        ]
    });
    if let Some(activity) = activity {
        table.add_column(
            LAST_POLL,
            rows.iter().map(|row| activity.describe(&row.name, &row.queue_name)),
        );
        if rows.iter().any(|row| row.live_members.is_some()) {
            table.add_column(KAFKA_MEMBERS, rows.iter().map(|row| or_dash(row.live_members)));
        }
        if rows.iter().any(|row| row.where_text.is_some()) {
            table
                .add_column(Text("WHERE"), rows.iter().map(|row| or_dash(row.where_text.as_ref())));
        }
    }
    output.table(&table, "no groups")
}

fn cursors(args: &Args, node: &Node, group: &str, output: &mut Output) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct OnQueue {
        partitions: Vec<Cursor>,
        #[serde(default, rename = "partitionsTruncated")]
        truncated: bool,
    }
    let reply = node.call(&Call::get(&["api", "v1", "consumer-groups", group]));
    if reply.as_ref().is_err_and(CallError::is_missing) {
        // This error suggests a similar name.
        names::require_group(node, group, None)?;
    }
    let reply = reply?;
    let queues: BTreeMap<String, OnQueue> = reply.read()?;
    if queues.values().any(|queue| queue.truncated) {
        note("the list of partitions is truncated: `queen groups` shows the complete totals");
    }
    let rows = queues
        .iter()
        .flat_map(|(queue, on)| on.partitions.iter().map(move |cursor| Row { queue, cursor }));
    let rows: Vec<Row<'_>> = rows.collect();
    let activity = activity(args, node)?;
    match (args.json, &activity) {
        (true, None) => return output.json_of(&rows),
        (true, Some(activity)) => {
            let rows = rows.iter().map(|row| activity.attach(row, group, row.queue));
            return output.json_of(&rows.collect::<Vec<_>>());
        }
        (false, _) => {}
    }
    let mut table = Table::of(&rows, |Row { queue, cursor }| {
        let leased = if cursor.lease_active { "yes" } else { "no" };
        [
            Text("QUEUE").with(queue),
            Text("PARTITION").with(&cursor.partition),
            Number("CONSUMED").with(cursor.total_consumed),
            Number("LAG").with(cursor.offset_lag),
            Number("SECONDS").with(cursor.time_lag_seconds),
            Text("LEASED").with(leased),
        ]
    });
    if let Some(activity) = activity {
        table.add_column(LAST_POLL, rows.iter().map(|row| activity.describe(group, row.queue)));
    }
    output.table(&table, "no partitions")
}
