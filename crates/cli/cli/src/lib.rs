//! The client commands of `queen`. They call a running node over HTTP, as any other client does.
//!
//! Each command has one module with its arguments, requests and output. They share these modules:
//!
//! ```text
//!   node     requests and their errors      retry     repeating a request    names   "did you mean"
//!   input    JSON, CSV and text input       time      times and durations
//!   output   standard output                table     aligned columns        escape  text that is safe for a terminal
//!   scope    --key, --partition, --prefix
//! ```
//!
//! Results go to standard output. Progress, warnings and errors go to standard error.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "a `Failure` is a message for the user")]

mod ack;
mod activity;
mod apply;
pub mod backup;
mod batch;
mod check;
mod cluster;
mod delivery;
mod dlq;
pub mod fatal;
mod group;
mod groups;
pub mod interrupt;
mod job;
mod keys;
mod kv;
mod lag;
mod limits;
mod names;
mod pop;
mod push;
mod queue;
mod queues;
mod removal;
mod scope;
mod search;
mod standby;
mod status;
mod subscription;
mod tail;
mod time;
mod timer;
mod usage;
pub mod watch;
mod work;

use std::process::ExitCode;

pub use check::Check;
use clap::Subcommand;
pub use delivery::DeliveryCommand;
pub use job::JobCommand;
pub use limits::LimitsCommand;
use queen_cli_node::{self as node, retry};
use queen_input as input;
pub use queen_terminal::output::note;
use queen_terminal::{confirm, escape, failure, headers, output, payload, table};
pub use removal::{Export, RemovalCommand};
pub use status::StatusCommand;
pub use usage::UsageCommand;

use failure::Failure;

/// Commands that connect to a running node.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Push messages: one from the command line, or many from JSON Lines, JSON or CSV.
    Push(push::Args),
    /// Enqueue jobs of a kind: one from the command line, or many from JSON Lines, JSON or CSV.
    Enqueue(Box<push::job::Args>),
    /// Pop messages, print them and acknowledge them.
    Pop(pop::Args),
    /// Acknowledge, fail or dead-letter messages.
    Ack(ack::Args),
    /// Run a program for each message, and acknowledge by its exit code.
    Work(work::Args),
    /// Find messages by transactionId or payload text.
    Search(search::Args),
    /// Print messages as they are pushed, without consuming them.
    Tail(tail::Args),
    /// List queues, or the partitions of one queue.
    Queues(queues::Args),
    /// Create, configure, inspect or delete a queue.
    Queue(queue::Args),
    /// List consumer groups and their lag, or show one group by partition.
    Groups(groups::Args),
    /// Inspect, move or delete a consumer group.
    Group(group::Args),
    /// List lagging partitions, and explain why each is not moving.
    Lag(lag::Args),
    /// Read and write the key-value store.
    Kv(kv::Args),
    /// Schedule, list, run or cancel timers.
    Timer(timer::Args),
    /// Show the cluster's health, change its members, or transfer the leadership.
    Cluster(cluster::Args),
    /// Show the link to a standby cluster, switch over to it, promote it, or fence a former source.
    Standby(standby::Args),
    /// Back up a running node without pausing it.
    Backup(backup::Args),
    /// List, replay or delete dead letters.
    Dlq(Box<dlq::Args>),
}

/// Does it; a failure is one line on standard error.
pub fn run(command: &Command) -> ExitCode {
    let done = match command {
        Command::Backup(args) => return ended(backup::run(args)),
        Command::Push(args) => push::run(args),
        Command::Enqueue(args) => push::job::run(args),
        Command::Pop(args) => pop::run(args),
        Command::Tail(args) => tail::run(args),
        Command::Queues(args) => queues::run(args),
        Command::Groups(args) => groups::run(args),
        Command::Dlq(args) => dlq::run(args),
        Command::Ack(args) => ack::run(args),
        Command::Work(args) => work::run(args),
        Command::Search(args) => search::run(args),
        Command::Queue(args) => queue::run(args),
        Command::Group(args) => group::run(args),
        Command::Lag(args) => lag::run(args),
        Command::Kv(args) => kv::run(args),
        Command::Timer(args) => timer::run(args),
        Command::Cluster(args) => cluster::run(args),
        Command::Standby(args) => standby::run(args),
    };
    ended(done.map(|()| ExitCode::SUCCESS))
}

/// The exit code of a command; a failure is said.
pub fn ended(done: Result<ExitCode, Failure>) -> ExitCode {
    match done {
        Ok(code) => code,
        // The reader of standard output has seen enough.
        Err(Failure::ReaderGone) => ExitCode::SUCCESS,
        Err(Failure::Said(text)) => {
            note(&text);
            ExitCode::FAILURE
        }
    }
}

/// A number of things: `1 message`, `2 messages`.
pub fn counted(count: u64, thing: &str) -> String {
    if count == 1 { format!("1 {thing}") } else { format!("{count} {thing}s") }
}
