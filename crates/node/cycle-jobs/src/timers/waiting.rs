//! Due timers whose messages a cap or a full disk would refuse. They are set aside by partition, so that no plan reads them all again.
//!
//! So are those that have yet to be encrypted, while the leader has no key or members have different ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use queen_cycle_core::{Round, Table};
use queen_model::{DeliveryEffect, Effect, Entry, ExtensionEffect};
use queen_record::ids::{Micros, Tenant};
use queen_state::{State, StoredTimer, TimerPlace};

use super::{FIRED_MAX, HELD_MAX, InFlight, PAUSE_US, own, payload_len_max};

/// The due timers that one plan looks at, and the partitions with waiting timers.
const LOOKED_AT_MAX: usize = FIRED_MAX + HELD_MAX;
/// About 50 times the cost of a turn.
const PAUSE_PER_LINE_US: i64 = 50;
/// What a frame has beside its payload, its headers and its texts, at most.
const FRAME_BYTES: usize = 64;

type Due<'s> = (Tenant, &'s str, StoredTimer<'s>);

/// The timers that wait behind one another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    tenant: Tenant,
    queue: String,
    partition: String,
    /// Failure jobs need no room, so they do not wait behind the timers that do.
    has_failure_jobs: bool,
}

impl Name {
    fn of(tenant: Tenant, queue: &str, timer: &StoredTimer<'_>) -> Self {
        let (queue, partition) = (queue.to_owned(), timer.view.partition.to_owned());
        Self { tenant, queue, partition, has_failure_jobs: own::addressee(timer).is_some() }
    }
}

/// The times and keys of one partition's timers. Some may have been cancelled or pushed since.
#[derive(Default)]
struct Line {
    timers: BTreeSet<(Micros, String)>,
    /// How many there were when those were last removed.
    pruned_len: usize,
}

#[derive(Default)]
pub(super) struct Waiting {
    lines: BTreeMap<Name, Line>,
    /// Every timer up to here is in a line.
    scanned: Option<TimerPlace>,
    /// The last partition that had its turn.
    last: Option<Name>,
    pace: Pace,
}

/// Decides when the lines have their turns. Room appears with an entry, so an idle node checks each
/// line once, and then only a step of them in a second, for the findings and for a new key.
#[derive(Default)]
struct Pace {
    /// The lines that have had no turn since the last entry.
    unchecked: usize,
    next_turns: Micros,
    /// When the findings are next told which partitions wait.
    next_report: Micros,
}

impl Pace {
    /// Whether this plan reports, and whether the lines have turns in it.
    fn begin(&mut self, now: Micros) -> (bool, bool) {
        let reports = now >= self.next_report.max(self.next_turns);
        if reports {
            self.next_report = now.plus_seconds(1);
        }
        (reports, reports || self.unchecked > 0 && now >= self.next_turns)
    }

    /// So many lines have had a turn in vain. The pause follows their number.
    fn found_no_room(&mut self, lines: usize, now: Micros) {
        self.unchecked = self.unchecked.saturating_sub(lines);
        let pause_us = i64::try_from(lines).map_or(i64::MAX, |lines| lines * PAUSE_PER_LINE_US);
        self.next_turns = Micros(now.0.saturating_add(pause_us.max(PAUSE_US)));
    }
}

