//! Finds a job by its ID, a bounded amount in each step.
//!
//! Messages have no index: a step scans the hashes that the logs keep for deduplication. A queue's
//! timers come before its partitions, so a timer that fires meanwhile is found as a message.
//!
//! Only what the caller may read counts as work. Otherwise the end of a step would disclose the
//! rest.

mod history;
mod matches;
mod tasks;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow, Range};

use queen_api::{CallError, JobCursor, JobEvent, JobMatch, JobPage, JobQuery, JobStamp};
use queen_lookup::frames_of;
use queen_model::Partitions;
use queen_qlog::{FoundHash, SeqRange};
use queen_record::frame::FrameReader;
use queen_record::hash::tx_hash;
use queen_record::headers::HeaderBlock;
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId, TxHash, Uuid};
use queen_views::backlog::only_name;
use queen_views::walk::{self, At, Target, Walked};
use queen_views::{Views, record_at, timeline, walk_key};

use history::History;

/// The work of one step, in hashes, timers and dead letters that it compares.
const STEP: u64 = 1 << 18;
/// A step covers at most 4,096 partitions, and ends after 64 matches or 4,096 rows in them.
const PARTITION_COST: u64 = STEP / 4096;
const MATCH_COST: u64 = STEP / 64;
const ROW_COST: u64 = STEP / 4096;
/// Each queue takes a pass over one lane of the events.
const QUEUE_COST: u64 = STEP / 64;
/// A step ends after 4 MiB of traces.
const TRACE_BYTES_PER_COST: u64 = (4 << 20) / STEP;
/// Timers or dead letters that are compared under one hold of the state's lock.
const ROWS_PER_HOLD: usize = 2048;

/// A partition as it was when the lookup reached it.
struct Partition {
    id: PartitionId,
    log: LogId,
    /// The messages that still have a hash. Retention may have removed the first of them.
    hashed: Range<u64>,
    /// The fields that all its matches share.
    blank: JobMatch,
    /// Whether the ID can be that of a Celery task.
    has_tasks: bool,
}

/// The group that wrote a trace, and the message that it had.
#[derive(serde::Deserialize)]
struct TraceOrigin {
    #[serde(rename = "consumerGroup")]
    group: Option<String>,
    #[serde(rename = "messageId")]
    message_id: Option<String>,
}

struct Step<'a> {
    views: &'a Views,
    query: &'a JobQuery,
    hash: TxHash,
    page: JobPage,
    work: u64,
}

/// Runs one step of a lookup.
pub fn find_job(views: &Views, query: &JobQuery) -> Result<JobPage, CallError> {
    let mut step = Step::new(views, query);
    let queues = step.queues();
    if query.cursor.is_none() {
        step.page.total = Some(queues.iter().map(|queue| step.total(queue)).sum());
    }
    let keyed = step.timers_with_key(&queues);
    for queue in queues {
        let from = match &query.cursor {
            Some(cursor) if cursor.queue > queue => continue,
            Some(cursor) if cursor.queue == queue => cursor.clone(),
            _ => JobCursor { queue, timer: Some(String::new()), ..JobCursor::default() },
        };
        step.page.next = step.scan_queue(from)?;
        if step.page.next.is_some() {
            break;
        }
    }
    let has_matched =
        !step.page.jobs.is_empty() || query.cursor.as_ref().is_some_and(|it| it.skips_timer_key);
    if let Some(next) = &mut step.page.next {
        next.skips_timer_key = has_matched && !keyed.is_empty();
    } else if !has_matched {
        for (job, timer) in keyed {
            step.add_timers(&job.queue.clone(), vec![(job, timer)])?;
        }
    }
    Ok(step.page)
}

impl<'a> Step<'a> {
    fn new(views: &'a Views, query: &'a JobQuery) -> Self {
        Self {
            views,
            query,
            hash: tx_hash(&query.transaction_id),
            page: JobPage::default(),
            work: 0,
        }
    }

    fn is_full(&self) -> bool {
        self.work >= STEP
    }

    fn may_read(&self, queue: &str, partition: &str, group: Option<&str>) -> bool {
        self.query.filter.as_ref().is_none_or(|filter| filter.may_read(queue, partition, group))
    }

    fn selects(&self, queue: &str, partition: &str) -> bool {
        self.query.scope.covers(partition) && self.may_read(queue, partition, None)
    }

    /// False for the line of another kind. A line has no kind if its queue had too many.
    fn may_have_kind(&self, at: At<'_>) -> bool {
        let own = at.row.kind().and_then(|number| at.queue.kinds().name_of(number));
        self.query.kind.as_deref().zip(own).is_none_or(|(wanted, own)| wanted == own)
    }

