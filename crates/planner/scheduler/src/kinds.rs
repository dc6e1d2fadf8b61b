//! Chooses among the kinds that one customer has at one level.
//!
//! The kind with the fewest running jobs goes first, and equal ones take turns. A slow kind
//! therefore gets only its share of the customer's slots.
//!
//! A line is one kind. All other partitions of the key and level count as one more, so that
//! neither thousands of ordered partitions starve a line, nor the reverse. Those stay in the key's
//! chain, and only their count is here.

use std::collections::BTreeSet;

use queen_model::Priority;
use queen_record::ids::PartitionId;

use super::key::KeyId;
use super::sharded::Sharded;

/// A key, and the number of a level.
type Place = (KeyId, u8);

/// The kind that a partition counts for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Kind {
    /// Its level among the partitions of its key.
    pub(super) level: Priority,
    /// Whether it is a customer's line, and so a kind of its own.
    pub(super) is_line: bool,
}

/// The end of a queue that a partition joins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Front,
    Back,
}

/// The order of kinds. The least goes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    running: u32,
    /// Positive at the back, and negative at the front. A line with 0 is not queued.
    arrival: i64,
}

/// The kinds of all keys of a group. A line takes memory only while it is queued or running.
#[derive(Default)]
pub(super) struct Kinds {
    /// The queued lines.
    order: BTreeSet<(Place, Rank, PartitionId)>,
    lines: Sharded<PartitionId, Rank>,
    /// The other partitions, while they run or a line is queued beside them.
    others: Sharded<Place, Rank>,
    arrivals: i64,
}

impl Kinds {
    fn arrival(&mut self, end: End) -> i64 {
        self.arrivals += 1;
        if end == End::Back { self.arrivals } else { -self.arrivals }
    }

    fn first(&self, place: Place) -> Option<(Rank, PartitionId)> {
        let least = (place, Rank { running: 0, arrival: i64::MIN }, PartitionId(0));
        self.order.range(least..).next().filter(|it| it.0 == place).map(|it| (it.1, it.2))
    }

    /// Whether a key has a queued line at a level.
    pub(super) fn has_lines(&self, key: KeyId, level: Priority) -> bool {
        self.first((key, level as u8)).is_some()
    }

    /// Queues a line among those with as many running jobs, unless it is queued.
    pub(super) fn push(&mut self, key: KeyId, level: Priority, line: PartitionId, end: End) {
        let arrival = self.arrival(end);
        let (rank, _) = self.lines.get_or_insert_with(line, Rank::default);
        if rank.arrival == 0 {
            rank.arrival = arrival;
            self.order.insert(((key, level as u8), *rank, line));
        }
    }

    /// Gives the other partitions a new place among the kinds. A line must be queued beside them.
    pub(super) fn move_others(&mut self, key: KeyId, level: Priority, end: End) {
        let arrival = self.arrival(end);
        self.others.get_or_insert_with((key, level as u8), Rank::default).0.arrival = arrival;
    }

    /// Removes the line whose turn it is. `None` if it is the turn of the other partitions.
    pub(super) fn take(
        &mut self,
        key: KeyId,
        level: Priority,
        are_others_queued: bool,
    ) -> Option<PartitionId> {
        let place = (key, level as u8);
        let (rank, line) = self.first(place)?;
        if are_others_queued && self.others.get(&place).copied().unwrap_or_default() < rank {
            self.move_others(key, level, End::Back);
            return None;
        }
        self.order.remove(&(place, rank, line));
        self.set_line(line, Rank { arrival: 0, ..rank });
        self.forget_idle_others(place);
        Some(line)
    }

    /// A claim of a partition has begun (1) or ended (-1).
    pub(super) fn count(&mut self, key: KeyId, kind: Kind, partition: PartitionId, change: i32) {
        let place = (key, kind.level as u8);
        let changed = |rank: Rank| {
            let Some(running) = rank.running.checked_add_signed(change) else {
                unreachable!("a claim ends only after it has begun")
            };
            Rank { running, ..rank }
        };
        if !kind.is_line {
            let (rank, _) = self.others.get_or_insert_with(place, Rank::default);
            *rank = changed(*rank);
            return self.forget_idle_others(place);
        }
        let before = self.lines.get(&partition).copied().unwrap_or_default();
        if before.arrival != 0 {
            let was_queued = self.order.remove(&(place, before, partition));
            debug_assert!(was_queued, "a line keeps its key and its level");
            self.order.insert((place, changed(before), partition));
        }
        self.set_line(partition, changed(before));
    }

    fn set_line(&mut self, line: PartitionId, rank: Rank) {
        if rank == Rank::default() {
            self.lines.remove(&line);
        } else {
            *self.lines.get_or_insert_with(line, Rank::default).0 = rank;
        }
    }

    fn forget_idle_others(&mut self, place: Place) {
        if self.others.get(&place).is_some_and(|it| it.running == 0) && self.first(place).is_none()
        {
            self.others.remove(&place);
        }
    }

    /// The queued lines.
    pub(super) fn queued(&self) -> impl ExactSizeIterator<Item = PartitionId> {
        self.order.iter().map(|(.., line)| *line)
    }

    /// An estimate, for a tree whose nodes are half full.
    pub(super) fn bytes(&self) -> usize {
        let order = 2 * self.order.len() * size_of::<(Place, Rank, PartitionId)>();
        size_of::<Self>() + order + self.lines.bytes() + self.others.bytes()
    }

    /// The running jobs of the kind that a partition counts for.
    pub(super) fn running(&self, key: KeyId, kind: Kind, partition: PartitionId) -> u32 {
        let place = (key, kind.level as u8);
        let rank = if kind.is_line { self.lines.get(&partition) } else { self.others.get(&place) };
        rank.map_or(0, |it| it.running)
    }

    /// The running jobs of all kinds.
    ///
    /// # Errors
    /// The order does not have exactly the queued lines.
    pub(super) fn check(&self) -> Result<usize, String> {
        let lines = || (0..).map_while(|at| self.lines.shard(at)).flatten();
        let queued = lines().filter(|(_, rank)| rank.arrival != 0).map(|(id, rank)| (*id, *rank));
        let ordered: BTreeSet<_> = self.order.iter().map(|(_, rank, id)| (*id, *rank)).collect();
        crate::scheduler::same("the queued lines", &ordered, &queued.collect())?;
        let others = (0..).map_while(|at| self.others.shard(at)).flatten().map(|it| it.1);
        Ok(lines().map(|it| it.1).chain(others).map(|rank| rank.running as usize).sum())
    }
}
