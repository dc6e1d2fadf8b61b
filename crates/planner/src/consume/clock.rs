//! Moves lease expiries when entry time departs from real time, so that leases keep their real duration.
//!
//! Delays and retry waits move only with the step of a doubted clock, which the state applies.

use queen_record::ids::Micros;
use queen_state::State;

use super::{Engine, PartKey};

/// Bounds the size of one entry. Further leases move in memory only, until their row is next written.
const ROWS_MAX: usize = 1 << 18;

/// The leases that were live at one moment, with their expiries.
#[derive(Debug, Default)]
pub struct LeaseSet(Vec<(PartKey, Micros)>);

impl Engine {
    /// The leases that are live at `now`.
    pub fn live_leases(&self, now: Micros) -> LeaseSet {
        let live = self.leases.by_expiry();
        let live =
            live.filter_map(|(_, key)| Some((key, self.parts.get(key)?.live_lease(now)?.expires)));
        LeaseSet(live.collect())
    }

    /// Time jumped by `by_us` to `now`. Call before [`Engine::fire_due`].
    pub fn clock_stepped(&mut self, now: Micros, by_us: i64) {
        self.polls.skip(by_us);
        self.move_leases(&self.live_leases(Micros(now.0 - by_us)), by_us);
    }

    /// Reads the retry times and the delays of keys again, after the state has moved them. No entry
    /// may be in flight.
    pub fn reload_waits(&mut self, state: &State) {
        for (queue, name, id, cursor) in state.retrying_cursors() {
            let group = self.group(queue.tenant, &queue.name, name);
            let end = self.parts.of((id, group)).map(|parts| parts.at(cursor.wanted()).end);
            if let Some(part) = end.and_then(|end| self.parts.get_mut((id, group, end))) {
                part.retry.not_before = cursor.retry_state().not_before;
            }
        }
        for queue in state.all_queues() {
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
            let lease = self.parts.get_mut(key).and_then(|part| part.lease.as_mut());
            let Some(lease) = lease.filter(|lease| lease.expires == expires) else { continue };
            lease.acquired.0 += by_us;
            self.leases.set_expiry(key, lease, Micros(expires.0 + by_us));
            if self.parts.dirty_count() < ROWS_MAX {
                self.mark_dirty(key);
            }
        }
    }
}
