//! Counts the first ending of each part, in the entry that ends it.
//!
//! Every node does this while it applies the entry, so an ending needs no effect of its own, and
//! cannot be lost with a leader. An effect that names an ending is counted at once. What a cursor
//! has passed otherwise is counted once the cursors of the entry are complete.

use std::collections::BTreeSet;
use std::ops::Range;

use queen_model::{BatchEffect, DeliveryEffect, Effect, Entry, ExtensionEffect, PassReason};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};

use super::{Ending, lane_of};
use crate::{DeliveryStatus, NO_END, State};

const COMPLETED: Ending = |counts| &mut counts.completed;
const FAILED: Ending = |counts| &mut counts.failed;
const CANCELLED: Ending = |counts| &mut counts.cancelled;

fn only(offset: Offset) -> Range<Offset> {
    offset..Offset(offset.0 + 1)
}

fn extension(effect: &Effect) -> Option<&ExtensionEffect> {
    match effect {
        Effect::Delivery(DeliveryEffect::Extension(effect)) => Some(effect),
        _ => None,
    }
}

impl State {
    /// Counts the parts that an effect ends. Call it before the effect is applied.
    pub(crate) fn count_ended_by(&mut self, effect: &Effect) {
        match (effect, extension(effect)) {
            (Effect::DlqInsert(letter), _) => {
                if let Ok(offset) = u64::try_from(letter.offset) {
                    self.end_parts(
                        (letter.partition, lane_of(&letter.group)),
                        only(Offset(offset)),
                        FAILED,
                    );
                }
            }
            (Effect::Watermark(marks), _) => self.remove_parts(marks.id, marks.log_start),
            (Effect::PartitionDelete { id }, _) => self.remove_parts(*id, NO_END),
            (Effect::QueueDelete { tenant, queue }, _) => {
                for id in self.partitions_with_parts(*tenant, queue) {
                    self.remove_parts(id, NO_END);
                }
            }
            (Effect::GroupDelete { tenant, queue, group, metadata }, _) => {
                let known = self.queue(*tenant, queue).and_then(|it| it.group(group));
                // A group that keeps its subscription receives the messages again.
                if *metadata || known.is_none_or(|it| it.subscription.is_none()) {
                    for id in self.partitions_with_parts(*tenant, queue) {
                        self.count_passed(id);
                        self.end_parts((id, lane_of(group)), Offset(0)..NO_END, CANCELLED);
                    }
                }
            }
            (_, Some(ExtensionEffect::CursorPassed { id, group, range })) => {
                let ending = match range.reason {
                    PassReason::Unknown => return,
                    PassReason::BeforeStart | PassReason::Seek | PassReason::Conflated => CANCELLED,
                    PassReason::Dropped
                    | PassReason::Replayed
                    | PassReason::Purged
                    | PassReason::DeadLettered => FAILED,
                };
                self.end_parts((*id, lane_of(group)), range.first..only(range.last).end, ending);
            }
            (_, Some(ExtensionEffect::Compaction(step))) if self.is_line(step.id) => {
                let starts: Vec<_> = step.removed.iter().map(|run| run.start).collect();
                self.count_passed_near(step.id, Some(&starts));
                step.removed.iter().for_each(|run| self.cancel_parts(step.id, run));
            }
            (_, Some(ExtensionEffect::Cancelled { id, offset, settled_by })) => {
                let mut lane = self.next_lane(*id, None);
                while let Some(own) = lane {
                    if !settled_by.iter().any(|group| lane_of(group) == own) {
                        self.end_parts((*id, own), only(*offset), CANCELLED);
                    }
                    lane = self.next_lane(*id, lane);
                }
            }
            _ => {}
        }
    }

    /// Counts the parts that the cursors of an applied entry have passed, or that it makes their
    /// groups skip.
    pub(crate) fn count_passed_in(&mut self, entry: &Entry) {
        for effect in &entry.effects {
            match (effect, extension(effect)) {
                (Effect::CursorSet(cursor), _) if self.is_line(cursor.id) => {
                    let last = u64::try_from(cursor.committed).ok().map(Offset);
                    self.count_passed_near(cursor.id, Some(last.as_slice()));
                }
                (Effect::CursorSet(cursor), _) => self.count_passed(cursor.id),
                (_, Some(ExtensionEffect::CursorSpans { id, changes, .. }))
                    if self.is_line(*id) =>
                {
                    let bounds = changes.set.iter().map(|span| &span.first).chain(&changes.ended);
                    let near: Vec<_> = bounds.map(|it| Offset(it.0.saturating_sub(1))).collect();
                    self.count_passed_near(*id, Some(&near));
                }
                (Effect::GroupUpsert(group), _) => {
                    for id in self.partitions_with_parts(group.tenant, &group.queue) {
                        self.count_passed(id);
                    }
                }
                (_, Some(ExtensionEffect::Evaluated(result))) => self.count_passed(result.id),
                (_, Some(ExtensionEffect::Compaction(step))) if !self.is_line(step.id) => {
                    self.count_passed(step.id);
                }
                (_, Some(ExtensionEffect::Batch(change))) => {
                    if let BatchEffect::Parts { id, is_imported: true, .. } = **change {
                        self.count_passed(id);
                    }
                }
                _ => {}
            }
        }
    }

