//! The command line for people: what it asks of a running node goes over HTTP, as any client's calls do.
//!
//! ```text
//!   push, pop, tail, queues, groups, dlq, backup   one file each: its arguments, what it asks, what it prints
//!   node    calls and their failures        retry   what is asked again
//!   output  standard output                 table   aligned columns       escape   nothing drives a terminal
//! ```
//!
//! Rows and messages go to standard output, everything else to standard error.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "a `Failure` is a message for the user")]

pub mod backup;
mod dlq;
pub mod escape;
pub mod failure;
pub mod fatal;
mod groups;
mod lines;
mod node;
pub mod output;
mod pop;
mod push;
mod queues;
mod retry;
pub mod table;
mod tail;
pub mod watch;

use std::io::Write;
use std::process::ExitCode;

use clap::Subcommand;

use failure::Failure;

/// Commands that connect to a running node.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Push messages: one from the command line, or one per line of standard input.
    Push(push::Args),
    /// Pop messages, print them and acknowledge them.
    Pop(pop::Args),
    /// Print messages as they are pushed, without consuming them.
    Tail(tail::Args),
    /// List queues, or the partitions of one queue.
    Queues(queues::Args),
    /// List consumer groups and their lag, or show one group by partition.
    Groups(groups::Args),
    /// Back up a running node without pausing it.
    Backup(backup::Args),
    /// List, replay or delete dead letters.
    Dlq(dlq::Args),
}

/// Does it; a failure is one line on standard error.
pub fn run(command: &Command) -> ExitCode {
    let done = match command {
        Command::Backup(args) => return ended(backup::run(args)),
        Command::Push(args) => push::run(args),
        Command::Pop(args) => pop::run(args),
        Command::Tail(args) => tail::run(args),
        Command::Queues(args) => queues::run(args),
        Command::Groups(args) => groups::run(args),
        Command::Dlq(args) => dlq::run(args),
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

/// One line on standard error.
pub fn note(text: &str) {
    let line = format!("queen: {}\n", escape::text(text));
    // Nobody reads standard error: then there is nobody to tell.
    std::io::stderr().write_all(line.as_bytes()).unwrap_or_default();
}

/// A number of things: `1 message`, `2 messages`.
pub fn counted(count: u64, thing: &str) -> String {
    if count == 1 { format!("1 {thing}") } else { format!("{count} {thing}s") }
}
