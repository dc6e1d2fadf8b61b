//! Incremental writeback of large files that are written in the background.
//!
//! Dirty pages otherwise accumulate until the kernel or a `sync` writes them in one burst, and the log's syncs wait behind it.

use std::io;

use queen_io::DiskFile;

/// A multiple of every page size, so that no later append modifies a page under writeback.
const STEP_BYTES: u64 = 512 * 1024;

/// Appends `bytes` at `at`, and starts writeback every [`STEP_BYTES`]. It does not sync the file.
pub(crate) fn append(file: &dyn DiskFile, bytes: &[u8], at: u64) -> io::Result<()> {
    file.write_all_at(bytes, at)?;
    let [from, to] = [at, at + bytes.len() as u64].map(|offset| offset - offset % STEP_BYTES);
    if from < to {
        file.forget_range(from, to - from);
    }
    Ok(())
}
