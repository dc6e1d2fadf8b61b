//! Detects a pop that creates a group on messages which another group has completed.
//!
//! That is right for a new subscriber, but with a misspelt group name it runs every job again.

use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use queen_api::{
    CallError, DeliveryStatus, PopRequest, PopTarget, QUEUE_MODE, SecondRun, Subscribe,
};
use queen_model::Preset;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Group, Queue};
use quick_cache::sync::Cache;

use crate::Views;
use crate::walk::{self, At, Target, Walked};

/// Statuses that are read for one cursor. Beyond them, the next message counts as completed.
const PROBES_MAX: usize = 64;
/// Partitions in which the log is asked for the offset of a start time.
const LOOKUPS_MAX: usize = 256;
/// Entries in [`Warned`]. An evicted group is warned again.
const WARNED_MAX: usize = 4096;

/// Whether each group that does not exist yet was warned. A pop of a partition by name creates no
/// group while that partition is paused.
pub(crate) struct Warned {
    hasher: RandomState,
    groups: Cache<u64, Arc<AtomicBool>>,
}

impl Default for Warned {
    fn default() -> Self {
        Self { hasher: RandomState::new(), groups: Cache::new(WARNED_MAX) }
    }
}

/// A group that a pop is about to create beside existing groups.
#[derive(Clone, Debug)]
pub struct NewGroup {
    /// Its entry in [`Warned`], which concurrent pops share.
    key: u64,
    is_warned: Arc<AtomicBool>,
    target: Target,
    /// The only partition that the pop reads.
    partition: Option<PartitionId>,
    /// `None` starts at the oldest message.
    start: Option<Micros>,
}

/// The groups that a pop would start on stored messages. Visits no partition.
pub fn new_groups(views: &Views, request: &PopRequest) -> Vec<NewGroup> {
    let (pop, state) = (request, views.state.read());
    let new_on = |queue: &Queue, partition: Option<&str>| {
        if queue.group(&pop.group).is_some_and(Group::is_consumer)
            || queue.options.declared_groups_only
            || queue.groups().all(|other| other.cursor_count == 0)
        {
            return None;
        }
        let is_preset_start =
            request.is_default_start && queue.options.preset == Preset::Recommended;
        let start = match pop.subscribe {
            _ if is_preset_start || pop.group == QUEUE_MODE => None,
            Subscribe::All => None,
            Subscribe::At(time) => Some(time),
            Subscribe::New => return None,
        };
        let partition = match partition {
            Some(name) => Some(state.partition_named(queue, name)?),
            None => None,
        };
        let Warned { hasher, groups } = &views.warned;
        let key = hasher.hash_one((queue.tenant, &queue.name, queue.number, &pop.group));
        let Ok(is_warned) = groups.get_or_insert_with(&key, || Ok::<_, Infallible>(Arc::default()));
        Some(NewGroup { key, is_warned, target: Target::of(queue), partition, start })
    };
    let named = |queue: &str, partition: Option<&str>| -> Vec<NewGroup> {
        state.queue(pop.tenant, queue).and_then(|it| new_on(it, partition)).into_iter().collect()
    };
    match &pop.target {
        PopTarget::Queue(queue) => named(queue, None),
        PopTarget::Partition { queue, partition } => named(queue, Some(partition)),
        PopTarget::Labels { namespace, task } => {
            let grants = request.filter.as_deref();
            let is_selected = |queue: &&Queue| {
                namespace.as_ref().is_none_or(|label| queue.options.namespace == *label)
                    && task.as_ref().is_none_or(|label| queue.options.task == *label)
                    && grants.is_none_or(|it| it.may_consume(&queue.name, None, &pop.group))
            };
            state
                .catalog()
                .queues(pop.tenant)
                .filter(is_selected)
                .filter_map(|it| new_on(it, None))
                .collect()
        }
    }
}

/// A partition with the newest retained message that each group has completed.
struct Candidate {
    id: PartitionId,
    name: String,
    completed: Vec<(String, Offset)>,
    /// The start time, if only the log knows its offset.
    unresolved: Option<Micros>,
}

