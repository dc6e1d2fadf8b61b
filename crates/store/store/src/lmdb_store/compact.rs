//! Compaction. LMDB reuses free pages but never returns them, so the rows are copied to a new file that replaces the old one.
//!
//! Both files hold the same checkpoint, so a crash may leave either. No write follows before the
//! rename is durable.

use queen_io::Clock;
use queen_space::{Account, Claim, Purpose};

use super::defer::Deferred;
use super::writer::Writer;
use super::{LmdbStore, lmdb_error};
use crate::directory::MAKING;
use crate::error::{CopyError, StoreError};
use crate::image;
use crate::seal::SEAL_LEN;
use crate::table::TableName;

/// Space that a copy without an account leaves on the volume, for the logs.
const RESERVE_BYTES: u64 = 4 << 20;
/// Pages of a copy that hold no rows: the meta pages, and those that its transactions replace.
const COPY_OVERHEAD_PAGES: u64 = 64;

/// Counting the rows takes at most about a hundredth of the time.
const COUNT_REST_TIMES: i64 = 100;

/// Where the space for a copy comes from.
#[derive(Clone, Copy)]
pub(super) enum Budget<'a> {
    Account(&'a Account),
    /// The free bytes of the volume.
    Bytes(u64),
}

/// The sizes of a store's rows, in bytes.
struct Sizes {
    /// The pages in use.
    live: u64,
    /// An estimate of them once the delta's deletions are merged.
    after_merge: u64,
    /// An estimate of what a copy takes at most.
    copy: u64,
}

/// The result of [`LmdbStore::count_copy_bytes`], and until when it is reused.
#[derive(Clone, Copy)]
pub(super) struct CopyCount {
    bytes: u64,
    until_us: i64,
}

/// Counts the pages that LMDB fills when rows are appended.
struct Packing {
    page_len: usize,
    /// The bytes that are left in the last leaf.
    free: usize,
    /// Leaves and overflow pages.
    pages: u64,
    branch_bytes: u64,
}

impl Packing {
    const PAGE_HEADER_LEN: usize = 16;
    /// A node's header, and its offset in the page.
    const NODE_HEADER_LEN: usize = 10;

    fn add(&mut self, key_len: usize, stored_len: usize) {
        let capacity = self.page_len - Self::PAGE_HEADER_LEN;
        let mut node_len = (Self::NODE_HEADER_LEN + key_len + stored_len).next_multiple_of(2);
        if node_len > capacity / 2 {
            // The value gets pages of its own, and the node their number.
            self.pages += (Self::PAGE_HEADER_LEN + stored_len).div_ceil(self.page_len) as u64;
            node_len = (Self::NODE_HEADER_LEN + key_len + size_of::<u64>()).next_multiple_of(2);
        }
        if node_len > self.free {
            self.pages += 1;
            self.free = capacity;
            // Branch pages may be half empty.
            self.branch_bytes += 2 * (Self::NODE_HEADER_LEN + key_len) as u64;
        }
        self.free -= node_len;
    }
}

impl LmdbStore {
    pub(super) fn compact_if_due(
        &mut self,
        budget: Budget<'_>,
        is_urgent: bool,
    ) -> Result<u64, CopyError> {
        if self.has_leftover {
            self.remove_aside();
        }
        let (urgent_bytes, idle_bytes) = self.tuning.compact_bytes;
        let least = if is_urgent { urgent_bytes } else { idle_bytes };
        if !self.verified || self.used_bytes < least || self.deferred.is_merging() {
            return Ok(0);
        }
        let sizes = self.sizes()?;
        let before = self.used_bytes;
        // It copies at most what it frees, or four times that if the space is needed.
        let pays = |live: u64| {
            before.saturating_sub(live) >= least.max(if is_urgent { live / 4 } else { live })
        };
        let copied =
            if pays(sizes.live) { self.replace_within(budget, sizes.copy) } else { Ok(false) };
        if !matches!(copied, Ok(true)) && sizes.after_merge < sizes.live && pays(sizes.after_merge)
        {
            self.deferred.make_merge_due();
        }
        Ok(if copied? { before.saturating_sub(self.used_bytes) } else { 0 })
    }

    /// Returns false if a budget of bytes is too small.
    pub(super) fn rewrite_if_room(&mut self, budget: Budget<'_>) -> Result<bool, CopyError> {
        let bytes = self.sizes()?.copy;
        match self.replace_within(budget, bytes) {
            // Half-empty pages and old versions in the delta can double the estimate.
            Err(CopyError::NoRoom(no_room)) if !no_room.is_busy() => {
                let counted = self.count_copy_bytes()?;
                self.replace_within(budget, counted.min(bytes))
            }
            other => other,
        }
    }

