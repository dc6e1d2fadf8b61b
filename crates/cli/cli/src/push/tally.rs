//! What became of the messages of a push, and the count on a terminal.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use serde::Deserialize;

use crate::failure::Failure;

const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// What became of one.
#[derive(Debug, Deserialize)]
pub(super) struct Answer {
    pub(super) status: String,
    #[serde(default)]
    pub(super) error: Option<String>,
    pub(super) offset: Option<u64>,
}

/// What became of all messages so far.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// `pushed` or `enqueued`.
    pub(super) verb: &'static str,
    pub(super) pushed: u64,
    pub(super) duplicates: u64,
    /// The offset of the first stored message.
    pub(super) first_offset: Option<u64>,
    pub(super) refused: u64,
    /// What the node said to the first that it refused.
    pub(super) refusal: Option<String>,
}

impl Tally {
    /// Counts the result of the message on this input line.
    pub(super) fn count(&mut self, answer: Answer, line: Option<u64>) {
        match &*answer.status {
            "queued" | "stored" => {
                self.pushed += 1;
                self.first_offset = self.first_offset.or(answer.offset);
            }
            "duplicate" => self.duplicates += 1,
            _ => {
                self.refused += 1;
                let reason = answer.error.unwrap_or(answer.status);
                self.refusal.get_or_insert(match line {
                    Some(line) => format!("{reason} (first on line {line})"),
                    None => reason,
                });
            }
        }
    }

    pub(super) fn summary(&self) -> String {
        format!("{} {}, duplicates {}", self.verb, self.pushed, self.duplicates)
    }

    /// # Errors
    /// The node refused messages.
    pub(super) fn refusals(&self) -> Result<(), Failure> {
        match &self.refusal {
            None => Ok(()),
            Some(reason) => {
                let count = self.refused;
                Err(Failure::said(format!("refused {count}, not in the queue: {reason}")))
            }
        }
    }
}

/// The count on a terminal, while a long input goes through.
pub(super) struct Progress {
    is_shown: bool,
    last: Instant,
    has_written: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { is_shown: io::stderr().is_terminal(), last: Instant::now(), has_written: false }
    }

    pub(super) fn show(&mut self, tally: &Tally) {
        if self.is_shown && self.last.elapsed() >= PROGRESS_EVERY {
            write(&format!("\r{} {}", tally.verb, tally.pushed + tally.duplicates));
            self.last = Instant::now();
            self.has_written = true;
        }
    }

    /// Clears the line for what comes.
    pub(super) fn end(&self) {
        if self.has_written {
            write("\r\u{1b}[K");
        }
    }
}

fn write(text: &str) {
    // It is there to be looked at; nobody is told when it cannot be.
    io::stderr().write_all(text.as_bytes()).unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_messages_are_a_failure() {
        let answer = |status: &str, error: Option<&str>| Answer {
            status: status.to_owned(),
            error: error.map(str::to_owned),
            offset: None,
        };
        let mut tally = Tally::default();
        tally.count(answer("queued", None), Some(1));
        tally.count(answer("duplicate", None), Some(2));
        assert!(tally.refusals().is_ok());
        tally.count(answer("error", Some("too large")), Some(3));
        tally.count(answer("error", None), Some(4));
        assert_eq!((tally.pushed, tally.duplicates, tally.refused), (1, 1, 2));
        let Err(Failure::Said(text)) = tally.refusals() else { panic!("{tally:?}") };
        assert_eq!(text, "refused 2, not in the queue: too large (first on line 3)");
    }
}
