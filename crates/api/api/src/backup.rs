//! A backup on its way.

use bytes::Bytes;
use tokio::sync::mpsc;

/// An archive of the whole node, as of one entry.
#[derive(Debug)]
pub struct Backup {
    /// The last entry in it.
    pub index: u64,
    /// Its bytes.
    pub bytes: u64,
    /// Its pieces, in order; an error, or an end before `bytes`, says that it is none. Dropped, it ends the backup.
    pub pieces: mpsc::Receiver<Result<Bytes, String>>,
}

/// The backups of other histories that were found in one directory of backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignBackups {
    /// Their number.
    pub count: u32,
    /// The name of the backup that was just added to the directory.
    pub name: String,
    /// The names of earlier backups in the directory, whose reports this one replaces.
    pub replaces: Vec<String>,
}
