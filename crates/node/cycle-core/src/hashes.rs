//! What deduplication knows about stored messages. Recent hashes are in the overlay, and move from
//! there to the filter.

use std::collections::BTreeMap;

use queen_model::{ClockReading, Effect, Entry};
use queen_planner_ingest::filter::{Band, DuplicateFilter, Owner, longest_window_s};
use queen_planner_ingest::overlay::Overlay;
use queen_record::ids::{EntryIndex, Micros};
use queen_state::State;

/// The duplicate filter, and the lookups that keep hashes in the overlay.
#[derive(Default)]
pub struct Hashes {
    filter: DuplicateFilter,
    /// The least number of seconds for which a hash is kept.
    window_min_s: i64,
    /// When old hashes are dropped next.
    expires: Micros,
    /// Plans up to which the log was complete when the questions now under way were asked.
    asked: BTreeMap<u64, u32>,
    quiet: Option<Quiet>,
}

/// A period without entries.
#[derive(Clone, Copy)]
struct Quiet {
    /// The time of the last entry before it.
    last_time: Micros,
    /// When it was first noticed, on the monotonic clock.
    since_us: i64,
}

impl Hashes {
    /// `window_min_s` is the shortest time for which a hash is kept.
    pub fn new(filter: DuplicateFilter, window_min_s: i64) -> Self {
        Self { filter, window_min_s, ..Self::default() }
    }

    /// The duplicate filter.
    pub fn filter(&self) -> &DuplicateFilter {
        &self.filter
    }

    /// Keeps the hashes of the plans after `applied` in the overlay while the log is read. Pass
    /// the result to [`Hashes::decided`].
    pub fn keep_from(&mut self, applied: u64) -> u64 {
        *self.asked.entry(applied).or_default() += 1;
        applied
    }

    /// A push is decided. If it has asked the log, the hashes that were kept for it may now leave
    /// the overlay.
    pub fn decided(&mut self, asked_at: Option<u64>) {
        let Some(asked_at) = asked_at else { return };
        if let Some(count) = self.asked.get_mut(&asked_at) {
            *count -= 1;
            if *count == 0 {
                self.asked.remove(&asked_at);
            }
        }
    }

    /// Moves hashes that can be read from the log, and that no question under way could miss, to the filter.
    pub(crate) fn retire(&mut self, state: &State, overlay: &mut Overlay, applied: u64) {
        let last = applied.min(self.asked.first_key_value().map_or(u64::MAX, |(plan, _)| *plan));
        self.filter.warm_for_insert(overlay.hashes_up_to(last));
        overlay.retire_hashes(last, |plan, id, hash, created| {
            let at = EntryIndex(plan);
            if let Some(owner) = Owner::of(state, id, self.window_min_s) {
                self.filter.insert_for(owner, (id, hash), Band { from: at, to: at }, created);
            }
        });
    }

    /// Nobody waits for the log any more: what is applied moves to the filter, or it would be forgotten.
    pub(crate) fn after_role_change(
        &mut self,
        state: &State,
        overlay: &mut Overlay,
        applied: u64,
    ) -> Self {
        self.asked.clear();
        self.retire(state, overlay, applied);
        Self::new(std::mem::take(&mut self.filter), self.window_min_s)
    }

    /// Adds the hashes of another node's entry.
    pub fn followed(&mut self, state: &State, index: EntryIndex, entry: &Entry) {
        let band = Band { from: index, to: index };
        for effect in &entry.effects {
            let Effect::Append(append) = effect else { continue };
            let Some(owner) = Owner::of(state, append.id, self.window_min_s) else { continue };
            for hash in &append.hashes {
                self.filter.insert_for(owner, (append.id, *hash), band, append.created);
            }
        }
    }

    /// Drops the hashes that have left their window, at most every ten seconds.
    pub fn expire(&mut self, state: &State, now: Micros) {
        const EVERY_US: i64 = 10_000_000;
        if now < self.expires {
            return;
        }
        self.expires = Micros(now.0 + EVERY_US);
        self.filter.expire(state, self.window_min_s, now);
    }

    /// Like [`Hashes::expire`], for a node that neither plans nor follows entries. The wall clock
    /// alone must not end a window: it may be ahead of the leader's, or step back before the next
    /// push.
    pub fn expire_idle(&mut self, state: &State, reading: ClockReading) {
        let last_time = state.last_time();
        let known = self.quiet.filter(|quiet| quiet.last_time == last_time);
        let quiet = known.unwrap_or(Quiet { last_time, since_us: reading.monotonic_us });
        self.quiet = Some(quiet);
        let elapsed_us = reading.monotonic_us - quiet.since_us;
        self.expire(state, reading.now.min(Micros(last_time.0.saturating_add(elapsed_us))));
    }
}

/// Seconds for which a hash may be asked for: the longest window of any queue.
pub fn hash_window_s(state: &State, least: i64) -> i64 {
    longest_window_s(state, least)
}
