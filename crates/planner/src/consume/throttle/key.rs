//! What the scheduler keeps for one key.

use std::cmp::Reverse;

use queen_record::ids::{Micros, TxHash};

use super::gate::Gate;
use super::lines::Line;
use super::usage::Usage;

/// The hash of a key's name.
pub(super) type KeyId = TxHash;

/// Which pops a partition is queued for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Those that take any partition.
    Any,
    /// Those that name it, and that a limit has refused.
    Named,
}

pub(super) const LANES: [Lane; 2] = [Lane::Any, Lane::Named];

/// One value for each lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ByLane<T> {
    pub(super) any: T,
    pub(super) named: T,
}

impl<T> std::ops::Index<Lane> for ByLane<T> {
    type Output = T;

    fn index(&self, lane: Lane) -> &T {
        if lane == Lane::Any { &self.any } else { &self.named }
    }
}

impl<T> std::ops::IndexMut<Lane> for ByLane<T> {
    fn index_mut(&mut self, lane: Lane) -> &mut T {
        if lane == Lane::Any { &mut self.any } else { &mut self.named }
    }
}

/// The order of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    pub(super) priority: Reverse<i32>,
    /// Leases for each unit of weight, rounded down; 0 unless time is shared.
    pub(super) leases: u32,
    pub(super) tag: u64,
    pub(super) arrival: u64,
}

/// In which index a key is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// It has no partitions, or waits for a lease to end.
    Nowhere,
    /// It may be served in these lanes.
    Turn(Turn, ByLane<bool>),
    /// It waits for tokens or for the end of its delay.
    Wake(Micros),
}

pub(super) struct Key {
    pub(super) lines: ByLane<Line>,
    pub(super) gate: Gate,
    pub(super) not_before: Micros,
    pub(super) tag: u64,
    pub(super) place: Place,
    /// Whether it is in `expiring`.
    pub(super) is_expiring: bool,
    /// Whether its weight counts for its clock.
    pub(super) is_active: bool,
    pub(super) usage: Usage,
    /// The first expiry since one of its leases was acknowledged; the latest time without one.
    pub(super) first_expiry: Micros,
}

impl Key {
    pub(super) fn new(tag: u64, usage: Usage) -> Self {
        Self {
            lines: ByLane { any: Line::EMPTY, named: Line::EMPTY },
            gate: Gate::default(),
            not_before: Micros(0),
            tag,
            place: Place::Nowhere,
            is_expiring: false,
            is_active: false,
            usage,
            first_expiry: Micros(i64::MAX),
        }
    }

    pub(super) fn waiting(&self) -> ByLane<bool> {
        ByLane { any: !self.lines.any.is_empty(), named: !self.lines.named.is_empty() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting() == ByLane::default() && self.gate.in_flight == 0
    }
}
