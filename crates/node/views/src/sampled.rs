//! Figures of all queues at a bounded cost: small queues are walked at once, large ones in the background.
//!
//! One read visits at most [`EXACT_PARTITIONS`] partitions, smallest queues first. A queue beyond that shows what its
//! last walk found. The first such read walks itself, or estimates from some of the partitions when there are very many, and
//! starts a walker that goes round the large queues at its own pace and ends when nobody has asked for a while.
//!
//! Figures are as old as the start of their walk. A walker with many groups to look at therefore
//! saves CPU time by pausing between rounds, and not by walking more slowly.
//!
//! While no entry is applied, figures that time alone cannot change stay true. The walker then
//! only renews their time, so an idle node visits next to nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use queen_api::CallError;
use queen_record::ids::{EntryIndex, Micros, PartitionId, Tenant, Uuid};
use tokio::time::Instant;

use super::figures::{self, Gathering, QueueFigures};
use super::starts::StartCache;
use super::walk::Target;
use crate::Views;

/// Partitions that one read visits at most.
pub(crate) const EXACT_PARTITIONS: u64 = 10_000;
/// Groups on a queue up to which a visit of one of its partitions counts as one. It looks at each of them, so with more it counts
/// as several.
const GROUPS_PER_VISIT: u64 = 64;
/// Visits that the walker makes in a second.
const WALKED_PER_S: u32 = 20_000;
/// Pairs of a partition and a group that it looks at in a second, including its pauses.
const LOOKS_PER_S: u32 = 125_000;
/// No pause lets figures become older than this, if the next round takes as long as the last.
const AGE_MAX: Duration = Duration::from_secs(42);
/// Figures are renewed without a walk for so long, because they count the writes of the last hour.
const RENEWED_S_MAX: i64 = 300;
/// How often a pause is computed again, because reads add queues.
const PAUSE_STEP: Duration = Duration::from_secs(1);
/// Partitions of a queue that the first read walks whole, and with how many groups over all of them; that takes a fraction of a
/// second. Of more it estimates.
const FIRST_WALK_MAX: u64 = 2_000_000;
const FIRST_WALK_GROUPS_MAX: u64 = 8_000_000;
/// What was estimated is good for so long, while the first walk is under way.
const ESTIMATE_US_MAX: i64 = 5_000_000;
/// Partitions that one estimate looks at, at most and at least.
const ESTIMATE_VISITS: (u64, u64) = (1024, 16);
/// The walker ends when nobody has asked for this long.
const UNREAD_MAX: Duration = Duration::from_mins(10);
const RETRY_AFTER_DAMAGE: Duration = Duration::from_secs(5);

/// Times that one read asks the logs, over all queues and groups.
const LOOKUPS_MAX: usize = 2048;

/// What a queue's partitions cost to visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Extent {
    /// Visits of all of them.
    visits: u64,
    partitions: u64,
    groups: u64,
}

impl Extent {
    pub(crate) fn of(queue: &queen_state::Queue) -> Self {
        Self::new(queue.partition_count(), 1 + queue.groups().count() as u64)
    }

    fn new(partitions: u64, groups: u64) -> Self {
        let visits = partitions.max(partitions.saturating_mul(groups) / GROUPS_PER_VISIT);
        Self { visits, partitions, groups }
    }

    /// Whether a read does not visit them all.
    pub(crate) fn is_large(self) -> bool {
        self.visits > EXACT_PARTITIONS
    }

    /// How many partitions may be visited for the price of so many with few groups; one at least.
    pub(crate) fn afford(self, visits: u64) -> u64 {
        (visits.saturating_mul(GROUPS_PER_VISIT) / self.groups).clamp(1, visits.max(1))
    }

    fn looks(self) -> u64 {
        self.partitions.saturating_mul(self.groups)
    }

    fn is_walked_first(self) -> bool {
        self.partitions <= FIRST_WALK_MAX && self.looks() <= FIRST_WALK_GROUPS_MAX
    }
}

/// The least time between the starts of two rounds over these queues.
fn period(extents: &[Extent], last_round: Option<Duration>) -> Duration {
    let paced = Duration::from_secs(extents.iter().map(|it| it.visits).sum()) / WALKED_PER_S;
    // The work and the rounding of timers come on top of the pace.
    let round = last_round.map_or(paced * 4, |last| last.max(paced));
    let thrifty = Duration::from_secs(extents.iter().map(|it| it.looks()).sum()) / LOOKS_PER_S;
    thrifty.min(AGE_MAX.saturating_sub(round))
}

