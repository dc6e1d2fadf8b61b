//! `queen work`: runs a program for each message, and acknowledges the message according to the exit code. With
//! `--post`, it sends the message to an HTTP endpoint instead.
//!
//! The loop is `queen_client::Worker`, and the handlers are in `queen_work`.

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use queen_client::{ClientOptions, Control, Handler, Start, Worker};
use queen_input::durations;
use queen_work::{Endpoint, EndpointFlags, Program, Settings};

use crate::failure::Failure;
use crate::node::{Connection, Node};
use crate::subscription::Source;
use crate::time::Position;
use crate::{names, note};

/// The time for a response is the lease's length, within these limits.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(90);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// At the highest concurrency, enough for a job, a blocked write to standard error and two name lookups each.
const THREADS_MAX: usize = 1100;

/// The arguments of `queen work`.
#[derive(Debug, clap::Args)]
#[command(after_help = r#"Examples:
  queen work orders --group billing --stop-timeout 25s --capture-stderr -- ./charge.py
  queen work orders --group mail --concurrency 8 -- sh -c 'jq -r .email | ./send-receipt'
  queen work orders --group shop --post https://shop.example.com/hooks --secret-file hook.secret

The command gets the payload as JSON on standard input, and these variables: QUEEN_MESSAGE_QUEUE, _GROUP, _PARTITION,
_OFFSET, _TRANSACTION_ID, _ATTEMPT, _CREATED_AT and _HEADERS (a JSON object).

Exit code 0 completes the message. Other codes fail it, and the queue's retry policy applies. If the command cannot be
started or exits with 126 or 127, or if the reader of standard output or error has gone, the message is released without counting
the attempt, and `queen work` exits with 1.

A job includes all processes that the command starts; outside Linux, only those that stay in its process group. Those
that remain two seconds after it exits are ended. If the lease cannot be renewed, all of them are ended before it expires.

SIGINT or SIGTERM lets running commands finish. A second signal, or --stop-timeout, ends them and releases their messages.
If the queue's maxDeliveries is 1, those become dead letters.

