//! State digests and their comparison between members.

use std::collections::{BTreeMap, BTreeSet};

use queen_record::hash::checksum;
use queen_record::ids::EntryIndex;

/// The rows of a node after one entry: a number per table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digested {
    /// The entry.
    pub index: EntryIndex,
    /// How the build stores rows: only digests of the same format can be compared.
    pub format: u64,
    /// One number per table.
    pub tables: Vec<u64>,
}

impl Digested {
    /// All tables as one number, for a person.
    pub fn text(&self) -> String {
        let numbers = std::iter::once(&self.format).chain(&self.tables);
        let bytes: Vec<u8> = numbers.flat_map(|number| number.to_le_bytes()).collect();
        format!("{:016x}", checksum(&bytes))
    }
}

/// What the members answered for one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compared {
    /// The entry.
    pub index: EntryIndex,
    /// The digest of each member; `None` while it has not answered.
    pub members: BTreeMap<u64, Option<Digested>>,
    /// Those who vote.
    pub voters: BTreeSet<u64>,
}

impl Compared {
    /// Whether all members have answered.
    pub fn is_complete(&self) -> bool {
        self.members.values().all(Option::is_some)
    }

    /// Whether all that answered and can be compared have the same rows.
    pub fn agree(&self) -> bool {
        let found: Vec<&Digested> = self.members.values().flatten().collect();
        found.iter().all(|one| found.iter().all(|other| is_same(one, other) != Some(false)))
    }

    /// Voters that have other rows than this one, when they are a majority that agrees.
    pub fn majority_against(&self, own: &Digested) -> Option<Vec<u64>> {
        let voters = || self.members.iter().filter(|(id, _)| self.voters.contains(id));
        voters().filter_map(|(_, found)| found.as_ref()).find_map(|one| {
            if is_same(one, own) != Some(false) {
                return None;
            }
            let has_same =
                |found: &Option<Digested>| found.as_ref().and_then(|found| is_same(found, one));
            let same: Vec<u64> = voters()
                .filter(|(_, found)| has_same(found) == Some(true))
                .map(|(id, _)| *id)
                .collect();
            (same.len() * 2 > self.voters.len()).then_some(same)
        })
    }
}

/// Whether two nodes have the same rows; `None` when that cannot be told.
fn is_same(one: &Digested, other: &Digested) -> Option<bool> {
    (one.format == other.format).then(|| one.tables == other.tables)
}