    /// The size of a copy, from the sizes of all rows. It reads the whole file, so the result is
    /// reused for a while.
    fn count_copy_bytes(&mut self) -> Result<u64, StoreError> {
        let began_us = self.clock.monotonic_us();
        if let Some(count) = self.counted.filter(|count| began_us < count.until_us) {
            return Ok(count.bytes);
        }
        let (file, _) = self.file()?;
        let mut packing = Packing { page_len: self.page_len, free: 0, pages: 0, branch_bytes: 0 };
        image::verify(&self.file_path, &file, &mut |_, key, value| {
            packing.add(key.len(), value.len() + SEAL_LEN);
            Ok(())
        })?;
        let pages = packing.pages + packing.branch_bytes / self.page_len as u64;
        let bytes = (pages + pages / 8 + COPY_OVERHEAD_PAGES) * self.page_len as u64;
        let ended_us = self.clock.monotonic_us();
        let until_us = ended_us + (ended_us - began_us) * COUNT_REST_TIMES;
        self.counted = Some(CopyCount { bytes, until_us });
        Ok(bytes)
    }

    pub(super) fn claim_for_copy(
        &mut self,
        account: &Account,
        purpose: Purpose,
    ) -> Result<Claim, CopyError> {
        let bytes = self.sizes()?.copy;
        match account.claim(purpose, bytes) {
            // A member waits for a snapshot, so an exact count is worth reading the whole file.
            Err(no_room) if purpose == Purpose::Snapshot && !no_room.is_busy() => {
                Ok(account.claim(purpose, self.count_copy_bytes()?.min(bytes))?)
            }
            other => Ok(other?),
        }
    }

    fn replace_within(&mut self, budget: Budget<'_>, bytes: u64) -> Result<bool, CopyError> {
        let claim = match budget {
            Budget::Account(account) => Some(account.claim(Purpose::Rewrite, bytes)?),
            Budget::Bytes(room) if room >= bytes + RESERVE_BYTES => None,
            Budget::Bytes(_) => return Ok(false),
        };
        self.replace_by_copy(claim.as_ref()).map(|()| true)
    }

    fn replace_by_copy(&mut self, claim: Option<&Claim>) -> Result<(), CopyError> {
        let copy = self.copy_aside(claim)?;
        self.give_back_memory();
        let aside = self.aside_path();
        if let Err(error) = self.disk.rename(&aside, &self.file_path) {
            let error = StoreError::fault(&self.file_path, "rename")(error);
            // After an I/O error the rename may have happened, and then its durability is unknown.
            if !self.disk.exists(&aside).is_ok_and(|is_there| is_there) {
                return Err(error.into());
            }
            self.remove_aside();
            return Err(CopyError::Dropped(error));
        }
        for directory in [&self.directory.join(MAKING), &self.directory] {
            self.disk.sync_dir(directory).map_err(StoreError::fault(directory, "sync"))?;
        }
        self.remove_aside();
        self.committed()?;
        self.deferred = Deferred::default();
        self.page_len = copy.page_len;
        self.adopt(&*copy.file, copy.found)?;
        self.file = Some(copy.file);
        Ok(())
    }

    fn sizes(&mut self) -> Result<Sizes, StoreError> {
        if self.poisoned {
            return Err(StoreError::Poisoned);
        }
        if !self.verified {
            // LMDB maps only a verified file.
            self.verify_file(&mut |_, _, _| Ok(()))?;
        }
        self.env(0)?;
        let (Some(env), path) = (&mut self.env, &self.file_path) else {
            return Err(StoreError::Poisoned);
        };
        let txn = env.begin().map_err(|error| lmdb_error(path, "begin", None, error))?;
        let reader = Writer::begin(path, txn, &self.seals)?;
        let (mut pages, mut kept) = (0, 0);
        for name in TableName::all() {
            let (rows, own) = reader.size(name)?;
            let deleted =
                name.keyspace().map_or(0, |keyspace| self.deferred.deletions(keyspace).min(rows));
            pages += own;
            kept += own - own.saturating_mul(deleted) / rows.max(1);
        }
        let (_, delta) = reader.size(TableName::Delta)?;
        // Deletions can also concern rows that are only in the delta, and only a merge can tell.
        if self.deferred.has_deletions() {
            kept -= delta;
        }
        // The delta packs its rows. In a table, a row of just over half a page takes a whole one.
        let copy = pages + delta + pages / 8 + COPY_OVERHEAD_PAGES;
        let bytes = |pages: u64| pages * self.page_len as u64;
        Ok(Sizes { live: bytes(pages), after_merge: bytes(kept), copy: bytes(copy) })
    }
}
