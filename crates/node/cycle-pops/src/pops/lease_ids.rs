//! The lease IDs that callers have chosen.
//!
//! An ID is granted once. Otherwise the revocation of its first grant, whose response was not
//! delivered, could end a second one under a running handler.

use queen_cycle_core::Table;
use queen_record::ids::Uuid;

/// At least this many IDs are remembered, and at most twice as many. It fills a table of 8,192.
const GENERATION: usize = 7168;

#[derive(Default)]
pub(super) struct LeaseIds {
    /// Those of the pops that are not answered yet, however long they wait.
    pending: Table<Uuid, ()>,
    newer: Table<Uuid, ()>,
    older: Table<Uuid, ()>,
}

impl LeaseIds {
    pub(super) fn is_used(&self, id: Uuid) -> bool {
        [&self.pending, &self.newer, &self.older].iter().any(|ids| ids.contains_key(&id))
    }

    pub(super) fn begin(&mut self, id: Uuid) {
        self.pending.insert(id, ());
    }

    pub(super) fn end(&mut self, id: Uuid) {
        self.pending.remove(&id);
        if self.newer.len() == GENERATION {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        self.newer.insert(id, ());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_ids_of_answered_pops_are_forgotten() {
        let id = |number: usize| Uuid((number as u128).to_le_bytes());
        let mut ids = LeaseIds::default();
        ids.begin(id(0));
        for number in 1..=3 * GENERATION {
            ids.begin(id(number));
            ids.end(id(number));
        }
        let used = [0, GENERATION, 2 * GENERATION].map(|number| ids.is_used(id(number)));
        assert_eq!(used, [true, false, true]);
    }
}
