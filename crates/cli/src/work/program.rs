//! Finds, starts and signals the program of `queen work`.

use std::env;
use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Once;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

use super::watchdog::Watchdog;
use crate::failure::Failure;
use crate::note;

/// Checks that a program exists and is executable, so that a typo does not cost a delivery.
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

/// A running program.
pub(super) struct Process {
    child: Child,
    /// Absent on a system without `/bin/sh`.
    watchdog: Option<Watchdog>,
    /// Disconnects when the process has exited.
    exited: Receiver<()>,
}

impl Process {
    /// Starts the program in its own process group, so that Ctrl-C on the terminal lets it finish.
    pub(super) fn start(command: &mut Command, input: String) -> io::Result<Self> {
        static WARNED: Once = Once::new();
        let warn = |error: &io::Error| {
            WARNED.call_once(|| {
                note(&format!("warning: cannot start /bin/sh ({error}): commands will keep running if queen work is killed"));
            });
        };
        let watchdog = Watchdog::start().inspect_err(warn).ok();
        let group = watchdog.as_ref().map_or(0, |watchdog| watchdog.group().as_raw_pid());
        let mut child = command.stdin(Stdio::piped()).process_group(group).spawn()?;
        let (stdin, pid) = (child.stdin.take(), Pid::from_child(&child));
        let (sender, exited) = channel();
        thread::spawn(move || {
            // A program need not read its input.
            if let Some(Err(error)) = stdin.map(|mut stdin| stdin.write_all(input.as_bytes()))
                && error.kind() != io::ErrorKind::BrokenPipe
            {
                note(&format!("warning: cannot write the payload to process {pid}: {error}"));
            }
        });
        thread::spawn(move || {
            let _sender = sender;
            // NOWAIT keeps the process ID reserved until `wait`, so a signal cannot reach another process.
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            if let Err(error) = retry_on_intr(|| waitid(WaitId::Pid(pid), options)) {
                note(&format!("warning: cannot watch process {pid}: {error}"));
            }
        });
        Ok(Self { child, watchdog, exited })
    }

    /// Returns the exit status, or `None` if the program still runs after `timeout`.
    pub(super) fn wait(&mut self, timeout: Duration) -> io::Result<Option<ExitStatus>> {
        match self.exited.recv_timeout(timeout) {
            Err(RecvTimeoutError::Timeout) => Ok(None),
            _ => self.child.wait().map(Some),
        }
    }

    /// Signals the program and its children.
    pub(super) fn signal(&self, signal: Signal) {
        let pid = self.watchdog.as_ref().map_or(Pid::from_child(&self.child), Watchdog::group);
        match kill_process_group(pid, signal) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => note(&format!("warning: cannot signal process {pid}: {error}")),
        }
    }
}
