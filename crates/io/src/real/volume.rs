//! Syncs many files with one `syncfs`, where that is both as safe as syncing each and faster.
//!
//! - Linux reports write errors from `syncfs` since 5.8, to a descriptor that was opened before the error.
//! - Only ext4 and XFS are trusted. On FUSE, for example, `syncfs` may do nothing.
//! - `syncfs` also writes what other programs left dirty, so it is used only while the system has little dirty data.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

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
}

pub(super) fn open(dir: &Path) -> io::Result<Option<Arc<dyn Volume>>> {
    let dir = File::open(dir)?;
    let kind = u32::try_from(rustix::fs::fstatfs(&dir)?.f_type);
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").ok();
    let is_safe =
        matches!(kind, Ok(EXT4 | XFS)) && release.as_deref().and_then(version) >= Some(KERNEL_MIN);
    Ok(is_safe.then(|| Arc::new(RealVolume { dir }) as Arc<dyn Volume>))
}

impl Volume for RealVolume {
    fn is_faster_than(&self, files: usize) -> bool {
        let dirty = || dirty_kib(&fs::read_to_string("/proc/meminfo").ok()?);
        files >= FILES_MIN && dirty().is_some_and(|kib| kib <= files as u64 * DIRTY_KIB_PER_FILE)
    }

    fn sync(&self) -> io::Result<()> {
        rustix::fs::syncfs(&self.dir)?;
        // Without a journal, ext4 writes the last metadata after it has flushed the device's cache. This flushes it again.
        self.dir.sync_all()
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
    fn other_file_systems_are_not_trusted() {
        assert!(open(Path::new("/proc")).unwrap().is_none());
    }
}
