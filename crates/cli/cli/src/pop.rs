//! `queen pop`: takes messages, prints them, settles them.
//!
//! They are settled after they were printed: what could not be printed comes again when its lease runs out.

use std::borrow::Cow;
use std::collections::HashMap;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::ack::{self, Ack, Outcome, Status};
use super::failure::Failure;
use super::node::{Call, Connection, Node, Reply};
use super::output::{Message, Output};
use super::subscription::Source;
use super::time::Position;
use super::{counted, escape, note, retry};

/// One long poll; a longer wait is several.
const POLL_MAX: Duration = Duration::from_secs(30);
/// What one pop may take from at most, by the API.
const PARTITIONS_MAX: u32 = 64;

/// The arguments of `queen pop`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen pop orders
  queen pop orders --group billing --batch 100 --wait 60
  queen pop orders --keep --json

Prints one tab-separated line per message: partition, offset, transactionId, payload. Printed messages are acknowledged
for the group. To read without consuming, use `queen tail` or --keep. A new consumer group starts at the oldest message,
or after the newest if the queue has the preset none. --from names another start.")]
pub struct Args {
    /// Queue name.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: String,
    /// Consumer group. It is required if the queue has named groups, and nobody pops without one yet.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Pop only from this partition.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    partition: Option<String>,
    /// Maximum number of messages.
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
    /// Seconds to wait if no message is available.
    #[arg(long, value_name = "SECONDS", default_value_t = 0,
        value_parser = clap::value_parser!(u32).range(..=604_800))]
    wait: u32,
    /// Do not acknowledge the messages; they are redelivered when the lease expires.
    #[arg(long)]
    keep: bool,
    /// Start position for a new consumer group: start, end, a time, or an age such as 10m.
    #[arg(long, value_name = "start|end|TIME", requires = "group")]
    from: Option<Position>,
    /// Receive only matching messages, for example "data.amount > 100". A new group keeps this filter.
    #[arg(long = "where", value_name = "FILTER", requires = "group")]
    filter: Option<String>,
    /// Print the headers as a JSON object before the payload; --json always includes them.
    #[arg(long)]
    headers: bool,
    /// Print one JSON object per message.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Args {
    fn source(&self) -> Source<'_> {
        Source {
            queue: &self.queue,
            partition: self.partition.as_deref(),
            group: self.group.as_deref(),
            from: self.from.as_ref(),
            filter: self.filter.as_deref(),
        }
    }
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let until = Instant::now() + Duration::from_secs(args.wait.into());
    args.source().check(&node, until)?;
    loop {
        let wait = until.saturating_duration_since(Instant::now()).min(POLL_MAX);
        let call = call(args, wait);
        let reply = retry::patiently_until(until, || node.call(&call))?;
        let Answer { messages: rows, filtered, scanning } = answer(&reply)?;
        let read = |row| Ok(Popped { row, fields: reply.part(row)? });
        let messages = rows.into_iter().map(read).collect::<Result<Vec<_>, Failure>>()?;
        if !messages.is_empty() {
            print(args, &messages)?;
            return if args.keep { Ok(()) } else { settle(args, &node, &messages) };
        }
        if Instant::now() >= until {
            note(match args {
                _ if scanning => {
                    "no messages yet: the broker is still evaluating the group's filter; use --wait"
                }
                _ if filtered => "no messages that match the group's filter",
                Args { group: Some(_), from: None, .. } => {
                    "no messages: the queue is empty, other consumers in the group have leased them, or the group \
                     is new and receives only new messages; to read older messages, use a new group with --from \
                     start"
                }
                _ => "no messages",
            });
            return Ok(());
        }
    }
}

