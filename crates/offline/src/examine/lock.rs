//! The directory and its lock, taken without writing: a node that runs keeps the examiner out, and the other way round.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use queen_cli::failure::Failure;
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
    let file = options.custom_flags(flags.bits().cast_signed()).open(path)?;
    if file.metadata()?.is_file() {
        return Ok(file);
    }
    Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, "is not a regular file"))
}

/// Takes the lock; `None` where there is no lock file, because no node has ever been there.
///
/// # Errors
/// When a node is at work, or the directory is none.
pub(crate) fn take(dir: &Path) -> Result<Option<File>, Failure> {
    if !dir.is_dir() {
        return Err(Failure::said(format!("{} is not a directory", dir.display())));
    }
    let path = dir.join("queen.lock");
    let file = match open_plain(&path, OpenOptions::new().read(true)) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(Failure::said(format!("{} cannot be opened: {error}", path.display())));
        }
    };
    match file.try_lock() {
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
