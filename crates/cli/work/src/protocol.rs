//! The messages between `queen work` and a supervisor: lines of JSON on a Unix socket.

use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use queen_client::Moment;
use serde::{Deserialize, Serialize};

/// The time between SIGTERM and SIGKILL, unless the lease ends sooner.
pub(super) const KILL_AFTER: Duration = Duration::from_secs(5);

/// When the lease requires a job to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Limits {
    pub(super) terminate_at: Moment,
    pub(super) kill_at: Moment,
}

/// To the supervisor. Without a running job, it ignores all but `Start`.
#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Order {
    Start { variables: Vec<(String, String)>, input: String, limits: Limits },
    Limit(Limits),
    Interrupt,
}

/// From the supervisor.
#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Report {
    Ready,
    /// The program runs in this process group.
    Started {
        group: i32,
    },
    Warning(String),
    /// Every process of the job has been reaped.
    Finished {
        end: End,
        /// The supervisor has received a stop signal, so it was probably sent to all processes of the service.
        is_signalled: bool,
        /// The end of the job's standard error, if it is captured.
        stderr: String,
    },
}

/// How the program ended. If the supervisor ended it, the exit status means nothing.
#[derive(Debug, Deserialize, Serialize)]
pub(super) enum End {
    Exited(i32),
    Killed(i32),
    TimedOut,
    /// By the lease's limits or by [`Order::Interrupt`].
    Cancelled,
    /// The message does not fit into the program's environment.
    Unfit(String),
    NotStarted(String),
}

pub(super) fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    socket.write_all(&line)
}
