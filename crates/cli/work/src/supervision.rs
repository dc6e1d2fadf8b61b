//! The worker's side of its supervisors: starts them, exchanges messages, and cleans up after one that dies.

use std::collections::BTreeSet;
use std::env;
use std::io::{self, BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, waitpid};

use super::platform::{Native, Platform};
use super::protocol::{self, Order, Report};
use super::supervisor;
use crate::{Note, pause};

/// How often a running job's lease and the worker's signals are checked.
const TICK: Duration = Duration::from_millis(25);

/// The children of this process that belong to no dead supervisor's job.
pub(super) struct Supervisors {
    children: Mutex<BTreeSet<i32>>,
    note: Note,
}

impl Supervisors {
    pub(super) fn new(note: Note) -> io::Result<Self> {
        Native::adopt_orphans()?;
        // A shell that executes `queen work` passes on its own children.
        let inherited = Native::descendants(&BTreeSet::new())?;
        let children = inherited.iter().map(|process| process.id.as_raw_pid()).collect();
        Ok(Self { children: Mutex::new(children), note })
    }

    /// Starts a supervisor in its own process group, where Ctrl-C and Ctrl-Z on the terminal do not reach it.
    pub(super) fn start(self: &Arc<Self>) -> io::Result<Supervisor> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_read_timeout(Some(TICK))?;
        let mut known = self.lock();
        let child = Command::new(Native::executable()?)
            .arg0("job-supervisor")
            .args(env::args_os().skip(1))
            .env(supervisor::VARIABLE, "1")
            .stdin(OwnedFd::from(other_end))
            .process_group(0)
            .spawn()?;
        known.insert(Pid::from_child(&child).as_raw_pid());
        drop(known);
        let (all, socket) = (Arc::clone(self), BufReader::new(socket));
        let mut supervisor = Supervisor { all, child, socket, line: Vec::new(), group: None };
        while supervisor.receive()?.is_none() {}
        Ok(supervisor)
    }

    /// Kills and reaps the processes that this one has adopted from a dead supervisor.
    fn kill_orphans(&self) -> io::Result<()> {
        loop {
            let known = self.lock();
            let orphans = Native::descendants(&known)?;
            if orphans.is_empty() {
                return Ok(());
            }
            // All of them get the signal, even if one cannot.
            let signalled: Vec<_> = orphans.iter().map(|it| it.signal(Signal::KILL)).collect();
            signalled.into_iter().collect::<Result<(), _>>()?;
            for orphan in &orphans {
                match waitpid(Some(orphan.id), WaitOptions::NOHANG) {
                    // It becomes a child when its parent has ended.
                    Ok(_) | Err(Errno::CHILD) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            drop(known);
            pause(TICK);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<i32>> {
        self.children.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A running supervisor. Dropping it ends the supervisor and whatever remains of its job.
pub(super) struct Supervisor {
    all: Arc<Supervisors>,
    child: Child,
    socket: BufReader<UnixStream>,
    /// The start of a report that has not arrived completely.
    line: Vec<u8>,
    /// The process group of the running job.
    group: Option<Pid>,
}

impl Supervisor {
    pub(super) fn send(&self, order: &Order) -> io::Result<()> {
        protocol::send(self.socket.get_ref(), order)
    }

    /// Returns the next report, or `None` after a short wait.
    pub(super) fn receive(&mut self) -> io::Result<Option<Report>> {
        match self.socket.read_until(b'\n', &mut self.line) {
            Ok(0) => Err(io::Error::other("the process has ended")),
            Ok(_) => {
                let report = serde_json::from_slice(&std::mem::take(&mut self.line))?;
                match report {
                    Report::Started { group } => self.group = Pid::from_raw(group),
                    Report::Finished { .. } => self.group = None,
                    Report::Ready | Report::Warning(_) => {}
                }
                Ok(Some(report))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        let result = self.child.kill().and_then(|()| self.child.wait()).and_then(|_| {
            self.all.lock().remove(&Pid::from_child(&self.child).as_raw_pid());
            while let Some(group) = self.group.filter(|group| Native::has_unlisted(*group)) {
                match kill_process_group(group, Signal::KILL) {
                    Ok(()) | Err(Errno::SRCH) => pause(TICK),
                    Err(error) => return Err(error.into()),
                }
            }
            self.all.kill_orphans()
        });
        if let Err(error) = result {
            (self.all.note)(&format!("warning: cannot end the processes of a job: {error}"));
        }
    }
}
