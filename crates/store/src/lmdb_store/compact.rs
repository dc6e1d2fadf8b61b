//! Compaction. LMDB reuses free pages but never returns them, so the rows are copied to a new file that replaces the old one.
//!
//! The copy is made of verified rows, with the delta applied, and each of its transactions is synced. Both files hold the same
//! checkpoint, so a crash may leave either. No write follows before the rename is durable.

use std::io::ErrorKind;

use queen_io::RealDisk;

use super::defer::{Deferred, Room};
use super::writer::Writer;
use super::{LmdbStore, lmdb_error};
use crate::delta::SealedChange;
use crate::directory::{MAKING, remove_making};
use crate::error::StoreError;
use crate::image;
use crate::table::TableName;

/// Space that a compaction leaves on the volume, for the logs.
const RESERVE_BYTES: u64 = 4 << 20;

impl LmdbStore {
    pub(super) fn compact_if_due(&mut self, room: u64, is_urgent: bool) -> Result<u64, StoreError> {
        let (urgent_bytes, idle_bytes) = self.tuning.compact_bytes;
        let least = if is_urgent { urgent_bytes } else { idle_bytes };
        if !self.verified || self.used_bytes < least || self.deferred.is_merging() {
            return Ok(0);
        }
        let (live, after_merge) = self.live_bytes()?;
        let before = self.used_bytes;
        // It copies at most what it frees, or four times that if the space is needed.
        let pays = |live: u64| {
            before.saturating_sub(live) >= least.max(if is_urgent { live / 4 } else { live })
        };
        let needed = live + live / 8 + RESERVE_BYTES;
        let lacks_room = is_urgent && pays(live) && room < needed;
        if !std::mem::replace(&mut self.lacks_room, lacks_room) && lacks_room {
            tracing::warn!(
                "compacting the store would free {} MiB, but needs {} MiB more on the volume: enlarge it, or delete as many more keys, timers or dead letters",
                (before - live) >> 20,
                (needed - room).div_ceil(1 << 20)
            );
        }
        if !pays(live) || room < needed {
            if after_merge < live && pays(after_merge) {
                self.deferred.make_merge_due();
            }
            return Ok(0);
        }
        self.replace_by_copy()?;
        Ok(before.saturating_sub(self.used_bytes))
    }

    pub(super) fn rewrite_if_room(&mut self, room: u64) -> Result<bool, StoreError> {
        let (live, _) = self.live_bytes()?;
        Ok(room >= live + live / 8 + RESERVE_BYTES && self.replace_by_copy()?)
    }

    /// Returns false if the disk is full.
    fn replace_by_copy(&mut self) -> Result<bool, StoreError> {
        match self.copy_aside() {
            Err(StoreError::Fault { source, .. }) if source.kind() == ErrorKind::StorageFull => {
                tracing::warn!("the disk is too full to compact the store");
                return remove_making(&RealDisk, &self.directory).map(|()| false);
            }
            copied => copied?,
        }
        self.give_back_memory();
        self.move_into_place()?;
        self.committed()?;
        (self.file, self.deferred) = (None, Deferred::default());
        // LMDB maps only a verified file.
        self.verify_file(&mut |_, _, _| Ok(())).map(|_| true)
    }

    /// The bytes of the pages in use, and an estimate of them once the delta's deletions are merged.
    fn live_bytes(&mut self) -> Result<(u64, u64), StoreError> {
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
        Ok((pages * self.page_len as u64, kept * self.page_len as u64))
    }

    pub(super) fn copy_aside(&mut self) -> Result<(), StoreError> {
        let (file, _) = self.file()?;
        let mut env = self.make_aside()?;
        let path = self.directory.join(MAKING).join("data.mdb");
        let making = &path;
        let failed = |operation| move |error| lmdb_error(making, operation, None, error);
        env.set_map_bytes(
            self.options.map_bytes.max(2 * self.used_bytes + Room::default().bytes(self.page_len)),
        )
        .map_err(failed("map"))?;
        let (seals, on_commit) = (&self.seals, &mut self.on_commit);
        let mut commit = |rows: &mut Vec<SealedChange>| {
            let mut writer = Writer::begin(&path, env.begin().map_err(failed("begin"))?, seals)?;
            rows.drain(..).try_for_each(|row| writer.change(&row))?;
            writer.finish()?.commit().map_err(failed("commit"))?;
            on_commit
                .as_mut()
                .map_or(Ok(()), |tell| tell(&path))
                .map_err(StoreError::fault(&path, "commit"))
        };
        let (mut rows, mut bytes, mut failure) = (Vec::new(), 0, None);
        let walked = image::verify(&self.file_path, &file, &mut |keyspace, key, value| {
            let mut stored = value.to_vec();
            seals.seal(keyspace, key, &mut stored);
            bytes += key.len() + stored.len();
            rows.push(SealedChange { keyspace, key: key.to_vec(), stored: Some(stored) });
            if bytes >= self.tuning.slice_bytes {
                bytes = 0;
                failure = commit(&mut rows).err();
            }
            failure.as_ref().map_or(Ok(()), |error| Err(error.to_string()))
        });
        // The walk would report a failed write as damage of the row that it had reached.
        failure.map_or(walked.map(drop), Err)?;
        commit(&mut rows)
    }
}
