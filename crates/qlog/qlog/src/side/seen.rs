//! What the scan of a sealed file keeps for writing its side files.

use std::cell::Cell;
use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use queen_record::qidx::QidxRecord;
use queen_record::record::HASH_LEN;

/// 12 MiB, and enough for a file of the default size with the smallest messages.
const SINGLES_MAX: usize = 1 << 19;
const HASHER: FixedState = FixedState::with_seed(0);

/// Order-independent counts and checksums of the message records that a scan verified.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) records: usize,
    pub(super) hash_bytes: u64,
    pub(super) places: u64,
    hashes: u64,
}

impl Seen {
    pub(super) fn place(&mut self, print: &Fingerprint) {
        self.records += 1;
        self.places = self.places.wrapping_add(print.0);
    }

    pub(super) fn hashes(&mut self, print: &Fingerprint, record: &QidxRecord) {
        self.hash_bytes += HASH_LEN as u64 * u64::from(record.hash_count());
        self.hashes = self.hashes.wrapping_add(print.0);
    }
}

/// A checksum of a record's place, chained with each of its hashes. It is never stored.
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Adds whole hashes.
    pub(super) fn update(&mut self, hashes: &[u8]) {
        for hash in hashes.as_chunks::<HASH_LEN>().0 {
            self.0 = HASHER.hash_one((self.0, u128::from_le_bytes(*hash)));
        }
    }
}

/// The fingerprint of a record's place.
pub(super) fn fingerprint(record: &QidxRecord) -> Fingerprint {
    let QidxRecord { partition, base, end, created, at, count, len } = *record;
    Fingerprint(HASHER.hash_one((partition.0, base.0, end.0, created.0, at, count, len)))
}

/// The hashes of records with a single message, by position. Reading them again in key order would take a call for each.
#[derive(Default)]
pub(super) struct Singles {
    positions: Vec<u64>,
    hashes: Vec<[u8; HASH_LEN]>,
    /// Follows the last result. Key order and file order often agree.
    next: Cell<usize>,
}

impl Singles {
    /// Records must be offered in file order.
    pub(super) fn offer(&mut self, at: u64, hashes: &[u8]) {
        if let Ok(hash) = hashes.try_into()
            && self.positions.len() < SINGLES_MAX
        {
            self.positions.push(at);
            self.hashes.push(hash);
        }
    }

    pub(super) fn get(&self, at: u64) -> Option<&[u8; HASH_LEN]> {
        let next = Some(self.next.get()).filter(|next| self.positions.get(*next) == Some(&at));
        let found = next.or_else(|| self.positions.binary_search(&at).ok())?;
        self.next.set(found + 1);
        self.hashes.get(found)
    }
}
