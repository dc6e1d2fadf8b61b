//! The errors of a transfer and of its staging directory.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use queen_raft_net::codec::WireError;

/// Why a transfer failed, on either side.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The connection failed.
    #[error("the transfer ended early: {0}")]
    Broken(#[from] std::io::Error),
    /// The connection timed out.
    #[error("the peer was silent for {0:?}")]
    Silent(Duration),
    /// The peer sent an error.
    #[error("the peer refused it: {0}")]
    Refused(String),
    /// The leader cannot read its own files, so another voter should lead.
    #[error("this node cannot be copied: {0}")]
    Unreadable(String),
    /// The data failed verification.
    #[error("{0}; the next attempt is a full copy")]
    Invalid(String),
    /// A failure of this node that a full copy would not avoid.
    #[error("{0}")]
    Local(String),
}

impl TransferError {
    /// Creates [`Self::Invalid`].
    pub fn invalid(reason: impl Display) -> Self {
        Self::Invalid(format!("{reason}"))
    }

    /// Creates [`Self::Local`].
    pub fn local(reason: impl Display) -> Self {
        Self::Local(format!("{reason}"))
    }
}

impl From<WireError> for TransferError {
    fn from(error: WireError) -> Self {
        Self::invalid(error)
    }
}

impl From<DiskError> for TransferError {
    fn from(error: DiskError) -> Self {
        Self::local(error)
    }
}

/// A failed operation on a file or directory.
#[derive(Debug, thiserror::Error)]
#[error("{}: {operation}: {error}", path.display())]
pub struct DiskError {
    /// The file or directory.
    pub path: PathBuf,
    /// The operation that failed.
    pub operation: &'static str,
    /// The system's error.
    pub error: std::io::Error,
}

impl DiskError {
    pub(crate) fn at(
        path: &Path,
        operation: &'static str,
    ) -> impl FnOnce(std::io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |error| Self { path, operation, error }
    }
}
