//! What other Unix systems do in place of `linux.rs`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Reports every range as not cached, so that the caller reads it on a thread that may block.
#[expect(clippy::unnecessary_wraps, reason = "the same signature as on Linux")]
pub(super) fn read_cached(_: &File, _: &mut [u8], _: u64) -> io::Result<Option<usize>> {
    Ok(None)
}

/// Extends the file with zeros, which allocates its blocks.
pub(super) fn reserve(file: &File, len: u64) -> io::Result<()> {
    const CHUNK_BYTES: usize = 1 << 20;
    let mut zeros = vec![0; CHUNK_BYTES];
    for offset in (file.metadata()?.len()..len).step_by(CHUNK_BYTES) {
        zeros.truncate(usize::try_from(len - offset).unwrap_or(CHUNK_BYTES));
        file.write_all_at(&zeros, offset)?;
    }
    Ok(())
}

/// Eviction is only a hint, and is left to the kernel.
pub(super) fn evict(_: &File, _: u64, _: u64) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fallbacks_keep_the_content() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"abc", 0).unwrap();
        for len in [1_500_000, 2] {
            reserve(&file, len).unwrap();
            assert_eq!(file.metadata().unwrap().len(), 1_500_000);
        }
        evict(&file, 0, 4);
        let mut start = [9; 4];
        assert_eq!(read_cached(&file, &mut start, 0).unwrap(), None);
        file.read_exact_at(&mut start, 0).unwrap();
        assert_eq!(&start, b"abc\0");
    }
}
