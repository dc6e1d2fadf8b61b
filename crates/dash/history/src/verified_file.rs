//! A file whose pages cannot change unnoticed while it is open.
//!
//! redb verifies its checksums when it opens a file. After that it trusts what it reads and may panic on damage, which would
//! abort the node. This backend remembers a hash of each page and turns such damage into an I/O error.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};
use xxhash_rust::xxh3::xxh3_64;

const PAGE_BYTES: usize = 4096;

#[derive(Debug)]
pub(crate) struct VerifiedFile {
    file: File,
    /// By page offset, for the pages that were read or written.
    hashes: Mutex<std::collections::BTreeMap<u64, u64>>,
}

impl VerifiedFile {
    pub(crate) fn new(file: File) -> Self {
        Self { file, hashes: Mutex::default() }
    }
}

/// The offset and hash of each page in `bytes`. Only the header is accessed in parts, and redb reads it only when it opens.
fn pages(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (u64, u64)> {
    (offset..)
        .step_by(PAGE_BYTES)
        .zip(bytes.chunks_exact(PAGE_BYTES).map(xxh3_64))
        .filter(|(at, _)| *at > 0)
}

impl StorageBackend for VerifiedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut hashes = self.hashes.lock();
        self.file.read_exact_at(out, offset)?;
        if pages(offset, out).any(|(at, hash)| *hashes.entry(at).or_insert(hash) != hash) {
            return Err(
                io::Error::new(io::ErrorKind::InvalidData, "a page has changed on disk").into()
            );
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.hashes.lock().retain(|at, _| *at < len);
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut hashes = self.hashes.lock();
        hashes.extend(pages(offset, data));
        Ok(self.file.write_all_at(data, offset)?)
    }
}
