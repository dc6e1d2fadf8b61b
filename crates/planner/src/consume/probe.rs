//! Claims that deliver nothing: they read a group's next message to learn its time or offset, which only the log knows.
//!
//! `windowBuffer` counts from that time. Once the window has passed, everything in the partition at that moment is deliverable.

use queen_record::ids::{Micros, Offset};
use queen_state::{Partition, State};

use super::claim::Readiness;
use super::{ClaimFrom, ClaimRequest, Delivered, Engine, PartKey};

impl Engine {
    /// What must happen before the group may read from `wanted`, or from the time `since`; `None` if nothing.
    pub(super) fn await_window(
        &mut self,
        row: &Partition,
        key: PartKey,
        request: &ClaimRequest,
        (wanted, since): (Offset, Option<Micros>),
    ) -> Option<Readiness> {
        let window_us = request.queue.window_us;
        if window_us <= 0 {
            return None;
        }
        let end_of_window = |first: Micros| Micros(first.0 + window_us);
        let buffered = &mut self.state_of_mut(key.1).buffered;
        if buffered.get(&key.0).is_some_and(|end| wanted < *end) {
            return None;
        }
        buffered.remove(&key.0);
        let first = if end_of_window(row.last_created) <= request.now
            || wanted.0 + 1 == row.next_offset().0
        {
            row.last_created
        } else if wanted == Offset(0) && since.is_none() {
            row.created
        } else {
            return Some(Readiness::Probe(
                since.map_or(ClaimFrom::Offset(wanted), ClaimFrom::Time),
            ));
        };
        if end_of_window(first) > request.now {
            return Some(Readiness::Later(end_of_window(first)));
        }
        if first != row.last_created {
            buffered.insert(key.0, row.next_offset());
        }
        None
    }

    /// Takes the result of a probe.
    pub(super) fn probed(
        &mut self,
        state: &State,
        key: PartKey,
        found: &Delivered,
        window_us: i64,
    ) {
        if let Some(part) = self.parts.get_mut(&key)
            && part.seed_time.take().is_some()
        {
            part.start_at(found.first);
            self.mark_dirty(key);
        }
        if let Some(created) = found.too_young {
            self.hold(key, Micros(created.0 + window_us));
        } else if let Some(row) = state.partition(key.0) {
            let group = self.state_of_mut(key.1);
            if window_us > 0 {
                group.buffered.insert(key.0, row.next_offset());
            }
            group.offer_first(key.0);
            self.woken.push((key.1, key.0));
        }
        self.unload_if_idle(key);
    }
}
