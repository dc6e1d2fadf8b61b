//! `queen dlq`: lists, replays and deletes dead letters.

mod filter;
mod redrive;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use queen_model::{Whereabouts, error_summary};
use queen_record::job::{HeaderSource, JobHeaders};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::confirm::Confirmation;
use super::failure::Failure;
use super::node::{Call, Connection, ENQUEUE_VERSION, Node};
use super::output::{Output, print_line};
use super::table::Column::{Number, Text};
use super::table::{Table, or_dash};
use super::{counted, names, note, payload};

use filter::{Filter, FilterArgs};

/// List, replay or purge.
#[derive(Debug, clap::Args)]
#[command(
    disable_help_subcommand = true,
    after_help = "Examples:
  queen dlq orders --group billing --since 2h
  queen dlq orders --json | jq -c '.[].payload'
  queen dlq replay 01a0fcc5-7656-7000-8144-b8981abf548a
  queen dlq replay 01a0fcc5-7656-7000-8144-b8981abf548a --payload '[12, 7]'
  queen dlq redrive orders --error TimeoutError
  queen dlq redrive orders --since 2h --failed-group-only
  queen dlq redrive orders --key acme
  queen dlq redrive imports --batch ID
  queen dlq purge orders --until 30d

The newest failure is listed first. --since and --until apply to the time of the failure. Only --json includes payloads,
and the stacks of errors.
`queen dlq list` is the same as `queen dlq`, unless a queue has that name.
If a queue has the name of a subcommand, put -- before it: queen dlq -- replay."
)]
pub struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    list: List,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Push a copy of a dead letter to the end of a partition, and delete the dead letter.
    Replay(Replay),
    /// Replay the dead letters that match a filter, oldest first in each partition.
    Redrive(redrive::Args),
    /// Delete the dead letters of a queue that match a filter.
    Purge(Purge),
}

#[derive(Debug, clap::Args)]
struct List {
    /// List only dead letters of this queue.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// The queue in `queen dlq list QUEUE`.
    #[arg(hide = true, value_parser = NonEmptyStringValueParser::new())]
    listed: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Maximum number of rows; 100 by default.
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: Option<u32>,
    /// Print the result as a JSON array.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Replay {
    /// Dead letter ID, as listed by `queen dlq`.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    /// Replay to this queue instead of the original one.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Replay to this partition instead of the original one.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    partition: Option<String>,
    /// Give the copy this JSON as its payload. It keeps its ID, and goes only to the group that failed.
    #[arg(long, value_name = "JSON", allow_negative_numbers = true,
        conflicts_with_all = ["queue", "partition", "all_groups"])]
    payload: Option<String>,
    /// Send the payload as a JSON string.
    #[arg(long, requires = "payload")]
    text: bool,
    #[command(flatten)]
    recipients: Recipients,
    /// Start the job without its checkpoint.
    #[arg(long)]
    fresh: bool,
}

#[derive(Debug, clap::Args)]
struct Recipients {
    /// Deliver only to the consumer group that failed the message. The default with the recommended preset or compaction.
    #[arg(long)]
    failed_group_only: bool,
    /// Deliver to every consumer group. The default for other queues. A compacted queue refuses it.
    #[arg(long, conflicts_with = "failed_group_only")]
    all_groups: bool,
}

impl Recipients {
    /// The `failedGroupOnly` of the request; `None` leaves it to the queue.
    fn is_group_only(&self) -> Option<bool> {
        (self.failed_group_only || self.all_groups).then_some(self.failed_group_only)
    }
}

#[derive(Debug, clap::Args)]
struct Purge {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let List { queue, filter, limit, json, .. } = &args.list;
    match &args.action {
        None => list(&args.list, &node),
        Some(_) if queue.is_some() || filter.is_set() || limit.is_some() || *json => {
            Err(Failure::said(
                "put arguments after the subcommand, not before it: see `queen dlq --help`",
            ))
        }
        Some(Action::Replay(args)) => replay(args, &node),
        Some(Action::Redrive(args)) => redrive::run(args, &node),
        Some(Action::Purge(args)) => purge(args, &node),
    }
}

