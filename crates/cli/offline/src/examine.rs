//! Commands on a data directory at rest. None of them writes a byte into it.
//!
//! ```text
//!   doctor   what a start would make of it, and every byte    log   the records of one file    store   the rows
//!   lock     no node may be at work                            lines   fields as text or JSON
//! ```

pub(crate) mod doctor;
mod history;
mod lines;
pub(crate) mod lock;
mod log;
mod store;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use queen_config::Environment;

/// Commands that inspect a data directory.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check a data directory: verify all data, and report whether a node would start and what it would repair.
    Doctor(doctor::Args),
    /// Inspect the queue logs.
    Log(LogArgs),
    /// Inspect the store.
    Store(StoreArgs),
}

/// The arguments of `queen log`.
#[derive(Debug, Args)]
pub struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    /// Print the records of a file: .qlog, .qidx or .qhsh.
    Dump(log::Args),
}

/// The arguments of `queen store`.
#[derive(Debug, Args)]
pub struct StoreArgs {
    #[command(subcommand)]
    command: StoreCommand,
}

#[derive(Debug, Subcommand)]
enum StoreCommand {
    /// Print the rows of the last checkpoint.
    Dump(store::Args),
    /// Print the names of the backups that belong to the history of another.
    #[command(hide = true)]
    SameHistory(history::Args),
}

/// Does it.
pub fn run(command: &Command, environment: &Environment) -> ExitCode {
    queen_cli::ended(match command {
        Command::Doctor(args) => doctor::run(args, environment),
        Command::Log(LogArgs { command: LogCommand::Dump(args) }) => log::run(args),
        Command::Store(StoreArgs { command: StoreCommand::Dump(args) }) => store::run(args),
        Command::Store(StoreArgs { command: StoreCommand::SameHistory(args) }) => {
            history::run(args)
        }
    })
}
