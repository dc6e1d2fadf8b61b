//! The real LMDB store, with its file on a simulated disk.
//!
//! LMDB writes with its own system calls, so it works on a real copy of the file. Each transaction is then repeated on the
//! simulated disk in the order of `mdb_txn_commit`: the changed pages, a sync, the first sector of a meta page, a sync. A power
//! cut can thus fall within any transaction of a checkpoint, a merge or a compaction. `cargo xtask flush` tests that order on a block device.
//! Every other call of the store goes to both disks, so its own code handles the directory `new`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use queen_io::{DirEntry, Disk, DiskFile, OpenMode, RealDisk, SimDisk, Space};
use queen_space::{Account, Claim, Purpose};
use queen_state::{Keyspace, StoredRow};
use queen_store::{Change, Checkpoint, LmdbOptions, LmdbStore, Loaded, Merged, OnRow};
use queen_store::{CopyError, IsSame, MapBytes, ScrubPlace, StoreError, Written};
use tempfile::TempDir;

use crate::DATA;

const FILE: &str = "data.mdb";
/// The directory in which a compaction builds its file.
const ASIDE: &str = "new";
const SECTOR: usize = 512;
/// The page size is at this offset of the file.
const PAGE_LEN_AT: usize = 40;
const OPTIONS: LmdbOptions = LmdbOptions { map_bytes: 1 << 26, headroom_bytes: 0 };

/// The file on the simulated disk.
pub fn path() -> PathBuf {
    Path::new(DATA).join("store").join(FILE)
}

/// Whether the node on this disk uses LMDB.
pub fn is_on(disk: &SimDisk) -> bool {
    disk.exists(&path()).unwrap_or(false)
}

/// Puts an empty LMDB store on a new disk.
///
/// # Errors
/// Its real file cannot be made.
pub fn install(disk: &SimDisk) -> Result<(), String> {
    let make = || -> Result<Vec<u8>, Box<dyn std::error::Error>> {
        let dir = crate::scratch()?;
        LmdbStore::open(dir.path(), OPTIONS)?.verify()?;
        Ok(fs::read(dir.path().join(FILE))?)
    };
    disk.set_contents(&path(), &make().map_err(|error| error.to_string())?);
    Ok(())
}

/// How often the store took the paths of a large node.
#[derive(Debug, Default)]
pub struct Taken {
    commits: AtomicU64,
    /// Checkpoints that went into the delta in several transactions.
    pub split_writes: AtomicU64,
    /// Checkpoints between two transactions of one merge.
    pub writes_in_merges: AtomicU64,
    /// Merges that reached their end.
    pub finished_merges: AtomicU64,
    /// Copies that replaced the store.
    pub compactions: AtomicU64,
}

/// The shipped store on a real file, whose writes are repeated on a simulated disk.
pub struct SimLmdb {
    store: LmdbStore,
    taken: Arc<Taken>,
    is_merging: bool,
    _dir: TempDir,
}

impl SimLmdb {
    /// Opens the store that the disk has, or makes one.
    ///
    /// # Errors
    /// As [`LmdbStore::open`].
    pub fn open(disk: Arc<dyn Disk>, taken: Arc<Taken>) -> io::Result<Self> {
        let dir = crate::scratch()?;
        let mirror = Arc::new(Mirror { simulated: disk, root: dir.path().to_owned() });
        let store_dir = dir.path().join("store");
        for real in [store_dir.join(FILE), store_dir.join(ASIDE).join(FILE)] {
            mirror.fetch(&real)?;
        }
        let store = LmdbStore::open_on(mirror.clone(), &store_dir, OPTIONS);
        let counts = Arc::clone(&taken);
        let store = store.map_err(io::Error::other)?.in_small_steps(move |real| {
            counts.commits.fetch_add(1, Ordering::Relaxed);
            mirror.repeat_writes(real)
        });
        Ok(Self { store, taken, is_merging: false, _dir: dir })
    }
}

/// Makes each call on the simulated disk, which may fail it, and then on the real one. A path
/// outside `root`, such as that of a backup, exists only on the simulated disk.
struct Mirror {
    simulated: Arc<dyn Disk>,
    /// The real directory that stands for the data directory.
    root: PathBuf,
}

impl Mirror {
    fn twin(&self, real: &Path) -> PathBuf {
        let below = real.strip_prefix(&self.root).ok();
        below.map_or_else(
            || real.to_owned(),
            |below| Path::new(DATA).components().chain(below.components()).collect(),
        )
    }

    /// Copies a file from the simulated disk, if that has it.
    fn fetch(&self, real: &Path) -> io::Result<()> {
        let twin = self.twin(real);
        if let Some(dir) = real.parent()
            && self.simulated.exists(&self.twin(dir))?
        {
            fs::create_dir_all(dir)?;
        }
        if self.simulated.exists(&twin)? {
            fs::write(real, contents(&*self.simulated.open(&twin, OpenMode::Read)?)?)?;
        }
        Ok(())
    }

