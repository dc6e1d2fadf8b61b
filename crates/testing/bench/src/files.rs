//! The files of a data directory: their sizes, out of the page cache, and what reading them costs.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

pub(crate) use queen_testkit::files::bytes;
use queen_testkit::files::paths;

/// Bytes that all files below a directory take on the disk, those named `except` left out; one that goes meanwhile counts as
/// none.
pub(crate) fn allocated(dir: &Path, except: &str) -> anyhow::Result<u64> {
    const BLOCK: u64 = 512;
    let all = if dir.exists() { paths(dir)? } else { Vec::new() };
    let counted = all.into_iter().filter(|path| !path.ends_with(except));
    Ok(counted.flat_map(fs::metadata).map(|file| file.blocks() * BLOCK).sum())
}

/// Drops all files below a directory from the page cache. Only what is synced goes; a server that holds them mapped keeps
/// its part.
pub(crate) fn evict(dir: &Path) -> anyhow::Result<()> {
    for path in paths(dir)? {
        let file = File::open(path)?;
        file.sync_data()?;
        anyhow::ensure!(cfg!(target_os = "linux"), "evicting the page cache needs Linux");
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
    }
    Ok(())
}

/// Seconds that reading all files below a directory takes, from a cold page cache, which is left cold.
pub(crate) fn read_seconds(dir: &Path) -> anyhow::Result<f64> {
    evict(dir)?;
    let started = Instant::now();
    let mut buffer = vec![0; 1 << 20];
    for path in paths(dir)? {
        let mut file = File::open(path)?;
        while file.read(&mut buffer)? > 0 {}
    }
    let took = started.elapsed().as_secs_f64();
    evict(dir)?;
    Ok(took)
}
