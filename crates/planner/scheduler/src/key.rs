//! What the scheduler keeps for one key.

use std::cmp::Reverse;

use queen_model::{Limit, Priority};
use queen_record::ids::{Micros, TxHash};

use super::chains::Chain;
use super::gate::Gate;
use super::levels::Rotation;
use super::usage::Usage;

/// The hash of a key's name.
pub(super) type KeyId = TxHash;

/// Where a key is stored, until any key is removed.
pub(super) type Slot = u32;

/// Which pops a partition is queued for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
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
    /// From `Clock::level`; 0 unless time is shared.
    pub(super) leases: u32,
    pub(super) tag: i64,
    pub(super) arrival: u64,
}

/// In which index a key is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// It waits for a lease to end.
    Nowhere,
    /// It may be served in these lanes.
    Turn(Turn, ByLane<bool>),
    /// It waits for tokens or for the end of its delay.
    Wake(Micros),
    /// It is idle, and can be forgotten then.
    Expiry(Micros),
}

/// A [`Place`] without its turn or time, which only the index stores.
#[derive(Clone, Copy)]
pub(super) enum Listed {
    Nowhere,
    Turn(ByLane<bool>),
    Wake,
    Expiry,
}

/// What a key asks of the workers. Kept only for shared time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    None,
    /// It has a lease, and could take no other.
    Running,
    /// It could take a lease.
    Waiting,
}

/// What few keys have.
#[derive(Clone, Copy)]
pub(super) struct Rare {
    /// Of [`Lane::Named`].
    chain: Chain,
    position: u32,
    /// Of [`Lane::Any`], for the partitions with a high and a low priority.
    high: Chain,
    low: Chain,
    pub(super) not_before: Micros,
    /// The first expiry since one of its leases was acknowledged; the latest time without one.
    pub(super) first_expiry: Micros,
    /// Whether it is in the count of [`Key::trim`].
    is_counted: bool,
}

impl Rare {
    pub(super) const NONE: Self = Self {
        chain: Chain::EMPTY,
        position: 0,
        not_before: Micros(0),
        high: Chain::EMPTY,
        low: Chain::EMPTY,
        first_expiry: Micros(i64::MAX),
        is_counted: false,
    };
}

pub(super) struct Key {
    pub(super) id: KeyId,
    /// Of [`Lane::Any`].
    chain: Chain,
    /// In the turns of that lane, or else in the wakes or the expiries.
    position: u32,
    pub(super) listed: Listed,
    pub(super) gate: Gate,
    pub(super) tag: i64,
    /// The ticks that were too few to move the tag.
    remainder: u16,
    /// How its clock counts it.
    pub(super) demand: Demand,
    /// The ends of its waits less their starts.
    pub(super) waits_ms: u32,
    /// Whether its last lease was wholly free, and it has taken none since.
    pub(super) skips_estimate: bool,
    pub(super) usage: Usage,
    /// A bit for each level at which it has a queued line (`kinds.rs`).
    line_levels: u8,
    /// Chooses among its levels.
    pub(super) rotation: Rotation,
    /// For a key that is one partition, the level of that. It selects the index of its turn.
    pub(super) level: Priority,
    rare: Option<Box<Rare>>,
}

impl Key {
    pub(super) fn new(id: KeyId, tag: i64, usage: Usage) -> Self {
        Self {
            id,
            chain: Chain::EMPTY,
            position: 0,
            listed: Listed::Nowhere,
            gate: Gate::default(),
            tag,
            remainder: 0,
            demand: Demand::None,
            waits_ms: 0,
            skips_estimate: false,
            usage,
            line_levels: 0,
            rotation: Rotation::default(),
            level: Priority::Normal,
            rare: None,
        }
    }

    /// Adds ticks over the weight to the tag. A large weight must not round a short lease.
    pub(super) fn add_ticks(&mut self, ticks: i64, weight: u32) {
        let ticks = ticks.saturating_add(self.remainder.into());
        self.tag = self.tag.saturating_add(ticks.div_euclid(weight.into()));
        self.remainder = u16::try_from(ticks.rem_euclid(weight.into())).unwrap_or(u16::MAX);
    }

