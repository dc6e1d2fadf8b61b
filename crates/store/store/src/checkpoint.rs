//! What a checkpoint of the store can do, whatever keeps it.

use std::path::Path;

use queen_space::{Account, Claim, Purpose};
use queen_state::{Keyspace, StoredRow};

use crate::error::{CopyError, StoreError};
use crate::image::ScrubPlace;

/// One changed row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The table.
    pub keyspace: Keyspace,
    /// 1 to 511 bytes. In `Keyspace::Meta` keys that begin with `store_` belong to the store.
    pub key: Vec<u8>,
    /// The row's bytes, without a seal; `None` deletes the row, which need not exist.
    pub value: Option<Vec<u8>>,
}

/// What a load found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loaded {
    /// Number of rows handed out.
    pub rows: u64,
    /// There was no checkpoint: an empty one has been made. Damage, when the logs say that there was one.
    pub fresh: bool,
}

/// What a write did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Number of changes.
    pub rows: u64,
    /// Bytes of their keys and stored values.
    pub bytes: u64,
    /// Time to put the rows into the transaction, µs.
    pub put_us: i64,
    /// Time to commit and sync, µs.
    pub commit_us: i64,
}

/// What a step of a merge did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Merged {
    /// Rows that reached their tables.
    pub rows: u64,
    /// More is to be done at once.
    pub more: bool,
}

/// The address space of a mapped file, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MapBytes {
    /// What the file has of it, free pages included.
    pub used: u64,
    /// All of it; it is grown before it is full.
    pub capacity: u64,
}

/// Takes a loaded row: table, key, value without its seal. An error says why the row cannot be.
pub type OnRow<'r> = &'r mut dyn FnMut(Keyspace, &[u8], &[u8]) -> Result<(), String>;

/// Whether a stored value, if there is one, is that of a row.
pub type IsSame<'s> = &'s dyn Fn(&StoredRow, Option<&[u8]>) -> bool;

