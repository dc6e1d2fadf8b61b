//! The kinds of a node's failures. The released error types and the Raft layer report them only
//! as text, which nothing else decodes.

use std::io;

use queen_raft::TooNew;
use queen_store::StoreError;

use crate::StartError;

/// Precedes the number in the text of an I/O error.
const OS_ERROR: &str = "(os error ";
/// Follows an error that does not say itself that the disk is full.
pub(crate) const DISK_FULL: &str = "; the disk is full: free disk space and restart the node";

/// Why a node has stopped, or does not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// A newer release wrote the data.
    TooNew,
    /// The disk or the user's disk quota is full.
    DiskFull,
    /// Another error of the operating system.
    Io,
    /// Match it with `_`: a later release may give the failure a kind.
    Other,
}

impl FailureKind {
    pub(crate) fn of_text(text: &str) -> Self {
        let numbers = text.split(OS_ERROR).skip(1).filter_map(|rest| rest.split_once(')'));
        let is_full = numbers.filter_map(|(number, _)| number.parse().ok()).any(|number| {
            let kind = io::Error::from_raw_os_error(number).kind();
            matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        });
        if text.ends_with(TooNew::ADVICE) {
            Self::TooNew
        } else if is_full || text.ends_with(DISK_FULL) {
            Self::DiskFull
        } else if text.contains(OS_ERROR) {
            Self::Io
        } else {
            Self::Other
        }
    }
}

impl StartError {
    /// Its cause. Match on this, never on the text.
    pub fn kind(&self) -> FailureKind {
        match self {
            Self::Store(StoreError::TooNew { .. }) => FailureKind::TooNew,
            _ => FailureKind::of_text(&self.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_is_recognized_in_the_text_of_a_failure() {
        let text =
            |number| format!("cannot write (a) r1.qlog: {}", io::Error::from_raw_os_error(number));
        let kind = |text| StartError::Directory(text).kind();
        // ENOSPC and EIO have these numbers on every Unix system.
        assert_eq!(kind(text(28)), FailureKind::DiskFull);
        assert_eq!(kind(text(5)), FailureKind::Io);
        assert_eq!(kind(text(5) + DISK_FULL), FailureKind::DiskFull);
        assert_eq!(kind(TooNew::of_version(2, 1).unwrap().to_string()), FailureKind::TooNew);
        assert_eq!(kind(format!("cannot apply {DISK_FULL:?}")), FailureKind::Other);
    }
}
