//! The handler of `queen work`: runs the program for a message, and decides whose fault a failure is.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, io};

use queen_client::{BoxFuture, Control, Handler, Job, JobError};
use queen_time::span;
use rustix::fs::{Access, access};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::protocol::{End, Limits, Order, Report};
use super::supervision::{Supervisor, Supervisors};
use super::{Note, Settings, streams, wait_until};

/// The exit codes of a shell for a command that is not executable or not found.
const NOT_STARTED: [i32; 2] = [126, 127];
/// The signals that stop a service.
const STOP_SIGNALS: [i32; 3] = [SIGHUP, SIGINT, SIGTERM];
/// Shells and the JVM exit with this plus the number of a fatal signal.
const SIGNAL_CODE_BASE: i32 = 128;
/// A service manager signals processes one by one, so the program can end before the worker has its signal.
const SIGNAL_DELAY_MAX: Duration = Duration::from_secs(1);

/// Checks that a program exists and is executable, so that a typo is reported before the first pop.
///
/// # Errors
/// It is missing or not executable.
pub fn check(program: &OsStr) -> Result<(), String> {
    let is_executable = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    let advice = if program.as_encoded_bytes().contains(&b'/') {
        (!is_executable(Path::new(program))).then_some("it is not an executable file")
    } else {
        // Without PATH the system has its own default.
        env::var_os("PATH")
            .filter(|path| !env::split_paths(path).any(|dir| is_executable(&dir.join(program))))
            .map(|_| "it is not in PATH; give its path, or use `sh -c` for a shell command line")
    };
    advice.map_or(Ok(()), |advice| Err(format!("cannot start {}: {advice}", program.display())))
}

/// Runs a program for each message.
#[derive(Clone)]
pub struct Program {
    name: OsString,
    queue: String,
    group: String,
    timeout: Option<u64>,
    is_text: bool,
    note: Note,
    supervisors: Arc<Supervisors>,
    /// The supervisors without a job. More are started when they are needed.
    idle: Arc<Mutex<Vec<Supervisor>>>,
}

impl Handler for Program {
    fn check(&self) -> Result<(), String> {
        streams::check_open()
    }

    fn handle(&self, job: Job) -> BoxFuture<'_, Result<(), JobError>> {
        let program = self.clone();
        let thread = tokio::task::spawn_blocking(move || program.process(&job));
        Box::pin(async { thread.await.map_err(|error| JobError::Fault(error.to_string()))? })
    }
}

impl Program {
    /// Makes this process adopt the orphans of its jobs.
    ///
    /// # Errors
    /// The system refuses that.
    pub fn new(settings: &Settings, name: &OsStr) -> io::Result<Self> {
        Ok(Self {
            name: name.to_owned(),
            queue: settings.queue.clone(),
            group: settings.group.clone(),
            timeout: settings.timeout,
            is_text: settings.is_text,
            note: settings.note,
            supervisors: Arc::new(Supervisors::new(settings.note)?),
            idle: Arc::default(),
        })
    }

