//! Evaluates filters in the background: the history of a new group, large appends, and what a seek has uncovered.
//!
//! A group works in *passes*. Work that arrives during a pass is collected for the next one, so a pop that waits for the filter
//! to catch up waits for two passes at most, however busy the queue is. Nothing here is stored: a new leader visits every
//! partition of each filtered group once, and reads only what has not been evaluated.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use queen_cycle_core::Round;
use queen_lookup::{FilterRead, LookupError, Scan, ScanRange, Scanned, ScannedRange};
use queen_model::{Effect, Entry, Evaluated};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{Cursor, Group, GroupFilter, Queue, State};

use super::{FilterStats, GroupName, add_evaluated, is_kept};

/// Scans that are read at once, each for another group.
const READS_MAX: usize = 2;
/// The partitions that one plan looks at for each group.
const VISITS_MAX: usize = 1024;
/// The messages of one scan. This limits the size of its effects.
const MESSAGES_MAX: u64 = 1 << 16;
/// The pause before a message that could not be read is tried again.
const RETRY_SECONDS: i64 = 5;

/// Tenant, queue and group.
pub(crate) type Names = (Tenant, Arc<str>, Arc<str>);

/// One partition in a pass.
#[derive(Clone, Copy)]
struct Job {
    id: PartitionId,
    /// `None` is the group's position.
    from: Option<Offset>,
    /// The end of the partition when the job began.
    end: Option<Offset>,
}

#[derive(Default)]
struct Passes {
    /// The current pass: its jobs, and the next partition if it visits all of them.
    jobs: VecDeque<Job>,
    walk: Option<PartitionId>,
    /// The next pass.
    next: BTreeMap<PartitionId, Option<Offset>>,
    walks_next: bool,
    is_reading: bool,
    /// The last plan with an effect for the group. No pass ends before it is applied.
    plan: u64,
    /// The parked pops that try again when the pass ends.
    pops: BTreeSet<u64>,
}

impl Passes {
    fn has_jobs(&self) -> bool {
        !self.jobs.is_empty() || self.walk.is_some()
    }

    fn has_next(&self) -> bool {
        !self.next.is_empty() || self.walks_next
    }

    fn can_advance(&self, applied: u64, may_read: bool) -> bool {
        !self.is_reading && if self.has_jobs() { may_read } else { self.plan <= applied }
    }

    fn next_job(&mut self, queue: &Queue) -> Option<Job> {
        self.jobs.pop_front().or_else(|| {
            let id = queue.partitions_from(self.walk.take()?).next()?;
            self.walk = Some(PartitionId(id.0 + 1));
            Some(Job { id, from: None, end: None })
        })
    }
}

/// The evaluation that is outstanding.
#[derive(Default)]
pub struct Scans {
    groups: BTreeMap<Names, Passes>,
    /// The group that was advanced last.
    last: Option<Names>,
    /// The scans that are being read, by ticket.
    reads: BTreeMap<u64, (Names, Arc<GroupFilter>, Vec<Job>)>,
    /// The partitions in which a message cannot be evaluated, each with the error.
    stalled: BTreeMap<(Names, PartitionId), String>,
    retry_at: Option<Micros>,
    stats: FilterStats,
}

impl Scans {
    pub(crate) fn new(state: &State) -> Self {
        let mut scans = Self::default();
        for queue in state.catalog().all_queues().take_while(|_| state.catalog().has_filters()) {
            for group in state.catalog().filtered_groups(queue) {
                let name =
                    GroupName { tenant: queue.tenant, queue: &queue.name, group: &group.name };
                scans.restart(name, 0);
            }
        }
        scans
    }

    /// Takes over the counts from before a change of role.
    pub(crate) fn keep_counts_of(&mut self, earlier: &Self) {
        self.stats = earlier.stats;
    }

    /// The counts of this node.
    pub fn stats(&self) -> FilterStats {
        FilterStats { scanning: self.groups.len(), ..self.stats }
    }

    pub(super) fn count(&mut self, result: &Evaluated) {
        self.stats.evaluated += result.offsets.end.0 - result.offsets.start.0;
        self.stats.matched += result.match_count();
    }

    /// When the stalled partitions are tried again.
    pub fn retry_at(&self) -> Option<Micros> {
        self.retry_at
    }

    /// Whether no group is behind or stalled.
    pub(crate) fn is_idle(&self) -> bool {
        self.groups.is_empty() && self.stalled.is_empty()
    }

    /// Visits every partition for a group, once `plan` is applied.
    pub fn restart(&mut self, name: GroupName<'_>, plan: u64) {
        let GroupName { tenant, queue, group } = name;
        let passes = self.groups.entry((tenant, queue.into(), group.into())).or_default();
        (passes.walks_next, passes.plan) = (true, passes.plan.max(plan));
    }

    fn add(&mut self, names: Names, id: PartitionId, from: Option<Offset>) {
        let known = self.groups.entry(names).or_default().next.entry(id).or_insert(from);
        *known = from.min(*known);
    }

