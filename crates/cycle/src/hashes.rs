//! What deduplication knows about stored messages. Recent hashes are in the overlay, and move from there to the filter.

use std::collections::BTreeMap;

use queen_model::{Effect, Entry};
use queen_planner::filter::{Band, DuplicateFilter};
use queen_planner::overlay::Overlay;
use queen_record::ids::{EntryIndex, Micros};
use queen_state::State;

#[derive(Default)]
pub(super) struct Hashes {
    filter: DuplicateFilter,
    /// When old hashes are dropped next.
    expires: Micros,
    /// Plans up to which the log was complete when the questions now under way were asked.
    asked: BTreeMap<u64, u32>,
}

impl Hashes {
    pub(super) fn new(filter: DuplicateFilter) -> Self {
        Self { filter, ..Self::default() }
    }

    pub(super) fn filter(&self) -> &DuplicateFilter {
        &self.filter
    }

    /// The log is asked: the overlay keeps the hashes of later plans until [`Hashes::answered`].
    pub(super) fn keep_from(&mut self, applied: u64) -> u64 {
        *self.asked.entry(applied).or_default() += 1;
        applied
    }

    pub(super) fn answered(&mut self, asked_at: u64, overlay: &mut Overlay, applied: u64) {
        if let Some(count) = self.asked.get_mut(&asked_at) {
            *count -= 1;
            if *count == 0 {
                self.asked.remove(&asked_at);
                self.retire(overlay, applied);
            }
        }
    }

    /// Moves hashes that can be read from the log, and that no question under way could miss, to the filter.
    pub(super) fn retire(&mut self, overlay: &mut Overlay, applied: u64) {
        let last = applied.min(self.asked.first_key_value().map_or(u64::MAX, |(plan, _)| *plan));
        self.filter.warm_for_insert(overlay.hashes_up_to(last));
        overlay.retire_hashes(last, |plan, id, hash, created| {
            let at = EntryIndex(plan);
            self.filter.insert(id, hash, Band { from: at, to: at }, created);
        });
    }

    /// Nobody waits for the log any more: what is applied moves to the filter, or it would be forgotten.
    pub(super) fn after_role_change(&mut self, overlay: &mut Overlay, applied: u64) -> Self {
        self.asked.clear();
        self.retire(overlay, applied);
        Self::new(std::mem::take(&mut self.filter))
    }

    /// Adds the hashes of another node's entry.
    pub(super) fn followed(&mut self, index: EntryIndex, entry: &Entry) {
        let band = Band { from: index, to: index };
        for effect in &entry.effects {
            let Effect::Append(append) = effect else { continue };
            for hash in &append.hashes {
                self.filter.insert(append.id, *hash, band, append.created);
            }
        }
    }

    pub(super) fn expire(&mut self, state: &State, window_min_s: i64, now: Micros) {
        const EVERY_US: i64 = 10_000_000;
        if now < self.expires {
            return;
        }
        self.expires = Micros(now.0 + EVERY_US);
        let window_s = hash_window_s(state, window_min_s);
        self.filter.expire(now.plus_seconds(-window_s), now.plus_seconds(-window_s / 4));
    }
}

/// Seconds for which a hash may be asked for: the longest window of any queue.
pub fn hash_window_s(state: &State, least: i64) -> i64 {
    let of = |options: &queen_model::QueueOptions| {
        i64::from(options.dedup_window_seconds.max(options.completed_retention_seconds))
    };
    state.all_queues().map(|queue| of(&queue.options)).max().unwrap_or(0).max(least)
}