/// A page of dead letters.
#[derive(Debug, Deserialize)]
struct Page<'a> {
    #[serde(borrow)]
    messages: &'a RawValue,
    total: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Letter {
    id: String,
    failed_at: String,
    queue: String,
    partition: String,
    consumer_group: String,
    offset: i64,
    retry_count: u64,
    transaction_id: String,
    error_message: String,
    #[serde(default)]
    headers: Value,
}

impl<'a> HeaderSource<'a> for &'a Letter {
    fn header(self, name: &str) -> Option<&'a str> {
        self.headers.get(name)?.as_str()
    }
}

impl Letter {
    fn kind(&self) -> Option<&str> {
        JobHeaders::of(self).kind()
    }

    /// The customer key, or a dash, if this is a job of a kind whose partition the broker has chosen.
    fn customer(&self) -> Option<String> {
        match self.kind().map(|_| Whereabouts::of(&self.partition))? {
            Whereabouts::Partition(_) => None,
            Whereabouts::Customer(key) => Some(key.to_owned()),
            Whereabouts::Anywhere => Some(or_dash::<&str>(None)),
        }
    }
}

/// Shows partitions and offsets only if the application has chosen the partition of some row.
fn table_of(rows: &[Letter]) -> Table {
    let mut table = Table::of(rows, |row| {
        [
            Text("ID").with(&row.id),
            Text("FAILED").with(&row.failed_at),
            Text("QUEUE").with(&row.queue),
        ]
    });
    let groups = rows.iter().map(|row| row.consumer_group.clone());
    if let Some(customers) = rows.iter().map(Letter::customer).collect::<Option<Vec<_>>>() {
        table.add_column(Text("CUSTOMER"), customers.into_iter());
        table.add_column(Text("GROUP"), groups);
    } else {
        table.add_column(Text("PARTITION"), rows.iter().map(|row| row.partition.clone()));
        table.add_column(Text("GROUP"), groups);
        table.add_column(Number("OFFSET"), rows.iter().map(|row| row.offset.to_string()));
    }
    table.add_column(Number("RETRIES"), rows.iter().map(|row| row.retry_count.to_string()));
    table.add_column(Text("TRANSACTION"), rows.iter().map(|row| row.transaction_id.clone()));
    if rows.iter().any(|row| row.kind().is_some()) {
        table.add_column(Text("KIND"), rows.iter().map(|row| or_dash(row.kind())));
    }
    table.add_column(Text("ERROR"), rows.iter().map(|row| error_summary(&row.error_message)));
    table
}

fn page_of(filter: &Filter<'_>, limit: u32) -> Call {
    filter.apply(Call::get(&["api", "v1", "dlq"])).query("limit", limit)
}

fn list(args: &List, node: &Node) -> Result<(), Failure> {
    // Other commands have a subcommand of this name.
    let queue = match (args.queue.as_deref(), args.listed.as_deref()) {
        (Some("list"), None) if !names::queue_exists(node, "list").unwrap_or(false) => None,
        (Some("list"), queue @ Some(_)) | (queue, None) => queue,
        (_, Some(extra)) => {
            let text = format!("unexpected argument '{extra}' found\n");
            clap::Error::raw(clap::error::ErrorKind::UnknownArgument, text).exit()
        }
    };
    let filter = args.filter.resolve(node, queue)?;
    let reply = node.call(&page_of(&filter, args.limit.unwrap_or(100)))?;
    let page: Page<'_> = reply.read()?;
    let rows: Vec<Letter> = reply.part(page.messages)?;
    // Dead letters outlive their group, so the names are checked only if none has matched.
    let unknown = (page.total == 0).then(|| filter.require_names(node).err()).flatten();
    let mut output = Output::new();
    if args.json {
        output.json(page.messages)?;
    } else if unknown.is_none() {
        output.table(&table_of(&rows), "no dead letters")?;
    }
    output.flush()?;
    let (shown, total) = (rows.len(), page.total);
    if let Some(Failure::Said(text)) = unknown {
        note(&format!("warning: {text}"));
    }
    if u64::try_from(shown).is_ok_and(|shown| shown < total) {
        note(&format!("{shown} of {total} shown; --limit shows up to 1000"));
    }
    Ok(())
}

