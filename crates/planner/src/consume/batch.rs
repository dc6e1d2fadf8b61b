//! Settling a leased batch by position: what a stream processor does, which names no messages.

use queen_ops::consume::{BatchSettled, BatchStep};
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_state::State;

use super::failures::Settlement;
use super::removal::is_withdrawn;
use super::{Engine, EngineGroup, Part, Start, View, head};
use crate::ack::{AckCursor, Place, Surroundings, Verdict, decide_among};

/// A decision about a batch.
#[derive(Debug)]
pub struct BatchDecision(Settlement);

impl BatchDecision {
    /// The first offset that the cursor has not passed afterwards.
    pub fn next_offset(&self) -> Offset {
        self.0.next_offset()
    }
}

impl Engine {
    /// Judges a step of whoever holds a partition under `lease`; nothing when that lease is not live, or when
    /// it is no longer known which messages the step counts. Changes nothing.
    pub fn judge_batch(
        &mut self,
        state: &State,
        now: Micros,
        key: (PartitionId, EngineGroup),
        (lease, step): (Option<Uuid>, BatchStep),
    ) -> Option<BatchDecision> {
        let key = head(key);
        let view = self.view(state, key)?;
        let part = self.load_current(state, key, Start::Stored, now)?;
        let decision = part.lease.filter(|live| Some(live.worker) == lease).and_then(|live| {
            let cursor = AckCursor {
                committed: part.committed(),
                batch_end: Some(live.batch_end),
                retries: part.retries,
                conflated: live.conflated,
                retry_limit: 0,
                files_exhausted: false,
            };
            let item = match step {
                BatchStep::Messages(0) => None,
                BatchStep::Back => Some((part.wanted(), Verdict::Retry)),
                _ if is_withdrawn(&view, part) => Some((live.batch_end, Verdict::Retry)),
                BatchStep::Whole => Some((live.batch_end, Verdict::Completed)),
                BatchStep::Messages(count) => {
                    let end = end_of_count((&view, part), live.batch_end, count)?;
                    Some((Offset(end.0 - 1), Verdict::Completed))
                }
            };
            let item = item.map(|(offset, verdict)| (Place::InRange(offset), verdict));
            let around = Surroundings {
                counts: part.failure_counts(),
                // The next offset is one that the holder has received, and will count.
                skip: &|position| position,
                start: view.start,
                conflates: live.conflated,
                is_holder: true,
                room: 0,
            };
            decide_among(&cursor, item.as_slice(), &around).map(|it| BatchDecision(it.into()))
        });
        self.unload_if_idle(key);
        decision
    }

    /// Carries out what was judged in this same plan.
    pub fn settle_batch(
        &mut self,
        state: &State,
        now: Micros,
        key: (PartitionId, EngineGroup),
        decision: &BatchDecision,
    ) -> BatchSettled {
        let key = head(key);
        let BatchDecision(settlement) = decision;
        let decision = &settlement.decided.decision;
        let (Some(view), Some(part)) =
            (self.view(state, key), self.load_part(state, key, Start::Stored))
        else {
            return BatchSettled::default();
        };
        let count =
            view.log(part).count(part.wanted()..Offset((decision.committed + 1).cast_unsigned()));
        self.settle(&view, settlement, now, None);
        BatchSettled { count, released: decision.release }
    }

    /// Whether a group has a live lease on a partition.
    pub fn is_leased(&self, key: (PartitionId, EngineGroup), now: Micros) -> bool {
        self.parts.of(key).and_then(|it| it.find(|part| part.live_lease(now).is_some())).is_some()
    }
}

/// Where the rest of a batch begins after `count` of its messages. They are counted as they were
/// delivered, whatever has been cancelled or purged since.
fn end_of_count((view, part): (&View<'_>, &Part), last: Offset, count: u64) -> Option<Offset> {
    let (next, end) = (part.wanted(), Offset(last.0 + 1));
    let skipped = usize::try_from(count).unwrap_or(usize::MAX);
    let rest = match (&part.offsets, view.log(part).selection()) {
        _ if part.lease.is_some_and(|lease| lease.conflated) => None,
        (Some(offsets), _) => offsets.iter().filter(|it| **it >= next).nth(skipped).copied(),
        (None, Some(selection)) if part.keys.is_none() => {
            // A new leader has only the matches, and a removed message is not among them.
            let rest = selection.matches(next..end).nth(skipped);
            if next < view.start || view.first_cancelled(next..rest.unwrap_or(end)).is_some() {
                return None;
            }
            rest
        }
        (None, _) => next.0.checked_add(count).map(Offset),
    };
    Some(rest.map_or(end, |rest| rest.min(end)))
}
