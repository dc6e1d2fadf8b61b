//! Keeps a process in the directories that it has locked, wherever their paths lead later.
//!
//! A mount, an unmount, a rename or a changed symbolic link gives a path another target. A write
//! by that path would then change files that this process has neither locked nor read.
//!
//! Paths below a pinned directory therefore go through `/proc/self/fd/N`, which Linux resolves to
//! the open directory in the same system call. Unlike `openat`, this also works for LMDB, which
//! takes only paths. Without `/proc`, the path is checked before each use, which leaves a short race.
//!
//! Pins apply to the whole process, so that no user of the real disk can miss one.

use std::borrow::Cow;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard};

use rustix::fs::OFlags;
use rustix::io::Errno;

static PINS: RwLock<Vec<Arc<Pin>>> = RwLock::new(Vec::new());

/// While this exists, [`RealDisk`](super::RealDisk) resolves all paths below a directory in that
/// same directory. Once its path leads elsewhere, every sync below it fails, so nothing is
/// confirmed that a restart would not find.
pub struct PinnedDir(Arc<Pin>);

struct Pin {
    path: PathBuf,
    /// The path that the user gave, which may be a symbolic link to `path`.
    configured: PathBuf,
    /// Being open, it keeps its inode number from being reused.
    dir: File,
    /// A path that always leads to `dir`, if the system has one.
    alias: Option<PathBuf>,
    /// The first path that has led elsewhere. A directory shares this with its subdirectories.
    moved: Arc<OnceLock<PathBuf>>,
}

impl PinnedDir {
    /// Pins the directory at `path`. `configured` is the same path, or a symbolic link to it.
    ///
    /// # Errors
    /// The directory cannot be opened.
    pub fn new(path: &Path, configured: &Path) -> io::Result<Self> {
        Ok(Self(Pin::open(path, configured.to_owned(), Arc::default())?.register()))
    }

    /// Also pins a directory below this one, on which a volume of its own could be mounted. Does
    /// nothing if there is no such directory. The process must not rename or remove it afterwards.
    ///
    /// # Errors
    /// The directory cannot be opened, or is not below this one.
    pub fn include(&self, path: &Path) -> io::Result<()> {
        let below = path.strip_prefix(&self.0.path).map_err(io::Error::other)?;
        let is_dir = match pinned_path(path)?.symlink_metadata() {
            Err(error) if is_missing(&error) => false,
            found => found?.is_dir(),
        };
        if is_dir && !pins().iter().any(|pin| self.owns(pin) && pin.path == path) {
            Pin::open(path, self.0.configured.join(below), self.0.moved.clone())?.register();
        }
        Ok(())
    }

    /// Checks that the paths still lead to the pinned directories.
    ///
    /// # Errors
    /// One of them leads elsewhere, or once did. The text says what to do.
    pub fn check(&self) -> io::Result<()> {
        let own: Vec<_> = pins().iter().filter(|pin| self.owns(pin)).cloned().collect();
        own.iter().try_for_each(|pin| pin.check())
    }

    fn owns(&self, pin: &Pin) -> bool {
        Arc::ptr_eq(&pin.moved, &self.0.moved)
    }
}

impl Drop for PinnedDir {
    fn drop(&mut self) {
        PINS.write().unwrap_or_else(PoisonError::into_inner).retain(|pin| !self.owns(pin));
    }
}

/// The path to give to a system call, for code that cannot use a [`Disk`](crate::Disk). It is valid
/// while the [`PinnedDir`] exists, and is not meant for messages. Other paths are unchanged.
///
/// # Errors
/// The directory's path leads elsewhere, and the system has no other way to reach it.
pub fn pinned_path(path: &Path) -> io::Result<Cow<'_, Path>> {
    let Some((pin, below)) = find(path) else { return Ok(path.into()) };
    match &pin.alias {
        // The alias is a symbolic link, which some calls do not follow in the last place.
        Some(alias) if below.as_os_str().is_empty() => Ok(alias.join(".").into()),
        Some(alias) => Ok(alias.join(below).into()),
        None => pin.check().map(|()| path.into()),
    }
}

/// What a sync of a file has to check afterwards.
pub(super) struct Location(Option<Arc<Pin>>);

impl Location {
    pub(super) fn of(path: &Path) -> Self {
        Self(find(path).map(|(pin, _)| pin))
    }

    pub(super) fn check(&self) -> io::Result<()> {
        self.0.as_ref().map_or(Ok(()), |pin| pin.check())
    }
}