/// What the walker found.
#[derive(Default)]
pub(crate) struct Sampled {
    inner: Mutex<Inner>,
    first_walk: Mutex<()>,
    pub(super) starts: StartCache,
    /// Cursors above which the lag report is marked as over its limit.
    pub(crate) lag_cursors_max: Mutex<Option<u64>>,
}

#[derive(Default)]
struct Inner {
    /// Queues that were too large for a read, by id.
    queues: BTreeMap<Uuid, Large>,
    /// When somebody asked last.
    read: Micros,
    is_walking: bool,
}

struct Large {
    target: Target,
    /// Of its last walk.
    figures: Option<Arc<QueueFigures>>,
    /// The last entry and the time at the start of the walker's last walk.
    walked: Option<(EntryIndex, Micros)>,
    /// From some of its partitions, until the next walk ends.
    estimate: Option<Arc<QueueFigures>>,
}

impl Large {
    /// Figures that were taken for other subscriptions are not used: a new group would show no lag.
    fn known(&self, now: Micros, subscriptions: Option<u64>) -> Option<Arc<QueueFigures>> {
        let is_good = |estimate: &&Arc<QueueFigures>| {
            now.0.saturating_sub(estimate.taken.0).abs() < ESTIMATE_US_MAX
        };
        let mut known = self.figures.iter().chain(self.estimate.iter().filter(is_good));
        known.find(|figures| figures.subscriptions == subscriptions).cloned()
    }
}

/// A queue with its figures.
pub(crate) struct Figured {
    pub(crate) target: Target,
    pub(crate) figures: Arc<QueueFigures>,
}

/// The figures of all queues of a tenant, by name.
pub(crate) fn all(views: &Arc<Views>, tenant: Tenant) -> Result<Vec<Figured>, CallError> {
    of_queues(views, |state| state.catalog().queues(tenant).collect())
}

/// The figures of the selected queues, by name.
pub(super) fn of_queues(
    views: &Arc<Views>,
    select: impl FnOnce(&queen_state::State) -> Vec<&queen_state::Queue>,
) -> Result<Vec<Figured>, CallError> {
    let mut queues: Vec<(Extent, Uuid, Target)> = {
        let state = views.state.read();
        views.sampled.starts.forget_deleted(&state);
        let of = |queue: &queen_state::Queue| (Extent::of(queue), queue.id, Target::of(queue));
        select(&state).into_iter().map(of).collect()
    };
    queues.sort_by_key(|(extent, ..)| *extent);
    let (mut visits, mut estimated, mut lookups) =
        (EXACT_PARTITIONS, EXACT_PARTITIONS, LOOKUPS_MAX);
    let mut figured = Vec::with_capacity(queues.len());
    for (extent, id, target) in queues {
        let figures = if let Some(left) = visits.checked_sub(extent.visits) {
            visits = left;
            Arc::new(figures::exact(views, &target, &mut lookups)?)
        } else {
            of_large(views, (extent, id, &target), &mut estimated, &mut lookups)?
        };
        figured.push(Figured { target, figures });
    }
    figured.sort_by(|a, b| a.target.name.cmp(&b.target.name));
    Ok(figured)
}

/// The figures of a queue that is too large for a read.
pub(super) fn large(views: &Arc<Views>, target: &Target) -> Result<Arc<QueueFigures>, CallError> {
    let known = target.queue(&views.state.read()).map(|queue| (Extent::of(queue), queue.id));
    let Some((extent, id)) = known else { return Ok(Arc::default()) };
    let (mut estimated, mut lookups) = (EXACT_PARTITIONS, LOOKUPS_MAX);
    of_large(views, (extent, id, target), &mut estimated, &mut lookups)
}

