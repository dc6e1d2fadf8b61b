//! The partitions that were written last, where there are too many to look at each for a page of messages.
//!
//! The first page over many partitions walks all of them and keeps the newest. From then on the core notes what is written, until
//! nobody has asked for a while; while nobody asks that is one load of a counter for each entry.
//!
//! R1. A partition that is not known here was written last before [`Newest::left_out`]: whoever fills this registers before the
//!     walk, and the core notes an append before it gives the state's lock back.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use queen_api::MessageQuery;
use queen_model::{Effect, Entry};
use queen_record::ids::{Micros, PartitionId, Tenant};
use queen_state::{QueueNumber, State};

use super::sampled::EXACT_PARTITIONS;
use super::walk::{self, Target};
use crate::Views;

/// When a page of messages does without a walk over all partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageLimits {
    /// Partitions that are walked for each page.
    pub walked: u64,
    /// Where there are more: the last writes that are known. More than pages show, and few enough to look at each.
    pub writes: usize,
}

impl Default for PageLimits {
    fn default() -> Self {
        Self { walked: EXACT_PARTITIONS, writes: 2048 }
    }
}

/// What nobody has asked for this long is forgotten.
const UNREAD_MAX: Duration = Duration::from_mins(10);

/// A write: when, and to which partition.
pub(super) type Write = (Micros, PartitionId);

/// Over which partitions a page goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Queue(QueueNumber),
    Tenant(Tenant),
}

/// What was written last, of each scope that somebody has asked for.
#[derive(Default)]
pub(crate) struct Recent {
    limits: PageLimits,
    asked: AtomicUsize,
    scopes: Mutex<BTreeMap<Scope, Writes>>,
    numbers: AtomicU64,
}

/// The last writes, newest last; a partition is there once for each of its own.
#[derive(Default)]
struct Writes {
    /// Who looks after a scope that was forgotten meanwhile has not seen what was written then.
    number: u64,
    last: VecDeque<Write>,
    left_out: Option<Write>,
    /// Whether what was written before somebody asked is there too.
    is_whole: bool,
    asked: Micros,
}

/// The partitions that were written last.
pub(super) struct Newest {
    /// Each once, in order.
    pub(super) partitions: Vec<PartitionId>,
    /// The last write of any other one, if there is another one.
    pub(super) left_out: Option<Write>,
}

impl Writes {
    fn add(&mut self, write: Write, max: usize) {
        self.last.push_back(write);
        while self.last.len() > max {
            self.left_out = self.left_out.max(self.last.pop_front());
        }
    }

    /// Adds what was there before the first note was taken.
    fn complete(&mut self, before: Selection<Write>, max: usize) {
        let (mut writes, left_out) = before.end();
        writes.sort_unstable();
        let noted = std::mem::take(&mut self.last);
        self.left_out = self.left_out.max(left_out);
        writes.into_iter().chain(noted).for_each(|write| self.add(write, max));
        self.is_whole = true;
    }

    fn newest(&self) -> Newest {
        let mut partitions: Vec<PartitionId> = self.last.iter().map(|(_, id)| *id).collect();
        partitions.sort_unstable();
        partitions.dedup();
        Newest { partitions, left_out: self.left_out }
    }
}

