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
    /// addressed to it.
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
            let addressed = state.addressed_from(id, Offset(0)).map(|(_, name)| name);
            let named = addressed.chain([QUEUE_MODE]).filter_map(|name| queue.group(name));
            let earliest = by_start.iter().copied().find(has_no_cursor);
            state.groups_with_cursor(queue, id).chain(named.filter(has_no_cursor)).chain(earliest)
        });
        listed.iter().copied().chain(deciding)
    }
}