impl Waiting {
    /// No scan finds a timer that an entry puts at or before the scanned place. A recurring timer
    /// gets there when the entry that advances it is slow to commit.
    pub(super) fn applied(&mut self, state: &State, entry: &Entry) {
        self.pace.unchecked = self.lines.len() + entry.effects.len();
        let Some(end) = self.scanned.as_ref().map(TimerPlace::due) else { return };
        for effect in &entry.effects {
            let (tenant, queue, key) = match effect {
                Effect::TimerSet(timer) => (timer.tenant, &timer.queue, &timer.key),
                Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::Timer {
                    tenant,
                    queue,
                    key,
                    ..
                })) => (*tenant, queue, key),
                // The times in the lines may have moved.
                Effect::Delivery(DeliveryEffect::Extension(ExtensionEffect::ClockDoubt {
                    ..
                })) => {
                    *self = Self::default();
                    return;
                }
                _ => continue,
            };
            if let Some(timer) =
                state.stored_timer(tenant, queue, key).filter(|it| it.view.due <= end)
            {
                let line = self.lines.entry(Name::of(tenant, queue, &timer)).or_default();
                line.timers.insert((timer.view.due, key.clone()));
            }
        }
    }

    /// The due timers that may be pushed, or `None` for all. Also returns whether others are still to be looked at.
    pub(super) fn admit<'s>(
        &mut self,
        round: &mut Round<'s>,
        in_flight: &InFlight,
    ) -> (Option<Vec<Due<'s>>>, bool) {
        let now = round.now;
        let vault = round.reader.vault();
        if round.overlay.caps().is_empty() && !vault.cannot_seal() && !round.engine.disk().is_full()
        {
            *self = Self::default();
            return (None, false);
        }

        let (reports, has_turns) = self.pace.begin(now);
        let reports_at = reports.then_some(now);
        let mut admitted =
            Admitted { in_flight, reports_at, timers: Vec::new(), sizes: Table::default() };
        if has_turns {
            let lines = self.take_turns(round, &mut admitted);
            if admitted.timers.is_empty() {
                self.pace.found_no_room(lines, now);
            } else {
                self.pace.unchecked = self.lines.len();
            }
        }
        if self.lines.is_empty() {
            self.scanned = None;
        }
        let (mut looked_at, mut is_in_order, mut last) = (0, true, None);
        for due in
            round.state.stored_timers_due_after(now, self.scanned.clone()).take(LOOKED_AT_MAX)
        {
            let (tenant, queue, timer) = (due.0, due.1, due.2.view);
            let name = Name::of(tenant, queue, &due.2);
            if !self.lines.contains_key(&name) && admitted.add(round, due) {
                is_in_order = false;
            } else {
                self.lines
                    .entry(name)
                    .or_default()
                    .timers
                    .insert((timer.due, timer.key.to_owned()));
                last = if is_in_order { Some((tenant, queue, timer.key)) } else { last };
            }
            looked_at += 1;
        }
        if let Some((tenant, queue, key)) = last {
            self.scanned = round.state.timer_place(tenant, queue, key);
        }

        (Some(admitted.timers), looked_at == LOOKED_AT_MAX)
    }

    /// Admits the first timers of the next lines. Returns how many lines had a turn.
    fn take_turns<'s>(&mut self, round: &mut Round<'s>, admitted: &mut Admitted<'s, '_>) -> usize {
        let from = self.last.take().map_or(Bound::Unbounded, Bound::Excluded);
        let (mut emptied, mut turns) = (Vec::new(), 0);
        for (name, line) in self.lines.range_mut((from, Bound::Unbounded)) {
            turns += 1;
            let stored = |(due, key): &(Micros, String)| {
                let found = round.state.stored_timer(name.tenant, &name.queue, key);
                found.filter(|it| it.view.due == *due && it.view.partition == name.partition)
            };
            if line.timers.len() > 2 * line.pruned_len + FIRED_MAX {
                line.timers.retain(|timer| stored(timer).is_some());
                line.pruned_len = line.timers.len();
            }
            while line.timers.first().is_some_and(|timer| stored(timer).is_none()) {
                line.timers.pop_first();
            }
            emptied.extend(line.timers.is_empty().then(|| name.clone()));
            for timer in line.timers.iter().filter_map(stored).take(FIRED_MAX) {
                let queue = round
                    .state
                    .timer_queue(name.tenant, &name.queue, timer.view.key)
                    .unwrap_or_default();
                if !admitted.add(round, (name.tenant, queue, timer)) {
                    break;
                }
            }
            if turns == LOOKED_AT_MAX || admitted.timers.len() >= FIRED_MAX {
                self.last = Some(name.clone());
                break;
            }
        }
        for name in emptied {
            self.lines.remove(&name);
        }
        if self.lines.is_empty() {
            self.pace.unchecked = 0;
        }
        turns
    }
}

/// The timers that fit the caps, with the messages and bytes that they add to each partition.
struct Admitted<'s, 'v> {
    in_flight: &'v InFlight,
    /// The current time, if this plan reports the timers that wait.
    reports_at: Option<Micros>,
    timers: Vec<Due<'s>>,
    sizes: Table<(Tenant, &'s str, &'s str), (u64, u64)>,
}

impl<'s> Admitted<'s, '_> {
    /// Returns false if the timer has to wait.
    fn add(&mut self, round: &mut Round<'_>, due: Due<'s>) -> bool {
        let (tenant, queue, stored) = due;
        let state = round.state;
        let timer = stored.view;
        let vault = round.reader.vault();
        if !self.in_flight.may_fire(state, tenant, queue, &stored) {
            return true;
        }
        if vault.cannot_seal()
            && !timer.encrypted
            && vault.sealing_of(state, tenant, queue).is_due()
        {
            return false;
        }
        if own::addressee(&stored).is_some() {
            self.timers.push((tenant, queue, stored));
            return true;
        }
        if round.engine.disk().is_full() {
            return false;
        }
        let place = (tenant, queue, timer.partition);
        let texts = timer.transaction_id.len() + timer.producer_sub.map_or(0, str::len);
        // With too low an estimate, every plan would admit the timer and then refuse its push.
        let payload = payload_len_max(state, vault, tenant, queue, &stored);
        let bytes = payload + stored.options.bytes() + texts + FRAME_BYTES;
        let size = self.sizes.entry(place).or_default();
        let wanted = (size.0 + 1, size.1 + bytes as u64);
        if let Err(refusal) = round.push_context().check_room(place, wanted) {
            if let Some(now) = self.reports_at {
                round.tallies.timer_held(place, refusal.kind(), now);
            }
            return false;
        }
        *size = wanted;
        self.timers.push((tenant, queue, stored));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The turns of 10,000 lines in ten seconds.
    fn turns(has_entries: bool) -> usize {
        let (mut pace, mut turns) = (Pace { unchecked: 10_000, ..Pace::default() }, 0);
        for now in (0..1000).map(|tick| Micros(tick * PAUSE_US)) {
            if has_entries {
                pace.unchecked = 10_000;
            }
            if pace.begin(now).1 {
                pace.found_no_room(LOOKED_AT_MAX, now);
                turns += LOOKED_AT_MAX;
            }
        }
        turns
    }

    #[test]
    fn lines_without_room_are_checked_once_and_then_rarely() {
        assert!((10_000..25_000).contains(&turns(false)), "{}", turns(false));
        assert!((100_000..=200_000).contains(&turns(true)), "{}", turns(true));
    }
}