    fn selects_group(&self, queue: &str, partition: &str, group: &str) -> bool {
        self.query.group.as_deref().is_none_or(|wanted| wanted == group)
            && self.may_read(queue, partition, Some(group))
    }

    /// The names of the selected queues, including those that only have timers so far.
    fn queues(&self) -> BTreeSet<String> {
        if let Some(name) = &self.query.queue {
            return BTreeSet::from([name.clone()]);
        }
        let state = self.views.read_state();
        let existing = state.catalog().queues(self.query.tenant).map(|queue| &*queue.name);
        let awaited = state.timer_queues(self.query.tenant).map(|(name, _)| name);
        existing.chain(awaited).map(str::to_owned).collect()
    }

    /// Visits the selected partitions from `from` on, until the visitor stops.
    fn walk(
        &self,
        target: &Target,
        mut from: PartitionId,
        mut visit: impl FnMut(At<'_>) -> ControlFlow<()>,
    ) {
        let mut visit = |at: At<'_>| {
            if self.selects(&target.name, at.name()) && self.may_have_kind(at) {
                visit(at)
            } else {
                ControlFlow::Continue(())
            }
        };
        if let Some(name) = only_name(None, &self.query.scope) {
            let state = self.views.read_state();
            let id = target.queue(&state).and_then(|queue| state.partition_named(queue, name));
            drop(state);
            if let Some(id) = id.filter(|id| *id >= from) {
                walk::hold(self.views, target, id, 1, &mut visit);
            }
            return;
        }
        if let Partitions::Key { name, prefix } = &self.query.scope
            && let Some(separator) = prefix.strip_prefix(name)
        {
            walk_key::visit(self.views, target, (name, separator), from, &mut visit);
            return;
        }
        while let Walked::Paused(next) =
            walk::hold(self.views, target, from, usize::MAX, &mut visit)
        {
            from = next;
        }
    }

    fn total(&self, queue: &str) -> u64 {
        let Some(target) = Target::find(self.views, self.query.tenant, queue) else { return 0 };
        let mut total = 0;
        self.walk(&target, PartitionId(0), |at| {
            total += self.count(at, 0..at.row.next_offset().0);
            ControlFlow::Continue(())
        });
        total
    }

    /// The retained messages in a range, without the replays for groups that are not selected.
    fn count(&self, at: At<'_>, offsets: Range<u64>) -> u64 {
        let first = offsets.start.max(at.row.log_start().0);
        let all = offsets.end.saturating_sub(first);
        if self.query.filter.is_none() && self.query.group.is_none() {
            return all;
        }
        let replays = at.state.progress().addressed_from(at.id, Offset(first));
        let hidden = replays
            .take_while(|(offset, _)| offset.0 < offsets.end)
            .filter(|(_, group)| !self.selects_group(&at.queue.name, at.name(), group));
        all - hidden.count() as u64
    }

