//! `queen ack`: acknowledges one message by its transactionId, or the messages that `queen pop --keep --json` printed.

mod gaps;

use std::io::{self, IsTerminal};

use clap::ValueEnum;
use clap::builder::NonEmptyStringValueParser;
use queen_input::durations;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::input::{Batches, Format};
use crate::names::{self, DEFAULT_GROUP};
use crate::node::{Call, CallError, Connection, Cut, Node, Parts, Reply};
use crate::output::print_line;
use crate::{counted, note};

/// Messages in one request: the largest pop.
const BATCH: usize = 10_000;

/// The arguments of `queen ack`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen pop orders --group billing --keep --json > held.jsonl
  queen ack < held.jsonl
  queen ack order-9137-paid --partition-id 42 --group billing --status dlq --error 'unknown currency'

Acknowledging a message also completes the earlier messages of its partition, so input that leaves one out is refused.
Without --lease, the acknowledgment overrides the consumer that holds the message, so the command asks first.")]
pub struct Args {
    /// The message's transactionId. If omitted, the output of `queen pop --keep --json` is read from standard input.
    #[arg(value_name = "TRANSACTION_ID", requires = "partition_id",
        value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// The message's partitionId: a number or a UUID, as `queen pop --json` or `queen search --json` prints it.
    #[arg(long, value_name = "ID", requires = "id", value_parser = partition_id)]
    partition_id: Option<String>,
    /// Consumer group; defaults to the queue's default group.
    #[arg(long, requires = "id", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Acknowledge only if this lease still holds the message.
    #[arg(long, value_name = "LEASE_ID", requires = "id",
        value_parser = NonEmptyStringValueParser::new())]
    lease: Option<String>,
    /// The outcome; defaults to failed with --error, and otherwise to completed.
    #[arg(long, value_enum)]
    status: Option<Status>,
    /// Error text to store with a dead letter.
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// Delay before the redelivery, for the statuses failed and retry.
    #[arg(long, value_name = "DURATION", value_parser = durations::millis)]
    delay: Option<u64>,
    /// Apply the delay to every partition of the same customer key.
    #[arg(long, requires = "delay")]
    delay_key: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    /// The message is done.
    Completed,
    /// Redeliver it, or dead-letter it after the queue's retry limit.
    Failed,
    /// Redeliver it without counting a failure.
    Retry,
    /// Dead-letter it now.
    Dlq,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Ack<'a> {
    pub(crate) transaction_id: &'a str,
    pub(crate) partition_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lease_id: Option<&'a str>,
    pub(crate) status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delay_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) delay_key: bool,
}

/// The result of one acknowledgment.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    pub(crate) transaction_id: String,
    pub(crate) success: bool,
    pub(crate) error: Option<String>,
    pub(crate) dlq: bool,
    #[serde(default)]
    noop: bool,
}

/// The fields of a popped message that identify its delivery.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Delivery {
    transaction_id: String,
    partition_id: String,
    lease_id: String,
    consumer_group: String,
    /// The message before it in its partition and lease.
    previous_transaction_id: Option<String>,
    /// A popped message has none of these. A script may have added them.
    status: Option<serde_json::Value>,
    success: Option<serde_json::Value>,
    error: Option<serde_json::Value>,
}

impl Delivery {
    fn reports_no_success(&self) -> bool {
        let is_success = |value: &serde_json::Value| {
            *value == true
                || ["completed", "success", "acked", "ok"].iter().any(|word| value == word)
        };
        match (&self.status, &self.success) {
            (None, None) => {
                self.error.as_ref().is_some_and(|error| *error != "" && *error != false)
            }
            (status, success) => !status.iter().chain(success).all(is_success),
        }
    }
}

