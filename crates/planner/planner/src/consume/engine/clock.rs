//! Moves lease expiries when entry time departs from real time, so that leases keep their real duration.
//!
//! Delays and retry waits move only with the step of a doubted clock, which the state applies.

use queen_record::ids::Micros;
use queen_state::State;

use super::Engine;
use crate::consume::LeaseSet;

/// Bounds the size of one entry. Further leases move in memory only, until their row is next written.
const ROWS_MAX: usize = 1 << 18;

impl Engine {
    /// The leases that are live at `now`.
    pub fn live_leases(&self, now: Micros) -> LeaseSet {
        self.cursors.live_leases(now)
    }

    /// Time jumped by `by_us` to `now`. Call before [`Engine::fire_due`].
    pub fn clock_stepped(&mut self, now: Micros, by_us: i64) {
        self.polls.skip(by_us);
        self.move_leases(&self.live_leases(Micros(now.0 - by_us)), by_us);
    }

    /// Reads the retry times and the delays of keys again, after the state has moved them. No entry
    /// may be in flight.
    pub fn reload_waits(&mut self, state: &State) {
        for (queue, name, id, stored) in state.retrying_cursors() {
            let group = self.group(queue.tenant, &queue.name, name);
            self.cursors.reload_retry_time((id, group), stored);
        }
        for queue in state.catalog().all_queues() {
            for stored in queue.groups() {
                for (key, until) in state.key_delays(queue, &stored.name) {
                    let group = self.group(queue.tenant, &queue.name, &stored.name);
                    self.throttles.move_key_delay(group, key, until);
                }
            }
        }
    }

    /// Moves these leases, except those that have since been extended or ended.
    pub fn move_leases(&mut self, leases: &LeaseSet, by_us: i64) {
        for &(key, expires) in &leases.0 {
            if self.cursors.shift_lease(key, expires, by_us)
                && self.cursors.dirty_count() < ROWS_MAX
            {
                self.mark_dirty(key);
            }
        }
    }
}
