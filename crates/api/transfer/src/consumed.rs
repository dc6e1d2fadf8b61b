//! A group has one position in a partition, so it can be moved only past the messages that it has
//! consumed without a gap. An export has no such gaps, but an edited file can.

use std::collections::BTreeMap;

use crate::{Item, Kind};

/// The partitions that are remembered. No request has more lines.
const PARTITIONS_MAX: usize = 10_000;

/// For each recent partition, the groups that have consumed all its messages so far.
#[derive(Debug, Default)]
pub struct ConsumedRuns(BTreeMap<String, Vec<String>>);

impl ConsumedRuns {
    /// Takes the next item, and makes it pending for the groups that have not consumed an earlier
    /// message of its partition. Returns those groups.
    pub fn correct(&mut self, item: &mut Item) -> Vec<String> {
        if item.kind != Kind::Message {
            return Vec::new();
        }
        let Some(unbroken) = self.0.get_mut(&item.partition) else {
            if self.0.len() == PARTITIONS_MAX {
                self.0.clear();
            }
            self.0.insert(item.partition.clone(), item.consumed_by.clone());
            return Vec::new();
        };
        if *unbroken == item.consumed_by {
            return Vec::new();
        }
        let behind: Vec<_> = item.consumed_by.extract_if(.., |it| !unbroken.contains(it)).collect();
        unbroken.clone_from(&item.consumed_by);
        item.pending_for.extend_from_slice(&behind);
        behind
    }
}
