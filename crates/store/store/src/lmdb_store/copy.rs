//! Copies the store's rows to a new file, for a compaction, an erasure or a backup.
//!
//! A copy starts empty. It is made of verified rows, with the delta applied, and each of its
//! transactions is synced. It is then verified as a start would verify it, and must have the rows
//! that were read. A copy that fails is removed, and does not affect the store.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use queen_io::{Disk, DiskFile, OpenMode};
use queen_space::Claim;
use queen_state::Keyspace;
use xxhash_rust::xxh3::Xxh3Default;

use super::defer::Room;
use super::writer::Writer;
use super::{LmdbStore, OnCommit, lmdb_error};
use crate::directory::remove_making;
use crate::error::{CopyError, StoreError};
use crate::image::{self, Verified, page_len};
use crate::lmdb::{Env, LmdbError};
use crate::seal::Seals;

/// What LMDB adds to a row in its page, rounded up.
const NODE_BYTES: usize = 16;
/// Pages that a transaction replaces: the last path of a table, the list of tables, free lists.
const TRANSACTION_PAGES: usize = 24;

/// A verified copy in the directory `MAKING`.
pub(super) struct StoreCopy {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) found: Verified,
    pub(super) page_len: usize,
}

impl LmdbStore {
    /// Makes a copy under the name `to`, which must be free.
    pub(super) fn copy_to(&mut self, to: &Path, claim: Option<&Claim>) -> Result<(), CopyError> {
        self.copy_aside(claim)?;
        let linked = self.disk.link(&self.aside_path(), to);
        self.remove_aside();
        linked.map_err(|error| CopyError::Dropped(StoreError::fault(to, "create")(error)))
    }

    pub(super) fn copy_aside(&mut self, claim: Option<&Claim>) -> Result<StoreCopy, CopyError> {
        let copied = self.write_aside(claim).and_then(|rows| {
            let path = self.aside_path();
            verify_copy(&*self.disk, &path, rows).map_err(|error| dropped(&path, error))
        });
        match (&copied, claim) {
            (Ok(_), Some(claim)) => claim.finish(),
            (Ok(_), None) => {}
            (Err(_), _) => self.remove_aside(),
        }
        copied
    }

    /// Removes the directory `MAKING`. After a failure, the next check for compaction tries again.
    pub(super) fn remove_aside(&mut self) {
        let removed = remove_making(&*self.disk, &self.directory);
        self.has_leftover = removed.is_err();
        if let Err(error) = removed {
            tracing::warn!("cannot remove a copy of the store, will retry: {error}");
        }
    }

    /// Returns the digest of the rows that it has read.
    fn write_aside(&mut self, claim: Option<&Claim>) -> Result<u128, CopyError> {
        let (file, _) = self.file()?;
        let path = self.aside_path();
        // LMDB would open a file that an earlier copy has left, with its rows.
        let made = remove_making(&*self.disk, &self.directory).and_then(|()| self.make_aside());
        let mut env = made.map_err(|error| dropped(&path, error))?;
        let map_bytes = 2 * self.used_bytes + Room::default().bytes(self.page_len);
        env.set_map_bytes(map_bytes.max(self.options.map_bytes)).map_err(failed(&path, "map"))?;
        let step_bytes = claim.map_or(usize::MAX, Claim::step_bytes).min(self.tuning.slice_bytes);
        let mut target = Target {
            env,
            path: &path,
            page_len: self.page_len,
            seals: &self.seals,
            claim,
            on_commit: &mut self.on_commit,
            rows: Vec::new(),
            row_bytes: 0,
        };
        let mut digest = RowDigest::default();
        let mut failure = None;
        let walked = image::verify(&self.file_path, &file, &mut |keyspace, key, value| {
            digest.add(keyspace, key, value);
            target.push(keyspace, key, value);
            if target.row_bytes >= step_bytes {
                failure = target.commit().err();
            }
            failure.as_ref().map_or(Ok(()), |error| Err(error.to_string()))
        });
        // The walk would report a failed write as damage of the row that it had reached.
        failure.map_or(Ok(()), Err)?;
        walked?;
        target.commit()?;
        Ok(digest.finish())
    }
}

