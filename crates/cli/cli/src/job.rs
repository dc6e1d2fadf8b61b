//! `queen job`: what happened to one job.

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use indicatif::{ProgressBar, ProgressFinish};
use queen_model::Whereabouts;
use queen_shell::quoted;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::batch::Batch;
use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::output::Output;
use crate::scope::ScopeArgs;
use crate::{ended, escape, names, note, retry};

/// The command that looks up a job.
#[derive(Debug, clap::Subcommand)]
pub enum JobCommand {
    /// Show what happened to a job: its state for each group, and its timeline.
    Job(Args),
}

/// The arguments of `queen job`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen job orders order-13
  queen job orders order-13 --partition customer-42 --json

Lists every timer, message and dead letter with the ID, and exits with 1 if there is none. In a large queue,
--partition or --key makes it faster. For a batch's finishing job or part, it also shows the batch's state and counts.
`queen cancel --batch` cancels a whole batch.")]
pub struct Args {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// The job's transactionId, or the txn or timer key of its pending timer.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    #[command(flatten)]
    partitions: ScopeArgs,
    /// Only this consumer group.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Print one JSON object per match.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    jobs: Vec<Box<RawValue>>,
    scanned: u64,
    total: Option<u64>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Job {
    partition: String,
    transaction_id: String,
    kind: Option<String>,
    status: String,
    explanation: String,
    offset: Option<u64>,
    created_at: Option<String>,
    timer_key: Option<String>,
    warning: Option<String>,
    batch: Option<Batch>,
    groups: Vec<Group>,
    timeline: Vec<Event>,
    timeline_enabled: bool,
}

#[derive(Deserialize)]
struct Group {
    name: String,
    explanation: String,
    progress: Option<Progress>,
}

#[derive(Deserialize)]
struct Progress {
    value: Box<RawValue>,
    at: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Event {
    at: String,
    consumer_group: Option<String>,
    worker: Option<String>,
    text: String,
    retry_at: Option<String>,
    data: Option<Box<RawValue>>,
}

impl JobCommand {
    /// Runs the command.
    pub fn run(&self) -> ExitCode {
        let Self::Job(args) = self;
        ended(run(args).map(|()| ExitCode::SUCCESS))
    }
}

fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let request = args
        .partitions
        .in_query(Call::get(&["api", "v1", "jobs"]))
        .query("queue", &args.queue)
        .query("transactionId", &args.id)
        .query_some("consumerGroup", args.group.as_ref());
    let mut output = Output::new();
    let mut is_found = false;
    let mut lacks_timeline = false;
    scan(&node, &request, |job, row| {
        if args.json {
            output.json(row)?;
        } else {
            let separator = is_found.then(String::new);
            for line in separator.into_iter().chain(job.lines(args)) {
                output.line(&escape::text(&line))?;
            }
            lacks_timeline |= !job.timeline_enabled && job.offset.is_some();
        }
        is_found = true;
        output.flush()
    })?;
    if args.group.is_some() || !is_found {
        names::warn_if_missing(&node, Some(&args.queue), args.group.as_deref());
    }
    if lacks_timeline {
        note("this queue does not record attempts: the queue option --timeline turns that on");
    }
    if is_found {
        return Ok(());
    }
    let place = args.partitions.describe(&args.queue, None);
    let hidden = if names::is_limited(&node) { ", or this token may not see it" } else { "" };
    let hint = if args.id.contains('/') {
        ". A timer key finds a job only until the timer fires"
    } else {
        ""
    };
    Err(Failure::said(format!(
        "no job {} in {place}: it was never pushed, or it is no longer stored{hidden}{hint}",
        args.id
    )))
}

/// Follows the cursor, and passes every match to `each`. Shows progress on a terminal.
fn scan(
    node: &Node,
    request: &Call,
    mut each: impl FnMut(Job, &RawValue) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let progress = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    let mut call = request.clone();
    let (mut scanned, mut total) = (0, None);
    loop {
        let reply = retry::patiently(|| node.call(&call))?;
        let page: Page = reply.read()?;
        for row in &page.jobs {
            let job = reply.part(row)?;
            progress.suspend(|| each(job, row))?;
        }
        let Some(cursor) = page.next_cursor else { return Ok(()) };
        call = request.clone().query("cursor", cursor);
        scanned += page.scanned;
        total = total.or(page.total);
        progress.set_message(crate::search::progress_text(scanned, total));
    }
}

fn group_name(name: &str) -> &str {
    if name == names::DEFAULT_GROUP { "(no group)" } else { name }
}

impl Job {
    /// The key of its timer, if that is recurring. The ID of a run has that key and the run's time.
    fn schedule_key(&self) -> Option<&str> {
        let (name, _) = self.transaction_id.rsplit_once('@')?;
        self.timer_key.as_deref().filter(|key| *key == name)
    }

    fn lines(&self, Args { queue, connection, .. }: &Args) -> Vec<String> {
        let status = match self.status.as_str() {
            "not_stored" => "no longer stored".to_owned(),
            status => status.replace('_', " "),
        };
        // The commands for a job of a kind take its ID, so only --json has what the broker has chosen.
        let whereabouts = match self.kind {
            Some(_) => Whereabouts::of(&self.partition),
            None => Whereabouts::Partition(&self.partition),
        };
        let is_named = matches!(whereabouts, Whereabouts::Partition(_));
        let place = [
            self.kind.as_ref().map(|kind| format!("kind {kind}")),
            whereabouts.phrase(|name| name),
            self.offset.filter(|_| is_named).map(|offset| format!("offset {offset}")),
            self.timer_key.as_ref().filter(|_| is_named).map(|key| format!("timer {key}")),
            self.created_at.as_ref().map(|at| format!("created {at}")),
        ];
        let place = place.into_iter().flatten().collect::<Vec<_>>().join(", ");
        let mut lines = vec![format!("{}: {status} ({place})", self.transaction_id)];
        if !self.explanation.is_empty() {
            lines.push(format!("  {}", self.explanation));
        }
        if let Some(key) = self.schedule_key() {
            let end = if queue.starts_with('-') || key.starts_with('-') { " --" } else { "" };
            for (purpose, verb) in [("Run it now", "run"), ("End the schedule", "cancel")] {
                let command = format!("queen timer {verb}{end} {} {}", quoted(queue), quoted(key));
                lines.push(format!("  {purpose}: {}", connection.in_command(&command)));
            }
        }
        lines.extend(self.warning.as_ref().map(|warning| format!("  Warning: {warning}")));
        let batch = self.batch.iter().flat_map(|batch| batch.lines(connection));
        lines.extend(batch.map(|line| format!("  {line}")));
        for group in &self.groups {
            lines.push(format!("  {}: {}", group_name(&group.name), group.explanation));
            if let Some(Progress { value, at }) = &group.progress {
                lines.push(format!("    Progress at {at}: {}", escape::json(value.get())));
            }
        }
        if !self.timeline.is_empty() {
            lines.push("  Timeline:".to_owned());
        }
        lines.extend(self.timeline.iter().map(Event::line));
        lines
    }
}

impl Event {
    fn line(&self) -> String {
        let worker = self.worker.as_ref().map(|worker| format!("[{worker}]"));
        let retry = self.retry_at.as_ref().map(|at| format!("(retry at {at})"));
        let cells = [
            Some(self.at.as_str()),
            self.consumer_group.as_deref().map(group_name),
            Some(&self.text),
            retry.as_deref(),
            self.data.as_deref().map(RawValue::get),
            worker.as_deref(),
        ];
        format!("    {}", cells.into_iter().flatten().collect::<Vec<_>>().join("  "))
    }
}
