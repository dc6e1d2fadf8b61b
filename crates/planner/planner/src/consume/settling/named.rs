//! Which message of a leased batch an acknowledgment names.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_record::ids::TxHash;

/// Times that a batch is searched from end to end, all searches together, before it gets an index.
const PASSES_MAX: usize = 64;

/// The hashes of a leased batch, and where an acknowledgment looks for its own.
pub(super) struct Named<'a> {
    keys: &'a [TxHash],
    /// How many of them are committed.
    done: usize,
    /// The first acks have named the messages from `done` up to here, in order. That is the usual case, and needs no search.
    in_order: usize,
    /// Hashes that searches have looked at.
    compared: usize,
    /// Places by hash, ascending, once that was much.
    index: Option<HashMap<TxHash, Vec<usize>, FixedState>>,
    /// The place that each id named last, among the acks that were not in order.
    last: HashMap<TxHash, usize, FixedState>,
}

impl<'a> Named<'a> {
    pub(super) fn new(keys: &'a [TxHash], done: usize) -> Self {
        Self { keys, done, in_order: done, compared: 0, index: None, last: HashMap::default() }
    }

    /// The place of the message that the next acknowledgment names: one that is not committed, if there is one.
    ///
    /// A lease that release 0.8.0 has granted can have one ID several times. The ID then means the
    /// first of those messages, and each repetition the next.
    pub(super) fn next(&mut self, hash: TxHash) -> Option<usize> {
        if self.last.is_empty() && self.keys.get(self.in_order) == Some(&hash) {
            self.in_order += 1;
            return Some(self.in_order - 1);
        }
        let from = self.last.get(&hash).map_or(self.in_order, |last| last + 1);
        let Some(found) = self.find(hash, from) else {
            return self.find(hash, self.done).or_else(|| self.find(hash, 0));
        };
        self.last.insert(hash, found);
        Some(found)
    }

    /// The first place of a hash from one on.
    fn find(&mut self, hash: TxHash, from: usize) -> Option<usize> {
        if self.index.is_none() && self.compared <= PASSES_MAX * self.keys.len() {
            let rest = self.keys.get(from..)?;
            let found = rest.iter().position(|key| *key == hash);
            self.compared += found.map_or(rest.len(), |at| at + 1);
            return found.map(|at| from + at);
        }
        let index = self.index.get_or_insert_with(|| {
            let mut index: HashMap<TxHash, Vec<usize>, FixedState> = HashMap::default();
            for (at, key) in self.keys.iter().enumerate() {
                index.entry(*key).or_default().push(at);
            }
            index
        });
        let places = index.get(&hash)?;
        places.get(places.partition_point(|at| *at < from)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(id: u8) -> TxHash {
        TxHash([id; 16])
    }

    /// What each of `asked` names in a batch of which `done` messages are committed; the same with an index.
    fn check(keys: &[u8], done: usize, asked: &[u8], expected: &[Option<usize>]) {
        let keys: Vec<TxHash> = keys.iter().copied().map(hash).collect();
        for compared in [0, usize::MAX] {
            let mut named = Named { compared, ..Named::new(&keys, done) };
            let found: Vec<_> = asked.iter().map(|id| named.next(hash(*id))).collect();
            assert_eq!(found, expected, "after {compared}");
        }
    }

    #[test]
    fn an_id_names_its_message() {
        check(&[1, 2, 3], 0, &[1, 2, 3, 4], &[Some(0), Some(1), Some(2), None]);
        check(&[1, 2, 3], 1, &[3, 1, 2], &[Some(2), Some(0), Some(1)]);
        check(&[1, 2], 0, &[1, 1, 2], &[Some(0), Some(0), Some(1)]);
    }

    #[test]
    fn a_shared_id_names_one_message_after_the_other() {
        check(&[7, 7, 8, 7], 0, &[7, 7, 7], &[Some(0), Some(1), Some(3)]);
        check(&[7, 7, 8, 7], 1, &[8, 7, 7], &[Some(2), Some(1), Some(3)]);
        check(&[7, 8], 2, &[7, 7], &[Some(0), Some(0)]);
    }
}
