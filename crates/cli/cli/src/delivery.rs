//! `queen pause`, `queen resume` and `queen unblock`.

mod failing;

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::json;

use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, Node};
use crate::output::{Output, print_line};
use crate::scope::ScopeArgs;
use crate::table::Column::Text;
use crate::table::Table;
use crate::{counted, ended, note};

/// The most rows that a listing returns.
const LISTED_MAX: usize = 10_000;
const QUEUE_MODE: &str = "__QUEUE_MODE__";

/// Commands that stop and restart deliveries.
#[derive(Debug, clap::Subcommand)]
pub enum DeliveryCommand {
    /// Stop deliveries from a queue, to a group, or from a customer key or a partition. Pushes continue.
    #[command(after_help = "Examples:
  queen pause orders
  queen pause orders --key acme
  queen pause orders --group billing --partition customer-42

`queen pauses` lists what is paused. Consumers without a group are __QUEUE_MODE__.")]
    Pause(Scope),
    /// End the pause that has exactly this scope.
    Resume(Scope),
    /// List what is paused.
    Pauses(Listing),
    /// Retry or dead-letter the message that blocks a partition, or all that fail in a customer key.
    Unblock(Unblock),
}

/// The arguments of `queen pause` and `queen resume`.
#[derive(Debug, clap::Args)]
pub struct Scope {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Only this consumer group.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    #[command(flatten)]
    partitions: ScopeArgs,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `queen pauses`.
#[derive(Debug, clap::Args)]
pub struct Listing {
    /// Only this queue.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    #[command(flatten)]
    partitions: ScopeArgs,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `queen unblock`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen unblock orders --group billing --partition customer-42 retry
  queen unblock orders --group billing --partition customer-42 --offset 17 dlq
  queen unblock orders --group billing --key acme retry
  queen unblock orders --group billing --key acme --failing dlq
  queen unblock orders --group billing --all retry

With --key or --prefix, retry ends every hold, every wait for a retry, and the key's delay. dlq needs --failing there.
`queen lag` shows the blocking message's offset and last error.")]
#[command(group(clap::ArgGroup::new("partitions").required(true)))]
pub struct Unblock {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Deliver the message now, or make it a dead letter and continue.
    #[arg(value_parser = ["retry", "dlq"])]
    action: String,
    /// Consumer group; the default is the consumers without a group.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    #[command(flatten)]
    partitions: ScopeArgs,
    /// Act only if this message is the blocking one. With it, dlq also takes a message that is leased and has not failed.
    #[arg(long, value_name = "N", conflicts_with_all = ["key", "prefix", "all"])]
    offset: Option<u64>,
    /// Every partition that is held for the group, up to 10,000.
    #[arg(long, group = "partitions")]
    all: bool,
    /// With dlq: give up every job of the customer key, prefix or partition that is failing now. It shows their count, and asks.
    #[arg(long, conflicts_with_all = ["offset", "all"])]
    failing: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

impl DeliveryCommand {
    /// Runs the command; a failure is one line on standard error.
    pub fn run(&self) -> ExitCode {
        let done = match self {
            Self::Pause(scope) => change(scope, "pause"),
            Self::Resume(scope) => change(scope, "resume"),
            Self::Pauses(args) => list(args),
            Self::Unblock(args) => unblock(args),
        };
        ended(done.map(|()| ExitCode::SUCCESS))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Pause {
    queue: String,
    consumer_group: Option<String>,
    #[serde(flatten)]
    partitions: ScopeArgs,
    since: String,
}

fn change(args: &Scope, verb: &str) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Response {
        changed: bool,
        paused: bool,
        pauses: Vec<Pause>,
    }
    let node = Node::new(&args.connection)?;
    args.partitions.require_support(&node)?;
    let body = args.partitions.in_body(json!({"queue": args.queue, "consumerGroup": args.group}));
    let done: Response = node.call(&Call::post(&["api", "v1", verb], &body)?)?.read()?;
    let scope = args.partitions.describe(&args.queue, args.group.as_deref());
    if verb == "pause" {
        args.partitions.warn_if_unknown_key(&node, &args.queue);
        return print_line(&if done.changed {
            format!("paused {scope}")
        } else {
            format!("{scope} was already paused")
        });
    }
    print_line(&if done.changed {
        format!("ended the pause of {scope}")
    } else {
        format!("{scope} had no pause of its own")
    })?;
    match done.pauses.first().filter(|_| done.paused) {
        Some(wider) => {
            let wider = wider.partitions.describe(&wider.queue, wider.consumer_group.as_deref());
            Err(Failure::said(format!("deliveries have not resumed, because {wider} is paused")))
        }
        None => Ok(()),
    }
}

fn list(args: &Listing) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Pauses {
        pauses: Vec<Pause>,
        truncated: bool,
    }
    let call =
        Call::get(&["api", "v1", "resources", "pauses"]).query_some("queue", args.queue.as_ref());
    let node = Node::new(&args.connection)?;
    args.partitions.require_support(&node)?;
    let call = args.partitions.in_query(call).query("limit", LISTED_MAX);
    let listed: Pauses = node.call(&call)?.read()?;
    if listed.pauses.is_empty() {
        crate::names::warn_if_missing(&node, args.queue.as_deref(), None);
    }
    let table = Table::of(&listed.pauses, |row| {
        [
            Text("QUEUE").with(&row.queue),
            Text("GROUP").with(row.consumer_group.as_deref().unwrap_or("(all)")),
            Text("PARTITION").with(match row.partitions.field() {
                None => "(all)".to_owned(),
                Some(("partition", name)) => name.to_owned(),
                Some(_) => format!("({})", row.partitions),
            }),
            Text("SINCE").with(&row.since),
        ]
    });
    let mut output = Output::new();
    output.table(&table, "nothing is paused")?;
    output.flush()?;
    if listed.truncated {
        note("the list is truncated: select a queue");
    }
    Ok(())
}

fn unblock(args: &Unblock) -> Result<(), Failure> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Unblocked {
        One { offset: u64 },
        Many { partitions: u64, keys: u64 },
    }
    let node = Node::new(&args.connection)?;
    if args.all {
        return unblock_all(args, &node);
    }
    args.partitions.require_support(&node)?;
    if args.failing {
        return failing::give_up(args, &node);
    }
    if args.action == "dlq" && args.partitions.partition.is_none() {
        return Err(Failure::said(
            "dlq takes one partition, not a key or a prefix: add --failing to give up all their failing jobs",
        ));
    }
    let reply = node
        .call(&request(args, &args.partitions, args.offset)?)
        .map_err(CallError::into_write_failure)?;
    let scope = args.partitions.describe(&args.queue, args.group.as_deref());
    print_line(&match reply.read()? {
        Unblocked::Many { partitions, keys } => format!(
            "unblocked {} and {} in {scope}",
            counted(partitions, "partition"),
            counted(keys, "delayed key")
        ),
        Unblocked::One { offset } if args.action == "retry" => {
            format!("the message at offset {offset} of {scope} can be delivered now")
        }
        Unblocked::One { offset } => {
            format!("dead-lettered the message at offset {offset} of {scope}")
        }
    })
}

fn request(args: &Unblock, scope: &ScopeArgs, offset: Option<u64>) -> Result<Call, Failure> {
    let body = json!({"queue": args.queue, "consumerGroup": args.group, "action": args.action, "offset": offset});
    Call::post(&["api", "v1", "unblock"], &scope.in_body(body))
}

/// Lists once, so that a partition that is held again meanwhile is not retried forever.
fn unblock_all(args: &Unblock, node: &Node) -> Result<(), Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Row {
        consumer_group: String,
        partition: String,
        offset: u64,
    }
    #[derive(Deserialize)]
    struct Held {
        partitions: Vec<Row>,
        total: usize,
    }
    let listing =
        Call::get(&["api", "v1", "resources", "held-partitions"]).query("queue", &args.queue);
    let group = args.group.as_deref().unwrap_or(QUEUE_MODE);
    let held: Held = node
        .call(&listing.clone().query("consumerGroup", group).query("limit", LISTED_MAX))?
        .read()?;
    if held.total == 0
        && let Some(other) =
            node.call(&listing.clone().query("limit", 1))?.read::<Held>()?.partitions.first()
    {
        return Err(Failure::said(format!(
            "no partition is held for group {group}, but some are for {}: select it with --group",
            other.consumer_group
        )));
    }
    let mut unblocked = 0;
    let sent = held.partitions.iter().try_for_each(|row| {
        match node.call(&request(args, &ScopeArgs::of_partition(&row.partition), Some(row.offset))?)
        {
            Ok(_) => unblocked += 1,
            // It has moved on since it was listed.
            Err(error) if error.status == Some(409) => {}
            Err(error) => return Err(error.into_write_failure()),
        }
        Ok(())
    });
    print_line(&format!(
        "unblocked {} of {}",
        counted(unblocked, "held partition"),
        args.partitions.describe(&args.queue, args.group.as_deref())
    ))?;
    sent?;
    // Each request gives up one job, and an unordered partition can hold several.
    let mut names =
        held.partitions.iter().map(|row| queen_model::PartitionName::new(&row.partition));
    if args.action == "dlq" && names.any(|name| name.is_spread() || name.looks_like_line()) {
        let again = listing.query("consumerGroup", group).query("limit", 1);
        if node.call(&again)?.read::<Held>()?.total > 0 {
            note("further jobs are held: run the command again to give up the next ones");
        }
    }
    match held.total - held.partitions.len() {
        0 => Ok(()),
        left => Err(Failure::said(format!("{left} more are held: run the command again"))),
    }
}