impl Recent {
    pub(crate) fn new(limits: PageLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Notes what an applied entry has written; under the lock of the state that has it.
    pub(crate) fn applied(&self, state: &State, entry: &Entry) {
        let _fatal = queen_api::panic::fatal();
        if self.asked.load(Ordering::SeqCst) == 0 {
            return;
        }
        let mut scopes = self.scopes.lock();
        let unread = |writes: &Writes| entry.now.0.saturating_sub(writes.asked.0);
        scopes.retain(|_, writes| {
            u128::try_from(unread(writes)).unwrap_or(0) < UNREAD_MAX.as_micros()
        });
        self.asked.store(scopes.len(), Ordering::SeqCst);
        for effect in &entry.effects {
            let Effect::Append(append) = effect else { continue };
            let Some(queue) = state.partition(append.id).map(|row| row.queue) else { continue };
            let tenant = state.queue_by_number(queue).map(|queue| Scope::Tenant(queue.tenant));
            for scope in [Some(Scope::Queue(queue)), tenant].into_iter().flatten() {
                if let Some(writes) = scopes.get_mut(&scope) {
                    writes.add((append.created, append.id), self.limits.writes);
                }
            }
        }
    }

    /// What is known; until somebody has walked, the number under which what is written from this call on is noted.
    fn known(&self, scope: Scope, now: Micros) -> Result<Newest, u64> {
        let _fatal = queen_api::panic::fatal();
        let mut scopes = self.scopes.lock();
        let new = || {
            let number = self.numbers.fetch_add(1, Ordering::Relaxed);
            Writes { number, ..Writes::default() }
        };
        let writes = scopes.entry(scope).or_insert_with(new);
        writes.asked = now;
        let known = if writes.is_whole { Ok(writes.newest()) } else { Err(writes.number) };
        self.asked.store(scopes.len(), Ordering::SeqCst);
        known
    }

    fn complete(&self, (scope, number): (Scope, u64), before: Selection<Write>) -> Option<Newest> {
        let _fatal = queen_api::panic::fatal();
        let mut scopes = self.scopes.lock();
        // Forgotten, when the walk took that long.
        let writes = scopes.get_mut(&scope).filter(|writes| writes.number == number)?;
        if !writes.is_whole {
            writes.complete(before, self.limits.writes);
        }
        Some(writes.newest())
    }
}

/// The partitions with the newest messages; `None` when all of them are few enough to be looked at, or only some queues are
/// wanted.
pub(super) fn newest(views: &Views, query: &MessageQuery, targets: &[Target]) -> Option<Newest> {
    let scope = match (&query.queue, targets) {
        _ if query.partition.is_some() => return None,
        (Some(_), [target]) => Scope::Queue(target.number()),
        (None, _) if query.namespace.is_none() && query.task.is_none() => {
            Scope::Tenant(query.tenant)
        }
        _ => return None,
    };
    let now = {
        let state = views.state.read();
        let queues = targets.iter().filter_map(|target| target.queue(&state));
        if queues.map(queen_state::Queue::partition_count).sum::<u64>()
            <= views.recent.limits.walked
        {
            return None;
        }
        // As entries have it, which may be ahead of the clock.
        views.clock.now().max(state.last_now())
    };
    let number = match views.recent.known(scope, now) {
        Ok(known) => return Some(known),
        Err(number) => number,
    };
    let mut selection = Selection::new(views.recent.limits.writes);
    for target in targets {
        walk::all(views, target, |at| {
            if at.row.last_offset >= 0 {
                selection.add((at.row.last_created, at.id));
            }
        });
    }
    views.recent.complete((scope, number), selection)
}

/// The greatest of many, in no order, and the greatest of those left out.
pub(super) struct Selection<T> {
    kept: Vec<T>,
    max: usize,
    left_out: Option<Write>,
}

/// What has a place among the writes.
pub(super) trait Placed {
    fn place(&self) -> Write;
}

impl Placed for Write {
    fn place(&self) -> Write {
        *self
    }
}

impl<T: Placed> Selection<T> {
    pub(super) fn new(max: usize) -> Self {
        Self { kept: Vec::new(), max, left_out: None }
    }

    pub(super) fn add(&mut self, one: T) {
        self.kept.push(one);
        if self.kept.len() >= 2 * self.max {
            self.shrink();
        }
    }

    /// Leaves out the lowest, all at once: each is moved about twice, in whatever order they come.
    fn shrink(&mut self) {
        if self.kept.len() > self.max {
            self.kept.select_nth_unstable_by_key(self.max, |one| std::cmp::Reverse(one.place()));
            let left_out = self.kept.drain(self.max..).map(|one| one.place()).max();
            self.left_out = self.left_out.max(left_out);
        }
    }

    /// What is kept, and the greatest that is not.
    pub(super) fn end(mut self) -> (Vec<T>, Option<Write>) {
        self.shrink();
        (self.kept, self.left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(n: u64) -> Write {
        (Micros(i64::try_from(n).unwrap()), PartitionId(n))
    }

    #[test]
    fn the_greatest_stay_in_whatever_order_they_come() {
        for step in [1, 7, 99] {
            let mut selection = Selection::new(5);
            (0..100).for_each(|n| selection.add(write(n * step % 100)));
            let (mut kept, left_out) = selection.end();
            kept.sort_unstable();
            assert_eq!(kept, (95..100).map(write).collect::<Vec<_>>());
            assert_eq!(left_out, Some(write(94)));
        }
        let mut selection = Selection::new(5);
        (0..5).for_each(|n| selection.add(write(n)));
        assert_eq!(selection.end().1, None);
    }

    #[test]
    fn what_is_written_during_the_walk_comes_after_it() {
        let mut writes = Writes::default();
        writes.add((Micros(9000), PartitionId(3)), 8);
        let mut before = Selection::new(8);
        (0..8).for_each(|n| before.add(write(n)));
        writes.complete(before, 8);
        let Newest { partitions, left_out } = writes.newest();
        assert_eq!(left_out, Some(write(0)));
        assert_eq!(partitions, (1..8).map(PartitionId).collect::<Vec<_>>());
        // A partition that is written again and again takes the place of the others.
        (0..8).for_each(|n| writes.add((Micros(10_000 + n), PartitionId(5)), 8));
        let Newest { partitions, left_out } = writes.newest();
        let expected = (vec![PartitionId(5)], Some((Micros(9000), PartitionId(3))));
        assert_eq!((partitions, left_out), expected);
    }
}
