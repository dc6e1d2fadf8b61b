//! Where a restore is unpacked, and how it becomes the data directory.
//!
//! Normally it is unpacked beside the destination and renamed. A mount point, a directory with `lost+found` or one in a read-only
//! parent cannot be replaced. There it is unpacked into a subdirectory and moved up, and no node starts until that has finished.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use queen_cli::backup::{beside, put_in_place, said, take_dir};
use queen_groups::layout;
use queen_io::{Disk, PinnedDir, RealDisk, pinned_path};
use queen_terminal::failure::Failure;
use rustix::fs::{Access, access};

use crate::directory::USUAL;
use crate::examine::lock;

/// The subdirectory while the backup is unpacked into it.
const UNPACKING: &str = "restore.unpacking";
/// The same while its entries are moved up.
const MOVING: &str = "restore.moving";
/// The top-level entries of a restored backup.
const RESTORED: [&str; 6] =
    ["qlog", "store", "ENCRYPTION", queen_broker::restored::NAME, layout::COUNT_FILE, layout::DIR];

/// Whether a restore into `dir` is running or was interrupted.
pub(crate) fn is_unfinished(dir: &Path) -> bool {
    [UNPACKING, MOVING].iter().any(|name| dir.join(name).exists())
}

pub(super) struct Destination {
    dir: PathBuf,
    /// Where to unpack.
    pub(super) staging: PathBuf,
    /// Keep other restores and nodes out, if `staging` is inside `dir`.
    locks: Option<(File, Option<File>)>,
    _pinned: Option<PinnedDir>,
}

impl Destination {
    /// Checks that `to` is missing or holds no data.
    pub(super) fn prepare(to: &Path) -> Result<Self, Failure> {
        let dir = lock::resolved(to);
        let sibling = beside(&dir, "restoring");
        let is_parent_writable = access(dir.join(".."), Access::WRITE_OK).is_ok();
        if !dir.exists() || (sibling.is_ok() && is_parent_writable && list(&dir)?.is_empty()) {
            let staging = sibling?;
            return Ok(Self { _pinned: lock::pin_parent(&dir)?, dir, staging, locks: None });
        }
        // Without the directories of its groups, which are moved.
        let pinned = PinnedDir::new(&dir, &dir).map_err(said(&dir, "cannot be listed"))?;
        let (staging, moving) = (dir.join(UNPACKING), dir.join(MOVING));
        let is_data =
            |name: &OsString| USUAL.iter().chain(&[UNPACKING, MOVING]).all(|own| name != own);
        if !moving.exists() && list(&dir)?.iter().any(is_data) {
            let text = format!(
                "{} is not empty: restore to another directory, or move it away first",
                to.display()
            );
            return Err(Failure::said(text));
        }
        let locks = Some((take_dir(&dir)?, lock::take(&dir)?));
        if moving.exists() {
            // Undo an interrupted move, so that everything is compared with the backup again.
            move_entries(
                list(&dir)?.into_iter().filter(|name| RESTORED.iter().any(|own| name == own)),
                &dir,
                &moving,
            )?;
            put_in_place(&moving, &staging)?;
        }
        Ok(Self { dir, staging, locks, _pinned: Some(pinned) })
    }

    /// Makes the verified contents of `staging` the data directory, durably.
    pub(super) fn commit(&self) -> Result<(), Failure> {
        if self.locks.is_none() {
            return put_in_place(&self.staging, &self.dir);
        }
        let moving = self.dir.join(MOVING);
        put_in_place(&self.staging, &moving)?;
        move_entries(list(&moving)?.into_iter(), &moving, &self.dir)?;
        RealDisk.remove_dir(&moving).map_err(said(&moving, "cannot be removed"))?;
        RealDisk.sync_dir(&self.dir).map_err(said(&self.dir, "cannot be synced"))
    }
}

fn list(dir: &Path) -> Result<Vec<OsString>, Failure> {
    pinned_path(dir)
        .and_then(std::fs::read_dir)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect())
        .map_err(said(dir, "cannot be listed"))
}

fn move_entries(
    mut names: impl Iterator<Item = OsString>,
    from: &Path,
    to: &Path,
) -> Result<(), Failure> {
    names.try_for_each(|name| put_in_place(&from.join(&name), &to.join(&name)))
}
