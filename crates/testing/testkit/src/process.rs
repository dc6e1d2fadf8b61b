//! Child processes that are waited for with a time limit and never outlive their owner.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::scratch::Scratch;
use crate::wait::poll;

/// A child process, killed when dropped.
#[derive(Debug)]
pub struct Running(Child);

impl Running {
    pub fn start(command: &mut Command) -> anyhow::Result<Self> {
        let child = command.spawn();
        Ok(Self(child.with_context(|| format!("cannot run {}", command.get_program().display()))?))
    }

    /// Starts a process that has no input and appends its output to `log`.
    pub fn logged(command: &mut Command, log: &Path) -> anyhow::Result<Self> {
        let file = File::options().create(true).append(true).open(log);
        let file = file.with_context(|| format!("cannot open {}", log.display()))?;
        Self::start(command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file))
    }

    pub fn child(&mut self) -> &mut Child {
        &mut self.0
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }

    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }

    /// The exit status, if the process has ended.
    pub fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        Ok(self.0.try_wait()?)
    }

    /// Waits until the process ends. After `limit`, kills it and fails.
    pub fn wait(&mut self, limit: Duration) -> anyhow::Result<ExitStatus> {
        poll(limit, || self.ended().transpose()).unwrap_or_else(|| {
            self.kill();
            bail!("still running after {} s, killed", limit.as_secs())
        })
    }

    /// Kills the process and waits until it is gone.
    pub fn kill(&mut self) {
        // It may have ended by itself.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A command's exit status and its output, both streams in order.
pub struct Done {
    pub status: ExitStatus,
    pub text: String,
}

/// Runs a command to its end, and keeps its output.
pub fn capture(command: &mut Command, limit: Duration) -> anyhow::Result<Done> {
    let scratch = Scratch::new("output")?;
    let path = scratch.path().join("text");
    let status = Running::logged(command, &path)?.wait(limit);
    let text = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
    match status {
        Ok(status) => Ok(Done { status, text }),
        Err(error) => bail!("{error:#}\n{}", tail(&text, 60)),
    }
}

/// Runs a command that must succeed; its output is shown only when it does not.
pub fn must(command: &mut Command, limit: Duration) -> anyhow::Result<String> {
    let line = format!("{command:?}");
    let done = capture(command, limit).with_context(|| line.clone())?;
    if !done.status.success() {
        bail!("{line}: {}\n{}", done.status, tail(&done.text, 200));
    }
    Ok(done.text)
}

/// The last lines of a text.
pub fn tail(text: &str, lines: usize) -> &str {
    let mut ends = text.trim_end().rmatch_indices('\n');
    ends.nth(lines.saturating_sub(1)).map_or(text, |(at, _)| text.get(at + 1..).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_whole_lines() {
        assert_eq!(tail("a\nb\nc\n", 2), "b\nc\n");
        assert_eq!(tail("a", 2), "a");
        assert_eq!(tail("", 2), "");
    }

    #[test]
    fn a_command_that_fails_says_what_it_printed() {
        let mut command = Command::new("sh");
        let error = must(command.args(["-c", "echo reason; exit 3"]), Duration::from_mins(1));
        let text = format!("{:#}", error.unwrap_err());
        assert!(text.contains("reason") && text.contains('3'), "{text}");
    }
}
