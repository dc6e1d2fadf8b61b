//! Creates, checks and locks a data directory before it is opened.

mod file_system;

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use queen_io::{PinnedDir, pinned_path};

use crate::examine::lock::{open_plain, resolved};

/// Returns the resolved path of a node's directory, and the lock to hold while it runs.
///
/// # Errors
/// The directory cannot be created, is in use, or holds the unfinished work of an offline command.
pub fn acquire(path: &Path) -> anyhow::Result<(PathBuf, File)> {
    let dir = resolved(path);
    make_dir(&dir)?;
    check_finished(&dir)?;
    warn_of_others(&dir)?;
    file_system::warn(&dir);
    let lock = lock(&dir)?;
    Ok((dir, lock))
}

/// Pins the directory and checks the lock that [`acquire`] has returned for `path`.
///
/// # Errors
/// The path leads to another directory by now.
pub fn pin(path: &Path, dir: &Path, lock: &File) -> anyhow::Result<PinnedDir> {
    let failed = || format!("QUEEN_RAFT_DIR={} has changed during the start", path.display());
    let pinned = PinnedDir::new(dir, path).with_context(failed)?;
    let found = pinned_path(&dir.join("queen.lock"))?.metadata().with_context(failed)?;
    let locked = lock.metadata().with_context(failed)?;
    anyhow::ensure!((found.dev(), found.ino()) == (locked.dev(), locked.ino()), failed());
    Ok(pinned)
}

fn make_dir(dir: &Path) -> anyhow::Result<()> {
    let missing = dir.ancestors().take_while(|path| !Path::new(".").join(path).exists()).count();
    let made = DirBuilder::new().recursive(true).mode(0o700).create(dir).and_then(|()| {
        // A new directory's name is durable only when its parent is synced.
        let mut parents =
            dir.ancestors().skip(1).take(missing).map(|path| Path::new(".").join(path));
        parents.try_for_each(|parent| match File::open(parent) {
            // A parent may allow creating names but not reading them.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                rustix::fs::sync();
                Ok(())
            }
            opened => opened?.sync_all(),
        })
    });
    made.with_context(|| {
        format!("QUEEN_RAFT_DIR={} cannot be created; choose a writable directory", dir.display())
    })
}

/// Refuses what `queen relayout` has not finished: the rest of the messages is not in it, and the next run would remove it.
///
/// # Errors
/// The text of the FATAL line.
pub(crate) fn check_finished(dir: &Path) -> anyhow::Result<()> {
    if crate::restore::is_unfinished(dir) {
        bail!("{} holds an unfinished `queen restore`: run the same command again", dir.display());
    }
    if dir.join(queen_relayout::MARK).exists() {
        bail!(
            "{} holds an unfinished `queen relayout`: run the same command again, or remove the directory",
            dir.display()
        );
    }
    Ok(())
}

/// Entries that a directory without data may have.
pub(crate) const USUAL: [&str; 3] = ["lost+found", "queen.lock", "ballast"];

/// Warns before a data directory is begun among the files of something else: the name may be wrong.
fn warn_of_others(dir: &Path) -> anyhow::Result<()> {
    if ["qlog", "store", queen_raft::DIR, queen_groups::layout::DIR]
        .iter()
        .any(|name| dir.join(name).exists())
    {
        return Ok(());
    }
    let listed = || format!("{} cannot be listed", dir.display());
    let mut others = Vec::new();
    for entry in std::fs::read_dir(dir).with_context(listed)? {
        let name = entry.with_context(listed)?.file_name().to_string_lossy().into_owned();
        if !USUAL.contains(&&*name) {
            others.push(name);
        }
    }
    others.sort();
    if let Some(first) = others.first() {
        tracing::warn!(
            dir = %dir.display(),
            "QUEEN_RAFT_DIR contains no node data but {} other files, including {first:?}: initializing a new data directory there",
            others.len()
        );
    }
    Ok(())
}

/// Takes the directory for this process.
fn lock(dir: &Path) -> anyhow::Result<File> {
    let path = dir.join("queen.lock");
    let mut options = OpenOptions::new();
    options.create(true).truncate(false).write(true).mode(0o600);
    let file = open_plain(&path, &mut options);
    let file = file.with_context(|| format!("{} cannot be opened", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => {
            bail!("QUEEN_RAFT_DIR={} is in use by another process", dir.display())
        }
        Err(std::fs::TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("{} cannot be locked", path.display()))
        }
    }
}
