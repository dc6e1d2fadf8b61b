//! Groups with a filter. Their batches skip the messages that do not match, so a batch is a list of offsets instead of a run.
//!
//! - W1: a claim has only matches, and none behind a message that has not been evaluated.
//! - W2: within a leased batch, the cursor stands directly before a match. The retry state of a cursor is about that message.

use std::sync::Arc;

use queen_record::ids::{Offset, PartitionId};
use queen_state::{Cursor, Queue, Selection, State};

use super::{Engine, EngineGroup, PartKey};

/// The number of messages that a group receives above the position `after` and up to `last`.
pub(super) fn count_between(selection: Option<Selection<'_>>, after: i64, last: i64) -> u64 {
    match selection {
        Some(selection) => selection.count(behind(after)..behind(last)),
        None => u64::try_from(last - after).unwrap_or(0),
    }
}

/// Moves a position over the non-matches that follow it, but not beyond `end` (W2).
pub(super) fn skip_unmatched(selection: Option<Selection<'_>>, position: i64, end: i64) -> i64 {
    let Some(selection) = selection.filter(|_| position < end) else { return position };
    (selection.next(behind(position)).0.cast_signed() - 1).min(end)
}

fn behind(position: i64) -> Offset {
    Offset(u64::try_from(position + 1).unwrap_or(0))
}

/// False if the group has a filter, and no match left in the partition.
pub(super) fn may_have_matches(
    state: &State,
    (queue, id): (&Queue, PartitionId),
    group: &str,
) -> bool {
    state.selection(id, group).is_none_or(|selection| {
        let cursor = queue.group(group).and_then(|group| state.cursor(id, group.number));
        let wanted = cursor.map_or(Offset(0), Cursor::wanted);
        selection.matches(wanted..Offset(u64::MAX)).next().is_some()
    })
}

impl Engine {
    pub(super) fn selection<'s>(&self, state: &'s State, key: PartKey) -> Option<Selection<'s>> {
        state.selection(key.0, &self.state_of(key.1).name)
    }

    /// The offsets of a reserved claim, if they are not a plain run. They replace [`super::Claim::from`].
    pub fn claimed_offsets(&self, key: (PartitionId, EngineGroup)) -> Option<Arc<[Offset]>> {
        self.parts.get(&key)?.offsets.clone()
    }

    /// Whether a group has cursors or claims that may not be applied yet.
    pub fn has_parts(&self, group: EngineGroup) -> bool {
        self.state_of(group).parts > 0
    }

    /// The match that a conflating group receives for all from `wanted` to `end`.
    pub(super) fn newest_match(
        &mut self,
        selection: Selection<'_>,
        key: PartKey,
        (wanted, end): (Offset, Offset),
    ) -> Offset {
        let end = self.state_of_mut(key.1).aged.remove(&key.0).map_or(end, |aged| aged.min(end));
        selection.matches(wanted..end).next_back().unwrap_or(wanted)
    }

    /// The newest message that has passed `delayedProcessing` does not match. If an older one does, the next claim takes it.
    pub(super) fn claim_older_match(&mut self, state: &State, key: PartKey, aged: Offset) -> bool {
        let found = self.selection(state, key).zip(self.parts.get(&key));
        let has_older = found.is_some_and(|(it, part)| it.count(part.wanted()..aged) > 0);
        if has_older {
            let group = self.state_of_mut(key.1);
            group.aged.insert(key.0, aged);
            group.offer_first(key.0);
            self.woken.push((key.1, key.0));
        }
        has_older
    }
}
