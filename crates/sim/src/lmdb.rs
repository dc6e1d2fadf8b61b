//! The real LMDB store, with its file on a simulated disk.
//!
//! LMDB writes with its own system calls, so it works on a real copy of the file. Each transaction is then repeated on the
//! simulated disk in the order of `mdb_txn_commit`: the changed pages, a sync, the first sector of a meta page, a sync. A power
//! cut can thus fall within any transaction of a checkpoint, a merge or a compaction. `cargo xtask flush` tests that order on a block device.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use queen_io::{Disk, DiskFile, OpenMode, SimDisk};
use queen_store::{Change, Checkpoint, LmdbOptions, LmdbStore, Loaded, Merged, OnRow};
use queen_store::{StoreError, Written};
use tempfile::TempDir;

use crate::node::DATA;

const FILE: &str = "data.mdb";
/// The directory in which a compaction builds its file.
const ASIDE: &str = "new";
const SECTOR: usize = 512;
/// The page size is at this offset of the file.
const PAGE_LEN_AT: usize = 40;
const OPTIONS: LmdbOptions = LmdbOptions { map_bytes: 1 << 26, headroom_bytes: 0 };

/// The file on the simulated disk.
pub(crate) fn path() -> PathBuf {
    Path::new(DATA).join("store").join(FILE)
}

/// Whether the node on this disk uses LMDB.
pub(crate) fn is_on(disk: &SimDisk) -> bool {
    disk.exists(&path()).unwrap_or(false)
}

/// Puts an empty LMDB store on a new disk.
pub(crate) fn install(disk: &SimDisk) -> Result<(), String> {
    let make = || -> Result<Vec<u8>, Box<dyn std::error::Error>> {
        let dir = crate::age::scratch()?;
        LmdbStore::open(dir.path(), OPTIONS)?.verify()?;
        Ok(fs::read(dir.path().join(FILE))?)
    };
    disk.set_contents(&path(), &make().map_err(|error| error.to_string())?);
    Ok(())
}

/// How often the store took the paths of a large node.
#[derive(Debug, Default)]
pub(crate) struct Taken {
    commits: AtomicU64,
    /// Checkpoints that went into the delta in several transactions.
    pub(crate) split_writes: AtomicU64,
    /// Checkpoints between two transactions of one merge.
    pub(crate) writes_in_merges: AtomicU64,
    pub(crate) finished_merges: AtomicU64,
    pub(crate) compactions: AtomicU64,
}

pub(crate) struct SimLmdb {
    store: LmdbStore,
    taken: Arc<Taken>,
    is_merging: bool,
    _dir: TempDir,
}

impl SimLmdb {
    pub(crate) fn open(disk: &SimDisk, taken: Arc<Taken>) -> io::Result<Self> {
        remove_aside(disk)?;
        let (dir, mut file) = (crate::age::scratch()?, disk.open(&path(), OpenMode::Write)?);
        let mut old = disk.contents(&path()).ok_or(io::ErrorKind::NotFound)?;
        fs::write(dir.path().join(FILE), &old)?;
        let counts = Arc::clone(&taken);
        let store = LmdbStore::open(dir.path(), OPTIONS).map_err(io::Error::other)?;
        let (disk, mut is_compacting) = (disk.clone(), false);
        let store = store.in_small_steps(move |real| {
            counts.commits.fetch_add(1, Ordering::Relaxed);
            let is_aside = real.parent().is_some_and(|dir| dir.ends_with(ASIDE));
            let aside = path().with_file_name(ASIDE);
            match (std::mem::replace(&mut is_compacting, is_aside), is_aside) {
                (false, true) => {
                    disk.create_dir(&aside)?;
                    (file, old) = (disk.open(&aside.join(FILE), OpenMode::Truncate)?, Vec::new());
                }
                (true, false) => {
                    disk.rename(&aside.join(FILE), &path())?;
                    return remove_aside(&disk);
                }
                _ => {}
            }
            let new = fs::read(real)?;
            repeat_commit(&*file, &std::mem::replace(&mut old, new), &old)
        });
        Ok(Self { store, taken, is_merging: false, _dir: dir })
    }
}

/// As the store does at a start, and after a compaction.
fn remove_aside(disk: &SimDisk) -> io::Result<()> {
    let aside = path().with_file_name(ASIDE);
    if !disk.exists(&aside)? {
        return Ok(());
    }
    disk.list(&aside)?.iter().try_for_each(|entry| disk.remove_file(&aside.join(&entry.name)))?;
    disk.sync_dir(&aside)?;
    disk.remove_dir(&aside)?;
    disk.sync_dir(&path().with_file_name(""))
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

    fn verify(&mut self) -> Result<u64, StoreError> {
        self.store.verify()
    }
}
