//! Records when consumer groups poll.
//!
//! An empty pop changes no state, so this is kept only in the memory of the leader, which serves every pop. Keys are hashes, so a
//! pop allocates nothing after the first.

mod pollers;
mod reports;

use std::convert::Infallible;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering::Relaxed};

use queen_api::{ConsumerActivity, GroupActivity, JobReport, LastPoll, PopRequest, PopTarget};
use queen_clock::LeaderClock;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::Queue;
use quick_cache::UnitWeighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use self::pollers::Pollers;
pub(crate) use self::pollers::{Poller, without_port};
use self::reports::Reports;
pub(crate) use self::reports::{Report, ReportsByGroup, acknowledged_jobs};
use crate::oldest::seconds_since;
use crate::{Views, walk};

/// A group counts as polling for this long after a pop.
pub(crate) const POLLING_US: i64 = 30_000_000;
/// Entries in each cache. A group that was evicted appears not to have polled.
const ENTRIES_MAX: u16 = u16::MAX;

/// What a pop reads from.
#[derive(Clone, Copy, Hash)]
enum Scope<'a> {
    Queue(&'a str),
    Labels(Option<&'a str>, Option<&'a str>),
    Partition(&'a str, &'a str),
    /// Some partition of the queue, by name.
    AnyPartition(&'a str),
}

struct Slot {
    running: AtomicU32,
    /// When the last pop ended, on the monotonic clock.
    ended_us: AtomicI64,
    /// Only in the slot of a worker.
    poller: Option<Box<Poller>>,
}

impl Slot {
    fn new(poller: Option<Box<Poller>>) -> Arc<Self> {
        Arc::new(Self { running: 0.into(), ended_us: i64::MIN.into(), poller })
    }

    fn seen_us(&self, now_us: i64) -> i64 {
        if self.running.load(Relaxed) > 0 { now_us } else { self.ended_us.load(Relaxed) }
    }
}

type Slots = Cache<u64, Arc<Slot>, UnitWeighter, RandomState>;

fn cache<K: Eq + Hash, V: Clone>() -> Cache<K, V, UnitWeighter, RandomState> {
    let (hasher, lifecycle) = (RandomState::new(), DefaultLifecycle::default());
    Cache::with(ENTRIES_MAX.into(), ENTRIES_MAX.into(), UnitWeighter, hasher, lifecycle)
}

/// The last pops of all groups.
pub(crate) struct Polls {
    clock: Arc<LeaderClock>,
    hasher: RandomState,
    groups: Slots,
    /// Separate, so that pops of many partitions by name do not evict the groups.
    partitions: Slots,
    pollers: Pollers,
    reports: Reports,
    /// When each lease was last renewed.
    renewals: Cache<Uuid, Micros, UnitWeighter, RandomState>,
    observed_since_us: AtomicI64,
}

/// A pop in progress. Dropping it records the end.
pub struct Poll<'a> {
    clock: &'a LeaderClock,
    slots: [Option<Arc<Slot>>; 3],
}

impl Drop for Poll<'_> {
    fn drop(&mut self) {
        let now_us = self.clock.monotonic_us();
        for slot in self.slots.iter().flatten() {
            slot.ended_us.fetch_max(now_us, Relaxed);
            slot.running.fetch_sub(1, Relaxed);
        }
    }
}

impl Polls {
    pub(crate) fn new(clock: Arc<LeaderClock>) -> Self {
        Self {
            observed_since_us: clock.monotonic_us().into(),
            clock,
            hasher: RandomState::new(),
            groups: cache(),
            partitions: cache(),
            pollers: Pollers::new(),
            reports: Reports::new(),
            renewals: cache(),
        }
    }

