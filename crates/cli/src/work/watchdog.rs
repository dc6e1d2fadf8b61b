//! Kills a program and its children if `queen work` dies first.
//!
//! Otherwise the program would keep running without a lease, while another consumer processes later messages of its partition.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::Pid;

use crate::note;

/// `read` returns when the pipe closes, which the kernel does however this process ends.
const SCRIPT: &str = "trap '' TERM INT HUP; read _; kill -s KILL 0";

/// The leader of a new process group. Dropping it leaves the other processes of the group alone.
pub(super) struct Watchdog(Child);

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        shell.env_clear().process_group(0).spawn().map(Self)
    }

    pub(super) fn group(&self) -> Pid {
        Pid::from_child(&self.0)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            note(&format!("warning: cannot stop process {}: {error}", self.0.id()));
        }
    }
}
