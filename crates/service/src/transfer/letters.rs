//! Finds the dead letters of a batch that the queue had before the import began, as after a purge.
//!
//! An export has no IDs of dead letters. Two are the same if they have the same partition, group,
//! transactionId and message ID; without a message ID, they must have been filed at the same time.

use std::collections::BTreeMap;
use std::ops::Bound;

use parking_lot::RwLock;
use queen_cycle::import_began;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Tenant, TxHash, Uuid};
use queen_state::{LetterEntry, State};
use queen_transfer::{Item, Kind};

/// The dead letters that are compared under one hold of the state's lock.
const PER_HOLD: usize = 4096;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Message(Uuid),
    FiledAt(String),
}

/// The dead letters of one partition that are looked for, each with its group and its index.
type Wanted<'a> = BTreeMap<(TxHash, Origin), Vec<(&'a str, usize)>>;

/// The IDs of the stored dead letters, by the index among the dead letters of `items`.
pub(super) fn known(
    state: &RwLock<State>,
    queue: (Tenant, &str),
    export: Uuid,
    items: &[Item],
) -> BTreeMap<usize, Uuid> {
    let mut partitions = BTreeMap::<&str, Wanted<'_>>::new();
    for (at, item) in items.iter().filter(|item| item.kind == Kind::DeadLetter).enumerate() {
        let message = item.message_id.as_deref().and_then(Uuid::parse).map(Origin::Message);
        let origin = message.or_else(|| item.created_at.clone().map(Origin::FiledAt));
        let Some((origin, group)) = origin.zip(item.consumer_group.as_deref()) else { continue };
        let key = (tx_hash(&item.transaction_id), origin);
        partitions.entry(&item.partition).or_default().entry(key).or_default().push((group, at));
    }
    let mut found = BTreeMap::new();
    for (partition, mut wanted) in partitions {
        let mut after = None;
        while !wanted.is_empty() {
            let state = state.read();
            let Some(queue) = state.queue(queue.0, queue.1) else { return found };
            let began = import_began(&state, queue.id, export).unwrap_or(Micros(i64::MAX));
            if queue.dead_letters().next().is_none_or(|oldest| oldest.letter.failed > began) {
                return found;
            }
            let Some(id) = state.partition_named(queue, partition) else { break };
            let first = Bound::Included((id, i64::MIN, Micros(i64::MIN), Uuid([0; 16])));
            let stored = queue.letter_entries_from(after.take().map_or(first, Bound::Excluded));
            for entry in stored.take_while(|it| it.header().partition == id).take(PER_HOLD) {
                let letter = entry.header();
                after = Some((id, letter.offset, letter.failed, letter.id));
                if letter.failed <= began {
                    found.extend(take(&mut wanted, entry).map(|at| (at, letter.id)));
                }
            }
            if after.is_none() {
                break;
            }
        }
    }
    found
}

/// Removes one wanted dead letter that equals a stored one, and returns its index.
fn take(wanted: &mut Wanted<'_>, stored: &LetterEntry) -> Option<usize> {
    let letter = stored.header();
    let filed = || Origin::FiledAt(queen_transfer::time(letter.failed));
    let key = (stored.transaction(), letter.message_id.map_or_else(filed, Origin::Message));
    let groups = wanted.get_mut(&key)?;
    let (_, at) = groups.remove(groups.iter().position(|(group, _)| *group == stored.group())?);
    if groups.is_empty() {
        wanted.remove(&key);
    }
    Some(at)
}
