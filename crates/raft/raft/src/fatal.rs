//! Why a node must stop.

use std::error::Error;
use std::io;

/// A failure after which the node writes and answers nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Fatal {
    /// The line for the operator.
    pub reason: String,
    /// The kind of the I/O error that caused it, if one did.
    pub io: Option<io::ErrorKind>,
}

impl Fatal {
    /// Takes the kind from the first I/O error among the error and its sources.
    pub fn of(error: &(dyn Error + 'static)) -> Self {
        let mut chain = std::iter::successors(Some(error), |error| (*error).source());
        let io = chain.find_map(|error| error.downcast_ref::<io::Error>()).map(io::Error::kind);
        Self { reason: error.to_string(), io }
    }

    /// Puts what has failed before the reason.
    #[must_use]
    pub fn during(self, what: &str) -> Self {
        Self { reason: format!("{what}: {}", self.reason), ..self }
    }

    /// Whether the disk, or the user's quota on it, is full.
    pub fn is_disk_full(&self) -> bool {
        matches!(self.io, Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }
}

/// A failure that no I/O error has caused.
impl From<String> for Fatal {
    fn from(reason: String) -> Self {
        Self { reason, io: None }
    }
}

#[cfg(test)]
mod tests {
    use queen_qlog::{Fault, ReadError};

    use super::*;

    #[test]
    fn the_cause_is_found_in_the_sources_and_not_in_the_text() {
        // ENOSPC and EIO have these numbers on every Unix system.
        let of = |number, path: &str| {
            let source = io::Error::from_raw_os_error(number);
            Fatal::of(&ReadError::Io(Fault::Io { path: path.into(), operation: "write", source }))
        };
        assert!(of(28, "r1.qlog").is_disk_full());
        let broken = of(5, "(os error 28)");
        assert!(broken.io.is_some() && !broken.is_disk_full());
    }
}
