//! Finds the rows that replace an earlier row, because a flag gives both the same name, and they
//! have the same customer key and partition.

use std::collections::HashMap;

use xxhash_rust::xxh3::Xxh3;

use super::Item;
use crate::note;

/// The places that are remembered. They take about 100 MB.
const PLACES_MAX: usize = 3_500_000;

/// A flag that gives every row the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SharedName {
    Schedule,
    Unique,
    Debounce,
}

#[derive(Default)]
pub(super) struct Replacements {
    /// The first line of each customer key and partition, by their hash.
    lines: HashMap<u128, u64>,
    /// About the first job that can replace another.
    warning: Option<String>,
}

impl Replacements {
    /// Refuses a second row for a schedule. For a unique or debounced job that can be intended, so
    /// it only causes a warning. The error continues a sentence whose subject is the row.
    pub(super) fn check(&mut self, name: SharedName, item: &Item<'_>) -> Result<(), String> {
        let key = item.job.as_ref().and_then(|job| job.key.as_deref());
        let partition = item.partition.as_deref();
        let mut hasher = Xxh3::new();
        for part in [key, partition].map(Option::unwrap_or_default) {
            hasher.update(&part.len().to_le_bytes());
            hasher.update(part.as_bytes());
        }
        let place = hasher.digest128();
        let line = item.line.unwrap_or(1);
        let Some(&first) = self.lines.get(&place) else {
            self.remember(place, line);
            return Ok(());
        };
        let flag = match name {
            SharedName::Schedule => {
                let parts = [("customer key", key), ("partition", partition)];
                let parts: Vec<String> = parts
                    .into_iter()
                    .filter_map(|(noun, value)| Some(format!("the {noun} {:?}", value?)))
                    .collect();
                return Err(format!(
                    "has {}, as line {first} does, so it would replace that schedule: remove one \
                     of the rows, or give them different partitions with --partition-field",
                    parts.join(" and ")
                ));
            }
            SharedName::Unique => "--unique",
            SharedName::Debounce => "--debounce",
        };
        self.warning.get_or_insert_with(|| {
            format!(
                "warning: {flag} gives all rows one name, so line {line} can replace the job of \
                 line {first}: use {flag}-field if each row must run"
            )
        });
        Ok(())
    }

    pub(super) fn forget_rows(&mut self) {
        self.lines.clear();
    }

    pub(super) fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    fn remember(&mut self, place: u128, line: u64) {
        if self.lines.len() < PLACES_MAX {
            self.lines.insert(place, line);
            if self.lines.len() == PLACES_MAX {
                note(&format!("warning: later rows are compared only with the first {PLACES_MAX}"));
            }
        }
    }
}
