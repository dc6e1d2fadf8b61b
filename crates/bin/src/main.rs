//! The program: settings, boot, signals, exit codes. Everything that does work is in the other crates.

#![forbid(unsafe_code)]

mod auth;
mod cli;
mod client;
mod config;
mod descriptors;
mod examine;
mod fatal;
mod logging;
mod memory;
mod metrics;
mod node;
mod panics;
mod promote;
mod relayout;
mod restore;
mod runtime;
mod sampler;
mod start;
mod watch;

use std::process::ExitCode;

use queen_memory::Allocator;
use tracing::error;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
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
