//! The volatile write cache of a simulated disk.
//!
//! Writes go to the image at once, and the flushed content of each changed block is kept. A power cut puts it back.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use memchr::memmem;

use queen_testkit::rng::Rng;

/// The unit that is kept or lost as a whole.
const BLOCK_BYTES: usize = 4096;

pub(super) struct CachedImage {
    image: File,
    /// By offset, each block that was written since the last flush, with its content at that flush.
    flushed: BTreeMap<u64, Vec<u8>>,
    is_off: bool,
    /// Writes that contain these bytes fail.
    failing: Option<Vec<u8>>,
    failed_writes: u64,
}

impl CachedImage {
    pub(super) fn new(image: File) -> Self {
        Self { image, flushed: BTreeMap::new(), is_off: false, failing: None, failed_writes: 0 }
    }

    pub(super) fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.check_power()?;
        read_exact(&self.image, offset, len)
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.check_power()?;
        if self.failing.as_ref().is_some_and(|text| memmem::find(bytes, text).is_some()) {
            self.failed_writes += 1;
            return Err(io::Error::other("injected write error"));
        }
        let first = offset - offset % BLOCK_BYTES as u64;
        for block in (first..offset + bytes.len() as u64).step_by(BLOCK_BYTES) {
            if let Entry::Vacant(entry) = self.flushed.entry(block) {
                entry.insert(read_exact(&self.image, block, BLOCK_BYTES)?);
            }
        }
        self.image.write_all_at(bytes, offset)
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.check_power()?;
        self.flushed.clear();
        Ok(())
    }

    /// Returns the number of blocks that were lost.
    pub(super) fn cut_power(&mut self, kept_percent: u64, rng: &mut Rng) -> io::Result<u64> {
        self.is_off = true;
        let mut lost = 0;
        for (block, content) in std::mem::take(&mut self.flushed) {
            if !rng.chance(kept_percent) {
                self.image.write_all_at(&content, block)?;
                lost += 1;
            }
        }
        Ok(lost)
    }

    /// Counts the blocks in which a power cut could lose `text`.
    pub(super) fn unflushed(&self, text: &[u8]) -> io::Result<u64> {
        let (finder, mut count) = (memmem::Finder::new(text), 0);
        for (block, flushed) in &self.flushed {
            let current = self.read(*block, BLOCK_BYTES)?;
            count += u64::from(finder.find(&current).is_some() && finder.find(flushed).is_none());
        }
        Ok(count)
    }

    /// Returns the number of writes that have failed so far.
    pub(super) fn fail_writes_of(&mut self, text: &[u8]) -> u64 {
        self.failing = Some(text.to_vec());
        self.failed_writes
    }

    fn check_power(&self) -> io::Result<()> {
        if self.is_off { Err(io::Error::other("the power is off")) } else { Ok(()) }
    }
}

fn read_exact(image: &File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    image.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use queen_testkit::scratch::Scratch;

    #[test]
    fn a_power_cut_loses_only_unflushed_writes() {
        for (kept_percent, lost, expected) in [(0, 2, b"old!"), (100, 0, b"new!")] {
            let scratch = Scratch::new("cache").unwrap();
            let file = File::create_new(scratch.path().join("image")).unwrap();
            file.set_len(1 << 16).unwrap();
            let mut image = CachedImage::new(file.try_clone().unwrap());
            // Across the end of a block.
            image.write(4094, b"old!").unwrap();
            image.flush().unwrap();
            image.write(4094, b"mid!").unwrap();
            image.write(4094, b"new!").unwrap();
            assert_eq!(image.read(4094, 4).unwrap(), b"new!");
            assert_eq!(image.unflushed(b"ne").unwrap(), 1);
            assert_eq!(image.cut_power(kept_percent, &mut Rng::new(1)).unwrap(), lost);
            assert!(image.flush().is_err() && image.write(4094, b"late").is_err());
            assert_eq!(read_exact(&file, 4094, 4).unwrap(), expected);
        }
    }
}
