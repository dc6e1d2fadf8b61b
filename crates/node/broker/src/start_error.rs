//! Why a node does not start.

use queen_cipher::FingerprintError;
use queen_qlog::OpenError;
use queen_raft::{ClusterError, ReplayError, SkipError};
use queen_store::StoreError;

/// Why a node does not start. The text is the operator's line.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store refuses.
    #[error("{0}")]
    Store(#[from] StoreError),
    /// A newer release has written the checkpoint.
    #[error("the store was refused: {0}")]
    TooNew(queen_raft::TooNew),
    /// The queue logs refuse.
    #[error("{0}")]
    Logs(#[from] OpenError),
    /// The replay refuses.
    #[error("{0}")]
    Replay(#[from] ReplayError),
    /// The directory belongs to somebody else, or cannot be used.
    #[error("{0}")]
    Directory(String),
    /// The encryption key is not the directory's.
    #[error("{0}")]
    Key(#[from] FingerprintError),
    /// A member's own files refuse.
    #[error("{0}")]
    Files(#[from] queen_raft::FilesError),
    /// An entry is not left out.
    #[error("{0}")]
    Skip(#[from] SkipError),
    /// The cluster refuses.
    #[error("{0}")]
    Cluster(#[from] ClusterError),
    /// A read of the logs failed while the node warmed up.
    #[error("{0}")]
    Read(#[from] queen_qlog::ReadError),
    /// A thread could not be started.
    #[error("a thread could not be started: {0}")]
    Thread(#[from] std::io::Error),
}

impl StartError {
    /// Whether a newer release has written the data.
    pub fn is_too_new(&self) -> bool {
        matches!(
            self,
            Self::TooNew(_)
                | Self::Store(StoreError::TooNew { .. })
                | Self::Replay(ReplayError::TooNew(_))
        )
    }
}
