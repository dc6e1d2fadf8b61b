//! The words of one input line.

use std::time::Duration;

pub(crate) struct Words {
    line: String,
    /// Those that have not been taken yet.
    left: Vec<String>,
}

impl Words {
    pub(crate) fn new(line: &str) -> Self {
        Self { line: line.to_owned(), left: line.split(' ').map(str::to_owned).collect() }
    }

    pub(crate) fn next(&mut self) -> String {
        assert!(!self.left.is_empty(), "{:?} lacks a word", self.line);
        self.left.remove(0)
    }

    /// The next word, as `QUEUE/PARTITION`.
    pub(crate) fn place(&mut self) -> (String, String) {
        let word = self.next();
        let (queue, partition) = word.split_once('/').unwrap();
        (queue.to_owned(), partition.to_owned())
    }

    pub(crate) fn flag(&mut self, name: &str) -> bool {
        self.left.extract_if(.., |word| word == name).count() > 0
    }

    /// The value of `name=value`.
    pub(crate) fn value(&mut self, name: &str) -> Option<String> {
        let prefix = format!("{name}=");
        let word = self.left.extract_if(.., |word| word.starts_with(&prefix)).next()?;
        Some(word[prefix.len()..].to_owned())
    }

    pub(crate) fn rest(&mut self) -> Vec<String> {
        std::mem::take(&mut self.left)
    }

    /// Returns the line. Every word must have been taken.
    pub(crate) fn finish(self) -> String {
        assert!(self.left.is_empty(), "{:?} has the unknown words {:?}", self.line, self.left);
        self.line
    }
}

/// Parses `5s` or `20ms`.
pub(crate) fn duration(text: &str) -> Duration {
    match text.strip_suffix("ms") {
        Some(millis) => Duration::from_millis(millis.parse().unwrap()),
        None => Duration::from_secs(text.strip_suffix('s').unwrap().parse().unwrap()),
    }
}

pub(crate) fn micros(text: &str) -> i64 {
    duration(text).as_micros().try_into().unwrap()
}