    fn end_parts(&mut self, lane: (PartitionId, u64), offsets: Range<Offset>, ending: Ending) {
        self.batches.end(&mut self.changes, lane, offsets, ending);
    }

    fn next_lane(&self, id: PartitionId, after: Option<u64>) -> Option<u64> {
        let first = after.map_or(Some(0), |lane| lane.checked_add(1))?;
        self.batches.runs_from(id, first).next().map(|(key, _)| key.1)
    }

    fn partitions_with_parts(&self, tenant: Tenant, queue: &str) -> BTreeSet<PartitionId> {
        let number = self.queue(tenant, queue).map(|it| it.number);
        let next = |from: u64| {
            self.batches
                .runs
                .range((PartitionId(from), 0, Offset(0))..)
                .next()
                .map(|(key, _)| key.0)
        };
        let all = std::iter::successors(next(0), |id| next(id.0 + 1));
        all.filter(|id| self.partitions.get(*id).map(|row| row.queue) == number).collect()
    }

    /// The messages below `end` are about to be removed, with all that is known of them.
    fn remove_parts(&mut self, id: PartitionId, end: Offset) {
        self.count_passed(id);
        self.cancel_parts(id, &(Offset(0)..end));
    }

    /// Ends the parts in a range that have not been counted, in every lane.
    fn cancel_parts(&mut self, id: PartitionId, offsets: &Range<Offset>) {
        let mut lane = self.next_lane(id, None);
        while let Some(own) = lane {
            self.end_parts((id, own), offsets.clone(), CANCELLED);
            lane = self.next_lane(id, lane);
        }
    }

    fn is_line(&self, id: PartitionId) -> bool {
        self.partitions.get(id).is_some_and(crate::Partition::is_line)
    }

    fn count_passed(&mut self, id: PartitionId) {
        self.count_passed_near(id, None);
    }

    /// With `near`, it looks only at those runs between spans that have one of these offsets.
    fn count_passed_near(&mut self, id: PartitionId, near: Option<&[Offset]>) {
        let mut from = Some(0);
        while let Some((key @ (_, lane, _), run)) =
            from.and_then(|it| self.batches.runs_from(id, it).next())
        {
            let ended = self
                .batches
                .group_of(key, run)
                .and_then(|group| self.passed_parts(key, group, near));
            for (offsets, ending) in ended.into_iter().flatten() {
                self.end_parts((id, lane), offsets, ending);
            }
            from = lane.checked_add(1);
        }
    }

    /// The parts of a lane that its group will not receive again. `oldest` is its first part.
    fn passed_parts(
        &self,
        (id, lane, oldest): super::RunKey,
        name: &str,
        near: Option<&[Offset]>,
    ) -> Option<Vec<(Range<Offset>, Ending)>> {
        let row = self.partition(id)?;
        let queue = self.queue_by_number(row.queue)?;
        let group =
            queue.group(name).filter(|it| self.unresolved_start(it, (id, row)).is_none())?;
        let done = self.done_by(queue, group, (id, row))?;
        let log = self.group_log(name, (id, row));
        let wanted = Offset((done + 1).cast_unsigned());
        let spans = self.progress.spans(id, group.number);
        let frontier = spans.map_or(wanted, crate::Spans::frontier);
        let front = oldest..log.first(wanted);
        let from = front.end.max(oldest);
        let mut between: Vec<_> = match (spans, near) {
            (None, _) => Vec::new(),
            (Some(spans), None) => spans.settled_in(from..frontier).collect(),
            (Some(spans), Some(near)) => {
                let runs = near.iter().filter_map(|offset| spans.settled_around(*offset));
                runs.map(|run| run.start.max(from)..run.end).collect()
            }
        };
        between.sort_unstable_by_key(|run| run.start);
        between.dedup();
        let skipped = (frontier > front.end).then(|| frontier..log.first(frontier));
        let ahead = self.progress.ahead(id, group.number).into_iter().flat_map(|it| &it.settled);
        let passed = [front.clone()]
            .into_iter()
            .chain(between)
            .chain(skipped)
            .chain(ahead.map(|it| only(it.first)));
        let mut ended = Vec::new();
        for offsets in passed {
            for (key, run) in self.batches.runs_in(id, lane, offsets.clone()) {
                let mut last = None;
                for offset in (key.2.max(offsets.start).0..run.end.min(offsets.end).0).map(Offset) {
                    let (status, _) = self.delivery_status(
                        (queue, id),
                        (group, done),
                        (offset, row.last_created),
                        Micros(0),
                    );
                    match ended.last_mut() {
                        Some((Range { end, .. }, _)) if last == Some(status) => {
                            *end = only(offset).end;
                        }
                        _ => ended.push((only(offset), ending_of(status))),
                    }
                    last = Some(status);
                }
            }
        }
        Some(ended)
    }
}

/// The ending of a message that its group has passed or skips.
fn ending_of(status: DeliveryStatus) -> Ending {
    use DeliveryStatus as Status;
    match status {
        // Any other reason would have had an effect of its own.
        Status::Completed | Status::Unknown => COMPLETED,
        Status::DeadLetter | Status::Replayed | Status::Purged | Status::Dropped => FAILED,
        // A message that compaction has removed still has the status `Pending`.
        Status::Cancelled | Status::Skipped | Status::Pending | Status::Processing => CANCELLED,
    }
}
