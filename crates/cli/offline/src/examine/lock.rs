//! The directory and its lock, taken without writing: a node that runs keeps the examiner out, and the other way round.

use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use queen_cli::backup::said;
use queen_groups::{GROUPS_MAX, layout};
use queen_io::{PinnedDir, pinned_path};
use queen_terminal::failure::Failure;
use rustix::fs::OFlags;

/// The directory itself, where its name is that of a symbolic link to it: what is synced and locked are directories.
pub(crate) fn resolved(dir: &Path) -> PathBuf {
    // Without a slash at the end, which would hide the link.
    let plain: PathBuf = dir.components().collect();
    if plain.is_symlink() { plain.canonicalize().unwrap_or(plain) } else { dir.to_path_buf() }
}

/// Opens a file that is one: a symbolic link would lead out of the directory, and nobody may ever be at the other end of a fifo.
pub(crate) fn open_plain(path: &Path, options: &mut OpenOptions) -> std::io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = options.custom_flags(flags.bits().cast_signed()).open(pinned_path(path)?)?;
    if file.metadata()?.is_file() {
        return Ok(file);
    }
    Err(std::io::Error::new(ErrorKind::InvalidInput, "is not a regular file"))
}

/// Keeps a command that writes in one data directory, wherever its path leads later. It precedes
/// the lock, which is then taken in the same directory.
pub(crate) fn pin(dir: &Path) -> Result<PinnedDir, Failure> {
    require_dir(dir)?;
    let pinned = PinnedDir::new(dir, dir).map_err(said(dir, "cannot be opened"))?;
    for group in (1..GROUPS_MAX).map(|group| layout::group_dir(dir, group)) {
        pinned.include(&group).map_err(said(&group, "cannot be opened"))?;
    }
    Ok(pinned)
}

/// The same for a directory that is built beside `dir` and then renamed. The working directory
/// needs no pin.
pub(crate) fn pin_parent(dir: &Path) -> Result<Option<PinnedDir>, Failure> {
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.map(|it| PinnedDir::new(it, it).map_err(said(it, "cannot be opened"))).transpose()
}

fn require_dir(dir: &Path) -> Result<(), Failure> {
    if dir.is_dir() {
        return Ok(());
    }
    Err(Failure::said(format!("{} is not a directory", dir.display())))
}

/// Takes the lock; `None` where there is no lock file, because no node has ever been there.
///
/// # Errors
/// When a node is at work, or the directory is none.
pub(crate) fn take(dir: &Path) -> Result<Option<File>, Failure> {
    require_dir(dir)?;
    let path = dir.join("queen.lock");
    // NFS grants an exclusive lock only on a descriptor that may write. A shared lock also keeps a node out.
    let mut opened = open_plain(&path, OpenOptions::new().read(true).write(true));
    let is_read_only = opened.as_ref().is_err_and(|error| {
        matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
    });
    if is_read_only {
        opened = open_plain(&path, OpenOptions::new().read(true));
    }
    let file = match opened {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(Failure::said(format!("{} cannot be opened: {error}", path.display())));
        }
    };
    match if is_read_only { file.try_lock_shared() } else { file.try_lock() } {
        Ok(()) => Ok(Some(file)),
        Err(std::fs::TryLockError::WouldBlock) => Err(Failure::said(format!(
            "{} is in use by another process: stop the node first, or use a copy that was made while it was stopped",
            dir.display()
        ))),
        Err(std::fs::TryLockError::Error(error)) => {
            Err(Failure::said(format!("{} cannot be locked: {error}", path.display())))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_lock_is_exclusive_only_on_a_writable_descriptor() {
        for mode in [0o600, 0o400] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("queen.lock");
            let other = File::create(&path).unwrap();
            other.set_permissions(Permissions::from_mode(mode)).unwrap();
            let lock = take(dir.path()).unwrap().unwrap();
            let is_writable = rustix::fs::fcntl_getfl(&lock).unwrap().contains(OFlags::RDWR);
            assert!(other.try_lock().is_err(), "a node could start");
            assert_eq!(other.try_lock_shared().is_err(), is_writable);
        }
    }
}