/// The file that is being written, and the rows of its next transaction.
struct Target<'a> {
    env: Env,
    path: &'a Path,
    page_len: usize,
    seals: &'a Seals,
    claim: Option<&'a Claim>,
    on_commit: &'a mut Option<OnCommit>,
    /// Keyspace, key and sealed value.
    rows: Vec<(Keyspace, Vec<u8>, Vec<u8>)>,
    row_bytes: usize,
}

impl Target<'_> {
    fn push(&mut self, keyspace: Keyspace, key: &[u8], value: &[u8]) {
        let mut stored = value.to_vec();
        self.seals.seal(keyspace, key, &mut stored);
        self.row_bytes += NODE_BYTES + key.len() + stored.len();
        self.rows.push((keyspace, key.to_vec(), stored));
    }

    fn commit(&mut self) -> Result<(), CopyError> {
        let path = self.path;
        // Pages are at least half full.
        let most = 2 * std::mem::take(&mut self.row_bytes) + TRANSACTION_PAGES * self.page_len;
        self.claim.map_or(Ok(()), |claim| claim.cover(most as u64))?;
        let txn = self.env.begin().map_err(failed(path, "begin"))?;
        let written = Writer::begin(path, txn, self.seals).and_then(|mut writer| {
            for (keyspace, key, stored) in self.rows.drain(..) {
                writer.append(keyspace, &key, &stored)?;
            }
            writer.finish()
        });
        written.map_err(|error| dropped(path, error))?.commit().map_err(failed(path, "commit"))?;
        if let Some(claim) = self.claim {
            let len = self.env.used_pages().map_err(failed(path, "map"))? * self.page_len as u64;
            claim.wrote(len.saturating_sub(claim.written()));
        }
        let told = self.on_commit.as_mut().map_or(Ok(()), |tell| tell(path));
        told.map_err(|error| dropped(path, StoreError::fault(path, "commit")(error)))
    }
}

/// A digest of rows and their order.
#[derive(Default)]
struct RowDigest(Xxh3Default);

impl RowDigest {
    fn add(&mut self, keyspace: Keyspace, key: &[u8], value: &[u8]) {
        for part in [keyspace.name().as_bytes(), key, value] {
            self.0.update(&(part.len() as u64).to_le_bytes());
            self.0.update(part);
        }
    }

    fn finish(&self) -> u128 {
        self.0.digest128()
    }
}

fn verify_copy(disk: &dyn Disk, path: &Path, expected: u128) -> Result<StoreCopy, StoreError> {
    let file = disk.open(path, OpenMode::Read).map_err(StoreError::fault(path, "open"))?;
    let page_len = page_len(&*file).map_err(StoreError::fault(path, "read"))?;
    let mut digest = RowDigest::default();
    let found = image::verify(path, &file, &mut |keyspace, key, value| {
        digest.add(keyspace, key, value);
        Ok(())
    })?;
    if digest.finish() != expected || found.repair.is_some() {
        return Err(StoreError::damage(path, "does not have the rows that were copied to it"));
    }
    Ok(StoreCopy { file, found, page_len })
}

fn failed<'a>(path: &'a Path, operation: &'static str) -> impl FnOnce(LmdbError) -> CopyError + 'a {
    move |error| dropped(path, lmdb_error(path, operation, None, error))
}

/// A damaged copy is a fault of the host, and must not be taken for damage of the store.
fn dropped(path: &Path, error: StoreError) -> CopyError {
    CopyError::Dropped(match error {
        StoreError::Damage { .. } => {
            let source = io::Error::new(ErrorKind::InvalidData, error.to_string());
            StoreError::fault(path, "verification")(source)
        }
        other => other,
    })
}
