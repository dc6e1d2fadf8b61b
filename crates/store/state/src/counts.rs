//! Message counts of one partition, as listings show them.

use queen_model::{Lease, SubscriptionMode};
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::catalog::{Group, Queue};
use crate::partition::Partition;
use crate::tables::State;

/// Counts of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounts {
    /// Retained messages.
    pub total: u64,
    /// Not consumed by the slowest group, which may be that of queue mode.
    pub pending: u64,
    /// Of these, the ones that the same group has under a live lease.
    pub processing: u64,
    /// Messages consumed by all groups.
    pub consumed: u64,
}

/// The group of a consumer that names none: it always starts at the oldest message.
pub const QUEUE_MODE: &str = "__QUEUE_MODE__";

/// What one group has left in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupBacklog {
    /// Retained messages that the group has not consumed, including leased ones. Replaced jobs do
    /// not count, so a conflating partition has at most one that is taken and one that waits.
    pub pending: u64,
    /// Of these, the ones under a live lease.
    pub processing: u64,
    /// The oldest pending offset, if `pending` is not 0.
    pub first: Offset,
}

impl Group {
    /// Whether the group has a backlog and holds back completed retention. A name that only dead letters carry does not.
    pub fn is_consumer(&self) -> bool {
        self.cursor_count > 0 || self.subscription.is_some() || &*self.name == QUEUE_MODE
    }

    /// Whether the group receives only the newest message of a partition.
    pub fn conflates(&self) -> bool {
        self.subscription.as_ref().is_some_and(|stored| stored.conflation)
    }

    /// The same for one partition, which may conflate for every group.
    pub fn conflates_in(&self, row: &Partition) -> bool {
        row.traits().conflates || self.conflates()
    }

    /// The time at which a `new` or timestamp subscription starts.
    pub fn start_time(&self) -> Option<Micros> {
        let stored = self.subscription.as_ref().filter(|_| &*self.name != QUEUE_MODE)?;
        (stored.mode != SubscriptionMode::All).then_some(stored.subscribe_at)
    }
}

impl Partition {
    /// Whether every retained message is known to be from `time` or later.
    pub fn is_all_since(&self, time: Micros) -> bool {
        self.oldest_time() >= time
    }

    /// No retained message is older than this.
    pub(crate) fn oldest_time(&self) -> Micros {
        self.marks.as_ref().and_then(|marks| marks.oldest).unwrap_or(self.created)
    }

    /// When a retained message was appended, if that is known without the log.
    pub fn time_of(&self, offset: Offset) -> Option<Micros> {
        if offset.0.cast_signed() == self.last_offset {
            return Some(self.last_created);
        }
        match &self.marks {
            Some(marks) if marks.log_start > 0 => {
                marks.oldest.filter(|_| offset.0 == marks.log_start)
            }
            // A partition is made by its first message.
            _ => (offset == Offset(0)).then_some(self.created),
        }
    }
}

impl State {
    /// The last offset that a group has consumed or started after, -1 for none; `None` if it does not read the partition.
    ///
    /// Where [`State::unresolved_start`] returns a time, this is only an upper bound.
    pub fn done_by(
        &self,
        _queue: &Queue,
        group: &Group,
        (id, row): (PartitionId, &Partition),
    ) -> Option<i64> {
        if let Some(cursor) = self.cursor(id, group.number) {
            return Some(cursor.committed);
        }
        match group.start_time() {
            None => (group.subscription.is_some() || &*group.name == QUEUE_MODE).then_some(-1),
            Some(start) if row.is_all_since(start) => Some(-1),
            Some(start) if row.last_created < start => Some(row.last_offset),
            Some(_) => Some(row.last_offset - 1),
        }
    }

    /// The group's start time, if it has no cursor in the partition and only the log can tell the offset for that time.
    pub fn unresolved_start(
        &self,
        group: &Group,
        (id, row): (PartitionId, &Partition),
    ) -> Option<Micros> {
        group.start_time().filter(|start| {
            row.last_created >= *start
                && !row.is_all_since(*start)
                && row.retained_count() > 1
                && self.cursor(id, group.number).is_none()
        })
    }

    /// The first offset from `wanted` on that the group has no [reason to skip](crate::Skip).
    pub fn next_for_group(
        &self,
        group: &str,
        partition: (PartitionId, &Partition),
        wanted: Offset,
    ) -> Offset {
        self.group_log(group, partition).first(wanted)
    }

