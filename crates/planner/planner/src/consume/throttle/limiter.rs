//! The operations of the limits that need the ready lists and the cursors.

use queen_ops::consume::Throttle;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::internal::{LimitChunkTable, LimitKey, LimitTable};
use queen_state::{Queue, State};

use super::{KeyDelay, Lane, LimitsChange, Offer, Throttles, key_of};
use crate::consume::pace::Pace;
use crate::consume::readiness::Readiness;
use crate::consume::{CursorKey, Cursors, EngineGroup, Groups, LogChanges, PartKey, head};

/// Whose limits apply to a group: its own, or with an empty name the queue's.
fn scope_of<'a>(state: &State, queue: &Queue, group: &'a str) -> &'a str {
    let own = state.row::<LimitTable>(LimitKey::new(queue.id, group));
    if own.is_some() { group } else { "" }
}

/// Whether the limits that apply to a group have many named keys.
fn has_chunks(state: &State, queue: &Queue, group: &str) -> bool {
    let key = LimitKey::new(queue.id, scope_of(state, queue, group));
    state.has_rows(LimitChunkTable::of_limits(key))
}

/// The limits, with what they may read and call during one operation.
pub(crate) struct Limiter<'a> {
    pub(crate) throttles: &'a mut Throttles,
    pub(crate) readiness: &'a mut Readiness,
    pub(crate) pace: &'a mut Pace,
    pub(crate) state: &'a State,
    pub(crate) groups: &'a Groups,
    pub(crate) log: &'a LogChanges,
    pub(crate) cursors: &'a Cursors,
}

