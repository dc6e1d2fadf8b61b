//! `queen usage` and `queen resume-expiry`.

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use queen_time::span;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::output::{Output, print_line};
use crate::table::Column::{Number, Text};
use crate::table::{Table, or_dash};
use crate::{counted, ended, escape, note};

/// Commands about disk space and memory.
#[derive(Debug, clap::Subcommand)]
pub enum UsageCommand {
    /// Show a node's disk and memory by queue, what holds each part, and the command that frees it.
    Usage(UsageArgs),
    /// Let messages expire again that were kept after a restore although they are past their age limit.
    ResumeExpiry(ResumeArgs),
}

/// The arguments of `queen usage`.
#[derive(Debug, clap::Args)]
pub struct UsageArgs {
    /// The number of queues to show, largest first.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `queen resume-expiry`.
#[derive(Debug, clap::Args)]
pub struct ResumeArgs {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new(), required_unless_present = "all")]
    queue: Option<String>,
    /// Every queue of the tenant.
    #[arg(long, conflicts_with = "queue")]
    all: bool,
    #[command(flatten)]
    connection: Connection,
}

impl UsageCommand {
    /// Runs the command.
    pub fn run(&self) -> ExitCode {
        let done = match self {
            Self::Usage(args) => usage(args),
            Self::ResumeExpiry(args) => resume(args),
        };
        ended(done.map(|()| ExitCode::SUCCESS))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    volume: Option<Volume>,
    log_bytes: u64,
    store_bytes: u64,
    resident_bytes: u64,
    key_bytes: u64,
    timer_bytes: u64,
    queues: Vec<Queue>,
    truncated: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    size_bytes: u64,
    used_bytes: u64,
    days_until_full: Option<f64>,
    observed_seconds: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Queue {
    #[serde(rename = "queue")]
    name: String,
    tenant: Option<String>,
    #[serde(default)]
    expiry_suspended: bool,
    parts: Vec<Part>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Part {
    held_by: String,
    name: Option<String>,
    disk_bytes: u64,
    memory_bytes: u64,
    command: Option<String>,
}

impl Queue {
    fn shown(&self) -> String {
        self.tenant
            .as_ref()
            .map_or_else(|| self.name.clone(), |tenant| format!("{tenant}/{}", self.name))
    }
}

impl Part {
    /// `heldBy` in words, and the name.
    fn holder(&self) -> String {
        let words = self
            .held_by
            .chars()
            .flat_map(|it| [it.is_uppercase().then_some(' '), Some(it.to_ascii_lowercase())]);
        let words: String = words.flatten().collect();
        self.name.as_ref().map_or_else(|| words.clone(), |name| format!("{words} {name}"))
    }
}

pub(crate) fn size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().iec().to_string()
}

fn usage(args: &UsageArgs) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let response =
        node.call(&Call::get(&["api", "v1", "resources", "usage"]).query("limit", args.limit))?;
    let mut output = Output::new();
    if args.json {
        output.json(response.read::<&RawValue>()?)?;
        return output.flush();
    }
    let report: Report = response.read()?;
    if let Some(volume) = &report.volume {
        let observed = span(volume.observed_seconds);
        let outlook = match volume.days_until_full {
            Some(0.0) => "full: pushes are refused".to_owned(),
            Some(days) if days < 0.1 => format!(
                "full in {:.0} minutes at the growth of the last {observed}",
                (days * 1440.0).ceil()
            ),
            Some(days) => format!("full in {days:.1} days at the growth of the last {observed}"),
            None => format!("no growth measured in the last {observed}"),
        };
        output.line(&format!(
            "volume: {} of {} used; {outlook}",
            size(volume.used_bytes),
            size(volume.size_bytes)
        ))?;
    }
    let (logs, store, memory) =
        (size(report.log_bytes), size(report.store_bytes), size(report.resident_bytes));
    output.line(&format!("node: {logs} of logs, {store} of store, {memory} of memory"))?;
    for (what, bytes, list) in
        [("keys", report.key_bytes, "kv"), ("timers", report.timer_bytes, "timer")]
    {
        if bytes > 0 {
            output.line(&format!(
                "{what}: {} in the store and in memory; see `queen {list} list`",
                size(bytes)
            ))?;
        }
    }
    output.line("")?;
    let parts =
        report.queues.iter().flat_map(|queue| queue.parts.iter().map(move |part| (queue, part)));
    let table = Table::of(&parts.collect::<Vec<_>>(), |(queue, part)| {
        [
            Text("QUEUE").with(queue.shown()),
            Text("HELD BY").with(part.holder()),
            Number("DISK").with(size(part.disk_bytes)),
            Number("MEMORY").with(size(part.memory_bytes)),
            Text("TO FREE IT").with(or_dash(part.command.as_ref())),
        ]
    });
    output.table(&table, "no queue holds data")?;
    output.flush()?;
    if report.queues.iter().flat_map(|queue| &queue.parts).any(|part| part.command.is_some()) {
        note(
            "what a command frees is deleted for good: --retention and --retention-bytes also delete unconsumed messages",
        );
    }
    let mut parts = report.queues.iter().flat_map(|queue| &queue.parts);
    if parts.clone().any(|part| part.held_by == "openJob") {
        note("an open job keeps the later messages of its partition until it has ended");
    }
    if parts.any(|part| matches!(&*part.held_by, "jobEvents" | "traces")) {
        note(
            "traces and job events expire after QUEEN_RAFT_TRACE_RETENTION_S; the oldest events go earlier as the disk fills",
        );
    }
    for queue in report.queues.iter().filter(|queue| queue.expiry_suspended) {
        note(&format!(
            "expiry of {} is suspended after a restore; consume its backlog before `queen resume-expiry` lets it expire",
            escape::text(&queue.shown())
        ));
    }
    if report.truncated {
        note("smaller queues are not shown: raise --limit");
    }
    Ok(())
}

fn resume(args: &ResumeArgs) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Response {
        resumed: Vec<String>,
    }
    let node = Node::new(&args.connection)?;
    let body =
        args.queue.as_ref().map_or_else(|| json!({"all": true}), |queue| json!({"queue": queue}));
    let call = Call::post(&["api", "v1", "expiry", "resume"], &body)?.repeatable();
    let Response { resumed } = node.call(&call)?.read()?;
    if resumed.is_empty() {
        crate::names::warn_if_missing(&node, args.queue.as_deref(), None);
    }
    print_line(&format!("resumed the expiry of {}", counted(resumed.len() as u64, "queue")))
}