    /// `holder` describes the consumer, and comes with the length of the name that it starts with.
    pub(crate) fn begin(&self, request: &PopRequest, holder: Option<(&str, usize)>) -> Poll<'_> {
        let _fatal = queen_api::panic::fatal();
        let enter = |scope| {
            let (slots, key) = self.locate(request.tenant, &request.group, scope);
            let Ok(slot) = slots.get_or_insert_with(&key, || Ok::<_, Infallible>(Slot::new(None)));
            slot.running.fetch_add(1, Relaxed);
            Some(slot)
        };
        let [first, second] = match &request.target {
            PopTarget::Queue(queue) => [enter(Scope::Queue(queue)), None],
            PopTarget::Labels { namespace, task } => {
                [enter(Scope::Labels(namespace.as_deref(), task.as_deref())), None]
            }
            PopTarget::Partition { queue, partition } => {
                [enter(Scope::AnyPartition(queue)), enter(Scope::Partition(queue, partition))]
            }
        };
        let worker = holder.and_then(|holder| self.pollers.enter(request, holder, &self.clock));
        Poll { clock: &self.clock, slots: [first, second, worker] }
    }

    pub(crate) fn note_report(&self, report: JobReport) {
        self.reports.add(report, self.clock.monotonic_us());
    }

    pub(crate) fn reports(&self) -> ReportsByGroup {
        self.reports.valid(self.clock.monotonic_us())
    }

    pub(crate) fn note_renewal(&self, lease: Uuid) {
        self.renewals.insert(lease, self.clock.now());
    }

    pub(crate) fn last_renewal(&self, lease: Uuid) -> Option<Micros> {
        self.renewals.peek(&lease)
    }

    /// The workers that this leader has recently seen, each with its last poll and whether that is
    /// still open.
    pub(crate) fn pollers(&self, tenant: Option<Tenant>) -> Vec<(Poller, Micros, bool)> {
        let (now_us, now) = (self.clock.monotonic_us(), self.clock.now());
        let since_us = self.observed_since_us.load(Relaxed);
        let seen = |slot: Arc<Slot>| {
            let poller = slot.poller.as_deref()?;
            let seen_us = slot.seen_us(now_us);
            (tenant.is_none_or(|it| it == poller.tenant) && seen_us >= since_us).then(|| {
                let at = Micros(now.0 - (now_us - seen_us).max(0));
                (poller.clone(), at, slot.running.load(Relaxed) > 0)
            })
        };
        self.pollers.recent(now_us).filter_map(seen).collect()
    }

    /// The time since this node started, or became the leader.
    pub(crate) fn observed_seconds(&self) -> u64 {
        let since = Micros(self.observed_since_us.load(Relaxed));
        seconds_since(since, Micros(self.clock.monotonic_us()))
    }

    /// Ignores earlier pops: another leader may have served later ones.
    pub(crate) fn restart(&self) {
        self.observed_since_us.store(self.clock.monotonic_us(), Relaxed);
        self.reports.clear();
    }

    /// The group's last pop that could take from the partition, or from any partition of the queue.
    pub(crate) fn last(&self, queue: &Queue, group: &str, partition: Option<&str>) -> LastPoll {
        let (namespace, task) = (Some(&*queue.options.namespace), Some(&*queue.options.task));
        let scopes = [
            Scope::Queue(&queue.name),
            Scope::Labels(namespace, None),
            Scope::Labels(None, task),
            Scope::Labels(namespace, task),
            match partition {
                Some(partition) => Scope::Partition(&queue.name, partition),
                None => Scope::AnyPartition(&queue.name),
            },
        ];
        let now_us = self.clock.monotonic_us();
        let seen_us = scopes.into_iter().filter_map(|scope| {
            let (slots, key) = self.locate(queue.tenant, group, scope);
            Some(slots.peek(&key)?.seen_us(now_us))
        });
        let seen_us = seen_us.max().filter(|at| *at >= self.observed_since_us.load(Relaxed));
        let age_us = seen_us.map(|at| (now_us - at).max(0));
        LastPoll {
            at: age_us.map(|age| Micros(self.clock.now().0 - age)),
            age_seconds: age_us.map(|age| age.unsigned_abs() / 1_000_000),
            is_polling: age_us.is_some_and(|age| age < POLLING_US),
        }
    }

    /// The time for which this node has seen no pop of the group.
    pub(crate) fn idle_seconds(&self, queue: &Queue, group: &str) -> u64 {
        self.last(queue, group, None).age_seconds.unwrap_or_else(|| self.observed_seconds())
    }

    fn locate(&self, tenant: Tenant, group: &str, scope: Scope<'_>) -> (&Slots, u64) {
        let is_partition = matches!(scope, Scope::Partition(..));
        let slots = if is_partition { &self.partitions } else { &self.groups };
        (slots, self.hasher.hash_one((tenant, group, scope)))
    }
}

/// When each consumer group of a tenant last polled.
pub fn consumer_activity(views: &Views, tenant: Tenant) -> ConsumerActivity {
    let mut groups = Vec::new();
    for target in walk::queues(views, tenant) {
        let state = views.state.read();
        let Some(queue) = target.queue(&state) else { continue };
        groups.extend(queue.groups().filter(|group| group.is_consumer()).map(|group| {
            GroupActivity {
                group: group.name.clone(),
                queue: queue.name.clone(),
                last_poll: views.polls.last(queue, &group.name, None),
            }
        }));
    }
    groups.sort_by(|a, b| (&a.group, &a.queue).cmp(&(&b.group, &b.queue)));
    ConsumerActivity { groups, observed_seconds: views.polls.observed_seconds() }
}
