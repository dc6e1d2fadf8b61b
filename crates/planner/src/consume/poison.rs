//! `maxDeliveries`: finds the message that keeps a batch from completing, and dead-letters it.
//!
//! - D1: the rest of a batch that was not completed is redelivered one message at a time, each alone in its pop.
//! - D2: a message is exhausted when a delivery of it alone, at or above the limit, ended without completing it.
//! - D3: an exhausted message is not delivered again. Its dead letter and the cursor move are in one entry.

use std::sync::Arc;

use queen_model::OnRetriesExhausted;
use queen_record::ids::{Micros, Offset, PartitionId, TxHash, Uuid};
use queen_state::State;

use super::backoff::queue_of;
use super::failures::MAX_DELIVERIES;
use super::{
    AckFacts, DeadMessage, Engine, EngineGroup, MessageAck, PartKey, PartitionAcks, Start,
};
use crate::ack::{AckDecision, Marker, Verdict};
use crate::draft::Draft;

/// How long a partition rests before another attempt, if its exhausted message could not be dead-lettered.
const RECHECK_SECONDS: i64 = 1;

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

/// The limit of a partition's queue, if it has one.
pub(super) fn max_deliveries(state: &State, id: PartitionId) -> Option<u32> {
    queue_of(state, id).map(|queue| queue.retry.max_deliveries).filter(|max| *max > 0)
}

impl Engine {
    /// Whether a reserved partition must be the only one of its pop (D1).
    pub fn is_isolated(&self, state: &State, key: (PartitionId, EngineGroup)) -> bool {
        max_deliveries(state, key.0).is_some()
            && self.parts.get(&key).is_some_and(|part| part.retry.redeliver_until.is_some())
    }

    /// How many leases of a leased partition have expired since its cursor last moved.
    pub fn expired_leases(&self, key: (PartitionId, EngineGroup)) -> u32 {
        self.parts.get(&key).map_or(0, |part| part.retry.expired_leases)
    }

    /// Ends a lease that has expired. The stored row keeps the lease, so loading it again leads to the same part.
    pub(super) fn expire_lease(&mut self, key: PartKey) {
        if let Some(part) = self.parts.get_mut(&key)
            && part.note_incomplete_batch()
        {
            part.retry.expired_leases = part.retry.expired_leases.saturating_add(1);
        }
        self.end_lease(key);
        self.queue_if_final(key);
    }

    /// A lease that covers several partitions is nobody's final delivery (D2).
    pub(super) fn clear_final_if_shared(&mut self, lease: Uuid) {
        if let Some([first, .., last]) = self.leases.get(&lease).map(|keys| &keys[..]) {
            for key in [first, last] {
                if let Some(part) = self.parts.get_mut(key) {
                    part.retry.final_delivery = None;
                }
            }
        }
    }

    /// Queues the message of a final delivery that has ended.
    pub(super) fn queue_if_final(&mut self, key: PartKey) {
        if let Some(offset) = self
            .parts
            .get(&key)
            .filter(|part| !part.is_held())
            .and_then(|part| part.retry.final_delivery)
        {
            let group = self.state_of(key.1).name.clone();
            self.exhausted.insert(Exhausted { partition: key.0, group, offset });
        }
    }

    /// If the next message is exhausted, queues it and returns when to look at the partition again (D3).
    pub(super) fn defer_exhausted(
        &mut self,
        state: &State,
        key: PartKey,
        now: Micros,
    ) -> Option<Micros> {
        self.exhausted_offset(state, key)?;
        self.queue_if_final(key);
        Some(now.plus_seconds(RECHECK_SECONDS))
    }

    fn exhausted_offset(&self, state: &State, key: PartKey) -> Option<Offset> {
        let max = max_deliveries(state, key.0)?;
        let part = self
            .parts
            .get(&key)
            .filter(|part| !part.is_taken() && !part.is_held() && part.attempts >= max)?;
        let start = self.log_start(key.0, state.partition(key.0)?);
        part.retry.final_delivery.filter(|offset| *offset >= start)
    }

    /// The next message to read and pass to [`Engine::dead_letter_exhausted`].
    pub fn take_exhausted(&mut self) -> Option<Exhausted> {
        self.exhausted.pop_first()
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
        let (partition, offset, now) = (exhausted.partition, exhausted.offset, draft.now());
        let Some(queue) = queue_of(state, partition) else { return false };
        let key = (partition, self.group(queue.tenant, &queue.name, &exhausted.group));
        let Some(part) = self.load_part(state, partition, key.1, Start::Stored) else {
            return false;
        };
        let deliveries = part.attempts;
        if part.lease.is_some_and(|lease| lease.expires < now) {
            self.expire_lease(key);
        }
        self.exhausted.remove(exhausted);
        if self.exhausted_offset(state, key) != Some(offset) {
            self.unload_if_idle(key);
            return false;
        }
        let error = format!("{MAX_DELIVERIES}: not completed after {deliveries} deliveries");
        if queue.retry.on_retries_exhausted == OnRetriesExhausted::Hold {
            self.hold_at(state, key, offset, (&error, now));
        } else {
            let keeps = queue.options.files_dead_letters();
            self.give_up(state, draft, key, (offset, keeps.then_some(message)), error);
        }
        true
    }

    /// Moves the cursor past a message that no consumer holds, and makes it a dead letter if its content is given.
    pub(super) fn give_up(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        key: PartKey,
        (offset, message): (Offset, Option<DeadMessage>),
        error: String,
    ) {
        let items = vec![MessageAck::new(TxHash([0; 16]), Verdict::Dead, Some(error))];
        let call = PartitionAcks::new(self.state_of(key.1).tenant, key.0, None, items);
        self.note_given_up(state, key, offset, message.is_none());
        let next = Offset(offset.0 + 1);
        let decision = AckDecision {
            committed: offset.0.cast_signed(),
            release: false,
            settled: false,
            retries: self.parts.get(&key).map_or(0, |part| part.failure_counts().of(next)),
            marker: Some(Marker::Reset),
            dead: Vec::from_iter(message.is_some().then_some((offset, 0))),
            items: Vec::new(),
        };
        let mut facts = AckFacts::default();
        facts.messages.extend(message.map(|message| (offset, message)));
        self.carry_out(state, draft, key, (&call, &facts), &decision.into());
    }
}
