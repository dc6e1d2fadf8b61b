//! `queen status` and `queen workers`: whether the work gets done, and who does it.

mod workers;

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::keys::{job_time, percent};
use crate::node::{Call, Connection, Node};
use crate::output::Output;
use crate::table::Column::{Number, Text};
use crate::table::{Table, or_dash};
use crate::{counted, ended, escape, names, note};

const FIRING: u8 = 3;
const INCOMPLETE: u8 = 4;

/// Commands about the state of the work.
#[derive(Debug, clap::Subcommand)]
pub enum StatusCommand {
    /// Say whether the work gets done, and what needs attention.
    Status(Args),
    /// List the workers of each consumer group, and the jobs that they are running.
    Workers(workers::Args),
}

/// The arguments of `queen status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen status
  queen status orders
  queen status --ignore dead_letters >/dev/null || echo 'somebody should look'

Findings are listed worst first. A note never fires. Workers may scale to zero or run from cron, so a finding
about a missing worker or a wait fires only after 15 minutes. The rates are those of the last minute.

Exit codes:
  0  no finding fires
  1  no node could be asked, the token was rejected, or the queue does not exist
  3  a finding fires
  4  no finding fires, but the queues could not be checked")]
pub struct Args {
    /// Leave out the findings about other queues.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Findings with these codes do not change the exit code.
    #[arg(long, value_name = "CODE,...", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl StatusCommand {
    /// Runs the command.
    pub fn run(&self) -> ExitCode {
        ended(match self {
            Self::Status(args) => status(args),
            Self::Workers(args) => workers::run(args).map(|()| ExitCode::SUCCESS),
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    findings: Vec<Finding>,
    total: usize,
    firing_codes: Vec<String>,
    incomplete_reason: Option<String>,
    limited: bool,
    workers_known: bool,
    queues: Vec<QueueState>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Finding {
    code: String,
    severity: String,
    firing: bool,
    cause: String,
    effect: String,
    next_step: String,
    command: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct QueueState {
    queue: String,
    state: String,
    workers: Option<u64>,
    pushed_per_second: f64,
    completed_per_second: f64,
    failure_rate: Option<f64>,
    job_seconds: Option<f64>,
}

fn status(args: &Args) -> Result<ExitCode, Failure> {
    let node = Node::new(&args.connection)?;
    let call = Call::get(&["api", "v1", "resources", "findings"])
        .query_some("queue", args.queue.as_ref())
        .query("queues", true);
    let reply = node.call(&call)?;
    let report: Report = reply.read()?;
    let is_complete = report.incomplete_reason.is_none();
    if is_complete && report.queues.is_empty() {
        names::require(&node, args.queue.as_deref(), None)?;
    }
    let mut output = Output::new();
    let printed = if args.json {
        output.json(reply.read::<&RawValue>()?)
    } else {
        print(&report, &args.connection, &mut output)
    };
    // A closed pipe must not turn findings into a pass.
    if let Err(failure @ Failure::Said(_)) = printed.and_then(|()| output.flush()) {
        return Err(failure);
    }
    if report.limited && !args.json {
        note("the token has grants, so findings about other queues, groups and keys are left out");
    }
    let firing: Vec<&str> =
        report.firing_codes.iter().filter(|it| !args.ignore.contains(it)).map(|it| &**it).collect();
    // A newer broker may have more codes, so an unknown one is not an error.
    for code in &args.ignore {
        if let Some(question) = names::did_you_mean(code, firing.iter().copied()) {
            note(&format!("--ignore {code} matches no finding: {question}"));
        }
    }
    Ok(match (!firing.is_empty(), is_complete) {
        (true, _) => FIRING.into(),
        (false, false) => INCOMPLETE.into(),
        (false, true) => ExitCode::SUCCESS,
    })
}

fn print(report: &Report, connection: &Connection, output: &mut Output) -> Result<(), Failure> {
    let mut lines = vec![headline(report)];
    for Finding { code, severity, firing, cause, effect, next_step, command } in &report.findings {
        let label = match (&**severity, firing) {
            ("info", _) => "note".to_owned(),
            (_, false) => format!("{severity}, not firing yet"),
            _ => severity.clone(),
        };
        lines.extend([String::new(), format!("{code} ({label}): {cause}")]);
        lines.extend([effect, next_step].map(|text| format!("  {text}")));
        let with_flags = |command: &String| {
            if command.ends_with(" --help") {
                command.clone()
            } else {
                connection.in_command(command)
            }
        };
        lines.extend(command.as_ref().map(|command| format!("  $ {}", with_flags(command))));
    }
    if report.total > report.findings.len() {
        let rest = counted((report.total - report.findings.len()) as u64, "more finding");
        lines.extend([String::new(), format!("Not listed: {rest}. Name a queue to see its own.")]);
    }
    lines.iter().try_for_each(|line| output.line(&escape::text(line)))?;
    if report.queues.is_empty() {
        return Ok(());
    }
    output.line("")?;
    let table = Table::of(&report.queues, |row| {
        [
            Text("QUEUE").with(&row.queue),
            Text("STATE").with(&row.state),
            Number("WORKERS").with(row.workers.map_or("unknown".to_owned(), |it| it.to_string())),
            Number("PUSHED/S").with(format!("{:.1}", row.pushed_per_second)),
            Number("COMPLETED/S").with(format!("{:.1}", row.completed_per_second)),
            Number("FAILED").with(or_dash(row.failure_rate.map(percent))),
            Number("JOB").with(or_dash(row.job_seconds.map(job_time))),
        ]
    });
    output.table(&table, "")
}

fn headline(report: &Report) -> String {
    let issues = report.findings.iter().filter(|it| it.severity != "info").count();
    let is_cut = report.total > issues && issues == report.findings.len();
    let verdict = match issues {
        0 if report.incomplete_reason.is_some() => "The state is unknown.".to_owned(),
        0 if report.limited => "No issues detected in what this token may see.".to_owned(),
        0 if report.total > 0 => {
            format!("No issues detected, and {}.", counted(report.total as u64, "note"))
        }
        0 => "No issues detected.".to_owned(),
        1 => "1 issue needs attention.".to_owned(),
        _ => format!("{}{issues} issues need attention.", if is_cut { "At least " } else { "" }),
    };
    match &report.incomplete_reason {
        Some(reason) => format!("{verdict} {reason}"),
        None if !report.workers_known && !report.queues.is_empty() => {
            format!("{verdict} The leader is new, and may not have seen every worker yet.")
        }
        None => verdict,
    }
}
