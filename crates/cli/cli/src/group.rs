//! `queen group`: inspects, filters, moves and deletes a consumer group.

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use queen_time::span;
use serde::Deserialize;
use serde_json::json;

use crate::activity::Activity;
use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::names::{self, Subscription};
use crate::node::{Call, CallError, Connection, Node};
use crate::output::{Output, print_line};
use crate::table::Column::{Number, Text};
use crate::table::{Table, or_dash};
use crate::time::Position;
use crate::{counted, lag, note};

/// Lagging partitions that `group info` shows.
const LAGGING_SHOWN: u32 = 10;
const ANY_REPEATS: &str = "every retained message could run again";

/// The arguments of `queen group`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen group info billing
  queen group filter audit orders --where \"data.amount > 100\"
  queen group seek billing orders --to 2h
  queen group seek billing orders --partition customer-42 --to end
  queen group delete billing --queue orders

`queen groups` lists all groups. Pops without a group use __QUEUE_MODE__.")]
pub struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show a group's lag, its last poll and its most delayed partitions.
    Info(Info),
    /// Change a group's filter for later messages, or create a group with a filter.
    Filter(Filter),
    /// Move a group to the start, to the end or to a time.
    Seek(Seek),
    /// Delete a group's subscription and cursors. Retention no longer waits for its backlog.
    Delete(Delete),
}

#[derive(Debug, clap::Args)]
struct Selection {
    /// Consumer group name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    group: String,
    /// Only on this queue; the default is every queue.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
}

#[derive(Debug, clap::Args)]
struct Info {
    #[command(flatten)]
    selection: Selection,
    /// Print the result as a JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Filter {
    /// Consumer group name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    group: String,
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// The conditions that a message must meet, joined by `and`.
    #[arg(long = "where", value_name = "FILTER")]
    conditions: String,
}

