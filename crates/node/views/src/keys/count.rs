//! One walk over a queue's partitions that sums them up by key.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::ControlFlow;

use queen_api::{CallError, KeyQuery};
use queen_model::{DeliveryLimits, Failure, Partitions};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{GroupNumber, QUEUE_MODE};

use crate::Views;
use crate::backlog::{self, Backlogs};
use crate::focus::Focus;
use crate::oldest::ask;
use crate::reasons::{Head, Reasons, Urgency};
use crate::walk::{Target, Walked};

/// Keys of one queue that are counted, and further ones that need attention. Where partitions lack
/// the separator, each is a key.
const KEYS_MAX: usize = 200_000;
const URGENT_KEYS_MAX: usize = 20_000;
/// More keys than one hold of the lock can add.
const KEYS_PER_HOLD: usize = 2048;
/// Keys whose oldest message is looked up in the log.
const LOOKUPS_MAX: usize = 4096;

/// The keys of one queue.
pub(super) struct KeyCount {
    pub(super) keys: HashMap<Box<str>, KeySum>,
    pub(super) separator: Option<String>,
    pub(super) is_incomplete: bool,
    pub(super) started: Micros,
    pub(super) ended: Micros,
}

#[derive(Default)]
pub(super) struct KeySum {
    /// See [`queen_model::PartitionKey::is_keyless`].
    pub(super) is_keyless: bool,
    pub(super) partitions: u64,
    pub(super) held: u64,
    pub(super) dead_letters: u64,
    pub(super) backlog: u64,
    pub(super) in_flight: u64,
    /// Its oldest pending message is from this time or earlier.
    pub(super) oldest: Option<Micros>,
    pub(super) worst: Option<Worst>,
    /// Whether a group other than that of `worst` has a backlog.
    pub(super) has_other_groups: bool,
    pub(super) failure: Option<Box<Failure>>,
    /// The urgency of the backlogs that no group reads.
    unread: Option<Urgency>,
    /// The longest backlog whose first message has no known time.
    unknown: Option<(u64, PartitionId, Offset)>,
}

/// The most urgent backlog of a key. The least value is the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Worst {
    pub(super) urgency: Urgency,
    /// Among failing partitions, one with an error explains more than one that only shares its delay.
    has_no_failure: bool,
    pub(super) oldest: Micros,
    pub(super) id: PartitionId,
    pub(super) group: GroupNumber,
    pub(super) lag: u64,
}

impl KeyCount {
    /// The key with the largest backlog. If keys that are held or kept back on purpose have half
    /// of all messages, it is the largest of those, because the others can drain.
    pub(super) fn largest_key(&self) -> Option<&str> {
        let is_stopped =
            |sum: &KeySum| matches!(sum.urgency(), Some(Urgency::Held | Urgency::Excused));
        let stopped: u64 =
            self.keys.values().filter(|it| is_stopped(it)).map(|it| it.backlog).sum();
        let prefers_stopped = 2 * stopped >= self.backlog();
        let keys = self.keys.iter().filter(|(_, sum)| sum.backlog > 0);
        let largest = keys.max_by_key(|&(key, sum)| {
            (prefers_stopped && is_stopped(sum), sum.backlog, Reverse(key))
        });
        largest.map(|(key, _)| &**key)
    }

    pub(super) fn backlog(&self) -> u64 {
        self.keys.values().map(|sum| sum.backlog).sum()
    }
}

impl KeySum {
    /// `None` without a backlog.
    pub(super) fn urgency(&self) -> Option<Urgency> {
        self.worst.map(|worst| worst.urgency).into_iter().chain(self.unread).min()
    }

    fn add(&mut self, other: &Self) {
        self.partitions += other.partitions;
        self.held += other.held;
        self.dead_letters += other.dead_letters;
        self.backlog += other.backlog;
        self.in_flight += other.in_flight;
        self.oldest = self.oldest.into_iter().chain(other.oldest).min();
        self.has_other_groups |= other.has_other_groups;
        other.worst.inspect(|worst| self.note_backlog(*worst));
        self.unread = self.unread.into_iter().chain(other.unread).min();
        self.unknown = self.unknown.max(other.unknown);
        self.note_failure(other.failure.as_deref());
    }

    fn note_backlog(&mut self, backlog: Worst) {
        let worst = self.worst.get_or_insert(backlog);
        self.has_other_groups |= worst.group != backlog.group;
        *worst = backlog.min(*worst);
    }

    fn note_failure(&mut self, failure: Option<&Failure>) {
        if let Some(new) =
            failure.filter(|new| self.failure.as_ref().is_none_or(|it| it.at < new.at))
        {
            self.failure = Some(Box::new(new.clone()));
        }
    }
}

struct Walk<'a> {
    views: &'a Views,
    query: &'a KeyQuery,
    limits: &'a DeliveryLimits,
    reasons: Reasons,
    count: KeyCount,
}

