//! The names of staged snapshots in a data directory, and the removal of incomplete ones.

use std::path::Path;

use queen_io::Disk;

use super::DiskError;

/// Where snapshots are staged, in the data directory.
pub const SNAPSHOTS: &str = "snapshots";
/// Says that a snapshot waits to be loaded.
pub const PENDING: &str = "snapshot.pending";

/// Removes all received snapshots, unless one waits for the next start. No transfer may be running.
///
/// # Errors
/// A disk operation failed. The call can be repeated.
pub fn remove_unstaged(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    // The marker may be there although writing it has failed.
    let marker = dir.join(PENDING);
    if disk.exists(&marker).map_err(DiskError::at(&marker, "check for"))? {
        return Ok(());
    }
    remove_tree(disk, &dir.join(SNAPSHOTS))
}

/// Removes a directory with everything in it; nothing is done when it is missing.
///
/// # Errors
/// A disk operation failed. The call can be repeated.
pub fn remove_tree(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    if !disk.exists(dir).map_err(DiskError::at(dir, "check for"))? {
        return Ok(());
    }
    for entry in disk.list(dir).map_err(DiskError::at(dir, "list"))? {
        let path = dir.join(&entry.name);
        if entry.is_dir {
            remove_tree(disk, &path)?;
        } else {
            disk.remove_file(&path).map_err(DiskError::at(&path, "remove"))?;
        }
    }
    disk.remove_dir(dir).map_err(DiskError::at(dir, "remove"))
}