impl Pin {
    fn open(path: &Path, configured: PathBuf, moved: Arc<OnceLock<PathBuf>>) -> io::Result<Self> {
        let only_directory = super::flags(OFlags::DIRECTORY);
        let dir =
            File::options().read(true).custom_flags(only_directory).open(pinned_path(path)?)?;
        let own = dir.metadata()?;
        let alias = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
        let works = alias.join(".").metadata().is_ok_and(|found| is_same(&found, &own));
        Ok(Self { path: path.to_owned(), configured, dir, alias: works.then_some(alias), moved })
    }

    fn register(self) -> Arc<Self> {
        let pin = Arc::new(self);
        PINS.write().unwrap_or_else(PoisonError::into_inner).push(pin.clone());
        pin
    }

    fn check(&self) -> io::Result<()> {
        let is_in_place =
            self.is_at(&self.configured)? && (self.alias.is_some() || self.is_at(&self.path)?);
        if !is_in_place {
            self.moved.get_or_init(|| self.configured.clone());
        }
        let Some(path) = self.moved.get() else { return Ok(()) };
        let cause = io::Error::from(Errno::STALE);
        let text = format!(
            "{} no longer leads to the directory that this process opened, because of a mount, an \
             unmount, a rename or a changed symbolic link; make sure that it leads to the right data \
             before you start again (docs/host.md#a-data-directory-that-moves): {cause}",
            path.display()
        );
        Err(io::Error::new(cause.kind(), text))
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        match path.metadata() {
            Ok(found) => Ok(is_same(&found, &self.dir.metadata()?)),
            Err(error) if is_missing(&error) => Ok(false),
            Err(error) => {
                let text = format!("{} cannot be reached: {error}", path.display());
                Err(io::Error::new(error.kind(), text))
            }
        }
    }
}

fn pins() -> RwLockReadGuard<'static, Vec<Arc<Pin>>> {
    PINS.read().unwrap_or_else(PoisonError::into_inner)
}

/// The innermost pinned directory that contains a path, and the rest of the path.
fn find(path: &Path) -> Option<(Arc<Pin>, &Path)> {
    let pins = pins();
    let around = pins.iter().filter_map(|pin| {
        let below = path.strip_prefix(&pin.path).or_else(|_| path.strip_prefix(&pin.configured));
        Some((pin, below.ok()?))
    });
    let (pin, below) = around.min_by_key(|(_, below)| below.as_os_str().len())?;
    Some((pin.clone(), below))
}

fn is_same(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{Disk, OpenMode, RealDisk};

    #[test]
    fn no_call_changes_the_directory_that_takes_the_place_of_a_pinned_one() {
        for uses_alias in [true, false] {
            let root = tempfile::tempdir().unwrap();
            let [dir, away] = ["dir", "away"].map(|name| root.path().join(name));
            let fill = || {
                fs::create_dir_all(dir.join("empty")).unwrap();
                fs::write(dir.join("file"), "kept").unwrap();
            };
            fill();
            let mut pin = Pin::open(&dir, dir.clone(), Arc::default()).unwrap();
            pin.alias.take_if(|_| !uses_alias);
            let pinned = PinnedDir(pin.register());
            let file = RealDisk.open(&dir.join("file"), OpenMode::Write).unwrap();
            file.sync_data().unwrap();
            RealDisk.sync_dir(&dir).unwrap();

            fs::rename(&dir, &away).unwrap();
            fill();
            let results = [
                RealDisk.open(&dir.join("file"), OpenMode::Truncate).map(drop),
                RealDisk.link(&dir.join("file"), &dir.join("link")),
                RealDisk.rename(&dir.join("link"), &dir.join("renamed")),
                RealDisk.remove_file(&dir.join("file")),
                RealDisk.create_dir(&dir.join("new")),
                RealDisk.remove_dir(&dir.join("empty")),
            ];
            assert_eq!(results.map(|it| it.is_ok()), [pinned.0.alias.is_some(); 6]);
            assert_eq!(fs::read(dir.join("file")).unwrap(), b"kept");
            assert!(dir.join("empty").exists() && fs::read_dir(&dir).unwrap().count() == 2);
            assert!(file.sync_data().is_err() && RealDisk.sync_dir(&dir).is_err());

            fs::remove_dir_all(&dir).unwrap();
            fs::rename(&away, &dir).unwrap();
            assert!(pinned.check().unwrap_err().to_string().starts_with(dir.to_str().unwrap()));
            drop(pinned);
            RealDisk.sync_dir(&dir).unwrap();
        }
    }

    #[test]
    fn a_link_below_a_pinned_directory_is_still_refused() {
        let root = tempfile::tempdir().unwrap();
        let link = root.path().join("link");
        std::os::unix::fs::symlink(root.path(), &link).unwrap();
        let pinned = PinnedDir::new(root.path(), root.path()).unwrap();
        pinned.include(&link).unwrap();
        assert!(RealDisk.create_dir(&link).is_err());
    }
}