fn of_large(
    views: &Arc<Views>,
    (extent, id, target): (Extent, Uuid, &Target),
    estimated: &mut u64,
    lookups: &mut usize,
) -> Result<Arc<QueueFigures>, CallError> {
    let _fatal = queen_api::panic::fatal();
    if let Some(known) = remembered(views, id, target) {
        return Ok(known);
    }
    if extent.is_walked_first() {
        // One at a time: who comes meanwhile finds what it found.
        let _walk = views.sampled.first_walk.lock();
        if let Some(known) = remembered(views, id, target) {
            return Ok(known);
        }
        let figures = Arc::new(figures::exact(views, target, lookups)?);
        if let Some(large) = views.sampled.inner.lock().queues.get_mut(&id) {
            large.figures = Some(figures.clone());
        }
        return Ok(figures);
    }
    let (most, least) = ESTIMATE_VISITS;
    let visits = most.min(extent.partitions).min(*estimated).max(least);
    *estimated = estimated.saturating_sub(visits);
    let estimate = Arc::new(figures::estimate(views, target, extent.afford(visits), lookups)?);
    if let Some(large) = views.sampled.inner.lock().queues.get_mut(&id) {
        large.estimate = Some(estimate.clone());
    }
    Ok(estimate)
}

/// What the last walk over a large queue found, or an estimate before; sees to it that there will be a walk.
fn remembered(views: &Arc<Views>, id: Uuid, target: &Target) -> Option<Arc<QueueFigures>> {
    let _fatal = queen_api::panic::fatal();
    let subscriptions = target.queue(&views.state.read()).map(figures::subscriptions_hash);
    let (known, was_walking) = {
        let mut inner = views.sampled.inner.lock();
        let now = views.clock.now();
        inner.read = now;
        let new = || Large { target: target.clone(), figures: None, walked: None, estimate: None };
        let known = inner.queues.entry(id).or_insert_with(new).known(now, subscriptions);
        (known, std::mem::replace(&mut inner.is_walking, true))
    };
    if !was_walking {
        tokio::spawn(walk(Walking(Arc::downgrade(views))));
    }
    known
}

/// Says that nobody walks when it goes, however that comes about.
struct Walking(Weak<Views>);

impl Drop for Walking {
    fn drop(&mut self) {
        let _fatal = queen_api::panic::fatal();
        if let Some(views) = self.0.upgrade() {
            views.sampled.inner.lock().is_walking = false;
        }
    }
}

/// Goes round the large queues of all tenants until nobody has asked for a while, or the node is gone.
async fn walk(walking: Walking) {
    // The read that has started the walker makes the first round itself, unless it estimates.
    let mut began = Instant::now();
    let mut last_round = None;
    while let Some(queues) = walking.0.upgrade().and_then(|views| wanted(&views)) {
        let period = walking.0.upgrade().map(|views| current_period(&views, last_round));
        let pause = period.unwrap_or_default().saturating_sub(began.elapsed());
        if !pause.is_zero() {
            tokio::time::sleep(pause.min(PAUSE_STEP)).await;
            continue;
        }
        began = Instant::now();
        let mut has_walked = false;
        for (id, target) in queues {
            if walking.0.upgrade().is_some_and(|views| renew(&views, id)) {
                continue;
            }
            if walk_queue(&walking.0, id, &target).await.is_none() {
                return;
            }
            has_walked = true;
        }
        if has_walked {
            last_round = Some(began.elapsed());
        } else {
            tokio::time::sleep(PAUSE_STEP).await;
        }
    }
}

/// Gives a queue's figures the current time if another walk would find the same. Returns whether
/// it would.
fn renew(views: &Views, id: Uuid) -> bool {
    let _fatal = queen_api::panic::fatal();
    let (applied, now) = (views.state.read().applied(), views.clock.now());
    let mut inner = views.sampled.inner.lock();
    let Some(large) = inner.queues.get_mut(&id).filter(|it| it.estimate.is_none()) else {
        return false;
    };
    let is_unchanged = large.walked.is_some_and(|(entry, began)| {
        entry == applied && (began..began.plus_seconds(RENEWED_S_MAX)).contains(&now)
    });
    let Some(figures) = large.figures.as_mut().filter(|it| is_unchanged && !it.is_timed) else {
        return false;
    };
    Arc::make_mut(figures).taken = now;
    true
}