fn replay(args: &Replay, node: &Node) -> Result<(), Failure> {
    #[derive(Debug, Serialize)]
    struct To<'a> {
        queue: Option<&'a str>,
        partition: Option<&'a str>,
        #[serde(rename = "failedGroupOnly", skip_serializing_if = "Option::is_none")]
        is_group_only: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        payload: Option<Box<RawValue>>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        fresh: bool,
    }
    #[derive(Debug, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Answer {
        result: String,
        queue: String,
        partition: String,
        replayed_as: Copy,
    }
    #[derive(Debug, Deserialize)]
    struct Copy {
        transaction_id: String,
        offset: u64,
    }
    let parse = |text| payload::argument("payload", text, args.text);
    let payload = args.payload.as_deref().map(parse).transpose()?;
    if payload.is_some() {
        node.require_version("--payload")?;
    }
    if args.fresh {
        node.require_cluster(ENQUEUE_VERSION, "--fresh")?;
    }
    // A replay creates its target queue, so a misspelt name can be detected only beforehand.
    names::warn_if_missing(node, args.queue.as_deref(), None);
    let to = To {
        queue: args.queue.as_deref(),
        partition: args.partition.as_deref(),
        is_group_only: args.recipients.is_group_only(),
        payload,
        fresh: args.fresh,
    };
    let call = Call::post(&["api", "v1", "dlq", &args.id, "replay"], &to)?;
    let reply = node.call(&call).map_err(|error| {
        if error.is_missing() {
            let id = &args.id;
            Failure::said(format!(
                "dead letter {id} not found: run `queen dlq` to list dead letters"
            ))
        } else {
            error.into()
        }
    })?;
    let Answer { result, queue, partition, replayed_as } = reply.read()?;
    let Copy { transaction_id, offset } = replayed_as;
    let place = match Whereabouts::of(&partition) {
        Whereabouts::Partition(_) => {
            format!("queue {queue}, partition {partition}, offset {offset}")
        }
        Whereabouts::Customer(key) => format!("queue {queue}, customer {key}"),
        Whereabouts::Anywhere => format!("queue {queue}"),
    };
    if result != "moved" {
        return Err(Failure::said(format!(
            "a copy already exists ({place}): nothing was replayed, and the dead letter was kept"
        )));
    }
    print_line(&format!("replayed to {place}, transactionId {transaction_id}"))
}

fn purge(args: &Purge, node: &Node) -> Result<(), Failure> {
    #[derive(Debug, Deserialize)]
    struct Answer {
        deleted: u64,
    }
    #[derive(Debug, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Failed {
        failed_at: String,
    }
    let mut filter = args.filter.resolve(node, Some(&args.queue))?;
    if args.confirmation.yes {
        // Nothing is asked, so nothing is listed.
    } else if let Some(reply) = names::if_served(node.call(&page_of(&filter, 1)))? {
        let page: Page<'_> = reply.read()?;
        let newest = reply.part::<Vec<Failed>>(page.messages)?.pop();
        if newest.is_none() {
            filter.warn_if_missing(node);
        }
        let count = counted(page.total, "dead letter");
        args.confirmation.ask(&format!("{count}{filter} would be permanently deleted"))?;
        // Dead letters that arrive while the question is open were not confirmed.
        let Some(newest) = newest else { return print_line("deleted 0") };
        filter.range.end_after(&newest.failed_at)?;
    } else {
        args.confirmation.ask(&format!(
            "all dead letters{filter} would be permanently deleted, and the node is too busy to count them"
        ))?;
    }
    let call = filter.apply(Call::delete(&["api", "v1", "dlq"]));
    let deleted = node.call(&call)?.read::<Answer>()?.deleted;
    if deleted == 0 {
        filter.warn_if_missing(node);
    }
    print_line(&format!("deleted {deleted}"))
}
