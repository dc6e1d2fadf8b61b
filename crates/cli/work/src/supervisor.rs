//! The supervisor: a child process of `queen work` that runs one job at a time, and outlasts all of its processes.
//!
//! It is a separate process so that it can end a job on time while `queen work` is stopped, and at once when `queen work`
//! dies. On Linux it is a subreaper, so it has a child for as long as any process of the job exists, and the job is over
//! exactly when wait(2) fails with `ECHILD`. Elsewhere it also waits for the program's process group to become empty.
//! Its main thread never writes to standard output or error, which could block.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use queen_client::Moment;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, wait};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

use super::platform::{Native, Platform};
use super::protocol::{self, End, KILL_AFTER, Limits, Order, Report};
use super::stderr::Capture;

/// Set in the environment of a supervisor, which has the same arguments as its `queen work`.
pub(super) const VARIABLE: &str = "QUEEN_WORK_SUPERVISOR";
/// The time that other processes get to finish after the program has exited, for example to flush a pipe.
const LINGER: Duration = Duration::from_secs(2);
/// The longest wait between looks at the clock. The timer of a wait does not count a suspend of the machine.
const TICK: Duration = Duration::from_millis(100);

enum Input {
    Order(Order),
    ChildEnded,
    WorkerGone,
}

struct Supervisor<'a> {
    program: &'a OsStr,
    arguments: &'a [OsString],
    timeout: Option<Duration>,
    captures_stderr: bool,
    socket: UnixStream,
    inputs: Receiver<Input>,
}

/// Serves orders from the socket on standard input until it is closed.
///
/// # Errors
/// The socket or a system call fails.
pub fn run(
    program: &OsStr,
    arguments: &[OsString],
    timeout: Option<Duration>,
    captures_stderr: bool,
) -> io::Result<()> {
    Native::name_supervisor()?;
    Native::adopt_orphans()?;
    // Handled rather than ignored, because the program would inherit an ignored signal.
    let is_signalled = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_signalled))?;
    }
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let inputs = listen(socket.try_clone()?)?;
    let supervisor = Supervisor { program, arguments, timeout, captures_stderr, socket, inputs };
    protocol::send(&supervisor.socket, &Report::Ready)?;
    loop {
        match supervisor.inputs.recv() {
            Ok(Input::Order(Order::Start { variables, input, limits })) => {
                let Some((end, stderr)) = supervisor.run_job::<Native>(variables, input, limits)
                else {
                    return Ok(());
                };
                let is_signalled = is_signalled.load(SeqCst);
                supervisor.report(&Report::Finished { end, is_signalled, stderr });
            }
            Ok(Input::Order(_) | Input::ChildEnded) => {}
            Ok(Input::WorkerGone) | Err(_) => return Ok(()),
        }
    }
}

fn listen(socket: UnixStream) -> io::Result<Receiver<Input>> {
    let (orders, inputs) = channel();
    let (children, mut signals) = (orders.clone(), Signals::new([SIGCHLD])?);
    thread::Builder::new()
        .spawn(move || signals.forever().all(|_| children.send(Input::ChildEnded).is_ok()))?;
    thread::Builder::new().spawn(move || {
        // A read error or a partial line means that the worker has died.
        let lines = BufReader::new(socket).lines();
        let parsed = lines.map_while(|line| serde_json::from_str(&line.ok()?).ok());
        parsed.map(Input::Order).chain([Input::WorkerGone]).all(|input| orders.send(input).is_ok())
    })?;
    Ok(inputs)
}

