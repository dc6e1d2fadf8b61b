//! A simulated disk that counts what is done to it, and injects the faults that `SimDisk` does not have.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};

use queen_io::{DirEntry, Disk, DiskFile, OpenMode, SimDisk, Volume};

use super::DIR;

const EMFILE: i32 = 24;

pub(crate) type Hook = Box<dyn FnOnce() + Send>;

/// What has been counted. A test resets the counters that it reads.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) reads: AtomicU64,
    pub(crate) bytes_read: AtomicU64,
    /// The longest read or write.
    pub(crate) longest: AtomicUsize,
    /// The peak number of dirty bytes in one file.
    pub(crate) most_dirty: AtomicU64,
    open: AtomicUsize,
    pub(crate) most_open: AtomicUsize,
    /// Syncs of the logs' parent directory.
    pub(crate) parent_syncs: AtomicU64,
    pub(crate) volume_syncs: AtomicU64,
}

#[derive(Clone, Default)]
pub(crate) struct Watched {
    pub(crate) sim: SimDisk,
    pub(crate) counts: Arc<Counts>,
    /// The most files that may be open.
    pub(crate) descriptors: Option<usize>,
    /// The error with which a write of zeros fails halfway.
    pub(crate) zeros_error: Option<i32>,
    pub(crate) has_volume: bool,
    /// Fails the next sync of the volume.
    pub(crate) is_volume_failing: Arc<AtomicBool>,
    /// While set, the volume syncs nothing and reports the write error of some file.
    pub(crate) has_file_error: Arc<AtomicBool>,
    /// Runs once, after the next call that has read a file's length and before that call returns.
    pub(crate) after_len: Arc<Mutex<Option<Hook>>>,
}

impl Watched {
    /// Fails if there is no descriptor for one more call.
    fn descriptor(&self) -> io::Result<()> {
        if self.descriptors.is_some_and(|most| self.counts.open.load(SeqCst) >= most) {
            return Err(io::Error::from_raw_os_error(EMFILE));
        }
        Ok(())
    }

    /// Names first, because a volume promises no order.
    fn sync_tree(&self, dir: &Path) -> io::Result<()> {
        self.sim.sync_dir(dir)?;
        self.sim.list(dir)?.iter().try_for_each(|entry| {
            let path = dir.join(&entry.name);
            if entry.is_dir {
                self.sync_tree(&path)
            } else {
                self.sim.open(&path, OpenMode::Write)?.sync_data()
            }
        })
    }
}

impl Volume for Watched {
    fn is_faster_than(&self, files: usize) -> bool {
        files > 1
    }

    fn sync(&self) -> io::Result<bool> {
        if self.has_file_error.load(SeqCst) {
            return Ok(false);
        }
        self.counts.volume_syncs.fetch_add(1, SeqCst);
        if self.is_volume_failing.swap(false, SeqCst) {
            return Err(io::Error::other("the volume failed"));
        }
        self.sync_tree(Path::new("/")).map(|()| true)
    }
}

impl Disk for Watched {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.descriptor()?;
        let file = self.sim.open(path, mode)?;
        let open = self.counts.open.fetch_add(1, SeqCst) + 1;
        self.counts.most_open.fetch_max(open, SeqCst);
        Ok(Arc::new(WatchedFile { file, disk: self.clone(), clean_end: AtomicU64::new(0) }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.sim.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.descriptor()?;
        self.sim.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.sim.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.sim.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.sim.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.sim.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.descriptor()?;
        self.counts.parent_syncs.fetch_add(u64::from(path == Path::new(DIR)), SeqCst);
        self.sim.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.sim.exists(path)
    }

    fn volume(&self, _dir: &Path) -> io::Result<Option<Arc<dyn Volume>>> {
        Ok(self.has_volume.then(|| Arc::new(self.clone()) as Arc<dyn Volume>))
    }
}

struct WatchedFile {
    file: Arc<dyn DiskFile>,
    disk: Watched,
    /// Writeback has been started for everything before this offset.
    clean_end: AtomicU64,
}

impl Drop for WatchedFile {
    fn drop(&mut self) {
        self.disk.counts.open.fetch_sub(1, SeqCst);
    }
}

impl DiskFile for WatchedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.counts.longest.fetch_max(buf.len(), SeqCst);
        let count = self.file.read_at(buf, offset)?;
        self.disk.counts.bytes_read.fetch_add(count as u64, SeqCst);
        self.disk.counts.reads.fetch_add(1, SeqCst);
        Ok(count)
    }

    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.disk.counts.longest.fetch_max(buf.len(), SeqCst);
        self.file.read_at_nowait(buf, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.disk.counts.longest.fetch_max(bytes.len(), SeqCst);
        let dirty = (offset + bytes.len() as u64).saturating_sub(self.clean_end.load(SeqCst));
        self.disk.counts.most_dirty.fetch_max(dirty, SeqCst);
        let Some(code) = self.disk.zeros_error.filter(|_| bytes.iter().all(|byte| *byte == 0))
        else {
            return self.file.write_all_at(bytes, offset);
        };
        self.file.write_all_at(&bytes[..bytes.len() / 2], offset)?;
        Err(io::Error::from_raw_os_error(code))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        let len = self.file.len();
        let hook = self.disk.after_len.lock().unwrap().take();
        if let Some(hook) = hook {
            hook();
        }
        len
    }

    fn forget_range(&self, offset: u64, len: u64) {
        if offset == self.clean_end.load(SeqCst) {
            self.clean_end.store(offset + len, SeqCst);
        }
        self.file.forget_range(offset, len);
    }
}
