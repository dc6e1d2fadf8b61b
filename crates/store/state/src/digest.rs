//! Whether two nodes have the same rows: one number per table, as of one entry while apply goes on.
//!
//! A walk counts the rows a few at a time. One that apply is about to change before the walk has come to it is counted by
//! apply, as it was when the walk began.

use std::collections::BTreeSet;

use queen_record::ids::EntryIndex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::Keyspace;
use crate::cut::{RowKey, Rows};
use crate::rows;
use crate::stored::RowPlace;
use crate::tables::{SCALARS_KEY, State};

/// One number per table, in the order of [`Keyspace::ALL`]: the wrapping sum over its rows of a hash of key and value.
pub type Digest = [u64; Keyspace::ALL.len()];

/// Raised whenever a table is added or rows come to be stored in other bytes: digests of another number cannot be compared.
pub const DIGEST_FORMAT: u64 = 2;

/// A digest under way.
pub(crate) struct Tally {
    index: EntryIndex,
    place: RowPlace,
    /// Rows behind `place` that were counted before they changed, or came to be since.
    counted: BTreeSet<RowKey>,
    sums: Digest,
}

pub(crate) fn row_hash(key: &[u8], value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, xxh3_64_with_seed(key, 0))
}

fn add(sums: &mut Digest, keyspace: Keyspace, hash: u64) {
    let at = Keyspace::ALL.iter().position(|known| *known == keyspace);
    if let Some(sum) = at.and_then(|at| sums.get_mut(at)) {
        *sum = sum.wrapping_add(hash);
    }
}

fn count(sums: &mut Digest, key: &RowKey, owner: &dyn Rows) {
    if let Some(hash) = owner.unloaded_hash(key) {
        add(sums, Keyspace::DeadLetters, hash);
    } else if let Some(value) = owner.encode(key) {
        let (keyspace, key) = key.stored();
        add(sums, keyspace, row_hash(&key, &value));
    }
}

impl Tally {
    /// A row is about to change.
    pub(crate) fn count_before(&mut self, key: &RowKey, owner: &dyn Rows) {
        if !self.place.is_behind(key) && self.counted.insert(key.clone()) {
            count(&mut self.sums, key, owner);
        }
    }
}

impl State {
    /// Equal on two nodes exactly when their rows are.
    pub fn digest(&self) -> Digest {
        let mut sums = self.digest_of_scalars();
        let mut place = RowPlace::default();
        while self.walk(&mut place, usize::MAX, &mut |key| count(&mut sums, &key, self)) {}
        sums
    }

    /// Begins a digest as of the last applied entry; one that is under way is given up.
    pub fn begin_digest(&mut self) {
        self.changes.tally = Some(Box::new(Tally {
            index: self.applied(),
            place: RowPlace::default(),
            counted: BTreeSet::new(),
            sums: self.digest_of_scalars(),
        }));
    }

    /// Counts about `max` more rows; the digest and its entry once all are. Whether there is one under way says
    /// [`State::is_digesting`].
    pub fn next_of_digest(&mut self, max: usize) -> Option<(EntryIndex, Digest)> {
        let mut tally = self.changes.tally.take()?;
        let Tally { place, counted, sums, .. } = &mut *tally;
        let is_more = self.walk(place, max, &mut |key| {
            if !counted.remove(&key) {
                count(sums, &key, self);
            }
        });
        if is_more {
            self.changes.tally = Some(tally);
            return None;
        }
        Some((tally.index, tally.sums))
    }

    /// Whether a digest is under way.
    pub fn is_digesting(&self) -> bool {
        self.changes.tally.is_some()
    }

    fn digest_of_scalars(&self) -> Digest {
        let mut sums = Digest::default();
        add(&mut sums, Keyspace::Meta, row_hash(SCALARS_KEY, &rows::scalars_row(&self.scalars)));
        sums
    }
}