    /// The passes after which everything that exists now has been evaluated for a group.
    pub fn passes_ahead(&self, names: &Names) -> u8 {
        self.groups.get(names).map_or(0, |passes| 1 + u8::from(passes.has_next()))
    }

    /// Has a parked pop try again at the end of the current pass; returns whether there is one.
    pub(crate) fn await_pass(&mut self, names: &Names, token: u64) -> bool {
        self.groups.get_mut(names).map(|passes| passes.pops.insert(token)).is_some()
    }

    /// The errors that stop a group, each with its partition.
    pub(crate) fn stalls(&self, names: &Names) -> impl Iterator<Item = (PartitionId, &str)> {
        let all = (names.clone(), PartitionId(0))..=(names.clone(), PartitionId(u64::MAX));
        self.stalled.range(all).map(|((_, id), error)| (*id, error.as_str()))
    }

    fn resume(&mut self, names: &Names, id: PartitionId) {
        if !self.stalled.is_empty() {
            self.stalled.remove(&(names.clone(), id));
        }
    }

    /// Whether a group can be advanced.
    pub fn has_work(&self, applied: u64) -> bool {
        self.next_group(applied).is_some()
    }

    /// The next group that can be advanced. They take turns.
    fn next_group(&self, applied: u64) -> Option<&Names> {
        let from = self.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut groups =
            self.groups.range::<Names, _>((from, Bound::Unbounded)).chain(&self.groups);
        let may_read = self.reads.len() < READS_MAX;
        groups.find(|(_, passes)| passes.can_advance(applied, may_read)).map(|(names, _)| names)
    }

    /// Notes what an applied entry leaves unevaluated.
    pub fn applied(&mut self, state: &State, entry: &Entry) {
        if !state.catalog().has_filters() {
            return;
        }
        for effect in &entry.effects {
            let (id, group, from) = match effect {
                Effect::Append(append) => (append.id, None, Some(append.base)),
                Effect::CursorSet(set) => (set.id, Some(&set.group), None),
                Effect::CursorDelete { id, group } => (*id, Some(group), None),
                _ => continue,
            };
            let Some(row) = state.partition(id) else { continue };
            let Some(queue) = state.queue_by_number(row.queue) else { continue };
            let named = group.and_then(|name| queue.group(name)).filter(|it| it.filter().is_some());
            let all = group.is_none().then(|| state.catalog().filtered_groups(queue));
            for group in all.into_iter().flatten().chain(named) {
                let Some(selection) = state.selection_of(id, group) else { continue };
                // The plan has evaluated all of an append, or none of it.
                let is_behind = if let Some(base) = from {
                    selection.result(base).is_none()
                } else {
                    let first = state.cursor(id, group.number).map_or(Offset(0), Cursor::wanted);
                    !selection.unevaluated(first.max(row.log_start())..row.next_offset()).is_empty()
                };
                if is_behind {
                    self.add((queue.tenant, queue.name.clone(), group.name.clone()), id, from);
                }
            }
        }
    }

