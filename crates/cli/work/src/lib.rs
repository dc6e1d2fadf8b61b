//! The job handlers of `queen work`: a program under supervision, or an HTTP endpoint.
//!
//! Each running program has a thread, which runs it through a supervisor process:
//!
//! ```text
//!   queen work -- socket -- job-supervisor -- the program -- its descendants
//! ```
//!
//! The items serve `queen-cli`.
#![forbid(unsafe_code)]

mod platform;
mod post;
mod program;
mod protocol;
mod signals;
mod stderr;
mod streams;
mod supervision;
mod supervisor;

use std::time::Duration;

pub use post::{Endpoint, Flags as EndpointFlags};
pub use program::{Program, check as check_program};
use queen_client::Moment;
pub use signals::handle as handle_signals;
pub use supervisor::run as supervise;

const TICK: Duration = Duration::from_millis(10);

/// Writes one line on standard error.
pub type Note = fn(&str);

/// Tells systemd, if it runs the worker, that the start has succeeded.
pub fn report_ready(note: Note) {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        note(&format!("cannot report readiness to NOTIFY_SOCKET: {error}"));
    }
}

/// What both handlers need from the command line.
#[derive(Debug)]
pub struct Settings {
    /// Queue name.
    pub queue: String,
    /// Group name.
    pub group: String,
    /// The time limit of a job, in seconds.
    pub timeout: Option<u64>,
    /// Whether a payload that is a JSON string is passed as plain text.
    pub is_text: bool,
    /// Where warnings go.
    pub note: Note,
}

/// Whether a worker has started this process to call [`supervise`].
pub fn is_supervisor() -> bool {
    std::env::var_os(supervisor::VARIABLE).is_some()
}

/// Blocks this thread until the condition holds. Returns `false` after the timeout.
fn wait_until(timeout: Duration, is_met: impl Fn() -> bool) -> bool {
    let until = Moment::now().plus(timeout);
    while !is_met() && !until.has_passed() {
        std::thread::park_timeout(TICK);
    }
    is_met()
}

fn pause(time: Duration) {
    wait_until(time, || false);
}