With --post, each payload is the body of a request that is signed by the Standard Webhooks scheme. A 2xx response
completes the message. 429 and 503 with Retry-After postpone it. Anything else fails it, including a redirect."#)]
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
    /// Start position for a new consumer group: start, end, a time, or an age such as 10m. The default is start, unless the
    /// group's name looks like a misspelling of another's.
    #[arg(long, value_name = "start|end|TIME")]
    from: Option<Position>,
    /// Receive only matching messages, for example "data.amount > 100". A new group keeps this filter.
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
    /// Maximum number of commands at a time. An ordered partition runs one.
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,
    /// Length of the lease, which is renewed while the command runs.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = durations::positive_seconds)]
    lease: u64,
    /// End a command after this time, and fail its message. With --post, the default is 30s.
    #[arg(long, value_name = "DURATION", value_parser = durations::positive_seconds)]
    timeout: Option<u64>,
    /// End the jobs that still run this long after SIGINT or SIGTERM, and release their messages.
    #[arg(long, value_name = "DURATION", value_parser = durations::positive_seconds)]
    stop_timeout: Option<u64>,
    /// Maximum length of a long poll. Keep it below the read timeout of any proxy.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = durations::positive_seconds)]
    poll_timeout: u64,
    /// Exit when the backlog is processed, including messages that wait for a retry or a delay.
    #[arg(long)]
    drain: bool,
    /// Pass a payload that is a JSON string as plain text.
    #[arg(long)]
    text: bool,
    /// Add the last 2 KiB of the command's standard error to the error of a failed message.
    #[arg(long, conflicts_with = "post")]
    capture_stderr: bool,
    #[command(flatten)]
    endpoint: EndpointFlags,
    /// The program and its arguments. No shell interprets them.
    #[arg(last = true, required_unless_present = "post", value_name = "COMMAND")]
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

    fn worker(&self, node: &Node, handler: impl Handler) -> Result<Worker, Failure> {
        let lease = Duration::from_secs(self.lease);
        let options = ClientOptions::default()
            .timeout(lease.clamp(TIMEOUT_MIN, TIMEOUT_MAX))
            .max_pause(RETRY_PAUSE_MAX);
        let mut worker = node
            .client(options)?
            .worker(&self.queue, &self.group, handler)
            .concurrency(self.concurrency)
            .lease(lease)
            .poll_timeout(Duration::from_secs(self.poll_timeout))
            .strict_stop()
            .spare_leases(false)
            // Standard error can be a full pipe, and other leases must still be renewed.
            .on_event(|event| tokio::task::block_in_place(|| note(&event.to_string())));
        if let Some(from) = &self.from {
            worker = worker.start(match from {
                Position::Start => Start::Oldest,
                Position::End => Start::End,
                Position::Time(time) => Start::Time(time.to_string()),
            });
        }
        if let Some(partition) = &self.partition {
            worker = worker.partition(partition);
        }
        if let Some(seconds) = self.stop_timeout {
            worker = worker.stop_timeout(Duration::from_secs(seconds));
        }
        if let Some(filter) = &self.filter {
            worker = worker.filter(filter);
        }
        Ok(if self.drain { worker.drain() } else { worker })
    }
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let settings = Settings {
        queue: args.queue.clone(),
        group: args.group.clone(),
        timeout: args.timeout,
        is_text: args.text,
        note,
    };
    if let Some(endpoint) = Endpoint::new(&args.endpoint, &settings).map_err(Failure::said)? {
        return work(args, &Node::new(&args.connection)?, endpoint);
    }
    let (name, arguments) =
        args.command.split_first().ok_or_else(|| Failure::said("give a command after --"))?;
    let cannot_supervise = |error| Failure::said(format!("cannot supervise jobs: {error}"));
    if queen_work::is_supervisor() {
        let timeout = args.timeout.map(Duration::from_secs);
        return queen_work::supervise(name, arguments, timeout, args.capture_stderr)
            .map_err(cannot_supervise);
    }
    queen_work::check_program(name).map_err(Failure::said)?;
    let node = Node::new(&args.connection)?;
    work(args, &node, Program::new(&settings, name).map_err(cannot_supervise)?)
}

fn work(args: &Args, node: &Node, handler: impl Handler) -> Result<(), Failure> {
    let worker = args.worker(node, handler)?;
    let control = worker.control();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .max_blocking_threads(THREADS_MAX)
        .enable_all()
        .build()
        .map_err(|error| Failure::said(format!("cannot start the worker: {error}")))?;
    let signals = queen_work::handle_signals(control.clone(), note)
        .map_err(|error| Failure::said(format!("cannot handle signals: {error}")))?;
    let result = check(args, node).and_then(|()| {
        queen_work::report_ready(note);
        let result = runtime.block_on(worker.run());
        // Standard output belongs to the commands.
        note(&summary(&control));
        result.map_err(|error| Failure::said(error.to_string()))
    });
    // A renewal that is no longer needed can still be waiting for the network.
    runtime.shutdown_background();
    signals.close();
    result
}

fn summary(control: &Control) -> String {
    let mut parts = vec![format!("completed {}, failed {}", control.completed(), control.failed())];
    for (name, count) in [("postponed", control.postponed()), ("released", control.released())] {
        parts.extend((count > 0).then(|| format!("{name} {count}")));
    }
    parts.join(", ")
}

/// Fails for a wrong address, certificate or token, and warns about names and flags. A node that is only unavailable is
/// not checked further, because the worker waits for it.
fn check(args: &Args, node: &Node) -> Result<(), Failure> {
    let is_ordered = |name: &str| {
        let name = queen_model::PartitionName::new(name);
        !(name.is_spread() || name.looks_like_line())
    };
    if args.partition.as_deref().is_some_and(is_ordered) && args.concurrency > 1 {
        note(
            "warning: --concurrency has no effect with --partition, because a partition is processed in order",
        );
    }
    let probe = match names::if_permitted(node.call(&names::probe(&args.queue)?)) {
        Err(error) if error.is_passing || error.status.is_some_and(|status| status >= 500) => {
            return Ok(());
        }
        probe => probe?,
    };
    args.source().warn(node, probe.as_ref())
}
