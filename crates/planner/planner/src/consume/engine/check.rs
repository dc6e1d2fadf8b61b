//! The engine's invariants, as code. Only tests and simulators compile this.
//!
//! The check rebuilds what the engine keeps for speed from the state, the overlay and the loaded
//! cursors, and compares. It changes nothing, and holds between any two plans.

use std::fmt::Debug;

use queen_planner_ingest::consume::Start;
use queen_planner_ingest::overlay::{Overlay, QueueView};
use queen_record::ids::{Micros, PartitionId};
use queen_state::{NO_END, Next, State, Stop, Terms};

use super::Engine;
use crate::consume::claiming::GroupStart;
use crate::consume::{CursorKey, EngineGroup, PartKey, head};

pub(crate) type Checked = Result<(), String>;

/// Fails the check with this text unless the condition holds.
macro_rules! require {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err(format!($($text)+));
        }
    };
}
pub(crate) use require;

/// Fails the check unless what the engine keeps equals what has been rebuilt.
pub(crate) fn same<T: PartialEq + Debug>(what: &str, kept: &T, rebuilt: &T) -> Checked {
    require!(kept == rebuilt, "{what}: the engine has {kept:?} instead of {rebuilt:?}");
    Ok(())
}

impl Engine {
    /// Checks the engine's invariants.
    ///
    /// # Errors
    /// The first that does not hold.
    pub fn check(&self, state: &State, overlay: &Overlay) -> Checked {
        let has_wait = |key| self.readiness.wait_of(key).is_some();
        let check_list = |group| self.check_list(state, overlay, group);
        (self.cursors.check(state, &self.groups, self.throttles.now(), has_wait))
            .and_then(|()| self.readiness.check())
            .and_then(|()| self.throttles.check(|group| self.slots_of(group)))
            .and_then(|()| self.readiness.filled_groups().try_for_each(check_list))
            .map_err(|fault| format!("an invariant of the engine fails: {fault}"))
    }

    /// The parts of a group that are taken, each with whether the limits must count it.
    fn slots_of(&self, group: EngineGroup) -> Vec<(PartKey, bool)> {
        // A row keeps its expired lease, which is in memory again whenever it is loaded.
        let needs_slot = |key| {
            self.cursors.get(key).is_some_and(|part| {
                part.live_lease(self.throttles.now()).is_some()
                    || part.reserved.is_some_and(|it| it.probe_us.is_none())
            })
        };
        self.cursors.taken(group).into_iter().map(|key| (key, needs_slot(key))).collect()
    }

    /// E1: each partition is listed, or has a reason not to be.
    fn check_list(&self, state: &State, overlay: &Overlay, group: EngineGroup) -> Checked {
        let known = self.groups.get(group);
        let options = overlay.queue(state, known.tenant, &known.queue).filter(|it| !it.in_flight);
        let Some((queue, options)) = known.queue_in(state).zip(options) else { return Ok(()) };
        let start = GroupStart::of(state, overlay, known, Start::End);
        // Only the pops that name a partition serve such a group.
        if start.is_unregistered {
            return Ok(());
        }
        let mut offered = self.throttles.queued(group);
        offered.extend(self.readiness.offered(group, known));
        // The entry that removes messages offers their partition when it is applied.
        let is_changing = |id| overlay.is_partition_gone(id) || self.log.removing(id).0 > 0;
        (queue.partitions_from(PartitionId(0)))
            .filter(|id| !offered.contains(id) && !is_changing(*id))
            .try_for_each(|id| self.check_unlisted(state, (id, group), start.at, &options))
    }

    /// No part of a partition may be deliverable before its wait ends.
    fn check_unlisted(
        &self,
        state: &State,
        key: CursorKey,
        start: Start,
        options: &QueueView,
    ) -> Checked {
        let view = self.view(state, head(key));
        // The entry that raises its log start offers it when it is applied.
        let Some(view) = view.filter(|it| it.start == it.row.log_start()) else { return Ok(()) };
        let (now, loaded) = (self.throttles.now(), self.cursors.of(key));
        let stored = || self.cursors.read(state, (key, &view.group), start, view.row, |_| false);
        let Some(mut parts) = loaded.cloned().or_else(stored) else { return Ok(()) };
        parts.catch_up(&view, now);
        let stop = parts.uses_spans(&view).then(|| parts.intake(&view).stop(view.is_unordered()));
        let terms = Terms::new(now, options.delay_us, options.window_us);
        // The lease of a row that is not loaded has expired.
        for part in parts.iter().filter(|part| loaded.is_none() || !part.is_taken()) {
            let is_stopped = match stop.flatten() {
                Some(Stop::Failing) => part.end == NO_END || !part.progress().is_retry(now),
                stop => stop.is_some() && part.end == NO_END,
            };
            let next = view.log(part).next(&part.progress(), &terms).next;
            let latest = match next {
                _ if is_stopped || parts.is_parked(part.end) => continue,
                // It waits while its expired jobs are read.
                Next::Deliver { is_due: true, .. } if view.row.traits().expires => {
                    now.plus_seconds(super::expiry::RECHECK_S)
                }
                Next::Deliver { is_due: true, .. } => now,
                Next::Backoff(until) => until,
                Next::Deliver { .. } | Next::NeedsStart(_) | Next::NeedsTime | Next::Delayed(_) => {
                    Micros(i64::MAX)
                }
                _ => continue,
            };
            let wait = self.readiness.wait_of((key.0, key.1, part.end));
            require!(
                wait.is_some_and(|until| until <= latest),
                "{key:?} is missing from the ready list of {}: at {now:?}, the rule gives {next:?} \
                 for the part that ends at {}, whose wait is {wait:?}",
                view.group,
                part.end
            );
        }
        Ok(())
    }
}
