//! `maxDeliveries`: finds the message that keeps a batch from completing, and dead-letters it.
//!
//! - D1: the rest of a batch that was not completed is redelivered one message at a time, each alone in its pop.
//! - D2: a message is exhausted when a delivery of it alone, at or above the limit, ended without completing it.
//! - D3: an exhausted message is not delivered again, unless the disk has no room to give it up.
//!   Its dead letter and the cursor move are in one entry.

use std::sync::Arc;

use queen_record::ids::{Micros, Offset, PartitionId, TxHash, Uuid};
use queen_state::State;

use super::events::Rejections;
use super::failures::Settlement;
use super::view::View;
use super::{
    AckFacts, CursorKey, DeadMessage, Engine, EngineGroup, MessageAck, Part, PartKey,
    PartitionAcks, Start, head, queue_of,
};
use crate::ack::{AckDecision, Decided, Marker, Place, Reason, Step, Verdict};
use crate::draft::Draft;

/// A message that has reached `maxDeliveries` for a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Exhausted {
    /// The partition.
    pub partition: PartitionId,
    /// Group name.
    pub group: Arc<str>,
    /// The message.
    pub offset: Offset,
}

impl Part {
    /// Whether its next delivery is of one message, alone in its pop (D1).
    pub(super) fn is_isolated(&self, state: &State, id: PartitionId) -> bool {
        self.retry.redeliver_until.is_some()
            && queue_of(state, id).is_some_and(|queue| queue.retry.max_deliveries > 0)
    }
}

impl Engine {
    /// Whether what a pop has reserved of a partition must be its only claim (D1).
    pub fn is_claim_isolated(
        &self,
        state: &State,
        key: (PartitionId, EngineGroup),
        token: u64,
    ) -> bool {
        let part = || self.parts.of(key)?.reserved_by(token);
        queue_of(state, key.0).is_some_and(|queue| queue.retry.max_deliveries > 0)
            && part().is_some_and(|part| part.retry.redeliver_until.is_some())
    }

    /// How many leases on a leased message have expired since its cursor last moved.
    pub fn expired_leases_at(&self, key: (PartitionId, EngineGroup), offset: Offset) -> u32 {
        self.parts.of(key).map_or(0, |parts| parts.at(offset).retry.expired_leases)
    }

    /// The token of the pop that has reserved a part of a cursor.
    pub(crate) fn reserving_pop(&self, key: CursorKey) -> Option<u64> {
        self.parts.of(key)?.iter().find_map(|part| Some(part.reserved?.token))
    }

    /// Loads a cursor, and returns the key of the part that has a message, or else of its head.
    pub(super) fn load_part_at(
        &mut self,
        state: &State,
        key: CursorKey,
        offset: Offset,
        now: Micros,
    ) -> PartKey {
        let parts = self.load_current_parts(state, key, Start::Stored, now);
        let part = parts.map(|parts| parts.at(offset)).filter(|part| part.wanted() <= offset);
        part.map_or(head(key), |part| (key.0, key.1, part.end))
    }

    /// A lease that covers several partitions is nobody's final delivery (D2).
    pub(super) fn clear_final_if_shared(&mut self, lease: Uuid) {
        if let [first, .., last] = self.leases.parts(lease) {
            for key in [first, last] {
                if let Some(part) = self.parts.get_mut(*key) {
                    part.retry.final_delivery = None;
                }
            }
        }
    }

    /// Queues the message of a final delivery that has ended.
    pub(super) fn queue_if_final(&mut self, key: PartKey) {
        if let Some(offset) = self.parts.get(key).and_then(|part| part.retry.final_delivery) {
            let group = self.groups.get(key.1).name.clone();
            self.letters.set_exhausted(Exhausted { partition: key.0, group, offset }, true);
        }
    }

    /// Dead-letters a message if it is still exhausted, or drops it if the queue keeps no dead letters, or holds its
    /// partition if the queue says so. Returns whether it did.
    pub fn dead_letter_exhausted(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        exhausted: &Exhausted,
        message: DeadMessage,
    ) -> bool {
        let (offset, now) = (exhausted.offset, draft.now());
        let Some(queue) = queue_of(state, exhausted.partition) else { return false };
        let key = (exhausted.partition, self.group(queue.tenant, &queue.name, &exhausted.group));
        let key = self.load_part_at(state, key, offset, now);
        self.letters.set_exhausted(exhausted.clone(), false);
        let (Some(view), Some(part)) = (self.view(state, key), self.parts.get_mut(key)) else {
            return false;
        };
        let has_ended = !part.is_taken() && part.retry.final_delivery == Some(offset);
        if !has_ended || part.final_delivery(&view).is_none() || part.held(&view).is_some() {
            if has_ended {
                part.retry.final_delivery = None;
                self.mark_dirty(key);
            }
            self.unload_if_idle(key);
            return false;
        }
        let error = part.exhaustion_error(offset);
        let keeps = queue.options.files_dead_letters();
        let has_room = if keeps { self.disk.fits_letter(&message) } else { !self.disk.is_full() };
        if self.failure_rules(&view).holds() {
            self.hold_at(&view, offset, &error, now);
        } else if has_room {
            self.give_up(&view, draft, (offset, keeps.then_some(message)), error);
        } else {
            self.retry_exhausted(&view, draft, offset, &error);
            return false;
        }
        true
    }

    /// Settles a message that no consumer holds, and makes it a dead letter if its content is given. The messages before it stay,
    /// unless it stands for them.
    pub(super) fn give_up(
        &mut self,
        view: &View<'_>,
        draft: &mut Draft<'_>,
        (offset, message): (Offset, Option<DeadMessage>),
        error: String,
    ) {
        let Some(part) = self.parts.get(view.key) else { return };
        let reason = if message.is_some() { Reason::DeadLettered } else { Reason::Dropped };
        let (next, is_first) =
            (Offset(offset.0 + 1), view.log(part).first(part.wanted()) >= offset);
        let (steps, wanted) = if is_first {
            ([Step::Skip(offset), Step::Pass(next, reason)], next)
        } else if view.conflates() || part.retry.final_delivery == Some(offset) {
            // Only a conflating pop has a final delivery that is not of the first message.
            ([Step::Pass(offset, Reason::Conflated), Step::Pass(next, reason)], next)
        } else {
            ([Step::Skip(part.wanted()), Step::Alone(offset, reason)], part.wanted())
        };
        let decision = AckDecision {
            committed: wanted.0.cast_signed() - 1,
            release: false,
            settled: false,
            retries: part.failure_counts().of(wanted),
            marker: Some(Marker::Reset),
            dead: Vec::from_iter(message.is_some().then_some((offset, 0))),
            items: Vec::new(),
        };
        let items = vec![MessageAck::new(TxHash([0; 16]), Verdict::Dead, Some(error))];
        let call = PartitionAcks::new(self.groups.get(view.key.1).tenant, view.key.0, None, items);
        let mut facts = AckFacts::default();
        facts.messages.extend(message.map(|message| (offset, message)));
        let mut settlement = Settlement::from(Decided { decision, steps: steps.into() });
        settlement.rejections = Rejections::of(view, &call.items, &[Place::InRange(offset)]);
        self.carry_out(view, draft, (&call, &facts), &settlement);
    }
}
