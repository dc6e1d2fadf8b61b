//! Standard output: rows, messages, one-line answers.

use std::io::{self, BufWriter, StdoutLock, Write};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use serde::Serialize;
use serde_json::value::RawValue;

use super::escape;
use super::failure::Failure;
use super::table::Table;

/// Standard output.
pub struct Output(BufWriter<StdoutLock<'static>>);

impl Default for Output {
    fn default() -> Self {
        Self::new()
    }
}

impl Output {
    /// Opens standard output.
    pub fn new() -> Self {
        Self(BufWriter::new(io::stdout().lock()))
    }

    /// A line that holds no text of others, or holds it escaped.
    ///
    /// # Errors
    /// Standard output does not take it; so do the others here.
    pub fn line(&mut self, line: &str) -> Result<(), Failure> {
        let written = self.0.write_all(line.as_bytes()).and_then(|()| self.0.write_all(b"\n"));
        written.map_err(|error| Failure::of_output(&error))
    }

    /// A JSON document as the node wrote it.
    pub fn json(&mut self, document: &RawValue) -> Result<(), Failure> {
        self.line(&escape::json(document.get()))
    }

    /// A row that is put together here.
    pub fn json_of(&mut self, row: &impl Serialize) -> Result<(), Failure> {
        match serde_json::to_string(row) {
            Ok(document) => self.line(&escape::json(&document)),
            Err(error) => Err(Failure::said(format!("a row cannot be written as JSON: {error}"))),
        }
    }

    /// A message for a person: partition, offset, transactionId and payload with tabs between them.
    pub fn message(&mut self, message: &Message<'_>) -> Result<(), Failure> {
        self.message_as(message, &escape::json(message.payload.get()))
    }

    /// The same with other text in place of the payload. The text must already be escaped.
    pub fn message_as(&mut self, message: &Message<'_>, payload: &str) -> Result<(), Failure> {
        let Message { partition, offset, transaction_id, .. } = message;
        let (partition, id) = (escape::text(partition), escape::text(transaction_id));
        let headers =
            message.headers.map(|json| format!("{}\t", escape::json(json))).unwrap_or_default();
        self.line(&format!("{partition}\t{offset}\t{id}\t{headers}{payload}"))
    }

    /// A table, or the sentence that stands for an empty one.
    pub fn table(&mut self, table: &Table, empty: &str) -> Result<(), Failure> {
        if table.is_empty() {
            return self.line(empty);
        }
        table.lines().iter().try_for_each(|line| self.line(line))
    }

    /// Hands over what was written.
    pub fn flush(&mut self) -> Result<(), Failure> {
        self.0.flush().map_err(|error| Failure::of_output(&error))
    }
}

/// Prints a one-line result, which may contain names.
pub fn print_line(line: &str) -> Result<(), Failure> {
    let mut output = Output::new();
    output.line(&escape::text(line))?;
    output.flush()
}

/// One line on standard error.
pub fn note(text: &str) {
    let line = format!("queen: {}\n", escape::text(text));
    // Nobody reads standard error: then there is nobody to tell.
    io::stderr().write_all(line.as_bytes()).unwrap_or_default();
}

/// Ends the program, with exit code 0, when whoever reads its standard output goes away: a command that waits for messages
/// would write nothing and so never notice.
pub fn end_without_reader() {
    let watch = || loop {
        let stdout = io::stdout();
        // Of a pipe without a reader the system says so unasked; of a file or a terminal, never.
        let mut asked = [PollFd::new(&stdout, PollFlags::empty())];
        match poll(&mut asked, None) {
            Err(Errno::INTR) => {}
            Ok(_) if asked.iter().any(|about| about.revents().contains(PollFlags::ERR)) => end(),
            // It is closed, or cannot be watched: the next write says what is wrong with it.
            _ => return,
        }
    };
    std::thread::spawn(watch);
}

#[expect(clippy::exit, reason = "the main thread waits for a node and cannot be asked")]
fn end() -> ! {
    std::process::exit(0)
}

/// What a person sees of a message.
pub struct Message<'a> {
    /// The name of the partition.
    pub partition: &'a str,
    /// The position in the partition.
    pub offset: u64,
    /// The ID that the producer chose.
    pub transaction_id: &'a str,
    /// A JSON object, if the headers are to be shown.
    pub headers: Option<&'a str>,
    /// The payload as the node wrote it.
    pub payload: &'a RawValue,
}
