//! The program: settings, boot, signals, exit codes. Everything that does work is in the other crates.

#![forbid(unsafe_code)]

mod announce;
mod auth;
mod cli;
mod dev;
mod help;
mod kafka;
mod listen;
mod mistyped;
mod node;
mod runtime;
mod service;
mod standby;
mod start;
mod tls;
mod token;
mod warnings;
mod watched;

use std::process::ExitCode;

use queen_cli::fatal;
use queen_memory::Allocator;
use queen_telemetry::logging;
use tracing::error;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    queen_telemetry::panics::abort_after_message();
    let code = match cli::run() {
        Ok(code) => code,
        Err(reason) => {
            // A start refused for its settings has no logging of its own yet.
            logging::start_default();
            error!("FATAL: {}", fatal::text(&reason));
            ExitCode::FAILURE
        }
    };
    logging::flush();
    code
}
