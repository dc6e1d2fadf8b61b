//! The message IDs of a node, and the preparation of a push without one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use queen_api::{CallError, Pushes};
use queen_cipher::Sealing;
use queen_clock::LeaderClock;
use queen_planner_ingest::push::{PushPart, tick_max};
use queen_record::ids::{Micros, Tenant, Uuid};
use rand::Rng;

/// Source of message ids.
pub trait MintIds: Send + Sync + 'static {
    /// `count` ids that ascend, above every id minted before on this node while its time was right.
    fn mint(&self, count: usize) -> Vec<Uuid>;
}

/// Ids by the clock: `UUIDv7` whose ordered part never repeats on this node, and random bits that tell nodes apart.
pub struct ClockIds {
    clock: Arc<LeaderClock>,
    last: AtomicU64,
    /// The last stored time at the start.
    stored: Micros,
    tails: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl ClockIds {
    /// Ids from this clock, above those of all messages until `last`.
    pub fn new(clock: Arc<LeaderClock>, last: Micros) -> Self {
        Self::with_tails(clock, last, || rand::rng().next_u64())
    }

    /// The same, with a source of the bits that tell nodes apart.
    pub fn with_tails(
        clock: Arc<LeaderClock>,
        last: Micros,
        tails: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self { clock, last: AtomicU64::new(tick_max(last)), stored: last, tails: Box::new(tails) }
    }
}

impl MintIds for ClockIds {
    fn mint(&self, count: usize) -> Vec<Uuid> {
        let time = self.clock.now();
        let now_us = u64::try_from(time.0).unwrap_or(0);
        // Twelve bits below the millisecond: 4096 steps of about a quarter microsecond.
        let now = ((now_us / 1000) << 12) | ((now_us % 1000) * 4096 / 1000);
        let count = count as u64;
        // The leader replaces IDs from a wrong clock. Staying above them would make it replace all.
        let plausible = tick_max(time.max(self.stored).plus_seconds(5));
        let floor = |last: u64| if last > plausible { now } else { last.max(now) };
        let reserve = |last: u64| Some(floor(last) + count);
        let before = self.last.fetch_update(Ordering::Relaxed, Ordering::Relaxed, reserve);
        let first = floor(before.unwrap_or_else(|last| last)) + 1;
        // One random tail for the whole push: the ordered part already differs, and equal bytes compress.
        let tail = (self.tails)();
        (first..first + count)
            .map(|tick| Uuid::v7(tick >> 12, u16::try_from(tick & 0xfff).unwrap_or(0), tail))
            .collect()
    }
}

/// A push, ready to be planned.
#[derive(Debug)]
pub struct Prepared {
    /// One per (queue, partition), in order of first use.
    pub parts: Vec<PushPart>,
    /// For each input item its part and its place in it.
    pub places: Vec<(u32, u32)>,
}

/// Prepares what a push brings.
///
/// # Errors
/// As [`queen_service::prepare`].
pub fn prepare(
    tenant: Tenant,
    batch: Pushes<'_>,
    ids: &dyn MintIds,
    zstd_level: i32,
    sealing: Sealing<'_>,
) -> Result<Prepared, CallError> {
    let mint = |count| ids.mint(count);
    let prepared = queen_service::prepare(tenant, batch, &mint, zstd_level, sealing)?;
    Ok(Prepared { parts: prepared.parts, places: prepared.places })
}

#[cfg(test)]
mod tests {
    use queen_io::ManualClock;
    use queen_planner_ingest::push::tick_of;

    use super::*;

    #[test]
    fn ids_return_from_a_wrong_clock() {
        let manual = Arc::new(ManualClock::new(900_000_000));
        let clock = Arc::new(LeaderClock::new(manual));
        let ids = ClockIds::new(clock.clone(), Micros(0));
        ids.mint(1);
        let now = clock.follow(false, |_| Some(Micros(5_000_000))).now;
        assert!(tick_of(ids.mint(1)[0]) <= tick_max(now));
    }

    #[test]
    fn ids_ascend_although_the_clock_stands() {
        let clock = LeaderClock::new(Arc::new(ManualClock::new(5_000_000)));
        let ids = ClockIds::new(Arc::new(clock), Micros(0));
        let minted: Vec<Uuid> = (1..50).flat_map(|count| ids.mint(count)).collect();
        assert!(minted.windows(2).all(|pair| tick_of(pair[0]) < tick_of(pair[1])));
        assert!(minted.windows(2).all(|pair| pair[0] < pair[1]));
    }
}
