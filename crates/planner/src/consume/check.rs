//! The engine's invariants, as code. Only tests and simulators compile this.
//!
//! The check rebuilds what the engine keeps for speed from the state, the overlay and the loaded
//! cursors, and compares. It changes nothing, and holds between any two plans.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{NO_END, Next, Queue, State, Stop, Terms};

use super::leases::over;
use super::part::Part;
use super::spans::CursorParts;
use super::{CursorKey, Engine, EngineGroup, Start, head, queue_of};
use crate::overlay::{Overlay, QueueView};

pub(super) type Checked = Result<(), String>;

/// Fails the check with this text unless the condition holds.
macro_rules! require {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err(format!($($text)+));
        }
    };
}
pub(super) use require;

/// Fails the check unless what the engine keeps equals what has been rebuilt.
pub(super) fn same<T: PartialEq + Debug>(what: &str, kept: &T, rebuilt: &T) -> Checked {
    require!(kept == rebuilt, "{what}: the engine has {kept:?} instead of {rebuilt:?}");
    Ok(())
}

impl Engine {
    /// Checks the engine's invariants.
    ///
    /// # Errors
    /// The first that does not hold.
    #[doc(hidden)]
    pub fn check(&self, state: &State, overlay: &Overlay) -> Checked {
        let checked = (|| {
            self.check_parts(state)?;
            self.check_leases(state)?;
            self.check_waits()?;
            self.throttles.check(&self.parts)?;
            self.groups.index.values().try_for_each(|it| self.check_list(state, overlay, *it))
        })();
        checked.map_err(|fault| format!("an invariant of the engine fails: {fault}"))
    }

    fn check_parts(&self, state: &State) -> Checked {
        let parts = &self.parts;
        let mut counts = BTreeMap::new();
        let mut in_flight = BTreeMap::new();
        for key in parts.in_flight.iter().flat_map(|(_, keys)| keys) {
            *in_flight.entry(*key).or_insert(0) += 1;
        }
        let dirty: BTreeSet<_> = parts.dirty.iter().collect();
        for (key, slot) in &parts.slots {
            *counts.entry(key.1).or_insert(0) += 1;
            same("rows in flight", &slot.rows_in_flight, &in_flight.remove(key).unwrap_or(0))?;
            require!(!slot.is_dirty || dirty.contains(key), "{key:?} would never be written");
            let is_applied = parts.is_applied(*key);
            require!(!is_applied || slot.parts.is_taken(), "{key:?} is idle, but still loaded");
            let mut end = Offset(0);
            for part in slot.parts.iter() {
                require!(end <= part.wanted(), "the spans of {key:?} overlap at {end}");
                require!(part.wanted() <= part.end, "a span of {key:?} has passed its end");
                end = part.end;
            }
            if is_applied && slot.parts.head.is_written() {
                let outline = |parts: &CursorParts| -> Vec<_> {
                    parts.iter().map(|part| part.wanted()..part.end).collect()
                };
                if let Some(stored) = self.stored(state, *key, Start::Stored) {
                    same("the spans of a cursor", &outline(&slot.parts), &outline(&stored))?;
                }
            }
        }
        require!(in_flight.is_empty(), "rows are in flight without a cursor: {in_flight:?}");
        let kept = parts.counts.iter().filter(|(_, count)| **count > 0);
        same("the loaded cursors", &kept.map(|(group, count)| (group, *count)).collect(), &counts)
    }

    fn stored(&self, state: &State, key: CursorKey, start: Start) -> Option<CursorParts> {
        let (row, queue) = state.partition(key.0).zip(queue_of(state, key.0))?;
        let name = &self.groups.get(key.1).name;
        let group = queue.group(name).filter(|_| !self.parts.is_deleted(key));
        let mut parts =
            CursorParts::new(Part::load(state, (key.0, row, queue.route), group, start));
        if let Some(spans) = group.and_then(|group| state.spans(key.0, group.number)) {
            parts.load_spans(spans);
        }
        Some(parts)
    }

