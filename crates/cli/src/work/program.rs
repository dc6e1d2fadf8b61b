//! The handler of `queen work`: runs the program for a message, and decides whose fault a failure is.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;
use std::{env, io};

use queen_client::{Control, Handler, Job, Outcome};
use rustix::fs::{Access, access};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::protocol::{End, Limits, Order, Report};
use super::supervision::Supervisor;
use super::{Args, streams};
use crate::failure::Failure;
use crate::note;
use crate::time::span;

/// The exit codes of a shell for a command that is not executable or not found.
const NOT_STARTED: [i32; 2] = [126, 127];
/// The signals that stop a service.
const STOP_SIGNALS: [i32; 3] = [SIGHUP, SIGINT, SIGTERM];
/// Shells and the JVM exit with this plus the number of a fatal signal.
const SIGNAL_CODE_BASE: i32 = 128;
/// A service manager signals processes one by one, so the program can end before the worker has its signal.
const SIGNAL_DELAY_MAX: Duration = Duration::from_secs(1);

/// Checks that a program exists and is executable, so that a typo is reported before the first pop.
pub(super) fn check(program: &OsStr) -> Result<(), Failure> {
    let is_executable = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    let advice = if program.as_encoded_bytes().contains(&b'/') {
        (!is_executable(Path::new(program))).then_some("it is not an executable file")
    } else {
        // Without PATH the system has its own default.
        env::var_os("PATH")
            .filter(|path| !env::split_paths(path).any(|dir| is_executable(&dir.join(program))))
            .map(|_| "it is not in PATH; give its path, or use `sh -c` for a shell command line")
    };
    advice.map_or(Ok(()), |advice| {
        Err(Failure::said(format!("cannot start {}: {advice}", program.display())))
    })
}

pub(super) struct Program<'a> {
    pub(super) args: &'a Args,
    pub(super) name: &'a OsStr,
    pub(super) control: Control,
    /// `None` after it has failed.
    pub(super) supervisor: Option<Supervisor<'a>>,
}

impl Handler for Program<'_> {
    fn check(&mut self) -> Result<(), String> {
        streams::check_open()
    }

    fn handle(&mut self, job: &Job<'_>) -> Outcome {
        let message = job.message();
        if message.partition.contains('\0') || message.transaction_id.contains('\0') {
            let reason =
                "its partition or transactionId contains NUL, which the environment cannot hold";
            return Outcome::Failed(reason.to_owned());
        }
        match self.run(job) {
            Ok((end, is_signalled)) => self.outcome(end, is_signalled),
            Err(error) => Outcome::Fault(format!("the job supervisor failed: {error}")),
        }
    }
}

impl Program<'_> {
    /// Passes the job and the changes of its lease to the supervisor. No process of the job is left afterwards.
    fn run(&mut self, job: &Job<'_>) -> io::Result<(End, bool)> {
        // After an error it is dropped, which kills the job.
        let mut supervisor = self.supervisor.take().ok_or(io::ErrorKind::NotConnected)?;
        let current = || Limits { terminate_at: job.cancel_at(), kill_at: job.deadline() };
        let (mut limits, mut is_interrupted) = (current(), false);
        supervisor.send(&self.start(job, limits))?;
        loop {
            match supervisor.receive()? {
                Some(Report::Finished { end, is_signalled }) => {
                    self.supervisor = Some(supervisor);
                    return Ok((end, is_signalled));
                }
                Some(Report::Warning(text)) => note(&format!("warning: {}: {text}", job.message())),
                Some(Report::Ready) | None => {}
            }
            if limits != current() {
                limits = current();
                supervisor.send(&Order::Limit(limits))?;
            }
            if self.control.is_aborted() && !std::mem::replace(&mut is_interrupted, true) {
                supervisor.send(&Order::Interrupt)?;
            }
        }
    }

    fn start(&self, job: &Job<'_>, limits: Limits) -> Order {
        let message = job.message();
        let variables = [
            ("QUEUE", self.args.queue.clone()),
            ("GROUP", self.args.group.clone()),
            ("PARTITION", message.partition.clone()),
            ("OFFSET", message.offset.to_string()),
            ("TRANSACTION_ID", message.transaction_id.clone()),
            ("ATTEMPT", message.delivery_attempt.to_string()),
            ("CREATED_AT", message.created_at.clone()),
            ("HEADERS", serde_json::json!(message.headers).to_string()),
        ];
        let variables = variables.map(|(name, value)| (format!("QUEEN_MESSAGE_{name}"), value));
        let json = message.data.get();
        let text = self.args.text.then(|| serde_json::from_str::<String>(json).ok()).flatten();
        let input = format!("{}\n", text.as_deref().unwrap_or(json));
        Order::Start { variables: variables.into(), input, limits }
    }

    fn outcome(&self, end: End, is_signalled: bool) -> Outcome {
        if is_signalled {
            self.control.stop();
        }
        let cannot_start =
            |reason| Outcome::Fault(format!("cannot start {}: {reason}", self.name.display()));
        let is_stop =
            |signal| STOP_SIGNALS.contains(&signal) && self.control.wait_for_stop(SIGNAL_DELAY_MAX);
        // Before the checks for a stop, because a broken stream must show in the exit code.
        if matches!(end, End::Exited(1..) | End::Killed(_) | End::TimedOut)
            && let Err(reason) = streams::check_writable()
        {
            return Outcome::Fault(reason);
        }
        let error = match end {
            End::Exited(0) => return Outcome::Completed,
            End::Cancelled => return Outcome::Cancelled,
            End::Unfit(reason) => return Outcome::Failed(reason),
            End::NotStarted(reason) => return cannot_start(reason),
            End::Exited(code) if NOT_STARTED.contains(&code) => {
                return cannot_start(format!(
                    "exit code {code} means that a command was not found or is not executable"
                ));
            }
            // A program that handles the signal of a service stop can exit with any code.
            End::Exited(code) if is_signalled || is_stop(code - SIGNAL_CODE_BASE) => {
                return Outcome::Released;
            }
            End::Killed(signal) if self.control.is_stopping() || is_stop(signal) => {
                return Outcome::Released;
            }
            End::Exited(code) => format!("the command exited with code {code}"),
            End::Killed(signal) => format!("the command was killed by signal {signal}"),
            End::TimedOut => {
                format!(
                    "the command timed out after {}",
                    span(self.args.timeout.unwrap_or_default())
                )
            }
        };
        Outcome::Failed(error)
    }
}
