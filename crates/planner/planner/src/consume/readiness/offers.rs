//! The events that put a partition into a ready list, or keep it out until a time.

use std::ops::Range;

use queen_model::Partitions;
use queen_record::ids::{Micros, Offset};
use queen_state::{NO_END, Next, State};

use super::{ANY, Readiness};
use crate::consume::{
    CursorKey, CursorParts, Cursors, EngineGroup, GroupSet, PartKey, Table, View, cursor_key, head,
};

/// A paused or held partition waits like a delayed one. Whatever ends its stop also ends the wait.
const STOPPED_RECHECK_SECONDS: i64 = 3600;
/// The wait if an exhausted message could not be dead-lettered, or the group has no room for
/// another span. No event of this partition ends those.
const RECHECK_SECONDS: i64 = 1;
/// In a spread partition, the time between two trials is this many times the duration of the first, so that the 64
/// partitions of a key that fails slowly keep about three slots busy.
const TRIAL_PAUSE_FACTOR: i64 = 20;
const TRIAL_PAUSE_US: (i64, i64) = (1_000_000, 300_000_000);
/// The wait if the options or the group's spans rule a trial out.
const NO_TRIALS_RECHECK_SECONDS: i64 = 5;
/// No part ends here, so a wait with this key only offers its partition again.
const NO_PART: Offset = Offset(0);
/// Waiting pops of one group that a resume wakes at most. Each later ack or push wakes another.
const WOKEN_MAX: usize = 1 << 16;

impl Readiness {
    /// Lists the partition of a part, unless the part is taken or waits.
    pub(crate) fn offer(&mut self, cursors: &Cursors, key: PartKey) {
        if self.waits.is_free(cursors, key) {
            self.list(cursor_key(key));
        }
    }

    /// The same for a partition that is new to the list. An unordered one is listed even if it is
    /// leased, because its next claim makes that lease a span.
    pub(crate) fn offer_anew(&mut self, cursors: &Cursors, key: CursorKey, has_spans: bool) {
        if has_spans || self.lists.get_mut(key.1).is_unordered {
            self.list(key);
        } else {
            self.offer(cursors, head(key));
        }
    }

    fn list(&mut self, key: CursorKey) {
        self.lists.get_mut(key.1).ready.push_back(key.0);
        // Also if it was listed, because a pop may wait for this partition by name.
        self.wake(key);
    }

    /// Puts a partition behind the others if the group has more to read in it.
    pub(crate) fn offer_rest(&mut self, state: &State, cursors: &Cursors, key: PartKey) {
        let Some(row) = state.partition(key.0) else { return };
        match cursors.of(cursor_key(key)) {
            Some(parts) if key.2 != NO_END || parts.has_spans() => {
                self.offer_other_parts(parts, cursor_key(key), row.next_offset());
            }
            Some(parts) if parts.head.wanted() >= row.next_offset() => {}
            _ if self.lists.get_mut(key.1).seen.is_some() => self.offer(cursors, key),
            // The list is filled on its next use, which a pop that names the partition skips.
            _ => self.wake(cursor_key(key)),
        }
    }

    /// Offers a partition if any of its parts may have a message below `end`.
    fn offer_other_parts(&mut self, parts: &CursorParts, key: CursorKey, end: Offset) {
        let is_ready = self.may_be_ready(parts, key, end);
        let list = self.lists.get_mut(key.1);
        list.shared.remove(&key.0);
        if !is_ready {
            return;
        }
        if !list.has_sharing_pops && !parts.is_line() && parts.is_taken() {
            list.shared.insert(key.0);
        } else {
            self.list(key);
        }
    }

    fn may_be_ready(&self, parts: &CursorParts, key: CursorKey, end: Offset) -> bool {
        !parts.head.is_taken() && parts.head.wanted() < end && self.wait_of(head(key)).is_none()
            || parts.has_free_span()
    }

    /// Lists a line again for the pop that has just had a turn of it. Its grant wakes other pops.
    pub(crate) fn offer_again(&mut self, cursors: &Cursors, key: CursorKey, end: Offset) {
        if cursors.of(key).is_some_and(|parts| self.may_be_ready(parts, key, end)) {
            self.lists.get_mut(key.1).ready.push_back(key.0);
        }
    }

    /// Ends the waits of a cursor's spans in a range of offsets, because their jobs may be gone.
    pub(crate) fn offer_spans(
        &mut self,
        (state, cursors): (&State, &mut Cursors),
        (key, group): (CursorKey, &str),
        offsets: &Range<Offset>,
    ) {
        let ends = cursors.spans_in(state, (key, group), offsets);
        for span in ends.iter().map(|end| (key.0, key.1, *end)) {
            self.waits.remove(cursors, span);
            // The next pop then looks for its jobs, also if it had no wait.
            cursors.set_waiting(span, false);
        }
        if !ends.is_empty() {
            self.list(key);
        }
    }

    /// Keeps a partition that a pop could not share for a pop that can.
    pub(crate) fn set_aside_if_shared(&mut self, cursors: &Cursors, key: CursorKey) {
        let list = self.lists.get_mut(key.1);
        if cursors
            .of(key)
            .is_some_and(|parts| parts.has_spans() && !parts.is_line() && parts.is_taken())
            && list.shared.insert(key.0)
            && list.has_sharing_pops
        {
            self.wake(key);
        }
    }