pub(crate) fn body(group: Option<&str>, acks: &[Ack<'_>]) -> serde_json::Value {
    json!({"acknowledgments": acks, "consumerGroup": group})
}

pub(crate) fn request(group: Option<&str>, acks: &[Ack<'_>]) -> Result<Call, Failure> {
    Call::post(&["api", "v1", "ack", "batch"], &body(group, acks)).map(Call::repeatable)
}

/// A failed ack ends the lease of its partition, so the acks of one partition stay together.
pub(crate) fn parts<'a>(acks: &'a [Ack<'a>]) -> Parts<'a, Ack<'a>> {
    Parts {
        cut: |a, b| if a.partition_id == b.partition_id { Cut::AsLastResort } else { Cut::Freely },
        ..Parts::of(acks)
    }
}

impl Args {
    fn status(&self) -> Status {
        let has_error = self.error.as_ref().is_some_and(|error| !error.is_empty());
        self.status.unwrap_or(if has_error { Status::Failed } else { Status::Completed })
    }

    fn ack<'a>(&'a self, id: &'a str, partition_id: &'a str, lease: Option<&'a str>) -> Ack<'a> {
        let is_negative = matches!(self.status(), Status::Failed | Status::Retry);
        Ack {
            transaction_id: id,
            partition_id,
            lease_id: lease,
            status: self.status(),
            error: self.error.as_deref(),
            delay_ms: self.delay.filter(|_| is_negative),
            delay_key: self.delay_key && is_negative,
        }
    }
}

#[derive(Debug, Default)]
struct Totals {
    acknowledged: u64,
    dead_lettered: u64,
    rejected: u64,
}

impl Totals {
    fn add(&mut self, reply: Result<Reply, CallError>) -> Result<(), Failure> {
        for outcome in reply.map_err(CallError::into_write_failure)?.read::<Vec<Outcome>>()? {
            let id = outcome.transaction_id;
            if !outcome.success {
                note(&format!("message {id}: {}", outcome.error.unwrap_or_default()));
            } else if outcome.noop {
                note(&format!("warning: message {id} was already acknowledged"));
            }
            self.acknowledged += u64::from(outcome.success);
            self.rejected += u64::from(!outcome.success);
            self.dead_lettered += u64::from(outcome.dlq);
        }
        Ok(())
    }
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    if args.error.is_some() && matches!(args.status(), Status::Completed) {
        note("warning: --error has no effect with --status completed");
    }
    if args.delay.is_some() && matches!(args.status(), Status::Completed | Status::Dlq) {
        note("warning: --delay has no effect without --status failed or --status retry");
    }
    let mut totals = Totals::default();
    let result = if let (Some(id), Some(partition_id)) = (&args.id, &args.partition_id) {
        // A failure here has acknowledged nothing, so no totals are printed.
        ack_one(args, &node, id, partition_id, &mut totals)?;
        Ok(())
    } else {
        ack_input(args, &node, &mut totals)
    };
    let Totals { acknowledged, dead_lettered, rejected } = totals;
    print_line(&format!("acknowledged {acknowledged} ({dead_lettered} dead-lettered)"))?;
    result?;
    match rejected {
        0 => Ok(()),
        _ => {
            Err(Failure::said(format!("the node rejected {}", counted(rejected, "acknowledgment"))))
        }
    }
}

fn partition_id(text: &str) -> Result<String, &'static str> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    match text.parse::<u64>() {
        Ok(number) => Ok(number.to_string()),
        Err(_) if is_uuid => Ok(text.to_owned()),
        Err(_) => Err(
            "use the partitionId of the message, a number or a UUID, not the name of its partition",
        ),
    }
}

fn ack_one(
    args: &Args,
    node: &Node,
    id: &str,
    partition_id: &str,
    totals: &mut Totals,
) -> Result<(), Failure> {
    // An acknowledgment for an unknown group would succeed and create that group.
    let group = args.group.as_deref().unwrap_or(DEFAULT_GROUP);
    names::require(node, None, Some(group))?;
    if args.lease.is_none() {
        let effect = match args.status() {
            Status::Completed => "completed",
            Status::Failed => "marked as failed",
            Status::Retry => "redelivered",
            Status::Dlq => "dead-lettered",
        };
        args.confirmation.ask(&format!(
            "message {id} (partitionId {partition_id}) would be {effect} for group {group}, \
             and all earlier messages of the partition would be completed"
        ))?;
    }
    let ack = args.ack(id, partition_id, args.lease.as_deref());
    totals.add(node.call(&request(args.group.as_deref(), &[ack])?))
}

fn ack_input(args: &Args, node: &Node, totals: &mut Totals) -> Result<(), Failure> {
    if io::stdin().is_terminal() {
        return Err(Failure::said(
            "give a transactionId and --partition-id, or pipe in the output of `queen pop --keep --json`",
        ));
    }
    let mut batches = Batches::open(io::stdin().lock(), Format::Auto)?;
    let mut gaps = gaps::Gaps::default();
    while let Some(rows) = batches.next(BATCH)? {
        let deliveries = rows.iter().map(|row| {
            serde_json::from_str(row.payload.get()).map_err(|error| {
                Failure::said(format!(
                    "line {} is not a popped message ({}): use the output of `queen pop --keep --json`",
                    row.line,
                    crate::payload::reason(&error)
                ))
            })
        });
        let deliveries: Vec<Delivery> = deliveries.collect::<Result<_, _>>()?;
        if args.status() == Status::Completed
            && let Some((row, _)) =
                rows.iter().zip(&deliveries).find(|(_, it)| it.reports_no_success())
        {
            return Err(Failure::said(format!(
                "line {} reports no success, but would be completed: acknowledge such lines separately, with --status failed",
                row.line
            )));
        }
        if matches!(args.status(), Status::Completed | Status::Dlq) {
            gaps.check(node, &rows, &deliveries)?;
        }
        for run in deliveries.chunk_by(|a, b| a.consumer_group == b.consumer_group) {
            let acks: Vec<Ack<'_>> = run
                .iter()
                .map(|row| args.ack(&row.transaction_id, &row.partition_id, Some(&row.lease_id)))
                .collect();
            let group = run.first().map(|row| &*row.consumer_group);
            let mut parts = Parts { is_patient: false, ..parts(&acks) };
            while let Some((_, reply)) = parts.send(node, |acks| request(group, acks))? {
                totals.add(reply)?;
            }
        }
    }
    Ok(())
}
