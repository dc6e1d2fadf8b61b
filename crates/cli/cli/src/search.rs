//! `queen search`: finds messages by transactionId or by payload text.
//!
//! The node scans a bounded amount for each request and returns a cursor, so matches are printed as they are found.

use clap::builder::NonEmptyStringValueParser;
use indicatif::ProgressBar;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::output::Output;
use crate::scope::ScopeArgs;
use crate::time::RangeArgs;
use crate::{counted, escape, names, note, retry};

/// Matches in one request.
const PAGE: u64 = 100;

/// The arguments of `queen search`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen search --id order-9137-paid
  queen search customer-42 --queue orders --since 2h
  queen search '\"status\":\"refunded\"' --limit 1000 --json

Prints one tab-separated line per message: time, queue, partition, offset, transactionId, payload. A search reads the
stored messages, so narrow it with --queue, --key, --partition and --since. It does not affect consumer groups.")]
pub struct Args {
    /// Text that the payload contains.
    #[arg(required_unless_present = "id", value_parser = NonEmptyStringValueParser::new())]
    text: Option<String>,
    /// Only messages with this transactionId. For the state of a job, use `queen job`.
    #[arg(long, value_name = "TRANSACTION_ID", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Only this queue.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    #[command(flatten)]
    partitions: ScopeArgs,
    #[command(flatten)]
    range: RangeArgs,
    /// Stop after this many matches.
    #[arg(long, value_name = "N", default_value_t = 50,
        value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    /// Print one JSON object per message.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Match {
    queue: String,
    partition: String,
    offset: u64,
    transaction_id: String,
    created_at: String,
    data: Box<RawValue>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    messages: Vec<Box<RawValue>>,
    scanned: u64,
    total: Option<u64>,
    unreadable_partitions: u64,
    next_cursor: Option<String>,
}

/// How a search ended.
#[derive(Debug, Default)]
struct Summary {
    found: u64,
    scanned: u64,
    unreadable_partitions: u64,
    has_more: bool,
}

/// Follows the cursor, and passes up to `limit` matches to `each`. Shows progress on a terminal.
fn scan(
    node: &Node,
    request: &Call,
    limit: u64,
    mut each: impl FnMut(Match, &RawValue) -> Result<(), Failure>,
) -> Result<Summary, Failure> {
    let progress = ProgressBar::new_spinner().with_finish(indicatif::ProgressFinish::AndClear);
    let (mut summary, mut cursor, mut total) = (Summary::default(), None, None);
    loop {
        let call = request
            .clone()
            .query("limit", PAGE.min(limit - summary.found))
            .query_some("cursor", cursor);
        let reply = retry::patiently(|| node.call(&call))?;
        let page: Page = reply.read()?;
        for row in &page.messages {
            let found = reply.part(row)?;
            progress.suspend(|| each(found, row))?;
            summary.found += 1;
        }
        summary.scanned += page.scanned;
        summary.unreadable_partitions += page.unreadable_partitions;
        total = total.or(page.total);
        cursor = page.next_cursor;
        summary.has_more = cursor.is_some();
        if cursor.is_none() || summary.found >= limit {
            return Ok(summary);
        }
        progress.set_message(progress_text(summary.scanned, total));
    }
}

pub(crate) fn progress_text(scanned: u64, total: Option<u64>) -> String {
    let percent = total.and_then(|total| (scanned * 100).checked_div(total));
    format!("searching: {}%", percent.unwrap_or(0).min(100))
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let range = args.range.resolve()?;
    names::require(&node, args.queue.as_deref(), None)?;
    args.partitions.require_support(&node)?;
    let request = args
        .partitions
        .in_query(Call::get(&["api", "v1", "messages", "search"]))
        .query_some("queue", args.queue.as_ref())
        .query_some("transactionId", args.id.as_ref())
        .query_some("text", args.text.as_ref())
        .query_some("from", range.since.as_ref())
        .query_some("to", range.until.as_ref());
    let mut output = Output::new();
    let summary = scan(&node, &request, args.limit, |found, row| {
        if args.json {
            output.json(row)?;
        } else {
            let Match { queue, partition, offset, transaction_id, created_at, data } = found;
            let cells = [created_at, queue, partition, offset.to_string(), transaction_id];
            let cells = cells.map(|cell| escape::text(&cell).into_owned()).join("\t");
            output.line(&format!("{cells}\t{}", escape::json(data.get())))?;
        }
        output.flush()
    })?;
    if summary.has_more {
        note(&format!(
            "stopped after {}: raise --limit for more",
            counted(summary.found, "message")
        ));
    } else if summary.found == 0 {
        note(&format!("no matching messages{range}"));
        names::warn_if_no_partition(
            &node,
            args.queue.as_deref(),
            args.partitions.partition.as_deref(),
        );
    }
    if args.id.is_some() {
        note(
            "a search covers only stored messages: `queen job QUEUE ID` shows a job's state, and finds delayed jobs and dead letters",
        );
    }
    match summary.unreadable_partitions {
        0 => Ok(()),
        count => Err(Failure::said(format!(
            "the result is incomplete, because {} could not be read: check the node's log, and see docs/recovery.md",
            counted(count, "partition")
        ))),
    }
}
