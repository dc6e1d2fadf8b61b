//! Which groups a walk looks at in each partition. Looking at all of them costs partitions times groups.

use std::sync::Arc;

use queen_record::ids::{Offset, PartitionId};
use queen_state::{Group, QUEUE_MODE, Queue, State};

/// What a walk wants to know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Focus {
    /// The backlog of every group.
    #[default]
    All,
    /// Only a partition's counts, which depend on its slowest group.
    Counts,
    /// The backlog of one group.
    One(Arc<str>),
}

/// A [`Focus`] under one hold of the state's lock.
pub(crate) enum Groups<'s> {
    Listed(Vec<&'s Group>),
    /// The named subscriptions, earliest start first.
    ByStart(Vec<&'s Group>),
}

impl<'s> Groups<'s> {
    pub(super) fn new(focus: &Focus, queue: &'s Queue) -> Self {
        match focus {
            Focus::All => Self::Listed(queue.groups().collect()),
            Focus::One(name) => Self::Listed(queue.group(name).into_iter().collect()),
            Focus::Counts => {
                let is_named =
                    |group: &&Group| group.subscription.is_some() && &*group.name != QUEUE_MODE;
                let mut groups: Vec<&Group> = queue.groups().filter(is_named).collect();
                groups.sort_by_key(|group| group.start_time());
                Self::ByStart(groups)
            }
        }
    }

    /// The average number of groups that [`Groups::of`] returns.
    pub(super) fn per_partition(&self, queue: &Queue) -> usize {
        match self {
            Self::Listed(groups) => groups.len(),
            Self::ByStart(_) => {
                let cursors: u64 = queue.groups().map(|group| group.cursor_count).sum();
                1 + usize::try_from(cursors / queue.partition_count().max(1)).unwrap_or(0)
            }
        }
    }

    /// The groups to look at in a partition. One without a cursor may be repeated.
    ///
    /// Among groups without a cursor, none has more pending messages than the one that starts first, unless messages are
    /// addressed to it or that one has a filter or conflates.
    pub(super) fn of(
        &self,
        state: &'s State,
        queue: &'s Queue,
        id: PartitionId,
    ) -> impl Iterator<Item = &'s Group> {
        let (listed, by_start) = match self {
            Self::Listed(groups) => (groups.as_slice(), None),
            Self::ByStart(groups) => (Default::default(), Some(groups)),
        };
        let deciding = by_start.into_iter().flat_map(move |by_start| {
            let has_no_cursor = move |group: &&Group| state.cursor(id, group.number).is_none();
            let addressed = state.progress().addressed_from(id, Offset(0)).map(|(_, name)| name);
            let named = addressed.chain([QUEUE_MODE]).filter_map(|name| queue.group(name));
            let is_unfiltered =
                move |group: &&Group| has_no_cursor(group) && group.filter().is_none();
            let filtered = state.catalog().filtered_groups(queue).filter(has_no_cursor);
            let mut unfiltered = by_start.iter().copied().filter(is_unfiltered);
            let first = unfiltered.next();
            let second = first
                .filter(|it| it.conflates())
                .and_then(|_| unfiltered.find(|it| !it.conflates()));
            let earliest = filtered.chain(first).chain(second);
            state.groups_with_cursor(queue, id).chain(named.filter(has_no_cursor)).chain(earliest)
        });
        listed.iter().copied().chain(deciding)
    }
}

#[cfg(test)]
mod tests {
    use queen_model::{Effect, GroupUpsert, SubscriptionMode};
    use queen_record::ids::{Micros, Tenant, Uuid};
    use queen_state::fixtures;

    use super::*;

    const GROUPS: i64 = 3000;

    /// A queue with two partitions, in which the group `n` starts at the time `GROUPS - n`.
    fn state(cursors: &[(u64, &str)]) -> State {
        let (tenant, id, created) = (Tenant::DEFAULT, Uuid([1; 16]), Micros(1));
        let mut effects = vec![fixtures::queue(id, created)];
        effects.extend([1, 2].map(|number: u8| {
            let (id, uuid) = (PartitionId(number.into()), Uuid([number; 16]));
            fixtures::partition(id, uuid, "q", &number.to_string(), created)
        }));
        effects.extend((0..GROUPS).map(|number| {
            Effect::GroupUpsert(GroupUpsert {
                tenant,
                queue: "q".into(),
                group: number.to_string(),
                id,
                mode: SubscriptionMode::Timestamp,
                subscribe_at: Micros(GROUPS - number),
                conflation: false,
                registered: created,
            })
        }));
        effects.extend(cursors.iter().map(|&(partition, group)| {
            Effect::CursorSet(fixtures::cursor(PartitionId(partition), group))
        }));
        let entry = fixtures::first_entry(created, effects);
        let mut state = State::new();
        state.apply(state.applied().next(), 1, &entry).unwrap();
        state
    }

    #[test]
    fn a_partition_yields_few_of_thousands_of_groups() {
        let state = state(&[(1, "5"), (1, "7"), (1, "2999"), (2, "8"), (2, "9")]);
        let queue = state.queue(Tenant::DEFAULT, "q").unwrap();
        let names = |focus: Focus, partition| {
            let groups = Groups::new(&focus, queue);
            let found = groups.of(&state, queue, PartitionId(partition));
            let mut names: Vec<String> = found.map(|group| group.name.to_string()).collect();
            names.sort();
            names
        };
        // Those with a cursor, and the earliest of the others.
        assert_eq!(names(Focus::Counts, 1), ["2998", "2999", "5", "7"]);
        assert_eq!(names(Focus::Counts, 2), ["2999", "8", "9"]);
        assert_eq!(Groups::new(&Focus::Counts, queue).per_partition(queue), 3);
        assert_eq!(names(Focus::One("42".into()), 1), ["42"]);
        assert_eq!(names(Focus::One("missing".into()), 1), [""; 0]);
        assert_eq!(names(Focus::All, 1).len(), 3000);
    }
}
