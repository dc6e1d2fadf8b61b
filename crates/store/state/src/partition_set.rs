//! A set of partitions as a bitmap. Numbers are handed out in order, so the bitmap has few holes.

use queen_record::ids::PartitionId;

const WORD_BITS: usize = u64::BITS as usize;
const CHUNK_WORDS: usize = 64;

#[derive(Default)]
pub(crate) struct PartitionSet {
    chunks: Vec<Option<Box<[u64; CHUNK_WORDS]>>>,
    len: u64,
    /// The words below this one are empty.
    empty_below: usize,
}

/// The word of a partition, and its bit.
fn place(id: PartitionId) -> (usize, u64) {
    let id = usize::try_from(id.0).unwrap_or(usize::MAX);
    (id / WORD_BITS, 1 << (id % WORD_BITS))
}

impl PartitionSet {
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn contains(&self, id: PartitionId) -> bool {
        let (word, bit) = place(id);
        self.word(word).is_some_and(|word| word & bit != 0)
    }

    /// The table grows with `id`, which must therefore be that of a partition that has been created.
    pub(crate) fn insert(&mut self, id: PartitionId) {
        let (at, bit) = place(id);
        let chunk = at / CHUNK_WORDS;
        if self.chunks.len() <= chunk {
            self.chunks.resize_with(chunk + 1, || None);
        }
        let Some(chunk) = self.chunks.get_mut(chunk) else { return };
        let words = chunk.get_or_insert_with(|| Box::new([0; CHUNK_WORDS]));
        if let Some(word) = words.get_mut(at % CHUNK_WORDS) {
            self.len += u64::from(*word & bit == 0);
            *word |= bit;
            self.empty_below = self.empty_below.min(at);
        }
    }

    /// Returns whether it was there.
    pub(crate) fn remove(&mut self, id: PartitionId) -> bool {
        let (at, bit) = place(id);
        let words = self.chunks.get_mut(at / CHUNK_WORDS).and_then(Option::as_deref_mut);
        let word = words.and_then(|words| words.get_mut(at % CHUNK_WORDS));
        let Some(word) = word.filter(|word| **word & bit != 0) else { return false };
        *word &= !bit;
        self.len -= 1;
        true
    }

    /// The lowest partition. Taking all of them in this way visits each word once.
    pub(crate) fn first(&mut self) -> Option<PartitionId> {
        while self.len > 0 {
            let at = self.empty_below;
            match self.word(at) {
                None => self.empty_below = (at / CHUNK_WORDS + 1) * CHUNK_WORDS,
                Some(0) => self.empty_below += 1,
                Some(word) => {
                    return Some(PartitionId(
                        (at * WORD_BITS) as u64 + u64::from(word.trailing_zeros()),
                    ));
                }
            }
        }
        None
    }

    fn word(&self, at: usize) -> Option<u64> {
        self.chunks.get(at / CHUNK_WORDS)?.as_ref()?.get(at % CHUNK_WORDS).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_an_ordered_set(
            steps in prop::collection::vec((any::<bool>(), 0..4_u64, 0..70_u64), 0..200),
        ) {
            let (mut set, mut model) = (PartitionSet::default(), BTreeSet::new());
            for (inserts, far, near) in steps {
                let id = PartitionId(far * 10_000 + near);
                prop_assert_eq!(set.contains(id), model.contains(&id));
                if inserts {
                    set.insert(id);
                    model.insert(id);
                } else {
                    prop_assert_eq!(set.remove(id), model.remove(&id));
                }
                prop_assert_eq!((set.first(), set.len()), (model.first().copied(), model.len() as u64));
            }
        }
    }
}