impl NewGroup {
    /// Looks for one partition in which the group `name` would repeat completed messages.
    pub fn second_run(&self, views: &Views, name: &str) -> Result<Option<SecondRun>, CallError> {
        if self.is_warned.load(Relaxed) {
            return Ok(None);
        }
        let candidates = self.candidates(views, name);
        let _fatal = queen_api::panic::fatal();
        let qlog = views.reader.qlog();
        for Candidate { id, name, mut completed, unresolved } in candidates.into_iter().rev() {
            if let Some(time) = unresolved {
                let log = qlog.log_of(self.target.route(), Some(id));
                let first = qlog.first_at_or_after(log, id, time);
                let first = first.map_err(|error| views.damaged_read(error))?;
                completed.retain(|(_, newest)| first.is_some_and(|(first, _)| first <= *newest));
            }
            if !completed.is_empty() {
                let run = SecondRun {
                    queue: self.target.name.to_string(),
                    partition: name,
                    completed_by: completed.into_iter().map(|(group, _)| group).collect(),
                };
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    /// Ends a successful pop: removes this queue from `runs` if another pop has reported it.
    pub fn report_once(&self, views: &Views, name: &str, runs: &mut Vec<SecondRun>) {
        runs.retain(|run| *run.queue != *self.target.name || !self.is_warned.swap(true, Relaxed));
        let state = views.state.read();
        // If it is deleted later, it is new again.
        if self.target.queue(&state).and_then(|it| it.group(name)).is_some_and(Group::is_consumer) {
            views.warned.groups.remove(&self.key);
        }
    }

    /// Stops at the first candidate that needs no lookup in the log.
    fn candidates(&self, views: &Views, name: &str) -> Vec<Candidate> {
        let now = views.clock.now();
        let mut found = Vec::new();
        let mut visit = |at: At<'_>| {
            if self.partition.is_some_and(|only| only != at.id) {
                return ControlFlow::Break(());
            }
            let unresolved = self.start.filter(|time| !at.row.is_all_since(*time));
            if unresolved.is_some_and(|it| at.row.last_created < it || found.len() >= LOOKUPS_MAX) {
                return ControlFlow::Continue(());
            }
            let others = at.queue.groups().filter(|other| *other.name != *name);
            let completed: Vec<_> = others
                .filter_map(|it| newest_completed(at, it, now).map(|at| (it.name.to_string(), at)))
                .collect();
            if completed.is_empty() {
                return ControlFlow::Continue(());
            }
            found.push(Candidate { id: at.id, name: at.name().to_owned(), completed, unresolved });
            if unresolved.is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let mut from = self.partition.unwrap_or(PartitionId(0));
        while let Walked::Paused(next) =
            walk::hold(views, &self.target, from, usize::MAX, &mut visit)
        {
            from = next;
        }
        found
    }
}

fn newest_completed(at: At<'_>, group: &Group, now: Micros) -> Option<Offset> {
    let At { state, queue, id, row } = at;
    let done = state.cursor(id, group.number)?.committed;
    let passed = state.progress().passed(id, group.number);
    let retained = |it: i64| u64::try_from(it).ok().map(Offset).filter(|it| *it >= row.log_start());
    let mut offset = retained(crate::parts::last_claimed(at, group, done).min(row.last_offset))?;
    let spans = state.progress().spans(id, group.number);
    let mut spans = spans.into_iter().flat_map(queen_state::Spans::open).rev().peekable();
    for _ in 0..PROBES_MAX {
        // Open jobs use up no probe.
        while let Some((_, span)) = spans.next_if(|(end, _)| *end > offset) {
            offset = retained(span.committed)?.min(offset);
        }
        if row.is_line() && state.is_removed(id, offset) {
            let gap_start = state.removals().skip_gap_back(id, offset);
            offset = retained(gap_start.0.cast_signed() - 1)?;
            continue;
        }
        let message = (offset, row.last_created);
        let (status, _) = state.delivery_status((queue, id), (group, done), message, now);
        // Completed messages are unknown after an import.
        if matches!(status, DeliveryStatus::Completed | DeliveryStatus::Unknown) {
            break;
        }
        let range = passed.get(passed.partition_point(|range| range.last < offset));
        let first = range.map_or(offset, |range| range.first.min(offset));
        offset = retained(first.0.cast_signed() - 1)?;
    }
    Some(offset)
}
