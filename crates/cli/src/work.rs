//! `queen work`: runs a program for each message, and acknowledges the message according to the exit code.
//!
//! The loop is `queen_client::Worker`. Each of its threads runs programs through a supervisor process:
//!
//! ```text
//!   queen work -- socket -- job-supervisor -- the program -- its descendants
//! ```

mod program;
mod protocol;
mod signals;
mod streams;
mod supervision;
mod supervisor;
mod tree;

use std::ffi::OsString;
use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use queen_client::{Control, Start, Worker, WorkerOptions};

use crate::failure::Failure;
use crate::node::{Connection, Node};
use crate::subscription::Source;
use crate::time::{self, Position};
use crate::{names, note, queue};
use program::Program;
use supervision::Supervisors;

/// The longest lease that the API grants.
const LEASE_SECONDS_MAX: u32 = i32::MAX.cast_unsigned();

/// The arguments of `queen work`.
#[derive(Debug, clap::Args)]
#[command(after_help = r#"Examples:
  queen work orders --group billing --from start -- ./charge.py
  queen work orders --group mail --concurrency 8 -- sh -c 'jq -r .email | ./send-receipt'

The command gets the payload as JSON on standard input, and these variables: QUEEN_MESSAGE_QUEUE, _GROUP, _PARTITION,
_OFFSET, _TRANSACTION_ID, _ATTEMPT, _CREATED_AT and _HEADERS (a JSON object).

Exit code 0 completes the message. Other codes fail it, and the queue's retry policy applies. If the command cannot be
started or exits with 126 or 127, or if the reader of standard output or error has gone, the message is released without counting
the attempt, and `queen work` exits with 1.

A job includes all processes that the command starts. Those that remain two seconds after it exits are ended. If the
lease cannot be renewed, all of them are ended before it expires.

SIGINT or SIGTERM lets running commands finish. A second signal ends them and releases their messages."#)]
pub struct Args {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Consumer group.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: String,
    /// Consume only this partition.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    partition: Option<String>,
    /// Start position for a new consumer group: start, end, a time, or an age such as 10m.
    #[arg(long, value_name = "start|end|TIME")]
    from: Option<Position>,
    /// Receive only matching messages, for example "data.amount > 100". A new group keeps this filter.
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
    /// Maximum number of commands at a time, each for a different partition.
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,
    /// Length of the lease, which is renewed while the command runs.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = time::positive_seconds)]
    lease: u64,
    /// End a command after this time, and fail its message.
    #[arg(long, value_name = "DURATION", value_parser = time::positive_seconds)]
    timeout: Option<u64>,
    /// Exit when the backlog is processed, including messages that wait for a retry or a delay.
    #[arg(long)]
    drain: bool,
    /// Pass a payload that is a JSON string as plain text.
    #[arg(long)]
    text: bool,
    /// The program and its arguments. No shell interprets them.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    #[command(flatten)]
    connection: Connection,
}

impl Args {
    fn source(&self) -> Source<'_> {
        Source {
            queue: &self.queue,
            partition: self.partition.as_deref(),
            group: Some(&self.group),
            from: self.from.as_ref(),
            filter: self.filter.as_deref(),
        }
    }

    fn options(&self) -> WorkerOptions {
        let mut options = WorkerOptions::new(&self.queue, &self.group);
        options.partition.clone_from(&self.partition);
        options.filter.clone_from(&self.filter);
        options.start = self.from.as_ref().map(|from| match from {
            Position::Start => Start::Oldest,
            Position::End => Start::End,
            Position::Time(time) => Start::Time(time.to_string()),
        });
        // The parser has rejected zero for both.
        options.concurrency = NonZeroU16::new(self.concurrency).unwrap_or(NonZeroU16::MIN);
        let lease = u32::try_from(self.lease).unwrap_or(u32::MAX).min(LEASE_SECONDS_MAX);
        options.lease_seconds = NonZeroU32::new(lease).unwrap_or(NonZeroU32::MIN);
        options.drain = self.drain;
        options
    }
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let (name, arguments) =
        args.command.split_first().ok_or_else(|| Failure::said("give a command after --"))?;
    if std::env::var_os(supervisor::VARIABLE).is_some() {
        return supervisor::run(name, arguments, args.timeout.map(Duration::from_secs))
            .map_err(|error| Failure::said(format!("cannot supervise jobs: {error}")));
    }
    program::check(name)?;
    let node = Node::new(&args.connection)?;
    let worker = Worker::new(&node, args.options()).on_event(|event| note(&event.to_string()));
    let control = worker.control();
    let supervisors = Supervisors::new()
        .map_err(|error| Failure::said(format!("cannot supervise jobs: {error}")))?;
    let signals = signals::handle(control.clone())
        .map_err(|error| Failure::said(format!("cannot handle signals: {error}")))?;
    let result = check(args, &node).and_then(|()| {
        let result = worker.run(|| match supervisors.start() {
            Ok(it) => Ok(Program { args, name, control: control.clone(), supervisor: Some(it) }),
            Err(error) => Err(format!("cannot start a job supervisor: {error}")),
        });
        // Standard output belongs to the commands.
        note(&summary(&control));
        result.map_err(|error| Failure::said(error.to_string()))
    });
    signals.close();
    result
}

fn summary(control: &Control) -> String {
    let counts = format!("completed {}, failed {}", control.completed(), control.failed());
    match control.released() {
        0 => counts,
        released => format!("{counts}, released {released}"),
    }
}

/// Fails for a wrong address, certificate or token, and warns about names and flags. A node that is only unavailable is
/// not checked further, because the worker waits for it.
fn check(args: &Args, node: &Node) -> Result<(), Failure> {
    let Args { queue, group, .. } = args;
    if args.partition.is_some() && args.concurrency > 1 {
        note(
            "warning: --concurrency has no effect with --partition, because a partition is processed in order",
        );
    }
    let probe = match names::if_permitted(node.call(&names::probe(queue)?)) {
        Err(error) if error.is_passing || error.status.is_some_and(|status| status >= 500) => {
            return Ok(());
        }
        probe => probe?,
    };
    if args.source().warn(node, probe.as_ref())?
        && args.from.is_none()
        && !names::is_limited(node)
        && queue::detail(node, queue).is_ok_and(|detail| !detail.has_preset())
    {
        note(&format!(
            "group {group} is new and starts at the node's default position, normally the end of the queue: \
             to process older messages, run `queen group seek`"
        ));
    }
    Ok(())
}
