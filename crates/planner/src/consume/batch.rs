//! Settling a leased batch by position: what a stream processor does, which names no messages.

use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_state::State;

use super::ack::skip_up_to;
use super::failures::Settlement;
use super::{Engine, EngineGroup, Start};
use crate::ack::{AckCursor, Place, Surroundings, Verdict, decide_among};

/// What becomes of a leased batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchStep {
    /// All of it is done.
    Whole,
    /// So many messages from its start are done, and the rest stays leased.
    Messages(u64),
    /// It is given back as it is.
    Back,
}

/// What was done to a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchSettled {
    /// Messages that the cursor moved over.
    pub count: u64,
    /// Whether the lease ended.
    pub released: bool,
}

/// A decision about a batch.
#[derive(Debug)]
pub struct BatchDecision(Settlement);

impl Engine {
    /// Judges a step of whoever holds a partition under `lease`; nothing when that lease is not live. Changes nothing.
    pub fn judge_batch(
        &mut self,
        state: &State,
        now: Micros,
        key: (PartitionId, EngineGroup),
        (lease, step): (Option<Uuid>, BatchStep),
    ) -> Option<BatchDecision> {
        let view = self.view(state, key)?;
        let part = self.load_current(state, key, Start::Stored, now)?;
        let log = view.log_from(Offset(0), part);
        let decision = part.lease.filter(|live| Some(live.worker) == lease).and_then(|live| {
            let cursor = AckCursor {
                committed: part.committed(),
                batch_end: Some(live.batch_end),
                retries: part.retries,
                conflated: live.conflated,
                retry_limit: 0,
                files_exhausted: false,
            };
            let next = part.wanted();
            let item = match step {
                BatchStep::Whole => Some((live.batch_end, Verdict::Completed)),
                BatchStep::Messages(0) => None,
                BatchStep::Messages(count) => {
                    let rest = match log.selection() {
                        Some(selection) => {
                            let mut matches = selection.matches(next..Offset(live.batch_end.0 + 1));
                            matches.nth(usize::try_from(count).unwrap_or(usize::MAX))
                        }
                        None => next.0.checked_add(count).map(Offset),
                    };
                    let last = rest.map_or(live.batch_end, |rest| Offset(rest.0 - 1));
                    Some((last.min(live.batch_end), Verdict::Completed))
                }
                BatchStep::Back => Some((next, Verdict::Retry)),
            };
            let item = item.map(|(offset, verdict)| (Place::InRange(offset), verdict));
            let around = Surroundings {
                counts: part.failure_counts(),
                skip: &|position| skip_up_to(&log, position, live.batch_end.0.cast_signed()),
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
        self.parts.get(key).is_some_and(|part| part.live_lease(now).is_some())
    }
}