    fn check_leases(&self, state: &State) -> Checked {
        let (mut by_id, mut due, mut holders) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (key, slot) in &self.parts.slots {
            for part in slot.parts.iter() {
                let Some(lease) = part.lease else { continue };
                by_id.insert((lease.worker, (key.0, key.1, part.end)));
                due.insert((over(lease.expires), (key.0, key.1, part.end)));
                holders.insert((key.1, lease.worker));
            }
        }
        let leases = &self.leases;
        let kept = leases.by_id.iter().flat_map(|(id, keys)| keys.iter().map(|key| (*id, *key)));
        let mut kept: Vec<_> = kept.collect();
        kept.sort_unstable();
        same("the leases by ID", &kept, &by_id.into_iter().collect())?;
        same("the deadlines of leases", &leases.due, &due)?;
        let kept = leases.holders.iter().flat_map(|(it, count)| std::iter::repeat_n(it, *count));
        let rebuilt = holders.into_iter().map(|(group, _)| group);
        same("the holders of each group", &kept.collect::<Vec<_>>(), &rebuilt.collect())?;
        for (id, number) in state.leased_cursors() {
            let Some(queue) = queue_of(state, id) else { continue };
            let Some(group) = queue.groups().find(|group| group.number == number) else { continue };
            let now = self.throttles.now();
            let is_live = state.cursors_of(id, number).any(|it| it.live_lease(now).is_some());
            let known = self.groups.find(queue.tenant, &queue.name, &group.name);
            let is_loaded = known.is_some_and(|it| {
                self.parts.of((id, it)).is_some() || self.parts.is_deleted((id, it))
            });
            require!(!is_live || is_loaded, "the lease of {} on {id:?} is not loaded", group.name);
        }
        Ok(())
    }

    fn check_waits(&self) -> Checked {
        let waits = &self.waits;
        let due = waits.ends.iter().map(|(key, until)| (*until, *key));
        same("the deadlines of waits", &waits.due, &due.collect())?;
        let paused =
            waits.paused_names.iter().map(|(key, name)| (key.1, name.clone(), key.0, key.2));
        same("the paused partitions", &waits.paused, &paused.collect())
    }

    fn check_list(&self, state: &State, overlay: &Overlay, group: EngineGroup) -> Checked {
        let known = self.groups.get(group);
        let Some(seen) = known.seen.filter(|_| known.filling.is_none()) else { return Ok(()) };
        let Some(queue) = state.queue(known.tenant, &known.queue) else { return Ok(()) };
        let options = overlay.queue(state, known.tenant, &known.queue);
        let Some(options) = options.filter(|it| !it.in_flight) else { return Ok(()) };
        let mut offered = self.throttles.queued(group);
        let listed: BTreeSet<_> = known.ready().collect();
        same("the length of a ready list", &known.ready().len(), &listed.len())?;
        offered.extend(listed.iter().chain(&known.shared));
        let arrivals = self.groups.by_queue.get(&(known.tenant, known.queue.clone()));
        let arrivals = arrivals.into_iter().flat_map(|it| &it.arrivals.log);
        offered.extend(arrivals.filter(|(at, _)| *at >= seen).map(|(_, id)| id));
        let others = queue.partitions_from(PartitionId(0)).filter(|id| !offered.contains(id));
        for id in
            others.filter(|id| !overlay.is_partition_gone(*id) && self.log.removing(*id).0 == 0)
        {
            self.check_unlisted(state, overlay, (id, group), (queue, &options))?;
        }
        Ok(())
    }

    fn check_unlisted(
        &self,
        state: &State,
        overlay: &Overlay,
        key: CursorKey,
        (_, options): (&Queue, &QueueView),
    ) -> Checked {
        let now = self.throttles.now();
        let (start, is_unregistered) = self.start(state, overlay, key.1, Start::End);
        let parts = self.parts.of(key).cloned().or_else(|| self.stored(state, key, start));
        let (Some(view), Some(parts)) = (self.view(state, head(key)), parts) else { return Ok(()) };
        if is_unregistered {
            return Ok(());
        }
        let stop =
            parts.uses_spans(&view).then(|| parts.intake(&view, now).stop(view.is_unordered()));
        let mut terms = Terms::new(now, options.delay_us, options.window_us);
        terms.removing = self.log.removing(key.0);
        let is_loaded = self.parts.of(key).is_some();
        for part in parts.iter().filter(|part| !is_loaded || !part.is_taken()) {
            let is_stopped = match stop.flatten() {
                Some(Stop::Failing) => part.end == NO_END || !part.progress().is_retry(now),
                stop => stop.is_some() && part.end == NO_END,
            };
            let next = view.log(part).next(&part.progress(), &terms).next;
            let latest = match next {
                _ if is_stopped => continue,
                Next::Deliver { is_due: true, .. } => now,
                Next::Backoff(until) => until,
                Next::Deliver { .. } | Next::NeedsStart(_) | Next::NeedsTime | Next::Delayed(_) => {
                    Micros(i64::MAX)
                }
                _ => continue,
            };
            let wait = self.waits.end_of((key.0, key.1, part.end));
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
