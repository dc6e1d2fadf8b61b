//! How each operating system finds the processes of a job.
//!
//! On Linux a job is every descendant of its program. Elsewhere it is the program's process group, which a process can leave.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

#[cfg(target_os = "linux")]
pub(super) use linux::Linux as Native;
#[cfg(test)]
pub(super) use portable::Portable;
#[cfg(not(target_os = "linux"))]
pub(super) use portable::Portable as Native;

pub(super) trait Platform {
    /// The file of the running program.
    fn executable() -> io::Result<PathBuf>;

    /// Gives this process a name without "queen", so that it survives `pkill -9 queen` and kills its job.
    fn name_supervisor() -> io::Result<()>;

    /// Makes this process the parent of its orphaned descendants, where that is possible.
    fn adopt_orphans() -> io::Result<()>;

    /// The descendants that can be listed, including zombies, except for the processes in `except` and their descendants. A
    /// process that starts during the scan can be missed.
    fn descendants(except: &BTreeSet<i32>) -> io::Result<Vec<Process>>;

    /// Whether a process group has members that [`Platform::descendants`] does not list.
    fn has_unlisted(group: Pid) -> bool;
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: Pid,
    pub(super) name: String,
    pub(super) group: i32,
}

impl Process {
    /// Call it right after the scan: the kernel assigns IDs cyclically, so this one is not reused so soon.
    pub(super) fn signal(&self, signal: Signal) -> Result<(), Errno> {
        match kill_process(self.id, signal) {
            Err(Errno::SRCH) => Ok(()),
            result => result,
        }
    }
}
