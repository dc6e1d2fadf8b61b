//! Syncs many files with one `syncfs`, where that is both as safe as syncing each and faster.
//!
//! - Linux reports write errors from `syncfs` since 5.8, to a descriptor that was opened before the error.
//! - Only ext4 and XFS are trusted. On FUSE, for example, `syncfs` may do nothing.
//! - `syncfs` also writes what other programs left dirty, so it is used only while the system has little dirty data.
//! - `syncfs` does not always flush the device's cache. `fdatasync` of a regular file does, so one follows.
//!
//! `docs/internals/syncs.md` has the kernel functions behind each of these statements.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustix::fs::{Mode, OFlags, syncfs};

use super::pinned::{Location, pinned_path};
use crate::disk::Volume;

const EXT4: u32 = 0xef53;
const XFS: u32 = 0x5846_5342;
const KERNEL_MIN: (u32, u32) = (5, 8);
/// Fewer files are synced side by side just as quickly.
const FILES_MIN: usize = 48;
/// Dirty data that each file may account for. Writing it takes about as long as the file's own sync.
const DIRTY_KIB_PER_FILE: u64 = 64;

struct RealVolume {
    dir: File,
    /// The same directory. Each descriptor is told once of a file's writeback error, so this one can confirm such an error.
    witness: File,
    /// An empty file without a name. Syncing it flushes the device's cache, which syncing a directory does not.
    flusher: File,
    location: Location,
}

pub(super) fn open(dir: &Path) -> io::Result<Option<Arc<dyn Volume>>> {
    let kind = u32::try_from(rustix::fs::statfs(&*pinned_path(dir)?)?.f_type);
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").ok();
    let is_safe =
        matches!(kind, Ok(EXT4 | XFS)) && release.as_deref().and_then(version) >= Some(KERNEL_MIN);
    if !is_safe {
        return Ok(None);
    }
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    match rustix::fs::open(&*pinned_path(dir)?, flags, Mode::RUSR | Mode::WUSR) {
        Ok(flusher) => Ok(Some(Arc::new(RealVolume::new(dir, flusher.into())?))),
        // The volume is full or read-only, for example. Files are then synced one by one.
        Err(_) => Ok(None),
    }
}

impl RealVolume {
    fn new(dir: &Path, flusher: File) -> io::Result<Self> {
        let location = Location::of(dir);
        let dir = &*pinned_path(dir)?;
        // A new descriptor inherits the last writeback error on the file system, however old, until some `syncfs` has reported
        // it. This call takes that report. The error stays with its own file, whose next sync still fails.
        let _old_error = syncfs(File::open(dir)?);
        Ok(Self { witness: File::open(dir)?, dir: File::open(dir)?, flusher, location })
    }

    /// Whether the `syncfs` that just failed reported the writeback of some file, and the file system itself works.
    fn is_error_of_a_file(&self) -> bool {
        // An error of the journal, of metadata or of the cache flush either is not reported to the witness, or repeats.
        // ext4 notices an aborted journal only at the next change of metadata.
        syncfs(&self.witness).is_err()
            && syncfs(&self.dir).is_ok()
            && self.flusher.set_modified(SystemTime::UNIX_EPOCH).is_ok()
            && self.flusher.sync_all().is_ok()
    }
}

impl Volume for RealVolume {
    fn is_faster_than(&self, files: usize) -> bool {
        let dirty = || dirty_kib(&fs::read_to_string("/proc/meminfo").ok()?);
        files >= FILES_MIN && dirty().is_some_and(|kib| kib <= files as u64 * DIRTY_KIB_PER_FILE)
    }

    fn sync(&self) -> io::Result<bool> {
        match syncfs(&self.dir) {
            // XFS flushes only if its log is dirty. Without a journal, ext4 writes metadata after its flush.
            Ok(()) => self.flusher.sync_data().and_then(|()| self.location.check()).map(|()| true),
            Err(_) if self.is_error_of_a_file() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

fn dirty_kib(meminfo: &str) -> Option<u64> {
    let field = |name: &str| {
        let value = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        value.split_whitespace().next()?.parse::<u64>().ok()
    };
    field("Dirty:")?.checked_add(field("Writeback:")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_that_hide_write_errors_are_recognized() {
        for (release, is_safe) in
            [("5.4.0-150-generic", false), ("5.8.1", true), ("5.15-rc1\n", true), ("", false)]
        {
            assert_eq!(version(release) >= Some(KERNEL_MIN), is_safe, "{release}");
        }
    }

    #[test]
    fn data_that_is_being_written_counts_as_dirty() {
        assert_eq!(dirty_kib("WritebackTmp: 9 kB\nDirty:   20 kB\nWriteback:  3 kB\n"), Some(23));
        assert_eq!(dirty_kib("MemTotal: 1 kB\n"), None);
    }

    #[test]
    fn a_sync_ends_with_the_sync_of_a_regular_file() {
        let dir = tempfile::tempdir().unwrap();
        let volume = RealVolume::new(dir.path(), tempfile::tempfile().unwrap()).unwrap();
        assert!(volume.sync().unwrap());
        // `/dev/null` cannot be synced, so the error shows that the call is made and its result counts.
        let volume = RealVolume { flusher: File::open("/dev/null").unwrap(), ..volume };
        assert_eq!(volume.sync().unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }

    #[test]
    fn an_error_that_repeats_or_is_not_confirmed_is_not_blamed_on_a_file() {
        let dir = tempfile::tempdir().unwrap();
        // `syncfs` always fails on such a descriptor.
        let failing = || rustix::fs::open(dir.path(), OFlags::PATH, Mode::empty()).unwrap().into();
        let volume = RealVolume::new(dir.path(), tempfile::tempfile().unwrap()).unwrap();
        assert!(!volume.is_error_of_a_file());
        let volume = RealVolume { witness: failing(), ..volume };
        assert!(volume.is_error_of_a_file());
        let volume = RealVolume { dir: failing(), ..volume };
        assert!(volume.sync().is_err());
    }

    #[test]
    fn other_file_systems_are_not_trusted() {
        assert!(open(Path::new("/proc")).unwrap().is_none());
    }
}