impl Supervisor<'_> {
    /// Returns when no process of the job is left, with its captured standard error. `None` means that the worker is gone.
    fn run_job<P: Platform>(
        &self,
        variables: Vec<(String, String)>,
        input: String,
        mut limits: Limits,
    ) -> Option<(End, String)> {
        if limits.terminate_at.has_passed() {
            return Some((End::Cancelled, String::new()));
        }
        let (program, capture) = match self.spawn(variables, input) {
            Ok(spawned) => spawned,
            Err(error) => return Some((not_started(&error), String::new())),
        };
        let mut job = Processes { program, is_reaped: false, end: None, has_warned: false };
        self.report(&Report::Started { group: job.program.as_raw_pid() });
        let timeout_at = self.timeout.map(|timeout| Moment::now().plus(timeout));
        let (mut linger_until, mut grace_until) = (None::<Moment>, None::<Moment>);
        let (mut is_interrupted, mut is_worker_gone) = (false, false);
        while job.reap() || P::has_unlisted(job.program) {
            if job.is_reaped {
                linger_until.get_or_insert_with(|| Moment::now().plus(LINGER));
            }
            let is_cancelled = is_interrupted || is_worker_gone || limits.terminate_at.has_passed();
            let is_late = [timeout_at, linger_until].into_iter().flatten().any(Moment::has_passed);
            if grace_until.is_none() && (is_cancelled || is_late) {
                job.end.get_or_insert(if is_cancelled { End::Cancelled } else { End::TimedOut });
                // A stopped process handles SIGTERM only after SIGCONT.
                let names = self.signal::<P>(&mut job, &[Signal::TERM, Signal::CONT]);
                if job.is_reaped && !names.is_empty() {
                    self.report(&Report::Warning(format!(
                        "the command exited before its child processes ({}), which are now ended: make it wait for them",
                        Vec::from_iter(names).join(", ")
                    )));
                }
                grace_until = Some(Moment::now().plus(KILL_AFTER));
            }
            let next = grace_until.map_or(limits.terminate_at, |until| until.min(limits.kill_at));
            let mut pause = next.remaining().min(TICK);
            if grace_until.is_some() && (is_worker_gone || pause.is_zero()) {
                // Repeated until no child is left, because a scan can miss a new process.
                self.signal::<P>(&mut job, &[Signal::KILL]);
                pause = TICK;
            }
            // All of them, so that a renewal that has arrived is not overlooked.
            for input in self.inputs.recv_timeout(pause).into_iter().chain(self.inputs.try_iter()) {
                match input {
                    Input::Order(Order::Limit(new)) => limits = new,
                    Input::Order(Order::Interrupt) => is_interrupted = true,
                    Input::WorkerGone => is_worker_gone = true,
                    Input::Order(Order::Start { .. }) | Input::ChildEnded => {}
                }
            }
        }
        let stderr = capture.map(Capture::finish).unwrap_or_default();
        Some((job.end.filter(|_| !is_worker_gone)?, stderr))
    }

    /// Starts the program in its own process group, so that its `kill 0` reaches only the job.
    fn spawn(
        &self,
        variables: Vec<(String, String)>,
        input: String,
    ) -> io::Result<(Pid, Option<Capture>)> {
        let (reader, mut writer) = io::pipe()?;
        // The write fails only if the program does not read its input, which is allowed.
        thread::Builder::new().spawn(move || writer.write_all(input.as_bytes()))?;
        let mut command = Command::new(self.program);
        command.args(self.arguments).env_remove(VARIABLE).envs(variables);
        let capture = self.captures_stderr.then(Capture::start).transpose()?;
        let capture = capture.map(|(capture, stream)| {
            command.stderr(stream);
            capture
        });
        let child = command.stdin(reader).process_group(0).spawn()?;
        Ok((Pid::from_child(&child), capture))
    }

    /// Signals every process of the job once, and returns their names.
    fn signal<P: Platform>(&self, job: &mut Processes, signals: &[Signal]) -> BTreeSet<String> {
        let group = job.program.as_raw_pid();
        // A signal to the group also reaches a process that is being forked.
        let signal_group = || signals.iter().all(|&it| kill_process_group(job.program, it).is_ok());
        // The group's ID is reserved only while the program is unreaped or the group has a member.
        let mut is_group_signalled = !job.is_reaped && signal_group();
        let (found, mut problem) = match P::descendants(&BTreeSet::new()) {
            Ok(found) => (found, None),
            Err(error) => (Vec::new(), Some(format!("cannot list processes: {error}"))),
        };
        let has_unlisted = job.is_reaped && P::has_unlisted(job.program);
        if has_unlisted || job.is_reaped && found.iter().any(|process| process.group == group) {
            is_group_signalled = signal_group();
        }
        // SIGKILL goes to each process as well, to find those that may not be signalled.
        let is_covered = is_group_signalled && signals != [Signal::KILL];
        for process in found.iter().filter(|process| !(is_covered && process.group == group)) {
            if let Err(error) = signals.iter().try_for_each(|&signal| process.signal(signal)) {
                problem =
                    Some(format!("cannot end process {} ({}): {error}", process.id, process.name));
            }
        }
        if let Some(problem) = problem
            && !std::mem::replace(&mut job.has_warned, true)
        {
            self.report(&Report::Warning(format!("{problem}; waiting for the job to end")));
        }
        let unlisted = has_unlisted.then(|| format!("process group {group}"));
        found.into_iter().map(|process| process.name).chain(unlisted).collect()
    }

    fn report(&self, report: &Report) {
        // The write fails only if the worker has died, which arrives as `Input::WorkerGone`.
        protocol::send(&self.socket, report).unwrap_or_default();
    }
}

