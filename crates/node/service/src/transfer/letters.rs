//! Finds the dead letters of a batch that the queue had before the import began, as after a purge.
//!
//! An export has no IDs of dead letters. Two are the same if they have the same partition, group,
//! transactionId and message ID; without a message ID, they must have been filed at the same time.

use std::collections::BTreeMap;
use std::ops::Bound;

use parking_lot::RwLock;
use queen_state::internal::{ImportKey, ImportTermsTable};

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
    search(state, queue, export, items).0
}

/// Also returns the number of stored dead letters that it has visited.
fn search(
    state: &RwLock<State>,
    queue: (Tenant, &str),
    export: Uuid,
    items: &[Item],
) -> (BTreeMap<usize, Uuid>, usize) {
    let mut partitions = BTreeMap::<&str, (i64, Wanted<'_>)>::new();
    for (at, item) in items.iter().filter(|item| item.kind == Kind::DeadLetter).enumerate() {
        let message = item.message_id.as_deref().and_then(Uuid::parse).map(Origin::Message);
        let origin = message.or_else(|| item.created_at.clone().map(Origin::FiledAt));
        let Some((origin, group)) = origin.zip(item.consumer_group.as_deref()) else { continue };
        let key = (tx_hash(&item.transaction_id), origin);
        let offset = item.offset.map_or(i64::MIN, u64::cast_signed);
        let (_, wanted) = partitions.entry(&item.partition).or_insert((offset, Wanted::new()));
        wanted.entry(key).or_default().push((group, at));
    }
    let mut found = BTreeMap::new();
    let mut visited = 0;
    for (partition, (exported_at, mut wanted)) in partitions {
        // In the exported queue they are still at their offsets, so the search starts there.
        for offsets in [exported_at..i64::MAX, i64::MIN..exported_at] {
            let mut after = None;
            while !wanted.is_empty() {
                let state = state.read();
                let Some(queue) = state.queue(queue.0, queue.1) else { return (found, visited) };
                let terms = state.value::<ImportTermsTable>(ImportKey { queue: queue.id, export });
                let began = terms.map_or(Micros(i64::MAX), |terms| terms.began);
                if queue.letters().all().next().is_none_or(|oldest| oldest.letter.failed > began) {
                    return (found, visited);
                }
                let Some(id) = state.partition_named(queue, partition) else { break };
                let first = Bound::Included((id, offsets.start, Micros(i64::MIN), Uuid([0; 16])));
                let stored =
                    queue.letters().entries_from(after.take().map_or(first, Bound::Excluded));
                for entry in stored.take(PER_HOLD) {
                    let letter = entry.header();
                    if wanted.is_empty() || letter.partition != id || letter.offset >= offsets.end {
                        break;
                    }
                    visited += 1;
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
    }
    (found, visited)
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

#[cfg(test)]
mod tests {
    use queen_model::{DlqInsert, Effect, NIL};
    use queen_record::ids::PartitionId;
    use queen_state::fixtures;

    use super::*;

    #[test]
    fn a_batch_visits_only_its_own_dead_letters_unless_they_have_moved() {
        let (tenant, partition, failed) = (Tenant::DEFAULT, PartitionId(1), Micros(5000));
        let id = |n: u64| Uuid::v7(5, 0, n);
        let mut effects = vec![
            fixtures::queue(NIL, failed),
            fixtures::partition(partition, NIL, "q", "p", failed),
        ];
        effects.extend((0..5000).map(|n| {
            Effect::DlqInsert(DlqInsert {
                id: id(n),
                tenant,
                queue: "q".into(),
                partition,
                group: "g".into(),
                offset: n.cast_signed(),
                message_id: Some(id(n)),
                transaction_id: n.to_string(),
                payload: "1".into(),
                encrypted: false,
                error: String::new(),
                retries: 0,
                failed,
            })
        }));
        let mut state = State::new();
        state.apply(state.applied().next(), 1, &fixtures::first_entry(failed, effects)).unwrap();
        let state = RwLock::new(state);
        for (exported_at, visits) in [(4500, 10), (0, 4510), (4505, 5000), (9000, 4510)] {
            let item = |n: u64| Item {
                kind: Kind::DeadLetter,
                partition: "p".into(),
                offset: Some(exported_at + n),
                transaction_id: (4500 + n).to_string(),
                message_id: Some(id(4500 + n).to_string()),
                consumer_group: Some("g".into()),
                ..Item::default()
            };
            let items: Vec<_> = (0..10).map(item).collect();
            let expected = (4500..4510).map(id).enumerate().collect();
            assert_eq!(search(&state, (tenant, "q"), NIL, &items), (expected, visits));
        }
    }
}
