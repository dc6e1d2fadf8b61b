//! Why a backup is not written or not taken.

use std::io;
use std::path::{Path, PathBuf};

/// A backup that is not unpacked. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The backup itself could not be read.
    #[error("the backup cannot be read: {0}")]
    Read(#[source] io::Error),
    /// A file could not be read or written.
    #[error("{}: {operation}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What was tried.
        operation: &'static str,
        /// What the system said.
        source: io::Error,
    },
    /// The input ended before the sums.
    #[error("the backup is truncated in {0}: take a new backup")]
    EndsEarly(String),
    /// Something else than a backup.
    #[error("not a queen backup: {0}")]
    Foreign(String),
    /// Written by a newer build.
    #[error(
        "the backup has format {0}, but this build reads format 1: restore it with the build that wrote it"
    )]
    TooNew(String),
    /// A name that no data directory has.
    #[error("the backup contains {0:?}, which is not a data directory file; it was not written")]
    Name(String),
    /// A member that the list does not have at this place.
    #[error(
        "the backup contains {found:?} where {expected:?} was expected; it was repacked by another tool"
    )]
    Unexpected {
        /// Its name.
        found: String,
        /// The name that was due.
        expected: String,
    },
    /// A member of another length than its list says.
    #[error("{name} has {found} bytes, but the backup manifest says {expected}: take a new backup")]
    Length {
        /// The file.
        name: String,
        /// Its length.
        found: u64,
        /// The length that was due.
        expected: u64,
    },
    /// Bytes that are not those that were sent.
    #[error("{0} does not match its checksum: use another copy of the backup")]
    Sum(String),
    /// The two lists differ.
    #[error(
        "the manifests at the start and end of the backup differ: use another copy of the backup"
    )]
    Lists,
    /// A file in the way.
    #[error(
        "{} already exists and belongs to a different backup: remove the directory that contains it",
        .0.display()
    )]
    InTheWay(PathBuf),
    /// The volume is too small.
    #[error("{} has {available} bytes free, but {needed} are needed", path.display())]
    NoRoom {
        /// A directory on the volume.
        path: PathBuf,
        /// Bytes that are still to be written.
        needed: u64,
        /// Bytes that the volume has.
        available: u64,
    },
}

impl ArchiveError {
    pub(crate) fn io<'p>(
        path: &'p Path,
        operation: &'static str,
    ) -> impl FnOnce(io::Error) -> Self + use<'p> {
        move |source| Self::Io { path: path.to_path_buf(), operation, source }
    }
}

/// Why an archive was not written to its end.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// Who takes it wants no more.
    #[error("the receiver stopped reading the backup")]
    Stopped,
    /// What was seen of a file must not be handed on.
    #[error("{0}")]
    Refused(String),
    /// A file could not be read.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A file is shorter than it was.
    #[error("{} ends at byte {len}, expected {expected}", path.display())]
    Short {
        /// The file.
        path: PathBuf,
        /// Where it ends.
        len: u64,
        /// Where it ended before.
        expected: u64,
    },
    /// A name that no data directory has: nothing was written.
    #[error("{0:?} is not a data directory file")]
    Name(String),
}