#[derive(Debug, clap::Args)]
struct Seek {
    /// Consumer group name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    group: String,
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// New position: start, end, a time, or an age such as 10m.
    #[arg(long, value_name = "start|end|TIME")]
    to: Position,
    /// Move only this partition.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    partition: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, clap::Args)]
struct Delete {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    match &args.action {
        Action::Info(args) => info(args, &node),
        Action::Filter(args) => filter(args, &node),
        Action::Seek(args) => seek(args, &node),
        Action::Delete(args) => delete(args, &node),
    }
}

/// One row for each group and queue.
pub(crate) fn table(rows: &[Subscription], activity: &Activity) -> Table {
    let mut table = Table::of(rows, |row| {
        [
            Text("GROUP").with(&row.name),
            Text("QUEUE").with(&row.queue_name),
            Number("LAG").with(row.total_lag),
            Number("AGE").with(span(row.max_time_lag)),
            Number("PARTITIONS").with(row.partitions),
            Number("LAGGING").with(row.partitions_with_lag),
            Text("LAST POLL").with(activity.describe(&row.name, &row.queue_name)),
        ]
    });
    if rows.iter().any(|row| row.filter.is_some()) {
        table.add_column(Text("WHERE"), rows.iter().map(|row| or_dash(row.filter.as_ref())));
    }
    table
}

fn filter(Filter { group, queue, conditions }: &Filter, node: &Node) -> Result<(), Failure> {
    let body = json!({"queue": queue, "where": conditions});
    let call = Call::post(&["api", "v1", "consumer-groups", group, "subscription"], &body)?;
    node.call(&call).map_err(CallError::into_write_failure)?;
    print_line(&format!("set the filter of group {group} on queue {queue}"))
}

fn info(args: &Info, node: &Node) -> Result<(), Failure> {
    let (group, queue) = (&*args.selection.group, args.selection.queue.as_deref());
    let rows = names::require_group(node, group, queue)?;
    let activity = Activity::fetch(node)?;
    let (report, lagging) = lag::fetch(node, &lag::request(queue, Some(group), LAGGING_SHOWN))?;
    let mut output = Output::new();
    if args.json {
        let queues: Vec<_> =
            rows.iter().map(|row| activity.attach(row, group, &row.queue_name)).collect();
        output.json_of(&json!({
            "name": group,
            "queues": queues,
            "laggingPartitions": report.partitions,
            "laggingPartitionsTruncated": report.truncated,
        }))?;
        return output.flush();
    }
    output.table(&table(&rows, &activity), "no queues")?;
    output.line("")?;
    output.table(&lagging, "no lagging partitions")?;
    output.flush()?;
    if report.truncated {
        note("more partitions are lagging: list them with `queen lag --group`");
    }
    Ok(())
}

fn backlog(node: &Node, group: &str, queue: &str) -> Result<String, Failure> {
    #[derive(Deserialize)]
    struct Depth {
        pending: u64,
        #[serde(default)]
        filtered: bool,
    }
    let call = Call::get(&["api", "v1", "resources", "queues", queue, "depth"]);
    let reply = node.call(&call.query("group", group).query("limit", 1));
    match names::if_served(names::if_permitted(reply))? {
        Some(Some(reply)) => {
            let Depth { pending, filtered } = reply.read()?;
            // The filter may not have seen every message yet.
            let bound = if filtered { "at least " } else { "" };
            Ok(format!("{bound}{}", counted(pending, "message")))
        }
        Some(None) => Ok("not visible to this token".to_owned()),
        None => Ok("unknown while the node is busy".to_owned()),
    }
}

/// Says how many messages the group could receive again from these queues. `narrow` adds the filters of each count.
fn repeats<'a>(
    node: &Node,
    (group, queues): (&str, impl IntoIterator<Item = &'a str>),
    narrow: impl Fn(Call) -> Call,
) -> Result<String, Failure> {
    #[derive(Deserialize)]
    struct Consumed {
        messages: u64,
    }
    let mut count = 0;
    for queue in queues {
        let call = Call::get(&["api", "v1", "consumer-groups", group, "queues", queue, "consumed"]);
        match node.call(&narrow(call)) {
            Ok(reply) => count += reply.read::<Consumed>()?.messages,
            // The count is only advice, and a narrow token may not read it.
            Err(error) if error.is_overloaded() || error.is_forbidden() || error.is_missing() => {
                return Ok(ANY_REPEATS.to_owned());
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(format!("up to {} could run again", counted(count, "message")))
}

fn seek(args: &Seek, node: &Node) -> Result<(), Failure> {
    let (group, queue) = (&*args.group, &*args.queue);
    names::require(node, Some(queue), Some(group))?;
    let mut route = vec!["api", "v1", "consumer-groups", group, "queues", queue];
    let mut scope = format!("queue {queue}");
    if let Some(partition) = &args.partition {
        route.extend(["partitions", partition]);
        scope = format!("partition {partition} of {scope}");
    }
    route.push("seek");
    let (body, target, effect) = match &args.to {
        Position::Start => (
            json!({"timestamp": "earliest"}),
            "the start".to_owned(),
            "receive every retained message again",
        ),
        Position::End => {
            (json!({"toEnd": true}), "the end".to_owned(), "skip every unacknowledged message")
        }
        Position::Time(time) if time.is_future() => {
            return Err(Failure::said(format!(
                "{time} is in the future (UTC unless it has an offset): use --to end to skip the whole backlog"
            )));
        }
        Position::Time(time) => (
            json!({"timestamp": time.to_string()}),
            time.to_string(),
            "continue with the first message at or after that time",
        ),
    };
    let before = backlog(node, group, queue)?;
    if !args.confirmation.yes {
        let narrow = |call: Call| {
            let from = matches!(args.to, Position::Time(_)).then_some(&target);
            call.query_some("partition", args.partition.as_ref()).query_some("from", from)
        };
        let repeats = match args.to {
            Position::End => "no message would run again".to_owned(),
            _ => repeats(node, (group, [queue]), narrow)?,
        };
        args.confirmation.ask(&format!(
            "group {group} would move to {target} on {scope} and {effect} \
             (its leases there would end; its backlog on the queue is {before}; {repeats})"
        ))?;
    }
    node.call(&Call::post(&route, &body)?).map_err(|error| {
        if error.is_missing() {
            Failure::said(format!(
                "{scope} not found: run `queen queues {queue}` to list partitions"
            ))
        } else {
            error.into()
        }
    })?;
    print_line(&format!("moved group {group} to {target} on {scope}"))?;
    print_line(&format!("backlog: {} (was {before})", backlog(node, group, queue)?))
}

fn delete(args: &Delete, node: &Node) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Deleted {
        queues: Vec<String>,
    }
    let (group, queue) = (&*args.selection.group, args.selection.queue.as_deref());
    let rows = names::require_group_if_served(node, group, queue)?;
    let listed = rows.as_ref().map(|rows| scope(rows.iter().map(|row| &*row.queue_name)));
    let from = listed.clone().or_else(|| queue.map(|queue| scope([queue])));
    let from = from.unwrap_or_else(|| "all queues".to_owned());
    if !args.confirmation.yes {
        let effect = match &rows {
            Some(rows) => deletion_effect(node, group, rows)?,
            None => format!(
                "a backlog that the node is too busy to count, and that retention may then remove; {ANY_REPEATS}"
            ),
        };
        args.confirmation
            .ask(&format!("group {group} would be deleted from {from}, where it has {effect}"))?;
    }
    let mut route = vec!["api", "v1", "consumer-groups", group];
    route.extend(queue.into_iter().flat_map(|queue| ["queues", queue]));
    let Deleted { queues } = node.call(&Call::delete(&route))?.read()?;
    if listed.is_none() && queues.is_empty() {
        return Err(Failure::said(format!("group {group} not found: nothing was deleted")));
    }
    let from = listed.unwrap_or_else(|| scope(queues.iter().map(String::as_str)));
    print_line(&format!("deleted group {group} from {from}"))
}

/// The group's backlog, and what its consumers would do after its deletion.
fn deletion_effect(node: &Node, group: &str, rows: &[Subscription]) -> Result<String, Failure> {
    let backlog = counted(rows.iter().map(|row| row.total_lag).sum(), "unacknowledged message");
    let queues = || rows.iter().map(|row| &*row.queue_name);
    let repeats = repeats(node, (group, queues()), |call| call)?;
    let activity = Activity::fetch_if_served(node)?;
    let polls = activity.is_some_and(|it| queues().any(|queue| it.is_recent(group, queue)));
    let cause = if polls {
        "it is polling, so its next pop creates it again"
    } else {
        "if a consumer creates it again"
    };
    let mut released = 0;
    for row in rows.iter().filter(|row| row.total_lag > 0) {
        if crate::queue::removes_consumed(node, &row.queue_name)? != Some(false) {
            released += row.total_lag;
        }
    }
    let backlog = match released {
        0 => backlog,
        count => format!("{backlog}, of which retention could then permanently remove {count}"),
    };
    Ok(format!("{backlog}; {cause}{} {repeats}", if polls { ", and" } else { "," }))
}

/// `queue a`, or `queues a, b`.
fn scope<'a>(queues: impl IntoIterator<Item = &'a str>) -> String {
    let queues: Vec<&str> = queues.into_iter().collect();
    format!("{} {}", if queues.len() == 1 { "queue" } else { "queues" }, queues.join(", "))
}
