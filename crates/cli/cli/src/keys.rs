//! `queen keys`: the backlog of each key, and what holds it.

use clap::builder::NonEmptyStringValueParser;
use queen_shell::quoted;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::output::Output;
use crate::scope::ScopeArgs;
use crate::table::Column::{Number, Text};
use crate::table::{Table, or_dash};
use crate::{counted, names, note};

/// The arguments of `queen keys`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen keys
  queen keys orders --sort backlog
  queen keys orders --sort share      # who is using the workers?
  queen keys orders --search acme --json

A queue has keys once its limits have a separator: `queen limits set orders --separator /`.
Without one, only its partitions that need a person are listed.
A ! marks the keys that need a person, which are listed first. Keys that wait for a pause or a limit follow the other backlogs.
WAIT is the age of the oldest unacknowledged message.
WORKERS is the key's share of its queue's busy workers over about a minute, and JOB is its usual time for one message.
FAILED is the share of its last 32 attempts that has failed.
`queen lag QUEUE --key KEY` explains each partition of a key.")]
pub struct Args {
    /// Only this queue.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Count only the backlogs of this consumer group.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    #[command(flatten)]
    partitions: ScopeArgs,
    /// Only customer keys that contain this text, in any case.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    search: Option<String>,
    /// The order of the rows.
    #[arg(long, value_parser = ["attention", "backlog", "wait", "share", "key"], default_value = "attention")]
    sort: String,
    /// Maximum number of rows.
    #[arg(long, value_name = "N", default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// Number of rows to skip.
    #[arg(long, value_name = "N", default_value_t = 0)]
    offset: u32,
    /// Print the result as a JSON array.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page<'a> {
    #[serde(borrow)]
    keys: &'a RawValue,
    total: u64,
    truncated: bool,
    incomplete: bool,
    stats_age: u64,
    #[serde(default)]
    keyless_spread_queues: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    queue: String,
    key: String,
    separator: String,
    backlog: u64,
    held_partitions: u64,
    dead_letters: u64,
    oldest_wait_seconds: u64,
    needs_attention: bool,
    paused: bool,
    reason: Option<String>,
    explanation: Option<String>,
    consumer_group: Option<String>,
    last_error: Option<LastError>,
    rate_per_second: Option<f64>,
    max_in_flight: Option<u32>,
    max_backlog: Option<u64>,
    last_refused_at: Option<String>,
    worker_share: Option<f64>,
    job_seconds: Option<f64>,
    failure_rate: Option<f64>,
}

#[derive(Deserialize)]
struct LastError {
    error: String,
}

impl Row {
    fn limit(&self) -> String {
        let rate = self.rate_per_second.map(|rate| format!("{rate}/s"));
        let in_flight = self.max_in_flight.map(|count| format!("{count} in flight"));
        or_dash(rate.into_iter().chain(in_flight).reduce(|a, b| format!("{a}, {b}")))
    }

    /// The command for a partition of a queue without keys, where `--key` would be refused.
    fn advice(&self, connection: &Connection) -> Option<String> {
        let group = self.consumer_group.as_ref().filter(|_| self.separator.is_empty())?;
        let (verb, purpose, action) = match self.held_partitions {
            0 => ("lag", "to see its error", ""),
            _ => ("unblock", "to retry its job", " retry"),
        };
        let [group, partition, queue] = [group, &self.key, &self.queue].map(|it| quoted(it));
        let end = if self.queue.starts_with('-') { " --" } else { "" };
        let command =
            format!("queen {verb} --group={group} --partition={partition}{end} {queue}{action}");
        Some(format!(
            "queue {} has no separator, so {} is a partition: {purpose}, run {}",
            self.queue,
            self.key,
            connection.in_command(&command)
        ))
    }

    fn explained(&self) -> String {
        let held = self.held_partitions;
        let error = self.last_error.as_ref().filter(|last| !last.error.is_empty());
        let sentences = [
            self.explanation.clone(),
            (held > 1).then(|| format!("{held} partitions are held.")),
            (self.dead_letters > 0)
                .then(|| format!("It has {}.", counted(self.dead_letters, "dead letter"))),
            self.last_refused_at.as_ref().map(|at| format!("A push was refused at {at}.")),
            error.map(|last| format!("Last error: {}", last.error)),
        ];
        sentences.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    names::require(&node, args.queue.as_deref(), args.group.as_deref())?;
    let call = Call::get(&["api", "v1", "resources", "keys"])
        .query_some("queue", args.queue.as_ref())
        .query_some("consumerGroup", args.group.as_ref())
        .query_some("search", args.search.as_ref())
        .query("partitions", true)
        .query("sort", &args.sort)
        .query("limit", args.limit)
        .query("offset", args.offset);
    let reply = node.call(&args.partitions.in_query(call))?;
    let page: Page<'_> = reply.read()?;
    let mut output = Output::new();
    let mut advice = None;
    if args.json {
        output.json(page.keys)?;
    } else {
        let rows: Vec<Row> = reply.part(page.keys)?;
        output.table(&table(&rows), "no keys")?;
        advice = rows.iter().find_map(|row| row.advice(&args.connection));
    }
    output.flush()?;
    advice.as_deref().inspect(|advice| note(advice));
    for queue in &page.keyless_spread_queues {
        note(&format!(
            "warning: queue {queue} has spread jobs without a key. Each of their partitions counts \
             as a key, so they crowd out the real keys: push them with a key"
        ));
    }
    if page.truncated {
        let next = args.offset.saturating_add(args.limit);
        note(&format!("there are {} keys: continue with --offset {next}", page.total));
    }
    if page.incomplete {
        note("a queue has too many keys to list: all that are held or failing are included");
    }
    if page.stats_age > 0 {
        note(&format!("the figures were counted {} ago", queen_time::span(page.stats_age)));
    }
    if page.total == 0 && args.search.is_none() && !names::is_limited(&node) {
        note("only a queue whose limits have a separator has keys: see `queen keys --help`");
    }
    Ok(())
}

pub(crate) fn percent(share: f64) -> String {
    format!("{:.1}%", share * 1e2)
}

pub(crate) fn job_time(seconds: f64) -> String {
    match seconds {
        ..0.001 => "<1ms".to_owned(),
        ..1.0 => format!("{:.0}ms", seconds * 1e3),
        _ => format!("{seconds:.1}s"),
    }
}

fn table(rows: &[Row]) -> Table {
    Table::of(rows, |row| {
        let reason = row.reason.as_deref().or_else(|| row.paused.then_some("paused"));
        [
            Text("!").with(if row.needs_attention { "!" } else { "" }),
            Text("QUEUE").with(&row.queue),
            Text("KEY").with(if row.key.is_empty() { "(empty)" } else { &row.key }),
            Text("GROUP").with(or_dash(row.consumer_group.as_ref())),
            Number("BACKLOG").with(row.backlog),
            Number("WAIT").with(or_dash(
                (row.backlog > 0).then(|| queen_time::span(row.oldest_wait_seconds)),
            )),
            Number("WORKERS").with(or_dash(row.worker_share.map(percent))),
            Number("JOB").with(or_dash(row.job_seconds.map(job_time))),
            Text("LIMIT").with(row.limit()),
            Number("CAP").with(or_dash(row.max_backlog)),
            Text("REASON").with(or_dash(reason)),
            Number("FAILED").with(or_dash(row.failure_rate.map(percent))),
            Text("EXPLANATION").with(row.explained()),
        ]
    })
}
