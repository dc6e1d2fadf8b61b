//! `RESTORED` in a data directory says that the directory may lack writes that clients have seen.
//!
//! The node then skips key versions and suspends overdue expiry in the first entry that it plans, and removes the file once that entry is applied. A crash in
//! between repeats the skip, which is harmless.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use queen_io::{Disk, OpenMode};

/// The name of the file, which is empty.
pub const NAME: &str = "RESTORED";

/// Marks the directory of one Raft group, durably.
///
/// # Errors
/// The file cannot be created or synced.
pub fn mark(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join(NAME);
    let mode = if disk.exists(&path)? { OpenMode::Write } else { OpenMode::CreateNew };
    disk.open(&path, mode)?.sync_data()?;
    disk.sync_dir(dir)
}

/// The file of a running node.
pub(crate) struct Mark {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// False if only a forced recovery has marked the directory.
    pub(crate) is_copy: bool,
}

impl Mark {
    /// A forced recovery marks the directory itself, before it changes the membership.
    pub(crate) fn find(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        is_forced: bool,
    ) -> io::Result<Option<Self>> {
        let path = dir.join(NAME);
        let is_copy = disk.exists(&path)?;
        if is_forced {
            mark(&**disk, dir)?;
        }
        Ok((is_copy || is_forced).then(|| Self { disk: disk.clone(), path, is_copy }))
    }

    pub(crate) fn remove(self, next_version: u64) {
        tracing::info!(next_version, "key versions and fencing tokens jumped after a restore");
        if let Err(error) = self.disk.remove_file(&self.path) {
            tracing::warn!(
                "cannot remove {}, so key versions jump again at the next start: {error}",
                self.path.display()
            );
        }
    }
}