    /// Brings what LMDB has written to a real file to the simulated disk.
    fn repeat_writes(&self, real: &Path) -> io::Result<()> {
        let twin = self.twin(real);
        let exists = self.simulated.exists(&twin)?;
        let file = self
            .simulated
            .open(&twin, if exists { OpenMode::Write } else { OpenMode::CreateNew })?;
        repeat_commit(&*file, &contents(&*file)?, &fs::read(real)?)
    }
}

fn contents(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

impl Disk for Mirror {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open(path, mode)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.simulated.create_dir(&self.twin(path))?;
        fs::create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.simulated.list(&self.twin(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // The store does not report the transactions that create an empty file.
        if !self.simulated.exists(&self.twin(from))? {
            self.repeat_writes(from)?;
        }
        self.simulated.rename(&self.twin(from), &self.twin(to))?;
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.simulated.link(&self.twin(from), to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.simulated.remove_file(&self.twin(path))?;
        fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.simulated.remove_dir(&self.twin(path))?;
        // It may have a file whose first transaction never reached the simulated disk.
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.simulated.sync_dir(&self.twin(path))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.simulated.exists(&self.twin(path))
    }

    fn space(&self, path: &Path) -> io::Result<Option<Space>> {
        self.simulated.space(&self.twin(path))
    }
}

fn repeat_commit(file: &dyn DiskFile, old: &[u8], new: &[u8]) -> io::Result<()> {
    let field = new.get(PAGE_LEN_AT..).and_then(<[u8]>::first_chunk);
    let page_len = u32::from_le_bytes(*field.ok_or(io::ErrorKind::UnexpectedEof)?) as usize;
    let pages = new.chunks(page_len).zip((0..).step_by(page_len));
    let changed = pages.filter(|(page, at)| old.get(*at..at + page.len()) != Some(page));
    let (meta, data): (Vec<_>, Vec<_>) = changed.partition(|(_, at)| *at < 2 * page_len);
    for run in data.chunk_by(|(_, before), (_, after)| before + page_len == *after) {
        let bytes: Vec<u8> = run.iter().flat_map(|(page, _)| *page).copied().collect();
        file.write_all_at(&bytes, run.first().map_or(0, |(_, at)| *at as u64))?;
    }
    file.sync_data()?;
    for (page, at) in meta {
        file.write_all_at(page.get(..SECTOR).unwrap_or(page), at as u64)?;
    }
    file.sync_data()
}

impl Checkpoint for SimLmdb {
    fn load(&mut self, row: OnRow<'_>) -> Result<Loaded, StoreError> {
        self.store.load(row)
    }

    fn write(&mut self, changes: &mut dyn Iterator<Item = Change>) -> Result<Written, StoreError> {
        let before = self.taken.commits.load(Ordering::Relaxed);
        let written = self.store.write(changes)?;
        let is_split = self.taken.commits.load(Ordering::Relaxed) > before + 1;
        self.taken.split_writes.fetch_add(is_split.into(), Ordering::Relaxed);
        self.taken.writes_in_merges.fetch_add(self.is_merging.into(), Ordering::Relaxed);
        Ok(written)
    }

    fn merge(&mut self) -> Result<Merged, StoreError> {
        let merged = self.store.merge()?;
        self.is_merging = merged.more;
        let is_finished = merged.rows > 0 && !merged.more;
        self.taken.finished_merges.fetch_add(is_finished.into(), Ordering::Relaxed);
        Ok(merged)
    }

    fn compact(&mut self, room: u64, is_urgent: bool) -> Result<u64, StoreError> {
        let freed = self.store.compact(room, is_urgent)?;
        self.taken.compactions.fetch_add((freed > 0).into(), Ordering::Relaxed);
        Ok(freed)
    }

    fn copy_image(&mut self, to: &Path) -> Result<&'static str, StoreError> {
        self.store.copy_image(to)
    }

    fn copy_image_for(
        &mut self,
        to: &Path,
        account: &Account,
        purpose: Purpose,
    ) -> Result<(&'static str, Claim), CopyError> {
        self.store.copy_image_for(to, account, purpose)
    }

    fn compact_within(&mut self, account: &Account, is_urgent: bool) -> Result<u64, CopyError> {
        self.store.compact_within(account, is_urgent)
    }

    fn rewrite(&mut self, room: u64) -> Result<bool, StoreError> {
        self.store.rewrite(room)
    }

    fn rewrite_within(&mut self, account: &Account) -> Result<(), CopyError> {
        self.store.rewrite_within(account)
    }

    fn can_read_rows(&self) -> bool {
        self.store.can_read_rows()
    }

    fn read_rows(
        &mut self,
        keyspace: Keyspace,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        self.store.read_rows(keyspace, keys)
    }

    fn map_bytes(&self) -> Option<MapBytes> {
        self.store.map_bytes()
    }

    fn scrub(&mut self, place: &mut ScrubPlace, rows: u64) -> Result<u64, StoreError> {
        self.store.scrub(place, rows)
    }

    fn compare(&mut self, rows: &[StoredRow], is_same: IsSame<'_>) -> Result<u64, StoreError> {
        self.store.compare(rows, is_same)
    }

    fn verify(&mut self) -> Result<u64, StoreError> {
        self.store.verify()
    }
}
