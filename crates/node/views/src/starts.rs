//! Start offsets of `new` and timestamp subscriptions.
//!
//! Such a subscription stores a time. In a partition with messages on both sides of that time and no cursor yet, only the log's
//! index knows the offset. It is looked up without the state's lock. The result never changes, so it is cached until a walk finds
//! that no group needs it. Groups that start between the same two messages share one result.

use std::collections::BTreeMap;
use std::ops::Range;

use parking_lot::Mutex;
use queen_api::CallError;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Group, Queue, QueueNumber, State};

use super::focus::Groups;
use super::walk::Target;
use crate::Views;

/// Cached offsets of one queue. Further ones are looked up by every read.
const CACHED_MAX: usize = 4_000_000;

type Key = (PartitionId, Micros);

/// The first offset of a partition at or after a time, and the last time that has the same one.
type Start = (Offset, Micros);
pub(super) type Starts = BTreeMap<Key, Start>;

pub(super) fn find(starts: &Starts, (id, time): Key) -> Option<Start> {
    let ((of, _), &(offset, until)) = starts.range(..=(id, time)).next_back()?;
    (*of == id && time <= until).then_some((offset, until))
}

/// Adds the starts of sorted keys, and returns the keys for which `ask` has none.
fn fill(
    starts: &mut Starts,
    keys: Vec<Key>,
    mut ask: impl FnMut(Key) -> Result<Option<Start>, CallError>,
) -> Result<Vec<Key>, CallError> {
    let mut missing = Vec::new();
    let mut covered = None;
    for key in keys {
        if Some(key) <= covered {
            continue;
        }
        match ask(key)? {
            Some((offset, until)) => {
                covered = Some((key.0, until));
                starts.insert(key, (offset, until));
            }
            None => missing.push(key),
        }
    }
    Ok(missing)
}

#[derive(Default)]
pub(super) struct StartCache(Mutex<BTreeMap<QueueNumber, Starts>>);

impl StartCache {
    /// Replaces what is cached for a range of partitions. With an empty range, it only adds.
    pub(super) fn replace(&self, queue: QueueNumber, ids: Range<PartitionId>, used: &Starts) {
        let _fatal = queen_api::panic::fatal();
        let mut queues = self.0.lock();
        let cached = queues.entry(queue).or_default();
        let range = (ids.start, Micros(i64::MIN))..(ids.end, Micros(i64::MIN));
        if !cached.range(range.clone()).eq(used) {
            cached.extract_if(range, |key, _| !used.contains_key(key)).for_each(drop);
            cached.extend(used.iter().take(CACHED_MAX.saturating_sub(cached.len())));
        }
        if cached.is_empty() {
            queues.remove(&queue);
        }
    }

    pub(super) fn forget_deleted(&self, state: &State) {
        let _fatal = queen_api::panic::fatal();
        self.0.lock().retain(|queue, _| state.queue_by_number(*queue).is_some());
    }
}

/// Calls `read` under the state's lock, with every start offset that the selected partitions need. `None` if the queue is gone.
pub(super) fn with_starts<T>(
    views: &Views,
    target: &Target,
    select: impl Fn(&Queue, &Groups<'_>) -> Vec<PartitionId>,
    read: impl for<'s> FnOnce(&'s State, (&'s Queue, &Groups<'s>), &[PartitionId], &Starts) -> T,
) -> Result<Option<T>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let mut looked_up = Starts::new();
    // A further pass is needed only for partitions that got their first message after a start time during the lookups.
    loop {
        let state = views.state.read();
        let Some(queue) = target.queue(&state) else { return Ok(None) };
        let groups = Groups::new(&target.focus, queue);
        let ids = select(queue, &groups);
        let keys = needed(&state, (queue, &groups), &ids);
        let mut starts = Starts::new();
        let missing = {
            let queues = views.sampled.starts.0.lock();
            let cached = queues.get(&queue.number);
            fill(&mut starts, keys, |key| Ok(find(&looked_up, key).or_else(|| find(cached?, key))))?
        };
        if missing.is_empty() {
            return Ok(Some(read(&state, (queue, &groups), &ids, &starts)));
        }
        let route = queue.route;
        views.sampled.starts.forget_deleted(&state);
        drop(groups);
        drop(state);
        let qlog = views.reader.qlog();
        fill(&mut looked_up, missing, |(id, time)| {
            let found = qlog.first_at_or_after(qlog.log_of(route, Some(id)), id, time);
            let found = found.map_err(|error| views.damaged_read(error))?;
            // If retention has just removed the message, everything that remains is later.
            Ok(Some(
                found.map_or((Offset(0), time), |(offset, created)| (offset, created.max(time))),
            ))
        })?;
    }
}

/// Sorted and without duplicates.
fn needed<'s>(
    state: &'s State,
    (queue, groups): (&'s Queue, &Groups<'s>),
    ids: &[PartitionId],
) -> Vec<Key> {
    let partitions = queue.partition_count();
    let may_need = |group: &&Group| group.cursor_count < partitions && group.start_time().is_some();
    let mut keys = Vec::new();
    if !queue.groups().any(|group| may_need(&group)) {
        return keys;
    }
    for &id in ids {
        let Some(row) = state.partition(id) else { continue };
        let groups = groups.of(state, queue, id).filter(may_need);
        keys.extend(
            groups.filter_map(|group| Some((id, state.unresolved_start(group, (id, row))?))),
        );
    }
    keys.sort();
    keys.dedup();
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_start_between_the_same_messages_share_a_lookup_and_an_entry() {
        // Partition `n` has a message every `50 * n` microseconds.
        let in_log = |(id, time): Key| {
            let offset = time.0.cast_unsigned().div_ceil(50 * id.0);
            (Offset(offset), Micros((offset * 50 * id.0).cast_signed()))
        };
        let of = |id| (1..=200).map(move |time| (PartitionId(id), Micros(time)));
        let keys: Vec<Key> = of(1).chain(of(4)).collect();
        let mut starts = Starts::new();
        let mut lookups = 0;
        let missing = fill(&mut starts, keys.clone(), |key| {
            lookups += 1;
            Ok(Some(in_log(key)))
        });
        assert_eq!((missing.unwrap().len(), lookups, starts.len()), (0, 5, 5));
        for key in keys {
            assert_eq!(find(&starts, key), Some(in_log(key)));
        }
        for (id, time) in [(1, 0), (1, 201), (2, 1), (4, 0)] {
            assert_eq!(find(&starts, (PartitionId(id), Micros(time))), None);
        }
    }
}
