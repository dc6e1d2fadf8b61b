//! A driver: a program that uses one library as it is told. `docs/internals/library-suite.md` has the protocol.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};

use anyhow::{Context, Result, ensure};
use queen_testkit::process::{Running, tail};
use queen_testkit::wait::{LIMIT, until};
use serde_json::{Value, json};

/// Above the numbers of the messages that a scenario stores itself.
const FIRST_CALL: u64 = 1000;

/// A library, and the command that starts its driver.
pub struct Library {
    pub name: &'static str,
    pub command: Command,
}

/// A running driver.
pub struct Driver {
    process: Running,
    input: Option<ChildStdin>,
    output: BufReader<File>,
    /// The start of a line that is being written.
    line: String,
    log: PathBuf,
    pub events: Vec<Value>,
    /// The number of the latest call of [`Driver::ask`].
    asked: u64,
}

impl Driver {
    /// Starts a driver. Its output goes to `files` with the extensions `events` and `log`.
    pub fn start(library: &Library, options: &Value, files: &Path) -> Result<Self> {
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
        Ok(Self {
            process,
            input,
            output,
            line: String::new(),
            log,
            events: Vec::new(),
            asked: FIRST_CALL,
        })
    }

    pub fn send(&mut self, command: &Value) -> Result<()> {
        let input = self.input.as_mut().context("the driver was stopped")?;
        input.write_all(format!("{command}\n").as_bytes()).with_context(|| self.log_tail())
    }

    /// Sends a command under a new number, which it returns.
    pub fn ask(&mut self, mut command: Value) -> Result<u64> {
        self.asked += 1;
        let fields = command.as_object_mut().context("a command is an object")?;
        fields.insert("n".to_owned(), self.asked.into());
        fields.entry("data").or_insert_with(|| json!({"n": self.asked}));
        self.send(&command).map(|()| self.asked)
    }

    /// Waits for the event that ends a command.
    pub fn answer(&mut self, n: u64) -> Result<Value> {
        let is_end = |it: &Value| is(it, "event", "done") || is(it, "event", "failed");
        self.find(&format!("the end of command {n}"), |it| is_end(it) && has_number(it, n))
    }

    pub fn call(&mut self, command: Value) -> Result<Value> {
        let n = self.ask(command)?;
        self.answer(n)
    }

    /// Waits for the first event of a kind about a message.
    pub fn event(&mut self, kind: &str, n: u64) -> Result<Value> {
        self.find(&format!("{kind} of {n}"), |it| is(it, "event", kind) && has_number(it, n))
    }

    pub fn find(&mut self, what: &str, is_it: impl Fn(&Value) -> bool) -> Result<Value> {
        until(what, || {
            let read = self.read();
            if self.events.iter().any(&is_it) { Ok(true) } else { read.map(|()| false) }
        })
        .with_context(|| self.log_tail())?;
        Ok(self.events.iter().find(|it| is_it(it)).cloned().unwrap_or_default())
    }

    /// Reads the new events. Fails if the driver has ended before it was told to.
    pub fn read(&mut self) -> Result<()> {
        let ended = self.process.ended()?.filter(|_| self.input.is_some());
        while self.output.read_line(&mut self.line)? > 0 && self.line.ends_with('\n') {
            let line = std::mem::take(&mut self.line);
            self.events.push(serde_json::from_str(&line).context(line)?);
        }
        ensure!(ended.is_none(), "the driver ended: {:?}\n{}", self.events.last(), self.log_tail());
        Ok(())
    }

    /// The events of one kind that have been read.
    pub fn of(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.events.iter().filter(move |event| is(event, "event", kind))
    }

    /// Waits for the first event of a kind.
    pub fn wait_for(&mut self, kind: &str) -> Result<Value> {
        self.find(&format!("the event {kind}"), |it| is(it, "event", kind))
    }

    /// Ends its input, and waits until it has stopped cleanly.
    pub fn stop(&mut self) -> Result<()> {
        self.end_input();
        let status = self.process.wait(LIMIT).with_context(|| self.log_tail())?;
        ensure!(status.success(), "the driver ended with {status}\n{}", self.log_tail());
        self.read()
    }

    pub fn end_input(&mut self) {
        self.input = None;
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub fn log_tail(&self) -> String {
        format!("{}:\n{}", self.log.display(), tail(&self.log(), 10))
    }
}

fn has_number(event: &Value, n: u64) -> bool {
    event.get("n").and_then(Value::as_u64) == Some(n)
}

/// Whether a field has this text.
pub fn is(value: &Value, field: &str, text: &str) -> bool {
    value.get(field).is_some_and(|found| found == text)
}

/// A numeric field; NaN, which equals nothing, if it is missing.
pub fn number(value: &Value, field: &str) -> f64 {
    value.get(field).and_then(Value::as_f64).unwrap_or(f64::NAN)
}