impl Limiter<'_> {
    /// Reads a group's limits, unless that has been done.
    pub(crate) fn load(&mut self, group: EngineGroup) {
        if !self.throttles.is_loaded(group) {
            self.read(group, false);
        }
    }

    /// The same for a pop that can continue in the next plan. Returns false if it must.
    pub(crate) fn try_load(&mut self, group: EngineGroup) -> bool {
        if self.throttles.is_loaded(group) {
            return true;
        }
        let known = self.groups.get(group);
        let is_large = |queue| has_chunks(self.state, queue, &known.name);
        if known.queue_in(self.state).is_some_and(is_large) && !self.pace.spend_on_decoding() {
            return false;
        }
        self.read(group, false);
        true
    }

    /// With `is_needed`, the group gets a scheduler even without limits.
    fn read(&mut self, group: EngineGroup, is_needed: bool) {
        let (state, known) = (self.state, self.groups.get(group));
        let Some(unsorted) = self.throttles.read_limits(state, group, known, is_needed) else {
            return;
        };
        for key in self.cursors.taken(group) {
            let found = self.log.view(state, self.groups, key, None).zip(self.cursors.get(key));
            let leased = found.and_then(|(view, part)| {
                Some(view.log(part).count(part.lease_low..Offset(part.lease?.batch_end.0 + 1)))
            });
            let messages = u32::try_from(leased.unwrap_or(0)).unwrap_or(u32::MAX);
            if let Some(name) = self.log.name(state, key.0)
                && let Some((scheduler, now)) = self.throttles.scheduler_mut(group)
            {
                scheduler.charge((scheduler.key_of(name), (key.0, key.2)), 0, now);
                scheduler.delivered((key.0, key.2), messages, now);
            }
        }
        self.readiness.restart_sorting(group);
        for key in unsorted.into_iter().map(|partition| (partition, group)) {
            let has_spans = self.cursors.has_spans(state, key, &known.name);
            self.readiness.offer_anew(self.cursors, key, has_spans);
        }
    }

    /// Gives a group a scheduler, because its queue has a partition with a priority.
    pub(crate) fn add_levels(&mut self, group: EngineGroup) {
        if self.throttles.is_loaded(group) && !self.throttles.is_limited(group) {
            self.read(group, true);
        }
    }

    /// Reads the limits that the plans up to `plan` have changed.
    pub(crate) fn applied(&mut self, plan: u64) {
        let changes = self.throttles.changing.extract_if(.., |change| change.plan <= plan);
        for change in changes.collect::<Vec<_>>() {
            for group in self.groups.of_queue(change.tenant, &change.queue) {
                self.apply_change(*group, &change);
            }
        }
        self.throttles.wake_opened(self.readiness);
    }

    fn apply_change(&mut self, group: EngineGroup, change: &LimitsChange) {
        if let Some((scope, keys)) = &change.keys
            && let Some(queue) = self.state.queue(change.tenant, &change.queue)
        {
            let applies = scope_of(self.state, queue, &self.groups.get(group).name) == scope;
            if !applies || !self.throttles.is_loaded(group) {
                return;
            }
            if !self.throttles.change_keys(group, keys) {
                self.read(group, false);
            }
        } else {
            self.read(group, false);
        }
        // A key that is named now may have partitions there.
        self.sort_overflow_again(group);
    }

    /// Lists again the partitions that have not joined their keys for lack of memory.
    fn sort_overflow_again(&mut self, group: EngineGroup) {
        if self.throttles.scheduler(group).is_some_and(|it| it.overflow.iter().len() > 0)
            && let Some((scheduler, _)) = self.throttles.scheduler_mut(group)
        {
            self.readiness.prepend(group, std::mem::take(&mut scheduler.overflow));
        }
    }

    /// The next partition for a pop that takes any.
    pub(crate) fn take_ready(&mut self, group: EngineGroup) -> Option<PartitionId> {
        if self.throttles.is_limited(group) {
            return self.take_limited(group);
        }
        let next = self.readiness.take(group);
        if next.is_none() && self.readiness.is_filling(group) {
            self.readiness.cut_short(group);
        }
        next
    }

    /// The same for a limited group. Its ready partitions first join their keys, in bounded steps.
    fn take_limited(&mut self, group: EngineGroup) -> Option<PartitionId> {
        if !self.throttles.is_memory_short {
            self.sort_overflow_again(group);
        }
        let ready = self.readiness.len(group);
        let unsorted = if self.readiness.is_filling(group) { usize::MAX } else { ready };
        let (sort, mut sorted) = (self.pace.sort(ready), 0);
        while sorted < ready
            && self.pace.spend(sort)
            && let Some(partition) = self.readiness.take(group)
        {
            sorted += 1;
            self.throttles.offer(self.state, head((partition, group)), unsorted);
        }
        if !self.readiness.note_sorted(group, sorted) {
            return None;
        }
        let (scheduler, now) = self.throttles.scheduler_mut(group)?;
        while scheduler.lacks_keys() {
            if !self.pace.spend(self.pace.sort(1)) {
                self.readiness.cut_short(group);
                return None;
            }
            let partition = scheduler.overflow.pop_front();
            if let Some(key) = partition.and_then(|it| key_of(scheduler, self.state, it)) {
                scheduler.offer(Lane::Any, key, now);
            }
        }
        let next = scheduler.take(Lane::Any, now);
        // Lowered limits may have taken the turns of all keys.
        if next.is_none() && scheduler.lacks_keys() {
            self.readiness.cut_short(group);
        }
        next
    }

    /// Returns the partition that [`Limiter::take_ready`] has just given, for the next pop.
    pub(crate) fn put_back(&mut self, key: CursorKey) {
        match self.throttles.keyed(self.state, head(key)) {
            Some((scheduler, keyed, now)) => scheduler.put_back(keyed, now),
            None => self.readiness.put_back(key),
        }
    }

    /// Puts a partition that is about to be offered again before the others: those of its key if the
    /// group has limits. The key has had its turn, and does not get it back.
    pub(crate) fn keep_place(&mut self, key: CursorKey) {
        match self.throttles.keyed(self.state, head(key)) {
            Some((scheduler, keyed, now)) => scheduler.offer_first(keyed, now),
            None => self.readiness.put_back(key),
        }
    }

    /// How many of `messages` a part that is about to be reserved or leased may deliver. `None` if
    /// a limit refuses it.
    pub(crate) fn admit(&mut self, key: PartKey, messages: u32) -> Option<u32> {
        self.load(key.1);
        self.throttles.admit(key, self.log.name(self.state, key.0)?, messages)
    }

    /// Delays the key of a partition, unless it is already delayed for longer.
    pub(crate) fn delay_key(&mut self, part: PartKey, until: Micros) {
        if !self.throttles.is_limited(part.1) {
            self.read(part.1, true);
        }
        if let Some((scheduler, Offer { key, .. }, now)) = self.throttles.keyed(self.state, part)
            && scheduler.delay_of(key, now).unwrap_or(now) < until
        {
            scheduler.delay(key, until, now);
            self.throttles.delays.push(KeyDelay { group: part.1, key, until: Some(until) });
        }
    }

    /// Ends the delay of the key that a partition of this name has. Returns whether it had one.
    pub(crate) fn end_key_delay(&mut self, group: EngineGroup, partition: &str) -> bool {
        self.load(group);
        let Some((scheduler, now)) = self.throttles.scheduler_mut(group) else { return false };
        let key = scheduler.key_of(partition);
        let is_delayed = scheduler.delay_of(key, now).is_some();
        if is_delayed {
            scheduler.delay(key, Micros(0), now);
            self.throttles.delays.push(KeyDelay { group, key, until: None });
        }
        is_delayed
    }

    pub(crate) fn throttle_of(&mut self, (partition, group): CursorKey) -> Option<Throttle> {
        self.load(group);
        let scheduler = self.throttles.scheduler(group)?;
        scheduler.throttle_of(key_of(scheduler, self.state, partition)?.key, self.throttles.now)
    }
}