    /// Has the stalled partitions tried again, if their pause is over.
    pub(crate) fn retry_stalled(&mut self, now: Micros) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            for (names, id) in self.stalled.keys().cloned().collect::<Vec<_>>() {
                self.add(names, id, None);
            }
        }
        if !self.stalled.is_empty() {
            self.retry_at.get_or_insert(now.plus_seconds(RETRY_SECONDS));
        }
    }

    /// Starts a scan for the next group, or ends its pass. Returns the pops that have waited for that
    /// end, or `None` if no group can be advanced.
    pub(crate) fn advance_next(&mut self, round: &mut Round<'_>) -> Option<BTreeSet<u64>> {
        let names = self.next_group(round.plans.applied())?.clone();
        let mut passes = self.groups.remove(&names)?;
        self.last = Some(names.clone());
        if passes.has_jobs() {
            self.start_scan(round, &names, &mut passes);
            self.groups.insert(names, passes);
            return Some(BTreeSet::new());
        }
        if passes.has_next() {
            let jobs = passes.next.into_iter().map(|(id, from)| Job { id, from, end: None });
            let walk = passes.walks_next.then_some(PartitionId(0));
            self.groups.insert(names, Passes { jobs: jobs.collect(), walk, ..Passes::default() });
        }
        Some(passes.pops)
    }

    fn start_scan(&mut self, round: &mut Round<'_>, names: &Names, passes: &mut Passes) {
        let found =
            filtered(round.state, names).and_then(|(queue, it)| Some((queue, it, it.filter()?)));
        let Some((queue, group, filter)) = found else {
            (passes.jobs, passes.walk) = (VecDeque::new(), None);
            return self.stalled.retain(|(of, _), _| of != names);
        };
        let (mut jobs, mut ranges, mut messages) = (Vec::new(), Vec::new(), 0);
        for mut job in std::iter::from_fn(|| passes.next_job(queue)).take(VISITS_MAX) {
            let Some(range) = range_of(round.state, group, &mut job) else {
                // A job that starts at an append says nothing about the messages before it.
                if job.from.is_none() {
                    self.resume(names, job.id);
                }
                continue;
            };
            messages += range.since.map_or(range.offsets.end.0 - range.offsets.start.0, |_| 1);
            jobs.push(job);
            ranges.push(range);
            if messages >= MESSAGES_MAX {
                break;
            }
        }
        if !ranges.is_empty() {
            let (ticket, queue) = (round.lookups.ticket(), (queue.name.clone(), queue.route));
            round.lookups.push_filtered(FilterRead::Scan(Scan::new(
                ticket,
                queue,
                filter.clone(),
                ranges,
            )));
            self.reads.insert(ticket, (names.clone(), filter.clone(), jobs));
            passes.is_reading = true;
        }
    }

    /// Records the result of a scan. Its jobs continue behind what it has evaluated.
    pub fn scanned(&mut self, round: &mut Round<'_>, scanned: Scanned) {
        let state = round.state;
        let Some((names, filter, jobs)) = self.reads.remove(&scanned.ticket) else { return };
        // Another filter has its own pass over all partitions.
        let found = filtered(state, &names).filter(|(queue, group)| {
            group.filter().is_some_and(|current| Arc::ptr_eq(current, &filter))
                && !round.overlay.is_filter_changing((names.0, &names.1), &names.2)
                && is_kept(round, queue)
        });
        let (mut results, mut rest, mut plan) = (scanned.ranges.into_iter(), Vec::new(), 0);
        for job in jobs {
            let (id, result) = (job.id, results.next());
            let is_kept = state.partition(id).is_some() && !round.overlay.is_partition_gone(id);
            let Some((queue, group)) = found.filter(|_| is_kept) else { continue };
            let Some(mut result) = result else {
                rest.push(job);
                continue;
            };
            if let Some(error) = verify(state, id, &mut result) {
                let name = state.partition(id).map_or("", |row| state.partition_name(row));
                let (queue, group) = (&names.1, &names.2);
                let text =
                    format!("queue {queue}, partition {name}, filter of group {group}: {error}");
                round
                    .lookups
                    .note_damage(Some(queen_qlog::Damage { text: text.clone(), ..error.into() }));
                self.stalled.insert((names.clone(), id), text);
            } else {
                rest.push(Job { from: Some(result.offsets.end), ..job });
                if job.from.is_none() {
                    self.resume(&names, id);
                }
            }
            if !result.offsets.is_empty() {
                let result =
                    Evaluated::new(id, group.number.0.get(), result.offsets, result.matches);
                add_evaluated(round, self, queue.route, result);
                plan = round.plan;
            }
        }
        if let Some(passes) = self.groups.get_mut(&names) {
            (passes.is_reading, passes.plan) = (false, passes.plan.max(plan));
            rest.into_iter().rev().for_each(|job| passes.jobs.push_front(job));
        }
    }
}

fn filtered<'s>(
    state: &'s State,
    (tenant, queue, group): &Names,
) -> Option<(&'s Queue, &'s Group)> {
    let queue = state.queue(*tenant, queue)?;
    Some((queue, queue.group(group).filter(|group| group.filter().is_some())?))
}

/// What a job must read next; `None` if it is done.
fn range_of(state: &State, group: &Group, job: &mut Job) -> Option<ScanRange> {
    let row = state.partition(job.id)?;
    let end = *job.end.get_or_insert(row.next_offset());
    let wanted = state.cursor(job.id, group.number).map(Cursor::wanted);
    let from = job.from.max(wanted);
    let since = group.start_time().filter(|time| from.is_none() && !row.is_all_since(*time));
    if since.is_some_and(|time| row.last_created < time) {
        return None;
    }
    let from = from.unwrap_or(Offset(0)).max(row.log_start());
    let mut offsets = state.selection_of(job.id, group)?.unevaluated(from..end);
    if offsets.is_empty() {
        return None;
    }
    offsets.end =
        if since.is_some() { end } else { offsets.end.min(Offset(offsets.start.0 + MESSAGES_MAX)) };
    Some(ScanRange::new(job.id, state.partition_name(row).to_owned(), offsets, since))
}

/// Cuts a result at the first message that the log has lost. Returns the error at its end, unless that message is removed.
fn verify(state: &State, id: PartitionId, result: &mut ScannedRange) -> Option<LookupError> {
    let lost = result.holes.iter().find(|hole| state.next_stored(id, hole.start) < hole.end);
    if let Some(offset) = lost.map(|hole| hole.start) {
        result.offsets.end = offset;
        result.matches.retain(|run| run.start < offset);
        result.error = Some(LookupError::Missing { partition: id, offset });
    }
    let (error, at) = (result.error.take()?, result.offsets.end);
    result.offsets.end = state.removals().skip_gap(id, at.max(state.partition(id)?.log_start()));
    (result.offsets.end == at).then_some(error)
}
