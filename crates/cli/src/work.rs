//! `queen work`: runs a program for each message, and acknowledges the message according to the exit code.
//!
//! Each worker is a thread with its own connection. The broker leases a partition to one worker at a time, which keeps
//! the order within it.

mod acks;
mod program;
mod watchdog;
mod worker;

use std::ffi::OsString;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::Instant;

use clap::builder::NonEmptyStringValueParser;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::failure::Failure;
use crate::node::{Connection, Node};
use crate::subscription::Source;
use crate::time::{self, Position};
use crate::{names, note};
use acks::Acks;
use worker::Worker;

/// The arguments of `queen work`.
#[derive(Debug, clap::Args)]
#[command(after_help = r#"Examples:
  queen work orders --group billing --from start -- ./charge.py
  queen work orders --group mail --concurrency 8 -- sh -c 'jq -r .email | ./send-receipt'

The command gets the payload as JSON on standard input, and these variables: QUEEN_MESSAGE_QUEUE, _GROUP, _PARTITION,
_OFFSET, _TRANSACTION_ID, _ATTEMPT and _CREATED_AT.

Exit code 0 completes the message. Other codes fail it, and the queue's retry policy applies. If the command cannot be
started or exits with 126 or 127, the message is released and `queen work` exits with 1.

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
        }
    }
}

/// The state that all workers share.
#[derive(Debug, Default)]
struct Shared {
    /// The number of SIGINT and SIGTERM signals received.
    signals: AtomicU64,
    has_failed: AtomicBool,
    /// Whether `--drain` has reported that it waits.
    has_waited: AtomicBool,
    /// Workers that hold a message.
    busy: AtomicU64,
    completed: AtomicU64,
    failed: AtomicU64,
}

impl Shared {
    fn is_stopping(&self) -> bool {
        self.signals.load(SeqCst) > 0 || self.has_failed.load(SeqCst)
    }
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let (program, arguments) =
        args.command.split_first().ok_or_else(|| Failure::said("give a command after --"))?;
    program::check(program)?;
    let node = Node::new(&args.connection)?;
    args.source().check(&node, Instant::now())?;
    warn_about_flags(args, &node)?;
    let mut signals = Signals::new([SIGINT, SIGTERM])
        .map_err(|error| Failure::said(format!("cannot handle signals: {error}")))?;
    let signal_handle = signals.handle();
    let shared = Shared::default();
    let work = || {
        Node::new(&args.connection)
            .and_then(|node| {
                let acks = Acks::default();
                Worker { args, program, arguments, shared: &shared, node, acks }.run()
            })
            .inspect_err(|_| shared.has_failed.store(true, SeqCst))
    };
    let results: Vec<Result<(), Failure>> = thread::scope(|scope| {
        scope.spawn(|| {
            for _ in signals.forever() {
                note(match shared.signals.fetch_add(1, SeqCst) {
                    0 => "stopping after the running commands; signal again to end them",
                    _ => "ending the running commands",
                });
            }
        });
        let workers: Vec<_> = (0..args.concurrency).map(|_| scope.spawn(work)).collect();
        let results: Vec<_> = workers.into_iter().map(thread::ScopedJoinHandle::join).collect();
        signal_handle.close();
        results
            .into_iter()
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    // Standard output belongs to the commands.
    note(&format!(
        "completed {}, failed {}",
        shared.completed.load(SeqCst),
        shared.failed.load(SeqCst)
    ));
    results.into_iter().collect()
}

fn warn_about_flags(args: &Args, node: &Node) -> Result<(), Failure> {
    let Args { queue, group, .. } = args;
    if args.partition.is_some() && args.concurrency > 1 {
        note(
            "warning: --concurrency has no effect with --partition, because a partition is processed in order",
        );
    }
    if args.from.is_none()
        && names::subscriptions(node)?
            .iter()
            .all(|row| (&row.name, &row.queue_name) != (group, queue))
        && !names::is_limited(node)
    {
        note(&format!(
            "group {group} is new and starts at the node's default position, normally the end of the queue: \
             to process older messages, run `queen group seek`"
        ));
    }
    Ok(())
}