    /// Reads a partition under the lock, unless it has been deleted.
    fn with<T>(&self, id: PartitionId, read: impl FnOnce(At<'_>) -> T) -> Option<T> {
        let state = self.views.read_state();
        let row = state.partition(id)?;
        Some(read(At { state: &state, queue: state.queue_by_number(row.queue)?, id, row }))
    }

    fn partition(&self, target: &Target, at: At<'_>) -> Partition {
        Partition {
            id: at.id,
            log: self.views.reader().qlog().log_of(target.route(), Some(at.id)),
            hashed: at.row.hashes_start().0..at.row.next_offset().0,
            blank: JobMatch {
                queue: target.name.to_string(),
                partition: at.name().to_owned(),
                is_in_line: at.row.is_line(),
                partition_uuid: Some(at.row.uuid),
                records_events: at.queue.options.timeline,
                retry_limit: u32::try_from(at.queue.options.retry_limit).unwrap_or(0),
                ..JobMatch::default()
            },
            has_tasks: tasks::may_name_task(self.query, at.queue),
        }
    }

    /// Returns where to continue if the step ends within this queue.
    fn scan_queue(&mut self, mut cursor: JobCursor) -> Result<Option<JobCursor>, CallError> {
        if let Some(from) = cursor.timer.take() {
            cursor.timer = self.scan_timers(&cursor.queue, from)?;
            if cursor.timer.is_some() {
                return Ok(Some(cursor));
            }
        }
        let Some(target) = Target::find(self.views, self.query.tenant, &cursor.queue) else {
            return Ok(None);
        };
        // One more than the step can scan, so that it ends at a selected partition.
        let most = STEP.saturating_sub(self.work).div_ceil(PARTITION_COST) + 1;
        let mut partitions = Vec::new();
        self.walk(&target, cursor.partition, |at| {
            partitions.push(self.partition(&target, at));
            if (partitions.len() as u64) < most {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        if partitions.is_empty() {
            return Ok(None);
        }
        let ids = partitions.iter().map(|partition| partition.id);
        let recorded =
            timeline::with_events(self.views, self.query.tenant, &self.query.transaction_id, ids)?;
        for partition in &partitions {
            if partition.id != cursor.partition {
                cursor = JobCursor {
                    queue: cursor.queue,
                    partition: partition.id,
                    ..JobCursor::default()
                };
            }
            let has_events = recorded.contains(&partition.id);
            if self.is_full()
                || !self.scan_partition(&target, partition, has_events, &mut cursor)?
            {
                return Ok(Some(cursor));
            }
        }
        self.work += QUEUE_COST;
        Ok(None)
    }

    /// Scans from the newest message back. Returns whether it has reached the oldest.
    fn scan_partition(
        &mut self,
        target: &Target,
        partition: &Partition,
        has_events: bool,
        cursor: &mut JobCursor,
    ) -> Result<bool, CallError> {
        let end = cursor.below.unwrap_or(u64::MAX).min(partition.hashed.end);
        let start = end.saturating_sub(STEP - self.work).max(partition.hashed.start).min(end);
        let (start, tasks) = if partition.has_tasks {
            self.scan_tasks(partition, start..end)?
        } else {
            (start, BTreeMap::new())
        };
        let mut rest = (start > partition.hashed.start).then_some(start);
        let hits = self.hashes(partition, self.hash, start..end)?;
        // Dead letters outlive the hashes, and an imported one has a negative position.
        let first = rest.map_or(i64::MIN, u64::cast_signed);
        let mut positions: BTreeMap<i64, Option<Micros>> = BTreeMap::new();
        let letters = self.letter_positions(partition.id, first..end.cast_signed());
        positions.extend(letters.into_iter().map(|position| (position, None)));
        positions.extend(hits.iter().map(|hit| (hit.offset.0.cast_signed(), Some(hit.created))));

        let mut events = Vec::new();
        if has_events || !positions.is_empty() {
            events = self.events(partition)?;
        }
        let mut history = History::new(events, &hits);
        for position in history.positions().filter(|it| (first..end.cast_signed()).contains(it)) {
            positions.entry(position).or_default();
        }
        let mut matches = Vec::new();
        let mut was_removed = false;
        for (&position, &created) in positions.iter().rev() {
            let Some(found) = self.describe(target, partition, position, created)? else {
                continue;
            };
            let is_left = found.status.is_some() || !found.dead_letters.is_empty();
            history.add_message(position, created, found.stamp.message_id);
            was_removed |= !is_left;
            if is_left {
                self.work += match_cost(&found);
                matches.push((position, found));
                if self.is_full() && position >= 0 {
                    rest = Some(position.cast_unsigned());
                    break;
                }
            }
        }
        let (mut timelines, unclaimed) = history.divide(&mut cursor.traces_until, rest.is_none());
        for (position, mut found) in matches {
            found.timeline = timelines.remove(&position).unwrap_or_default();
            self.work += timeline_cost(&found.timeline);
            self.page.jobs.push(found);
            cursor.has_matched = true;
        }
        self.add_tasks(target, partition, &tasks, rest.map_or(i64::MIN, u64::cast_signed))?;

        let mut removed: Vec<_> = timelines.into_values().rev().collect();
        // A trace alone proves nothing, because its message need not have existed.
        let has_existed =
            was_removed || cursor.has_matched || unclaimed.iter().any(|it| it.trace.is_none());
        if rest.is_none() && has_existed && !unclaimed.is_empty() {
            removed.push(unclaimed);
        }
        if was_removed && !cursor.has_matched && removed.is_empty() {
            removed.push(Vec::new());
        }
        for timeline in removed {
            self.add(JobMatch { timeline, ..partition.blank.clone() });
            cursor.has_matched = true;
        }
        let examined = rest.unwrap_or(start)..end;
        self.page.scanned += self.with(partition.id, |at| self.count(at, examined)).unwrap_or(0);
        self.work += PARTITION_COST + (end - start);
        cursor.below = rest;
        Ok(rest.is_none())
    }

    fn hashes(
        &self,
        partition: &Partition,
        hash: TxHash,
        offsets: Range<u64>,
    ) -> Result<Vec<FoundHash>, CallError> {
        if offsets.is_empty() {
            return Ok(Vec::new());
        }
        let _fatal = queen_api::panic::fatal();
        let entries = SeqRange { from: EntryIndex(0), to: EntryIndex(u64::MAX) };
        let offsets = Offset(offsets.start)..Offset(offsets.end);
        let qlog = self.views.reader().qlog();
        let found = qlog.find_hash(partition.log, partition.id, hash, entries, offsets);
        found.map_err(|error| self.views.damaged_read(error))
    }

    /// When a message was appended, if the log still has it.
    fn appended(&self, partition: &Partition, offset: Offset) -> Result<Option<Micros>, CallError> {
        let _fatal = queen_api::panic::fatal();
        let place = self.views.reader().qlog().place_of(partition.log, partition.id, offset);
        Ok(place.map_err(|error| self.views.damaged_read(error))?.map(|place| place.created))
    }

    /// The stamp and the transaction ID at an offset, if the log still has the message.
    fn ids_at(
        &self,
        partition: &Partition,
        offset: Offset,
    ) -> Result<Option<(JobStamp, String)>, CallError> {
        let record = record_at(self.views, partition.log, partition.id, offset)?;
        let Some(record) = record.filter(|it| it.base <= offset) else { return Ok(None) };
        let ids = frames_of(&record).and_then(|frames| {
            let index = usize::try_from(offset.0 - record.base.0).ok()?;
            let frame = FrameReader::new(&frames).nth(index)?.ok()?;
            let stamp = stamp(Some(frame.id), frame.headers, frame.producer_sub);
            Some((stamp, frame.transaction_id.to_owned()))
        });
        let is_stored =
            |at: At<'_>| offset >= at.row.log_start() && !at.state.removals().is_gap(at.id, offset);
        if ids.is_none() && self.with(partition.id, is_stored) == Some(true) {
            let place = format!("offset {offset} of partition {}", partition.id);
            return Err(self.views.damaged_read(format!("the message at {place} is damaged")));
        }
        Ok(ids)
    }

    /// The positions in a range that have a selected dead letter with the ID.
    fn letter_positions(&mut self, id: PartitionId, range: Range<i64>) -> BTreeSet<i64> {
        let mut found = BTreeSet::new();
        let mut compared = 0;
        let mut next = Some((id, range.start, Micros(i64::MIN), Uuid([0; 16])));
        while let Some(from) = next {
            let hold = |at: At<'_>| {
                let mut entries =
                    at.queue.letters().entries_from(Bound::Included(from)).take_while(|it| {
                        it.header().partition == id && it.header().offset < range.end
                    });
                for entry in entries.by_ref().take(ROWS_PER_HOLD) {
                    if self.selects_group(&at.queue.name, at.name(), entry.group()) {
                        compared += 1;
                        found.extend(
                            (entry.transaction() == self.hash).then_some(entry.header().offset),
                        );
                    }
                }
                let letter = entries.next()?.header();
                Some((id, letter.offset, letter.failed, letter.id))
            };
            next = self.with(id, hold).flatten();
        }
        self.work += compared;
        found
    }

    fn events(&self, partition: &Partition) -> Result<Vec<JobEvent>, CallError> {
        let JobQuery { tenant, transaction_id, .. } = self.query;
        let JobMatch { queue, partition: name, .. } = &partition.blank;
        let mut events = timeline::timeline(self.views, *tenant, partition.id, transaction_id)?;
        events.retain_mut(|event| {
            // As in the list of traces, one that cannot be attributed is hidden from grants.
            match event.trace.as_deref().map(serde_json::from_slice::<TraceOrigin>) {
                Some(Ok(origin)) => event.group = origin.group,
                Some(Err(_)) => return self.query.filter.is_none(),
                None => {}
            }
            event.group.as_deref().is_none_or(|group| self.selects_group(queue, name, group))
        });
        Ok(events)
    }

    fn add(&mut self, found: JobMatch) {
        self.work += match_cost(&found) + timeline_cost(&found.timeline);
        self.page.jobs.push(found);
    }
}

pub(crate) fn stamp(
    message_id: Option<Uuid>,
    headers: HeaderBlock<'_>,
    producer: Option<&str>,
) -> JobStamp {
    let job = headers.job();
    JobStamp {
        message_id,
        kind: job.kind().map(str::to_owned),
        producer: producer.map(str::to_owned),
        batch: job.batch(),
        is_failure_job: job.is_failure_job(),
    }
}

fn match_cost(found: &JobMatch) -> u64 {
    MATCH_COST + ROW_COST * (found.groups.len() + found.dead_letters.len()) as u64
}

fn timeline_cost(events: &[JobEvent]) -> u64 {
    let traces = events.iter().filter_map(|event| event.trace.as_ref());
    let bytes: u64 = traces.map(|trace| trace.len() as u64).sum();
    ROW_COST * events.len() as u64 + bytes / TRACE_BYTES_PER_COST
}