    pub(super) fn rare(&self) -> &Rare {
        self.rare.as_deref().unwrap_or(&Rare::NONE)
    }

    pub(super) fn rare_mut(&mut self) -> &mut Rare {
        self.rare.get_or_insert_with(|| Box::new(Rare::NONE))
    }

    /// Frees a [`Rare`] that is no longer needed, and updates the count of those that are.
    pub(super) fn trim(&mut self, now: Micros, count: &mut usize) {
        *count -= usize::from(self.is_rare_counted());
        self.rare.take_if(|rare| {
            [rare.chain, rare.high, rare.low].iter().all(|chain| chain.is_empty())
                && rare.not_before <= now
                && rare.first_expiry == Rare::NONE.first_expiry
        });
        if let Some(rare) = &mut self.rare {
            rare.is_counted = true;
            *count += 1;
        }
    }

    pub(super) fn is_rare_counted(&self) -> bool {
        self.rare().is_counted
    }

    pub(super) fn forget_expiry(&mut self) {
        if let Some(rare) = &mut self.rare {
            rare.first_expiry = Rare::NONE.first_expiry;
        }
    }

    /// The chains of a lane, by the numbers of their levels. [`Lane::Named`] has only the first.
    pub(super) fn chains(&self, lane: Lane) -> [Chain; 3] {
        let rare = self.rare();
        if lane == Lane::Any {
            [self.chain, rare.high, rare.low]
        } else {
            [rare.chain, Chain::EMPTY, Chain::EMPTY]
        }
    }

    pub(super) fn chain_mut(&mut self, lane: Lane, level: Priority) -> &mut Chain {
        match (lane, level) {
            (Lane::Any, Priority::Normal) => &mut self.chain,
            (Lane::Any, Priority::High) => &mut self.rare_mut().high,
            (Lane::Any, Priority::Low) => &mut self.rare_mut().low,
            (Lane::Named, _) => &mut self.rare_mut().chain,
        }
    }

    /// Whether it has a line queued at a level.
    pub(super) fn has_lines(&self, level: Priority) -> bool {
        self.line_levels & 1 << level as u8 != 0
    }

    pub(super) fn set_has_lines(&mut self, level: Priority, has_lines: bool) {
        let bit = 1 << level as u8;
        self.line_levels = if has_lines { self.line_levels | bit } else { self.line_levels & !bit };
    }

    /// Whether the chain of [`Lane::Any`] at a level has a partition.
    pub(super) fn has_chain(&self, level: Priority) -> bool {
        self.chains(Lane::Any).get(level as usize).is_some_and(|chain| !chain.is_empty())
    }

    fn has_levels(&self) -> bool {
        self.line_levels & !(1 << Priority::Normal as u8) != 0
            || self.rare.as_ref().is_some_and(|rare| !(rare.high.is_empty() && rare.low.is_empty()))
    }

    /// The level from which the next partition of a lane is taken.
    pub(super) fn take_turn(&mut self, lane: Lane) -> Priority {
        if lane == Lane::Named || !self.has_levels() {
            return Priority::Normal;
        }
        let mut order = self.rotation.order().into_iter();
        self.rotation.advance();
        order.find(|level| self.has_lines(*level) || self.has_chain(*level)).unwrap_or_default()
    }

    pub(super) fn position(&self, lane: Lane) -> u32 {
        if lane == Lane::Any { self.position } else { self.rare().position }
    }

    pub(super) fn set_position(&mut self, lane: Lane, at: u32) {
        match lane {
            Lane::Any => self.position = at,
            Lane::Named => self.rare_mut().position = at,
        }
    }

    pub(super) fn waiting(&self) -> ByLane<bool> {
        ByLane {
            any: !self.chain.is_empty() || self.line_levels != 0 || self.has_levels(),
            named: !self.rare().chain.is_empty(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting() == ByLane::default() && self.gate.in_flight == 0
    }

    /// When it has a full bucket and no delay.
    pub(super) fn rested_at(&self, limit: &Limit) -> Micros {
        self.gate.refill_time(limit).max(self.rare().not_before)
    }
}