    /// The backlog of a group that has consumed everything up to `done` and holds `lease`.
    pub fn group_backlog(
        &self,
        group: &str,
        (id, row): (PartitionId, &Partition),
        done: i64,
        lease: Option<&Lease>,
    ) -> GroupBacklog {
        let wanted = Offset(u64::try_from(done.saturating_add(1)).unwrap_or(0));
        let (log, end) = (self.group_log(group, (id, row)), row.next_offset());
        let first = log.first_known(wanted);
        let pending = log.count(first..end);
        let under = |lease: Option<&Lease>| {
            lease.map_or(0, |it| log.count(first..Offset(it.batch_end.0 + 1)).min(pending))
        };
        if row.traits().conflates && pending > 1 {
            // The stored lease decides, so that callers which pass none get the same backlog.
            let cursor = self.group_in(id, group).and_then(|it| self.cursor(id, it.number));
            let taken = under(cursor.and_then(crate::Cursor::lease));
            let pending = taken.min(1) + (pending - taken).min(1);
            return GroupBacklog { pending, processing: under(lease).min(1), first };
        }
        GroupBacklog { pending, processing: under(lease), first }
    }

    /// The same with the leases that the group has at `now`.
    pub fn backlog_at(
        &self,
        group: &Group,
        (id, row): (PartitionId, &Partition),
        done: i64,
        now: Micros,
    ) -> GroupBacklog {
        let lease = self.cursor(id, group.number).and_then(|cursor| cursor.live_lease(now));
        let mut backlog = self.group_backlog(&group.name, (id, row), done, lease);
        if let Some(spans) = self.progress.spans(id, group.number) {
            let log = self.log_without_spans(&group.name, (id, row));
            let leased = spans.open().filter_map(|(_, span)| {
                let end = Offset(span.live_lease(now)?.batch_end.0 + 1);
                Some(log.count(span.wanted().max(backlog.first)..end))
            });
            backlog.processing += leased.sum::<u64>();
        }
        backlog
    }

    /// Counts of one partition at `now`, from [`State::done_by`].
    pub fn counts(
        &self,
        queue: &Queue,
        id: PartitionId,
        row: &Partition,
        now: Micros,
    ) -> PartitionCounts {
        self.counts_with(queue, (id, row), now, |group| self.done_by(queue, group, (id, row))).0
    }

    /// Counts of one partition, given each group's last consumed offset; and the oldest pending offset.
    pub fn counts_with(
        &self,
        queue: &Queue,
        (id, row): (PartitionId, &Partition),
        now: Micros,
        done_by: impl Fn(&Group) -> Option<i64>,
    ) -> (PartitionCounts, Offset) {
        self.counts_among(queue.groups(), (id, row), now, done_by)
    }

    /// The live groups of a queue that have a cursor in one of its partitions.
    pub fn groups_with_cursor<'s>(
        &'s self,
        queue: &'s Queue,
        id: PartitionId,
    ) -> impl Iterator<Item = &'s Group> {
        let numbers =
            self.partition(id).into_iter().flat_map(Partition::cursors).map(|cursor| cursor.group);
        numbers
            .filter_map(|number| queue.group_by_number(number))
            .filter(|group| !group.is_deleted())
    }

    /// Like [`State::counts_with`], for some of the groups.
    pub fn counts_among<'g>(
        &self,
        groups: impl Iterator<Item = &'g Group>,
        (id, row): (PartitionId, &Partition),
        now: Micros,
        done_by: impl Fn(&Group) -> Option<i64>,
    ) -> (PartitionCounts, Offset) {
        let mut slowest: Option<GroupBacklog> = None;
        let mut consumed = 0;
        // Of two groups with the same backlog, the one that has leased less is the slower.
        let rank = |backlog: GroupBacklog| (backlog.pending, backlog.pending - backlog.processing);
        for group in groups {
            let Some(done) = done_by(group) else { continue };
            let cursor = self.cursor(id, group.number);
            let backlog = self.backlog_at(group, (id, row), done, now);
            consumed += cursor.map_or(0, |cursor| cursor.consumed);
            if slowest.is_none_or(|other| rank(other) < rank(backlog)) {
                slowest = Some(backlog);
            }
        }
        let unread = || self.group_backlog(QUEUE_MODE, (id, row), -1, None);
        let GroupBacklog { pending, processing, first } = slowest.unwrap_or_else(unread);
        (
            PartitionCounts {
                total: self.removals.message_count(id, row),
                pending,
                processing,
                consumed,
            },
            first,
        )
    }
}

#[cfg(test)]
mod tests {
    use queen_model::{Append, AppendPayload, CursorSet, Effect, Lease};
    use queen_record::ids::{Offset, Tenant, TxHash, Uuid};

    use super::*;
    use crate::fixtures;
    use crate::partition::Marks;

    const ID: PartitionId = PartitionId(1);