    fn process(&self, job: &Job) -> Result<(), JobError> {
        let message = job.message();
        if message.partition.contains('\0') || message.transaction_id.contains('\0') {
            let reason =
                "its partition or transactionId contains NUL, which the environment cannot hold";
            return Err(JobError::Failed(reason.to_owned()));
        }
        let idle = self.idle().pop();
        let supervisor = idle
            .map_or_else(|| self.supervisors.start(), Ok)
            .map_err(|error| JobError::Fault(format!("cannot start a job supervisor: {error}")))?;
        match self.run(supervisor, job) {
            Ok((end, is_signalled, stderr)) => match self.outcome(job.control(), end, is_signalled)
            {
                Err(JobError::Failed(error)) if !stderr.is_empty() => {
                    Err(JobError::Failed(format!("{error}: {stderr}")))
                }
                outcome => outcome,
            },
            Err(error) => Err(JobError::Fault(format!("the job supervisor failed: {error}"))),
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Supervisor>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes the job and the changes of its lease to the supervisor. No process of the job is left afterwards: after an
    /// error the supervisor is dropped, which kills them.
    fn run(&self, mut supervisor: Supervisor, job: &Job) -> io::Result<(End, bool, String)> {
        let current = || Limits { terminate_at: job.cancel_at(), kill_at: job.deadline() };
        let (mut limits, mut is_interrupted) = (current(), false);
        supervisor.send(&self.start(job, limits))?;
        loop {
            match supervisor.receive()? {
                Some(Report::Finished { end, is_signalled, stderr }) => {
                    self.idle().push(supervisor);
                    return Ok((end, is_signalled, stderr));
                }
                Some(Report::Warning(text)) => {
                    (self.note)(&format!("warning: {}: {text}", job.message()));
                }
                Some(Report::Ready | Report::Started { .. }) | None => {}
            }
            if limits != current() {
                limits = current();
                supervisor.send(&Order::Limit(limits))?;
            }
            if job.control().is_aborted() && !std::mem::replace(&mut is_interrupted, true) {
                supervisor.send(&Order::Interrupt)?;
            }
        }
    }

    fn start(&self, job: &Job, limits: Limits) -> Order {
        let message = job.message();
        let variables = [
            ("QUEUE", self.queue.clone()),
            ("GROUP", self.group.clone()),
            ("PARTITION", message.partition.clone()),
            ("OFFSET", message.offset.to_string()),
            ("TRANSACTION_ID", message.transaction_id.clone()),
            ("ATTEMPT", message.delivery_attempt.to_string()),
            ("CREATED_AT", message.created_at.clone()),
            ("HEADERS", serde_json::json!(message.headers).to_string()),
        ];
        let variables = variables.map(|(name, value)| (format!("QUEEN_MESSAGE_{name}"), value));
        let json = message.data.get();
        let text = self.is_text.then(|| serde_json::from_str::<String>(json).ok()).flatten();
        let input = format!("{}\n", text.as_deref().unwrap_or(json));
        Order::Start { variables: variables.into(), input, limits }
    }

    fn outcome(&self, control: &Control, end: End, is_signalled: bool) -> Result<(), JobError> {
        if is_signalled {
            control.stop();
        }
        let cannot_start = |reason| {
            Err(JobError::Fault(format!("cannot start {}: {reason}", self.name.display())))
        };
        let is_stop = |signal| {
            STOP_SIGNALS.contains(&signal) && wait_until(SIGNAL_DELAY_MAX, || control.is_stopping())
        };
        // Before the checks for a stop, because a broken stream must show in the exit code.
        if matches!(end, End::Exited(1..) | End::Killed(_) | End::TimedOut)
            && let Err(reason) = streams::check_writable()
        {
            return Err(JobError::Fault(reason));
        }
        let error = match end {
            End::Exited(0) => return Ok(()),
            End::Cancelled => return Err(JobError::Cancelled),
            End::Unfit(reason) => return Err(JobError::Failed(reason)),
            End::NotStarted(reason) => return cannot_start(reason),
            End::Exited(code) if NOT_STARTED.contains(&code) => {
                return cannot_start(format!(
                    "exit code {code} means that a command was not found or is not executable"
                ));
            }
            // A program that handles the signal of a service stop can exit with any code.
            End::Exited(code) if is_signalled || is_stop(code - SIGNAL_CODE_BASE) => {
                return Err(JobError::Cancelled);
            }
            End::Killed(signal) if control.is_stopping() || is_stop(signal) => {
                return Err(JobError::Cancelled);
            }
            End::Exited(code) => format!("the command exited with code {code}"),
            End::Killed(signal) => format!("the command was killed by signal {signal}"),
            End::TimedOut => {
                format!("the command timed out after {}", span(self.timeout.unwrap_or_default()))
            }
        };
        Err(JobError::Failed(error))
    }
}