/// Counts the partitions and groups that a query selects. `limits` are the queue's own.
pub(super) fn count(
    views: &Views,
    target: &Target,
    limits: &DeliveryLimits,
    query: &KeyQuery,
) -> Result<KeyCount, CallError> {
    let focus = query.group.as_deref().map_or(Focus::All, |name| Focus::One(name.into()));
    let target = target.focused(focus);
    let started = views.clock.now();
    let separator = limits.separator.clone();
    let count =
        KeyCount { keys: HashMap::new(), separator, is_incomplete: false, started, ended: started };
    let mut walk = Walk { views, query, limits, reasons: Reasons::new(started), count };
    let mut walked = Walked::Paused(PartitionId(0));
    while let Walked::Paused(from) = walked {
        // The table must not grow while the core thread waits for the lock.
        walk.count.keys.reserve(KEYS_PER_HOLD);
        walked = backlog::hold(views, &target, from, KEYS_PER_HOLD, &mut |backlogs| {
            walk.visit(backlogs);
            ControlFlow::Continue(())
        })?;
    }
    let mut count = walk.count;
    // A page keeps the counts of all its queues.
    count.keys.shrink_to_fit();
    let mut unknown: Vec<_> = count.keys.values_mut().filter(|it| it.unknown.is_some()).collect();
    unknown.sort_unstable_by_key(|sum| Reverse(sum.unknown));
    for sum in unknown.into_iter().take(LOOKUPS_MAX) {
        let Some((_, id, offset)) = sum.unknown else { unreachable!("it was selected for that") };
        sum.oldest = sum.oldest.into_iter().chain(ask(views, target.route(), id, offset)?).min();
    }
    count.ended = views.clock.now();
    Ok(count)
}

impl Walk<'_> {
    fn visit(&mut self, backlogs: Backlogs<'_>) {
        let name = backlogs.at.name();
        if self.query.partitions != Partitions::All && !self.query.partitions.covers(name) {
            return;
        }
        let Some(mut sum) = self.sum_of(backlogs) else { return };
        let own = backlogs.at.key(self.limits);
        let key = own.name;
        sum.is_keyless = own.is_keyless;
        let is_urgent = sum.worst.is_some_and(|worst| worst.urgency < Urgency::Waiting);
        if !is_urgent && self.limits.separator.is_none() {
            return;
        }
        let keys = &mut self.count.keys;
        if let Some(known) = keys.get_mut(key) {
            known.add(&sum);
        } else if keys.len() < KEYS_MAX + if is_urgent { URGENT_KEYS_MAX } else { 0 } {
            keys.insert(key.into(), sum);
        } else {
            self.count.is_incomplete = true;
        }
    }

    /// The figures of one partition; `None` if the query may not see it.
    fn sum_of(&mut self, backlogs: Backlogs<'_>) -> Option<KeySum> {
        let (at, query, now) = (backlogs.at, self.query, self.count.started);
        let shows = |group: &str| super::shows_group(query, &at.queue.name, at.name(), group);
        let mut sum = KeySum { partitions: 1, ..KeySum::default() };
        let (mut is_shown, mut is_read, mut first) = (false, false, at.row.next_offset());
        for group in at.queue.groups() {
            let left = backlogs.of_group(group, now);
            is_read |= left.is_some();
            if !shows(&group.name) {
                continue;
            }
            is_shown = true;
            let Some(left) = left.filter(|left| left.pending > 0) else {
                continue;
            };
            let wait = self.reasons.of(self.views, at, Head::new(group, left.first));
            let urgency = wait.urgency();
            let worst = Worst {
                urgency,
                has_no_failure: wait.failure.is_none(),
                oldest: at.row.time_of(left.first).unwrap_or(at.row.last_created),
                id: at.id,
                group: group.number,
                lag: left.pending,
            };
            sum.note_backlog(worst);
            sum.held |= u64::from(urgency == Urgency::Held);
            sum.note_failure(wait.failure);
            (sum.backlog, sum.in_flight) =
                (sum.backlog, sum.in_flight).max((left.pending, left.processing));
            first = first.min(left.first);
        }
        if !is_read && query.group.is_none() && shows(QUEUE_MODE) {
            let (counts, oldest) = backlogs.counts(now);
            (is_shown, sum.backlog, first) = (true, counts.pending, oldest);
            let head = Head { group: None, offset: oldest, appended: None };
            sum.unread = (sum.backlog > 0).then(|| self.reasons.of(self.views, at, head).urgency());
        }
        let letters = at.queue.letters();
        sum.dead_letters = match letters.count_in(at.id) {
            1.. if query.group.is_some() || query.filter.is_some() => {
                letters.at(at.id, i64::MIN..=i64::MAX).filter(|it| shows(&it.letter.group)).count()
                    as u64
            }
            all => all,
        };
        if sum.backlog > 0 {
            let known = at.row.time_of(first);
            sum.oldest = known.or(Some(at.row.last_created));
            sum.unknown = known.is_none().then_some((sum.backlog, at.id, first));
        }
        is_shown.then_some(sum)
    }
}
