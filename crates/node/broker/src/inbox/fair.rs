//! Decides which waiting requests the next round takes, and which are refused when too many wait.
//!
//! Tenants share the core thread equally, and so do the queues of a tenant. The requests of one queue keep their order.
//!
//! A fair order alone does not help a quiet tenant, because every response waits for its whole round. While a quiet tenant or
//! queue is active beside a heavy one, rounds are therefore limited to a few commit times of work, and a quiet request starts a
//! short round. Without such a neighbor, rounds are as large as the plan allows, which needs the fewest syncs.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use queen_record::ids::Tenant;

use super::load::Load;
use super::shares::Shares;

/// The half-life of recent costs.
const DECAY: Duration = Duration::from_millis(250);
/// The recent cost from which a tenant or queue is heavy: about 5% of the core thread.
const HEAVY_NS: u64 = 25_000_000;
/// A neighbor with this many times less is quiet.
const QUIET_RATIO: u64 = 16;
/// How long rounds stay limited after a quiet request.
const CONTENTION: Duration = Duration::from_secs(5);
/// The work of a limited round, in commit times. A short round has one.
const ROUND_COMMITS: u64 = 4;
/// The bounds of the estimated commit time.
const COMMIT_NS: (u64, u64) = (250_000, 20_000_000);

/// The size of a round without contention.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundSize {
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
}

struct Waiting<T> {
    request: T,
    cost_ns: u64,
    bytes: usize,
    is_quiet: bool,
}

type Queues<T> = Shares<Option<u64>, VecDeque<Waiting<T>>>;

/// The requests that wait for a round.
pub(super) struct FairQueue<T> {
    tenants: Shares<Option<Tenant>, Queues<T>>,
    len: usize,
    max: usize,
    size: RoundSize,
    /// Waiting requests that are quiet.
    quiet: usize,
    decayed: Option<Instant>,
    contended_until: Option<Instant>,
    was_short: bool,
    /// The lower quartile of the time from an entry's proposal to its commit.
    commit_ns: u64,
}

impl<T> FairQueue<T> {
    pub(super) fn new(max: usize, size: RoundSize) -> Self {
        Self {
            tenants: Shares::default(),
            len: 0,
            max,
            size,
            quiet: 0,
            decayed: None,
            contended_until: None,
            was_short: false,
            commit_ns: COMMIT_NS.0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Once `max` requests wait, only a tenant below its share has room. A tenant above it gets half as much more for those of its
    /// queues that are below theirs.
    pub(super) fn has_room(&self, load: &Load) -> bool {
        if self.len < self.max {
            return true;
        }
        let excess = self.len - self.max;
        if self.tenants.is_below_share(load.tenant, self.max) {
            return excess < self.max;
        }
        let tenant = self.tenants.get(load.tenant);
        excess < self.max / 2
            && tenant.is_some_and(|it| it.inner.is_below_share(load.queue, it.waiting))
    }

    pub(super) fn push(&mut self, request: T, load: Load, now: Instant) {
        if self.decayed.is_none_or(|last| now.duration_since(last) >= DECAY) {
            self.decayed = Some(now);
            self.tenants.decay(|queues| queues.decay(|_| ()));
        }
        let Load { cost_ns, bytes, .. } = load;
        let (tenant, heaviest_tenant) = self.tenants.arrive(load.tenant, cost_ns);
        let (queue, heaviest_queue) = tenant.inner.arrive(load.queue, cost_ns);
        let is_below = |own: u64, other: u64| other >= HEAVY_NS && own * QUIET_RATIO <= other;
        // A request without a queue, such as an acknowledgment, may belong to the heavy one.
        let is_quiet = load.tenant.is_some() && is_below(tenant.recent_ns, heaviest_tenant)
            || load.queue.is_some() && is_below(queue.recent_ns, heaviest_queue);
        queue.inner.push_back(Waiting { request, cost_ns, bytes, is_quiet });
        self.len += 1;
        if is_quiet {
            self.quiet += 1;
            self.contended_until = Some(now + CONTENTION);
        }
    }

    /// Whether a quiet tenant or queue is active beside a heavy one.
    pub(super) fn is_contended(&self, now: Instant) -> bool {
        self.contended_until.is_some_and(|until| now < until)
    }

    /// Moves the requests of one round to `into`; at least one if any waits. With `is_behind`, the last plan did not take all of
    /// its requests. Returns whether requests were left waiting for a quiet neighbor's sake.
    pub(super) fn take(&mut self, into: &mut Vec<T>, now: Instant, is_behind: bool) -> bool {
        let is_contended = self.is_contended(now);
        let is_short = self.quiet > 0 && !self.was_short;
        let budget_ns = match (is_short, is_contended || is_behind) {
            (true, _) => self.commit_ns,
            (false, true) => self.commit_ns * ROUND_COMMITS,
            (false, false) => u64::MAX,
        };
        let (mut requests, mut bytes, mut cost_ns) = (0, 0, 0);
        while requests < self.size.requests && bytes < self.size.bytes {
            let fits = |next: &Waiting<T>| requests == 0 || cost_ns + next.cost_ns <= budget_ns;
            let first = |queue: &mut VecDeque<Waiting<T>>| {
                queue.front().filter(|next| fits(next))?;
                let next = queue.pop_front()?;
                let cost_ns = next.cost_ns;
                Some((next, cost_ns))
            };
            let Some((next, _)) = self.tenants.serve(|queues| queues.serve(first)) else { break };
            (requests, bytes, cost_ns) = (requests + 1, bytes + next.bytes, cost_ns + next.cost_ns);
            self.quiet -= usize::from(next.is_quiet);
            into.push(next.request);
        }
        self.len -= requests;
        // Short rounds alternate with full ones, or a stream of quiet requests would take all the syncs.
        self.was_short = is_short && self.len > 0;
        is_contended && self.len > 0
    }

    /// Large rounds take longer to commit, so the estimate falls faster than it rises.
    pub(super) fn committed(&mut self, took: Duration) {
        let step = self.commit_ns / 16;
        let is_above = took.as_nanos() > u128::from(self.commit_ns);
        let next = if is_above { self.commit_ns + step } else { self.commit_ns - 3 * step };
        self.commit_ns = next.clamp(COMMIT_NS.0, COMMIT_NS.1);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.max, self.size);
    }
}

#[cfg(test)]
mod tests;
