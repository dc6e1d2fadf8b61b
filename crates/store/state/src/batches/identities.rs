//! The identities of one batch's parts, in the order of their arrival. Each takes 22 to 28 bytes.

use std::ops::Range;

use hashbrown::HashTable;
use queen_record::ids::TxHash;

/// The identities in one stored row.
const CHUNK: usize = 256;

#[derive(Default)]
pub(super) struct Identities {
    /// All but the last are full.
    chunks: Vec<Vec<TxHash>>,
    /// Positions in the order of arrival.
    index: HashTable<u32>,
}

/// An identity is a digest, so any of its bytes serve as its hash.
fn hash_of(identity: TxHash) -> u64 {
    u64::from_le_bytes(identity.0.first_chunk().copied().unwrap_or_default())
}

#[expect(clippy::indexing_slicing, reason = "the index has only positions that exist")]
fn at(chunks: &[Vec<TxHash>], position: u32) -> TxHash {
    chunks[position as usize / CHUNK][position as usize % CHUNK]
}

impl Identities {
    /// The numbers of the chunks that have these positions.
    pub(super) fn chunks_of(positions: Range<usize>) -> Range<u64> {
        (positions.start / CHUNK) as u64..positions.end.div_ceil(CHUNK) as u64
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    pub(super) fn chunk(&self, number: u64) -> Option<&[TxHash]> {
        self.chunks.get(usize::try_from(number).ok()?).map(Vec::as_slice)
    }

    pub(super) fn contains(&self, identity: TxHash) -> bool {
        self.index.find(hash_of(identity), |it| at(&self.chunks, *it) == identity).is_some()
    }

    pub(super) fn extend(&mut self, identities: &[TxHash]) {
        for &identity in identities {
            let position = u32::try_from(self.len()).unwrap_or(u32::MAX);
            match self.chunks.last_mut().filter(|last| last.len() < CHUNK) {
                Some(last) => last.push(identity),
                None => self.chunks.push(vec![identity]),
            }
            self.index
                .insert_unique(hash_of(identity), position, |it| hash_of(at(&self.chunks, *it)));
        }
    }
}