/// The processes of a running job.
struct Processes {
    program: Pid,
    /// Whether the program itself has been reaped.
    is_reaped: bool,
    /// The first cause wins: the program's exit, or the supervisor's reason to end it.
    end: Option<End>,
    has_warned: bool,
}

impl Processes {
    /// Reaps the children that have ended, and returns whether any are left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((id, status))) if id == self.program && !self.is_reaped => {
                    self.is_reaped = true;
                    let signal = status.terminating_signal().unwrap_or_default();
                    self.end.get_or_insert(
                        status.exit_status().map_or(End::Killed(signal), End::Exited),
                    );
                }
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => return true,
                // ECHILD is the only other error of a call with valid options.
                Err(_) => return false,
            }
        }
    }
}

fn not_started(error: &io::Error) -> End {
    match error.kind() {
        // The supervisor itself started with the same arguments and environment, except for the message's variables.
        io::ErrorKind::ArgumentListTooLong => {
            End::Unfit("its partition or transactionId is too long for the environment".to_owned())
        }
        // The program itself was found before the first pop.
        io::ErrorKind::NotFound => End::NotStarted(format!(
            "{error}; check the interpreter in its #! line, and that it has no Windows line endings"
        )),
        _ => End::NotStarted(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;
    use crate::platform::Portable;

    /// Runs a script as a job, and returns its end and the supervisor's reports once its process group is gone.
    fn run_portably(script: &str, timeout: Option<Duration>) -> (Option<End>, String) {
        let (socket, mut worker) = UnixStream::pair().unwrap();
        let (_orders, inputs) = channel();
        let (program, arguments) = ("/bin/sh".as_ref(), &["-c".into(), script.into()]);
        let supervisor =
            Supervisor { program, arguments, timeout, captures_stderr: false, socket, inputs };
        let later = Moment::now().plus(Duration::from_mins(1));
        let limits = Limits { terminate_at: later, kill_at: later };
        let end = supervisor.run_job::<Portable>(Vec::new(), String::new(), limits).map(|it| it.0);
        assert!(!later.has_passed());
        drop(supervisor);
        let mut reports = String::new();
        worker.read_to_string(&mut reports).unwrap();
        let Ok(Report::Started { group }) = serde_json::from_str(reports.lines().next().unwrap())
        else {
            panic!("{reports}")
        };
        assert!(!Portable::has_unlisted(Pid::from_raw(group).unwrap()));
        (end, reports)
    }

    /// One test, because a supervisor reaps every child of its process.
    #[test]
    fn the_fallback_ends_the_process_group_of_a_job() {
        // Linux must adopt the orphan for this test: the first process of a container may reap none.
        Native::adopt_orphans().unwrap();
        Portable::adopt_orphans().and(Portable::name_supervisor()).unwrap();
        assert!(Portable::executable().unwrap().is_file());
        let (end, reports) = run_portably("sleep 600 & exit 3", None);
        assert!(matches!(end, Some(End::Exited(3))), "{end:?}");
        assert!(reports.contains("before its child processes (process group "), "{reports}");
        let (end, _) = run_portably("sleep 600 & wait", Some(Duration::from_millis(1)));
        assert!(matches!(end, Some(End::TimedOut)), "{end:?}");
    }
}
