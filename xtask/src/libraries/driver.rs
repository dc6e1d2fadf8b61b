//! A driver: a program that uses one library as it is told. `docs/internals/client-libraries.md` has the protocol.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};

use anyhow::{Context, Result, ensure};
use queen_testkit::wait::{LIMIT, until};
use serde_json::Value;

use crate::shell::{Running, tail};

/// A library, and the command that starts its driver.
pub(super) struct Library {
    pub(super) name: &'static str,
    pub(super) command: Command,
}

/// A running driver.
pub(super) struct Driver {
    process: Running,
    input: Option<ChildStdin>,
    output: BufReader<File>,
    /// The start of a line that is being written.
    line: String,
    log: PathBuf,
    pub(super) events: Vec<Value>,
}

impl Driver {
    /// Starts a driver. Its output goes to `files` with the extensions `events` and `log`.
    pub(super) fn start(library: &Library, options: &Value, files: &Path) -> Result<Self> {
        let (given, events, log) =
            (&library.command, files.with_extension("events"), files.with_extension("log"));
        let mut command = Command::new(given.get_program());
        command.args(given.get_args()).arg(options.to_string());
        command.envs(given.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(directory) = given.get_current_dir() {
            command.current_dir(directory);
        }
        command.stdin(Stdio::piped()).stdout(File::create(&events)?).stderr(File::create(&log)?);
        let mut process = Running::start(&mut command)?;
        let (input, output) = (process.child().stdin.take(), BufReader::new(File::open(events)?));
        Ok(Self { process, input, output, line: String::new(), log, events: Vec::new() })
    }

    pub(super) fn send(&mut self, command: &Value) -> Result<()> {
        let input = self.input.as_mut().context("the driver was stopped")?;
        input.write_all(format!("{command}\n").as_bytes()).with_context(|| self.log_tail())
    }

    /// Reads the new events. Fails if the driver has ended before it was told to.
    pub(super) fn read(&mut self) -> Result<()> {
        let ended = self.process.ended()?.filter(|_| self.input.is_some());
        while self.output.read_line(&mut self.line)? > 0 && self.line.ends_with('\n') {
            let line = std::mem::take(&mut self.line);
            self.events.push(serde_json::from_str(&line).context(line)?);
        }
        ensure!(ended.is_none(), "the driver ended: {:?}\n{}", self.events.last(), self.log_tail());
        Ok(())
    }

    /// The events of one kind that have been read.
    pub(super) fn of(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.events.iter().filter(move |event| is(event, "event", kind))
    }

    /// Waits for the first event of a kind.
    pub(super) fn wait_for(&mut self, kind: &str) -> Result<Value> {
        until(&format!("the event {kind}"), || self.read().map(|()| self.of(kind).count() > 0))
            .with_context(|| self.log_tail())?;
        Ok(self.of(kind).next().cloned().unwrap_or_default())
    }

    /// Ends its input, and waits until it has stopped cleanly.
    pub(super) fn stop(&mut self) -> Result<()> {
        self.input = None;
        let status = self.process.wait(LIMIT).with_context(|| self.log_tail())?;
        ensure!(status.success(), "the driver ended with {status}\n{}", self.log_tail());
        self.read()
    }

    pub(super) fn log_tail(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        format!("{}:\n{}", self.log.display(), tail(&text, 10))
    }
}

/// Whether a field has this text.
pub(super) fn is(value: &Value, field: &str, text: &str) -> bool {
    value.get(field).is_some_and(|found| found == text)
}

/// A numeric field; NaN, which equals nothing, if it is missing.
pub(super) fn number(value: &Value, field: &str) -> f64 {
    value.get(field).and_then(Value::as_f64).unwrap_or(f64::NAN)
}
