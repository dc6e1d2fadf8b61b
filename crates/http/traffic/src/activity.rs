//! What this node served for each queue: since its history was written last, and before that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use queen_history::queues::{QueueCount, QueueRow};
use queen_record::ids::Tenant;

/// Queues that are remembered; of others nothing is known.
const QUEUES_MAX: usize = 10_000;

type Queues = BTreeMap<Tenant, BTreeMap<String, QueueRow>>;

/// A queue with what was served for it.
pub type Served = (Tenant, String, QueueRow);

/// Counts by queue.
#[derive(Debug, Default)]
pub struct Activity(Mutex<Both>);

#[derive(Debug, Default)]
struct Both {
    count: usize,
    now: Queues,
    last: Queues,
    /// Pops that wait at this moment.
    parked: BTreeMap<(Tenant, String), u64>,
}

impl Both {
    fn change(&mut self, tenant: Tenant, queue: &str, change: impl FnOnce(&mut QueueRow)) {
        let queues = self.now.entry(tenant).or_default();
        if let Some(row) = queues.get_mut(queue) {
            return change(row);
        }
        if self.count < QUEUES_MAX {
            self.count += 1;
            change(queues.entry(queue.to_owned()).or_default());
        }
    }
}

impl Activity {
    fn lock(&self) -> MutexGuard<'_, Both> {
        // Nothing that holds the lock can leave the figures half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A request pushed to these queues, one for each message; a name may come again and again.
    pub fn pushed<'a>(
        &self,
        tenant: Tenant,
        mut queues: impl Iterator<Item = &'a str>,
        what: QueueCount,
    ) {
        let Some(first) = queues.next() else { return };
        self.lock().change(tenant, first, |row| row.add_count(what, 1));
        // Most requests are of one queue, and need no set.
        let (mut before, mut others) = (first, BTreeSet::new());
        for queue in queues {
            let is_known = queue == before || queue == first;
            before = queue;
            if !is_known && others.insert(queue) {
                self.lock().change(tenant, queue, |row| row.add_count(what, 1));
            }
        }
    }

    /// Messages were delivered that had lain so long, together and at most.
    pub fn delivered(
        &self,
        (tenant, queue): (Tenant, &str),
        (messages, total_ms, most_ms): (u64, u64, u64),
    ) {
        self.lock().change(tenant, queue, |row| {
            row.add_count(QueueCount::PopMessages, messages);
            row.add_count(QueueCount::PopLagMs, total_ms);
            row.lag_most_ms = row.lag_most_ms.max(most_ms);
        });
    }

    /// A pop found nothing.
    pub fn found_nothing(&self, tenant: Tenant, queue: &str) {
        self.lock().change(tenant, queue, |row| row.add_count(QueueCount::PopEmpty, 1));
    }

    /// A pop may wait, until what this gives is dropped.
    pub fn waits(&self, tenant: Tenant, queue: &str) -> Waiting<'_> {
        let key = (tenant, queue.to_owned());
        *self.lock().parked.entry(key.clone()).or_default() += 1;
        Waiting { activity: self, key }
    }

    /// Ends a time: what was served in it, with what else is known of it.
    pub fn take(&self, more: Vec<Served>) -> Vec<Served> {
        let mut both = self.lock();
        for (tenant, queue, row) in more {
            both.change(tenant, &queue, |all| all.add(&row));
        }
        let parked = both.parked.clone();
        for ((tenant, queue), count) in parked {
            both.change(tenant, &queue, |row| row.add_count(QueueCount::Parked, count));
        }
        (both.last, both.count) = (std::mem::take(&mut both.now), 0);
        let rows = both.last.values_mut().flat_map(BTreeMap::values_mut);
        rows.for_each(|row| row.add_count(QueueCount::Samples, 1));
        all(&both.last)
    }

    /// What was served in the time that ended last.
    pub fn last(&self) -> Vec<Served> {
        all(&self.lock().last)
    }
}

fn all(queues: &Queues) -> Vec<Served> {
    let of = |(tenant, queues): (&Tenant, &BTreeMap<String, QueueRow>)| {
        let tenant = *tenant;
        let served = queues.iter().map(move |(queue, row)| (tenant, queue.clone(), row.clone()));
        served.collect::<Vec<_>>()
    };
    queues.iter().flat_map(of).collect()
}

/// A pop that may wait.
pub struct Waiting<'a> {
    activity: &'a Activity,
    key: (Tenant, String),
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut both = self.activity.lock();
        if let Some(count) = both.parked.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                both.parked.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Tenant = Tenant::DEFAULT;

    fn counts(served: &[Served], count: QueueCount) -> Vec<(&str, u64)> {
        served.iter().map(|(_, queue, row)| (&**queue, row.count(count))).collect()
    }

    #[test]
    fn what_was_taken_is_shown_until_the_next_time_ends() {
        let activity = Activity::default();
        activity.delivered((OWN, "q"), (2, 10, 7));
        activity.delivered((OWN, "q"), (3, 40, 30));
        activity.found_nothing(OWN, "q");
        assert_eq!(activity.last(), []);
        let taken = activity.take(Vec::new());
        let row = &taken[0].2;
        let counts = [QueueCount::PopMessages, QueueCount::PopLagMs];
        assert_eq!(counts.map(|count| row.count(count)), [5, 50]);
        assert_eq!((row.count(QueueCount::PopEmpty), row.lag_most_ms), (1, 30));
        assert_eq!(activity.last(), taken);
        assert_eq!(activity.take(Vec::new()), []);
        assert_eq!(activity.last(), []);
    }

    #[test]
    fn a_request_counts_once_for_each_of_its_queues() {
        let activity = Activity::default();
        activity.pushed(OWN, ["a", "a", "b", "a", "b"].into_iter(), QueueCount::PushRequests);
        activity.pushed(OWN, ["b"].into_iter(), QueueCount::PushRequests);
        let taken = activity.take(Vec::new());
        assert_eq!(counts(&taken, QueueCount::PushRequests), [("a", 1), ("b", 2)]);
    }

    #[test]
    fn who_waits_is_counted_while_he_does() {
        let activity = Activity::default();
        let (one, other) = (activity.waits(OWN, "q"), activity.waits(OWN, "q"));
        assert_eq!(counts(&activity.take(Vec::new()), QueueCount::Parked), [("q", 2)]);
        drop(one);
        assert_eq!(counts(&activity.take(Vec::new()), QueueCount::Parked), [("q", 1)]);
        drop(other);
        assert_eq!(activity.take(Vec::new()), []);
    }

    #[test]
    fn no_more_queues_are_remembered_than_may_be() {
        let activity = Activity::default();
        for number in 0..QUEUES_MAX + 5 {
            activity.found_nothing(OWN, &number.to_string());
        }
        assert_eq!(activity.take(Vec::new()).len(), QUEUES_MAX);
        activity.found_nothing(OWN, "q");
        assert_eq!(activity.take(Vec::new()).len(), 1);
    }
}