    fn cursor(group: &str, committed: i64, lease: Option<u64>) -> Effect {
        let lease = lease.map(|batch_end| Lease {
            worker: Uuid([1; 16]),
            batch_end: Offset(batch_end),
            expires: Micros(100),
            acquired: Micros(1),
            conflated: false,
        });
        Effect::CursorSet(CursorSet {
            committed,
            lease,
            consumed: 1,
            ..fixtures::cursor(ID, group)
        })
    }

    /// A partition with offsets 0 to 9 and these cursors; messages below `log_start` are removed.
    fn check(cursors: Vec<Effect>, log_start: u64, expected: (u64, u64, u64)) {
        let mut effects = vec![
            fixtures::queue(Uuid([2; 16]), Micros(1)),
            fixtures::partition(ID, Uuid([3; 16]), "q", "p", Micros(1)),
            Effect::Append(Append {
                id: ID,
                bucket: 0,
                base: Offset(0),
                created: Micros(1),
                hashes: vec![TxHash([4; 16]); 10],
                payload: AppendPayload::Elsewhere { retained: 9 },
            }),
        ];
        effects.extend(cursors);
        let mut state = State::new();
        let entry = fixtures::first_entry(Micros(1), effects);
        state.apply(state.applied().next(), 1, &entry).unwrap();
        if log_start > 0 {
            let marks = Marks { log_start, ..Marks::default() };
            state.partitions.change(&mut state.changes, ID).unwrap().marks = Some(Box::new(marks));
        }
        let (queue, row) =
            (state.queue(Tenant::DEFAULT, "q").unwrap(), state.partition(ID).unwrap());
        let counts = state.counts(queue, ID, row, Micros(50));
        assert_eq!((counts.total, counts.pending, counts.processing), expected);
        let consumed = queue.groups().count() as u64;
        assert_eq!(counts.consumed, consumed, "one for each cursor");
        let later = state.counts(queue, ID, row, Micros(101));
        assert_eq!((later.pending, later.processing), (expected.1, 0), "the lease has ended");
    }

    #[test]
    fn the_slowest_group_counts() {
        check(Vec::new(), 0, (10, 10, 0));
        check(vec![cursor(QUEUE_MODE, 3, None)], 0, (10, 6, 0));
        check(vec![cursor(QUEUE_MODE, 3, None), cursor("g", 8, None)], 0, (10, 6, 0));
        check(vec![cursor("h", 2, Some(4)), cursor("g", 8, None)], 0, (10, 7, 2));
        check(vec![cursor("h", 9, None)], 0, (10, 0, 0));
        check(vec![cursor("busy", 2, Some(4)), cursor("idle", 2, None)], 0, (10, 7, 0));
        check(vec![cursor("busy", 5, Some(8)), cursor("idle", 2, None)], 0, (10, 7, 0));
    }

    #[test]
    fn replaced_jobs_are_not_pending() {
        let traits = queen_model::PartitionTraits { conflates: true, ..Default::default() };
        let unique = || Effect::from(queen_model::ExtensionEffect::Traits { id: ID, traits });
        check(vec![unique()], 0, (10, 1, 0));
        check(vec![unique(), cursor("g", 2, None)], 0, (10, 1, 0));
        check(vec![unique(), cursor("g", 2, Some(9))], 0, (10, 1, 1));
        check(vec![unique(), cursor("g", 2, Some(5))], 0, (10, 2, 1));
        check(vec![unique(), cursor("g", 9, None)], 0, (10, 0, 0));
    }

    #[test]
    fn a_message_for_another_group_is_not_pending() {
        let to_h = |offset| {
            Effect::Delivery(queen_model::DeliveryEffect::Address {
                id: ID,
                offset: Offset(offset),
                group: "h".to_owned(),
            })
        };
        check(vec![cursor("g", 3, None), cursor("h", 9, None), to_h(4), to_h(7)], 0, (10, 4, 0));
        check(vec![cursor("g", 7, None), cursor("h", 8, None), to_h(8), to_h(9)], 0, (10, 1, 0));
    }

    #[test]
    fn what_retention_removed_is_neither_there_nor_pending() {
        check(Vec::new(), 4, (6, 6, 0));
        check(vec![cursor("g", 1, None)], 4, (6, 6, 0));
        check(vec![cursor("g", 6, Some(8))], 4, (6, 3, 2));
        check(vec![cursor("g", -1, Some(9))], 8, (2, 2, 2));
        check(vec![cursor("g", -1, Some(4))], 4, (6, 6, 1));
        check(vec![cursor("g", 3, None)], 10, (0, 0, 0));
    }
}