/// The [`period`] of the large queues; zero while one of them shows an estimate.
fn current_period(views: &Views, last_round: Option<Duration>) -> Duration {
    let _fatal = queen_api::panic::fatal();
    let targets: Vec<Target> = {
        let inner = views.sampled.inner.lock();
        if inner.queues.values().any(|large| large.estimate.is_some()) {
            return Duration::ZERO;
        }
        inner.queues.values().map(|large| large.target.clone()).collect()
    };
    let extent = |target: &Target| target.queue(&views.state.read()).map(Extent::of);
    period(&targets.iter().filter_map(extent).collect::<Vec<_>>(), last_round)
}

/// The queues to walk, without those that are gone. `None`: nobody asks any more.
fn wanted(views: &Views) -> Option<Vec<(Uuid, Target)>> {
    let _fatal = queen_api::panic::fatal();
    let state = views.state.read();
    let mut inner = views.sampled.inner.lock();
    inner.queues.retain(|_, large| large.target.queue(&state).is_some());
    let unread_us = views.clock.now().0.saturating_sub(inner.read.0);
    if u128::try_from(unread_us).unwrap_or(0) >= UNREAD_MAX.as_micros() {
        inner.queues.clear();
    }
    let queues: Vec<(Uuid, Target)> =
        inner.queues.iter().map(|(id, large)| (*id, large.target.clone())).collect();
    (!queues.is_empty()).then_some(queues)
}

/// Walks one queue; `None` when the node is gone.
async fn walk_queue(views: &Weak<Views>, id: Uuid, target: &Target) -> Option<()> {
    let began = views.upgrade().map(|views| (views.state.read().applied(), views.clock.now()))?;
    let mut gathering = Gathering::new(began.1);
    let mut from = Some(PartitionId(0));
    while let Some(next) = from {
        let before = gathering.visited();
        let (node, queue) = (views.upgrade()?, target.clone());
        let step = move || {
            figures::visit_some(&node, &queue, next, &mut gathering).map(|from| (from, gathering))
        };
        let Ok(stepped) = tokio::task::spawn_blocking(step).await.ok()? else {
            // The damage is in the node's health. The last figures stay, and their age grows.
            tokio::time::sleep(RETRY_AFTER_DAMAGE).await;
            return Some(());
        };
        (from, gathering) = stepped;
        let extent = target.queue(&views.upgrade()?.state.read()).map(Extent::of);
        let each = extent.map_or(1, |extent| (extent.visits / extent.partitions.max(1)).max(1));
        let visits = (gathering.visited() - before).saturating_mul(each);
        let visited = u32::try_from(visits).unwrap_or(u32::MAX).max(1);
        // A pace, not a wait for something: this walk must not be felt.
        tokio::time::sleep(Duration::from_secs(1) * visited / WALKED_PER_S).await;
    }
    let (node, target) = (views.upgrade()?, target.clone());
    let finish = move || {
        let mut lookups = LOOKUPS_MAX;
        let figures = gathering.finish(&node, &target, &mut lookups);
        // What it met is noted where it was met; the last good figures stay.
        if let (Ok(figures), Some(large)) = (figures, node.sampled.inner.lock().queues.get_mut(&id))
            && large
                .figures
                .as_ref()
                .is_none_or(|known| known.taken <= figures.taken || known.taken > node.clock.now())
        {
            large.figures = Some(Arc::new(figures));
            large.walked = Some(began);
            large.estimate = None;
        }
    };
    tokio::task::spawn_blocking(finish).await.ok()
}

/// Age in seconds of the oldest of these figures.
pub(crate) fn age_seconds(figured: &[Figured], now: Micros) -> u64 {
    let taken = figured.iter().map(|queue| queue.figures.taken).min();
    taken.map_or(0, |taken| super::oldest::seconds_since(taken, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_needs_many_groups_and_never_makes_figures_too_old() {
        let many_groups = Extent::new(20_000, 201);
        let seconds = |extents: &[Extent], last: Option<u64>| {
            period(extents, last.map(Duration::from_secs)).as_secs()
        };
        let rounds = [None, Some(7), Some(15), Some(60)];
        assert_eq!(rounds.map(|last| seconds(&[many_groups], last)), [29, 32, 27, 0]);
        for last in rounds {
            assert_eq!(seconds(&[Extent::new(20_000, 6)], last), 0);
            assert_eq!(seconds(&[Extent::new(1_000_000, 2)], last), 0);
            assert_eq!(seconds(&[Extent::new(1_000_000, 2), many_groups], last), 0);
        }
    }
}
