//! Connects the limits ([`Throttles`]) with the ready lists, the cursors and a plan's budget of work.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_ops::consume::Throttle;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_scheduler::{
    ChangeOutcome, Ended, LimitScan, LimitsChange, NextPartition, Throttles, has_many_named_keys,
};
use queen_state::{Partition, State};

use super::pace::Pace;
use super::readiness::Readiness;
use super::{CursorKey, Cursors, EngineGroup, GroupName, Groups, LogChanges, Part, PartKey, head};

/// Groups and keys after which a step of a scan ends, so that it does not delay a plan.
const VISITED_MAX: usize = 8192;

/// The memory of each group's scheduler, by tenant and queue.
pub type SchedulerBytes = BTreeMap<(Tenant, Arc<str>), Vec<(Arc<str>, u64)>>;

/// How a part has ended whose lease has just been counted as expired.
pub(super) fn ended_by_expiry(part: &Part) -> Ended {
    let lease_us = part.lease.map_or(0, |lease| lease.expires.0 - lease.acquired.0);
    match part.retry.expired_leases {
        1 => Ended::Expired { lease_us },
        _ => Ended::After { lease_us },
    }
}

/// Stops counting a part unless it is taken. Every change of a part ends with this.
pub(super) fn release_if_free(throttles: &mut Throttles, cursors: &Cursors, key: PartKey) {
    if throttles.is_limited(key.1) && !cursors.is_taken(key) {
        throttles.release(key, Ended::Unmeasured);
    }
}

/// Wakes the groups that can be served again.
pub(super) fn wake_opened(throttles: &mut Throttles, readiness: &mut Readiness) {
    while let Some(group) = throttles.next_opened() {
        readiness.wake_any(group);
    }
}

/// The memory of the schedulers, each with its group's ready list.
pub(super) fn scheduler_bytes(
    throttles: &Throttles,
    groups: &Groups,
    readiness: &Readiness,
) -> SchedulerBytes {
    let mut queues = SchedulerBytes::new();
    for (group, bytes) in throttles.bytes() {
        let GroupName { tenant, queue, name } = groups.get(group);
        let bytes = (bytes + readiness.bytes(group)) as u64;
        queues.entry((*tenant, queue.clone())).or_default().push((name.clone(), bytes));
    }
    queues
}

/// The row of a partition that is applied, or that a plan in flight creates.
fn row_of<'a>(state: &'a State, log: &'a LogChanges, id: PartitionId) -> Option<&'a Partition> {
    state.partition(id).or_else(|| log.created(id).map(Arc::as_ref))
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
        let is_large = |queue| has_many_named_keys(self.state, queue, &known.name);
        if known.queue_in(self.state).is_some_and(is_large) && !self.pace.spend_on_decoding() {
            return false;
        }
        self.read(group, false);
        true
    }

    /// With `is_needed`, the group gets a scheduler even without limits.
    fn read(&mut self, group: EngineGroup, is_needed: bool) {
        let (state, known) = (self.state, self.groups.get(group));
        let queue = known.queue_in(state);
        let Some(unsorted) =
            self.throttles.read_limits(state, group, queue, &known.name, is_needed)
        else {
            return;
        };
        for key in self.cursors.taken(group) {
            let found = self.log.view(state, self.groups, key, None).zip(self.cursors.get(key));
            let leased = found.and_then(|(view, part)| {
                Some(view.log(part).count(part.lease_low..Offset(part.lease?.batch_end.0 + 1)))
            });
            let messages = u32::try_from(leased.unwrap_or(0)).unwrap_or(u32::MAX);
            if let Some(row) = row_of(state, self.log, key.0) {
                self.throttles.count_taken(key, state.partition_name(row), row.traits(), messages);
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
        for change in self.throttles.take_changes(plan) {
            for group in self.groups.of_queue(change.tenant, &change.queue) {
                self.apply_change(*group, &change);
            }
        }
        wake_opened(self.throttles, self.readiness);
    }

    fn apply_change(&mut self, group: EngineGroup, change: &LimitsChange) {
        let name = &self.groups.get(group).name;
        match self.throttles.apply_change(self.state, group, name, change) {
            ChangeOutcome::Unaffected => return,
            ChangeOutcome::KeysChanged => {}
            ChangeOutcome::MustRead => self.read(group, false),
        }
        // A key that is named now may have partitions there.
        self.sort_overflow_again(group);
    }

    /// Lists again the partitions that have not joined their keys for lack of memory.
    fn sort_overflow_again(&mut self, group: EngineGroup) {
        if let Some(overflow) = self.throttles.take_overflow(group) {
            self.readiness.prepend(group, overflow);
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
        if !self.throttles.is_memory_short() {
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
        match self.throttles.take(self.state, group, || self.pace.spend(self.pace.sort(1))) {
            NextPartition::Found(partition) => Some(partition),
            NextPartition::Nothing => None,
            NextPartition::Unsorted => {
                self.readiness.cut_short(group);
                None
            }
        }
    }

    /// Returns the partition that [`Limiter::take_ready`] has just given, for the next pop.
    pub(crate) fn put_back(&mut self, key: CursorKey) {
        if !self.throttles.put_back(self.state, head(key)) {
            self.readiness.put_back(key);
        }
    }

    /// Puts a partition that is about to be offered again before the others: those of its key if the
    /// group has limits. The key has had its turn, and does not get it back.
    pub(crate) fn keep_place(&mut self, key: CursorKey) {
        if !self.throttles.offer_first(self.state, head(key)) {
            self.readiness.put_back(key);
        }
    }

    /// How many of `messages` a part that is about to be reserved or leased may deliver. `None` if
    /// a limit refuses it.
    pub(crate) fn admit(&mut self, key: PartKey, messages: u32) -> Option<u32> {
        self.load(key.1);
        let row = row_of(self.state, self.log, key.0)?;
        self.throttles.admit(key, self.state.partition_name(row), row.traits(), messages)
    }

    /// Delays the key of a partition, unless it is already delayed for longer.
    pub(crate) fn delay_key(&mut self, part: PartKey, until: Micros) {
        if !self.throttles.is_limited(part.1) {
            // Without limits there is no separator, so a line has no key to delay.
            let is_line = self.state.partition(part.0).is_some_and(Partition::is_line);
            self.read(part.1, !is_line);
        }
        self.throttles.delay_key(self.state, part, until);
    }

    /// Ends the delay of the key that a partition of this name has. Returns whether it had one.
    pub(crate) fn end_key_delay(&mut self, group: EngineGroup, partition: &str) -> bool {
        self.load(group);
        self.throttles.end_key_delay(group, partition)
    }

    pub(crate) fn throttle_of(&mut self, (partition, group): CursorKey) -> Option<Throttle> {
        self.load(group);
        self.throttles.throttle_of(self.state, group, partition)
    }

    /// Takes one step of a scan.
    pub(crate) fn scan(&mut self, scan: &mut LimitScan) {
        let mut visited = 0;
        while visited < VISITED_MAX
            && let Some(names) = scan.groups.last()
        {
            // A group that the engine does not know has no leases, and full buckets.
            let group = self.groups.find(names.0, &names.1, &names.2);
            if let Some(group) = group.filter(|group| self.cursors.has_any(*group)) {
                // A new leader may not have counted its leases yet.
                self.load(group);
            }
            visited += 1 + self.throttles.scan_group(scan, group);
        }
    }
}