    pub(crate) fn unshare(&mut self, key: CursorKey) {
        self.lists.get_mut(key.1).shared.remove(&key.0);
    }

    pub(crate) fn has_shared(&self, group: EngineGroup) -> bool {
        self.lists.get(group).is_some_and(|list| !list.shared.is_empty())
    }

    /// Returns whether the group was ordered until now, and no longer is.
    pub(crate) fn set_unordered(&mut self, group: EngineGroup, is_unordered: bool) -> bool {
        !std::mem::replace(&mut self.lists.get_mut(group).is_unordered, is_unordered)
            && is_unordered
    }
}

/// Waits.
impl Readiness {
    pub(crate) fn wait(&mut self, cursors: &mut Cursors, key: PartKey, until: Micros) {
        self.waits.insert(cursors, key, until);
    }

    /// Keeps a part out of the list for as long as the rule's outcome lasts. Other outcomes end
    /// with an event: an append, the end of a lease or a transaction, or a filter's or compaction's step.
    pub(crate) fn wait_for(
        &mut self,
        cursors: &mut Cursors,
        view: &View<'_>,
        next: Next,
        now: Micros,
    ) {
        let until = match next {
            Next::Backoff(until) | Next::Delayed(until) => until,
            Next::Held | Next::Paused => now.plus_seconds(STOPPED_RECHECK_SECONDS),
            Next::Exhausted => now.plus_seconds(RECHECK_SECONDS),
            _ => return,
        };
        self.waits.insert(cursors, view.key, until);
        if next == Next::Paused {
            self.waits.mark_paused(view.key, view.state.partition_name(view.row));
        }
    }

    /// Offers a partition again soon, because its group has no room for another span.
    pub(crate) fn wait_for_span(&mut self, key: CursorKey, now: Micros) {
        self.recheck(key, now.plus_seconds(RECHECK_SECONDS));
    }

    /// The same for a stopped partition that may make no trials for now.
    pub(crate) fn wait_for_trials(&mut self, key: CursorKey, now: Micros) {
        self.recheck(key, now.plus_seconds(NO_TRIALS_RECHECK_SECONDS));
    }

    /// Delays the next trial after one that has run for so long.
    pub(crate) fn pause_trials(&mut self, key: CursorKey, took_us: i64, now: Micros) {
        let (least, most) = TRIAL_PAUSE_US;
        let pause_us = took_us.saturating_mul(TRIAL_PAUSE_FACTOR).clamp(least, most);
        self.recheck(key, Micros(now.0 + pause_us));
    }

    fn recheck(&mut self, key: CursorKey, at: Micros) {
        self.waits.set_end((key.0, key.1, NO_PART), at);
    }

    pub(crate) fn awaits_recheck(&self, key: CursorKey, now: Micros) -> bool {
        self.is_waiting((key.0, key.1, NO_PART), now)
    }

    /// Whether a part waits for the end of a pause.
    pub(crate) fn awaits_resume(&self, key: PartKey) -> bool {
        self.waits.paused_names.contains_key(&key)
    }

    pub(crate) fn is_waiting(&self, key: PartKey, now: Micros) -> bool {
        self.waits.end_of(key).is_some_and(|until| until > now)
    }

    /// The end of a part's wait, which may have passed.
    pub(crate) fn wait_of(&self, key: PartKey) -> Option<Micros> {
        self.waits.end_of(key)
    }

    pub(crate) fn has_waits(&self) -> bool {
        !self.waits.is_empty()
    }

    /// The wait that ends first.
    pub(crate) fn first_wait(&self) -> Option<(Micros, PartKey)> {
        self.waits.first()
    }

    /// Returns whether the part had a wait.
    pub(crate) fn end_wait(&mut self, cursors: &mut Cursors, key: PartKey) -> bool {
        self.waits.remove(cursors, key)
    }

    /// Ends the waits of groups that have no loaded cursors, and returns them in order.
    pub(crate) fn drop_waits(&mut self, groups: &GroupSet) -> Vec<PartKey> {
        self.waits.remove_groups(groups)
    }

    /// Lets the rule decide again about all that these groups wait for.
    pub(crate) fn review_waits(&mut self, cursors: &mut Cursors, groups: &GroupSet) {
        for group in groups {
            self.lists.get_mut(*group).findings = Table::default();
        }
        for key in self.waits.remove_groups(groups) {
            cursors.set_waiting(key, false);
            self.offer(cursors, key);
        }
    }

    /// Offers the partitions of a resume's scope again, and wakes their pops.
    pub(crate) fn resume(
        &mut self,
        cursors: &mut Cursors,
        group: EngineGroup,
        partitions: &Partitions,
        is_limited: bool,
    ) {
        // Only the pause of a whole group leaves partitions in its ready list, or its scheduler.
        if *partitions == Partitions::All {
            let listed = self.lists.get_mut(group).ready.iter().take(WOKEN_MAX);
            self.woken.extend(listed.chain(is_limited.then_some(ANY)).map(|id| (group, id)));
        }
        for key in self.waits.paused_in(group, partitions) {
            self.waits.remove(cursors, key);
            self.offer(cursors, key);
        }
    }
}