/// One durable image of all rows, replaced by a newer one as a whole.
///
/// After a crash at any moment the image is the last one that a `write` reported, or the one that was being
/// written: never a mix, and never neither.
pub trait Checkpoint: Send {
    /// Reads and verifies every row, in the order of `Keyspace::ALL` and of the keys, and hands it to `row`; an
    /// error from there is damage of that row. Verified are: the seal of each row; strictly ascending keys; the
    /// number of rows and the sum of their checksums against what the last write recorded; the format; and
    /// everything that the keeper's own layout lets it verify. Makes an empty checkpoint where there is none.
    ///
    /// # Errors
    /// `Damage`, `TooNew`: refuse to start. Rows that were handed out before must be thrown away.
    fn load(&mut self, row: OnRow<'_>) -> Result<Loaded, StoreError>;

    /// Writes all changes in one transaction, durable when this returns. Fastest with changes sorted by table and
    /// key; of two changes of one row the later one counts. Verifies the old value of each changed row.
    ///
    /// # Errors
    /// `KeyTooLong`, `KeyReserved`: nothing was written. Any other: the store is poisoned, and the process has
    /// to end.
    fn write(&mut self, changes: &mut dyn Iterator<Item = Change>) -> Result<Written, StoreError>;

    /// Makes `to` a copy of the image that the last write reported; returns the name that a store's directory has for
    /// it. `to` is a new file on the same file system, and is not synced. It has no byte of a deleted row, if this store can write.
    ///
    /// # Errors
    /// `Fault`: something may be left under this name. Poisons nothing.
    fn copy_image(&mut self, to: &Path) -> Result<&'static str, StoreError>;

    /// [`Checkpoint::copy_image`] with space from `account`. Keep the claim as long as the copy.
    ///
    /// # Errors
    /// Something may be left under the name `to`. Poisons nothing.
    fn copy_image_for(
        &mut self,
        to: &Path,
        account: &Account,
        purpose: Purpose,
    ) -> Result<(&'static str, Claim), CopyError> {
        let bytes = self.map_bytes().map_or(0, |map| map.used);
        let claim = account.claim(purpose, bytes)?;
        let name = self.copy_image(to)?;
        claim.wrote(bytes);
        Ok((name, claim))
    }

    /// Goes on with what a `write` put off, in one small transaction, if it is time to. To be called now and then between
    /// writes, at a pace that leaves others the disk. What is durable stays the same.
    ///
    /// # Errors
    /// As `write`: the store is poisoned, and the process has to end.
    fn merge(&mut self) -> Result<Merged, StoreError> {
        Ok(Merged::default())
    }

    /// Replaces the image by a smaller copy of itself, if that frees enough, and returns the bytes freed. The copy may take
    /// `room` bytes of the volume; `is_urgent` says that the volume is filling up. To be called now and then between writes.
    ///
    /// # Errors
    /// As `write`.
    fn compact(&mut self, _room: u64, _is_urgent: bool) -> Result<u64, StoreError> {
        Ok(0)
    }

    /// [`Checkpoint::compact`] with space from `account`.
    ///
    /// # Errors
    /// [`CopyError::Store`] is as for `write`. After the others, try again later.
    fn compact_within(&mut self, account: &Account, is_urgent: bool) -> Result<u64, CopyError> {
        Ok(self.compact(account.spare(), is_urgent)?)
    }

    /// Replaces the image by a copy without the bytes of deleted rows, unless `room` is too little. Returns whether it has none
    /// now. The default is for a store whose every write replaces the image.
    ///
    /// # Errors
    /// As `write`.
    fn rewrite(&mut self, _room: u64) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// [`Checkpoint::rewrite`] with space from `account`.
    ///
    /// # Errors
    /// As [`Checkpoint::compact_within`].
    fn rewrite_within(&mut self, account: &Account) -> Result<(), CopyError> {
        if self.rewrite(account.spare())? {
            return Ok(());
        }
        let full = std::io::ErrorKind::StorageFull.into();
        Err(CopyError::Dropped(StoreError::fault(Path::new("store"), "copy")(full)))
    }

    /// Frees the buffers that it keeps for later writes.
    fn release_memory(&mut self) {}

    /// Whether [`Checkpoint::read_rows`] is implemented.
    fn can_read_rows(&self) -> bool {
        false
    }

    /// Reads and verifies rows as of the last write: one value per key, `None` for a row that does not exist.
    ///
    /// # Errors
    /// `Damage` or `Fault`. Poisons nothing.
    fn read_rows(
        &mut self,
        _keyspace: Keyspace,
        _keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        Err(StoreError::fault(Path::new("store"), "read rows")(
            std::io::ErrorKind::Unsupported.into(),
        ))
    }

    /// The map as of the last transaction; `None` for a keeper that maps nothing.
    fn map_bytes(&self) -> Option<MapBytes> {
        None
    }

    /// Verifies every row against the file again, as `load` does; returns their number.
    ///
    /// # Errors
    /// As `load`. Damage poisons nothing; the caller stops the process.
    fn verify(&mut self) -> Result<u64, StoreError>;

    /// Verifies up to `rows` rows behind `place`, which it moves, and returns how many those were: fewer than asked for at
    /// the end of a round, after which it begins again.
    ///
    /// # Errors
    /// As `verify`.
    fn scrub(&mut self, place: &mut ScrubPlace, rows: u64) -> Result<u64, StoreError> {
        *place = ScrubPlace::default();
        self.verify().map(|found| found.min(rows.saturating_sub(1)))
    }

    /// Compares rows that did not change since the last `write` with what is stored, by `is_same`, which gets a row and the
    /// stored value; returns how many were compared. A keeper may pass over rows that it cannot look up.
    ///
    /// # Errors
    /// `Damage` that names the row that differs: the file or the memory is not what was written.
    fn compare(&mut self, _rows: &[StoredRow], _is_same: IsSame<'_>) -> Result<u64, StoreError> {
        Ok(0)
    }
}
