//! The failures of enqueued pushes that the application has not read (rule P6).

use std::collections::BTreeMap;

use crate::error::Error;

/// Bounds the memory of a producer that reads no receipt. Further errors are only counted.
const KEPT_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct UnreadFailures {
    /// The number of the latest failure.
    added: u64,
    /// Failures up to this number are no longer counted.
    reported: u64,
    count: u64,
    kept: BTreeMap<u64, Error>,
    latest: Option<Error>,
}

impl UnreadFailures {
    /// Returns the argument for [`Self::remove`].
    pub(super) fn add(&mut self, error: &Error) -> u64 {
        self.added += 1;
        self.count += 1;
        self.latest = Some(error.clone());
        if self.kept.len() < KEPT_MAX {
            self.kept.insert(self.added, error.clone());
        }
        self.added
    }

    pub(super) fn remove(&mut self, number: u64) {
        if number > self.reported {
            self.count -= 1;
            self.kept.remove(&number);
        }
    }

    /// Returns one error for all failures, and forgets them.
    pub(super) fn take(&mut self) -> Result<(), Error> {
        let empty = Self { added: self.added, reported: self.added, ..Self::default() };
        let Self { count, kept, latest, .. } = std::mem::replace(self, empty);
        match kept.into_values().next().or(latest) {
            Some(example) if count > 0 => {
                let message = format!(
                    "{count} of the enqueued pushes failed, and nobody read the result: {example}"
                );
                Err(example.with_message(message))
            }
            _ => Ok(()),
        }
    }
}
