//! The words of one input line.

use std::fmt::Debug;
use std::str::FromStr;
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

    pub(crate) fn number<T: FromStr<Err: Debug>>(&mut self, name: &str) -> Option<T> {
        self.value(name).map(|text| text.parse().unwrap())
    }

    pub(crate) fn micros(&mut self, name: &str) -> Option<i64> {
        self.value(name).map(|text| micros(&text))
    }

    pub(crate) fn rest(&mut self) -> Vec<String> {
        std::mem::take(&mut self.left)
    }

    /// The remaining words. `a{0..3}` stands for `a0 a1 a2`.
    pub(crate) fn labels(&mut self) -> Vec<String> {
        let mut labels = Vec::new();
        for word in self.left.extract_if(.., |word| !word.contains('=')) {
            let Some((stem, range)) = word.split_once('{') else {
                labels.push(word);
                continue;
            };
            let (start, end) = range.trim_end_matches('}').split_once("..").unwrap();
            let numbers = start.parse::<u32>().unwrap()..end.parse().unwrap();
            labels.extend(numbers.map(|number| format!("{stem}{number}")));
        }
        labels
    }

    /// Every word must have been taken.
    pub(crate) fn finish(&self) {
        assert!(self.left.is_empty(), "{:?} has the unknown words {:?}", self.line, self.left);
    }
}

pub(crate) fn duration(text: &str) -> Duration {
    Duration::from_micros(micros(text).try_into().unwrap())
}

/// Parses `20ms`, `5s`, `10m` or `-2h`.
pub(crate) fn micros(text: &str) -> i64 {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap());
    let unit_us = match unit {
        "ms" => 1000,
        "s" => 1_000_000,
        "m" => 60_000_000,
        "h" => 3_600_000_000,
        _ => panic!("{text:?} has an unknown unit"),
    };
    number.parse::<i64>().unwrap() * unit_us
}