fn call(args: &Args, wait: Duration) -> Call {
    let partitions = args.partition.is_none().then_some(args.batch.min(PARTITIONS_MAX));
    let call = args.source().pop().query_some("partitions", partitions);
    // A pop that does not wait keeps the default timeout, within which a new filter can scan old messages.
    let timeout = (!wait.is_zero()).then(|| wait.as_millis().max(1));
    let call = call.query("batch", args.batch).query("wait", !wait.is_zero());
    // The command acknowledges all of its messages or none, so unordered jobs can share a lease.
    let call =
        call.query_some("perPartition", (!args.keep && args.batch > 1).then_some(args.batch));
    call.query_some("timeout", timeout).waiting(wait)
}

/// A popped message and the row it came as.
#[derive(Debug)]
struct Popped<'a> {
    row: &'a RawValue,
    fields: Fields<'a>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields<'a> {
    #[serde(borrow)]
    transaction_id: Cow<'a, str>,
    #[serde(borrow)]
    partition: Cow<'a, str>,
    #[serde(borrow)]
    partition_id: Cow<'a, str>,
    #[serde(borrow)]
    lease_id: Cow<'a, str>,
    offset: u64,
    #[serde(borrow)]
    data: &'a RawValue,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
}

#[derive(Default, Deserialize)]
struct Answer<'a> {
    #[serde(borrow)]
    messages: Vec<&'a RawValue>,
    #[serde(default)]
    filtered: bool,
    #[serde(default)]
    scanning: bool,
}

fn answer(reply: &Reply) -> Result<Answer<'_>, Failure> {
    // A 204 has no body.
    if reply.is_empty() { Ok(Answer::default()) } else { reply.read() }
}

fn print(args: &Args, messages: &[Popped<'_>]) -> Result<(), Failure> {
    let mut output = Output::new();
    let mut last_of_partition = HashMap::new();
    for Popped { row, fields } in messages {
        let previous = last_of_partition.insert(&fields.partition_id, &fields.transaction_id);
        if let Some(previous) = previous.filter(|_| args.json && args.keep) {
            // `queen ack` needs it to tell that a line is missing.
            let others = row.get().strip_suffix('}').unwrap_or_default();
            let line = format!(r#"{others},"previousTransactionId":{}}}"#, json!(previous));
            output.line(&escape::json(&line))?;
        } else if args.json {
            output.json(row)?;
        } else {
            output.message(&Message {
                partition: &fields.partition,
                offset: fields.offset,
                transaction_id: &fields.transaction_id,
                headers: args.headers.then(|| fields.headers.map_or("{}", RawValue::get)),
                payload: fields.data,
            })?;
        }
    }
    output.flush()
}

/// Settles them as completed.
fn settle(args: &Args, node: &Node, messages: &[Popped<'_>]) -> Result<(), Failure> {
    let acks = messages.iter().map(|Popped { fields, .. }| Ack {
        transaction_id: &fields.transaction_id,
        partition_id: &fields.partition_id,
        lease_id: Some(&fields.lease_id),
        status: Status::Completed,
        error: None,
        delay_ms: None,
        delay_key: false,
    });
    let acks: Vec<_> = acks.collect();
    let again = "the messages were printed but not acknowledged, so they will be redelivered";
    let mut parts = ack::parts(&acks);
    let mut settled = Vec::new();
    while let Some((_, reply)) =
        parts.send(node, |acks| ack::request(args.group.as_deref(), acks))?
    {
        let reply = reply.map_err(|error| match settled.len() {
            0 => Failure::said(format!("{}: {again}", error.text)),
            count => Failure::said(format!("{}: after the first {count}, {again}", error.text)),
        })?;
        settled.extend(reply.read::<Vec<Outcome>>()?);
    }
    let mut failed = settled.into_iter().filter(|settled| !settled.success);
    match failed.next() {
        None => Ok(()),
        Some(first) => {
            let count = u64::try_from(failed.count()).unwrap_or(u64::MAX).saturating_add(1);
            let reason = first.error.unwrap_or_default();
            Err(Failure::said(format!("{} {again}: {reason}", counted(count, "message"))))
        }
    }
}
