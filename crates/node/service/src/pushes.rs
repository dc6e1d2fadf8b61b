//! Pushes: prepared on the node that receives them, planned by the leader, and sent again if the leader fails.
//!
//! The leader reports a message that an earlier attempt stored as a duplicate. To the client it is none, so every attempt uses
//! the same message ids, and a duplicate with the item's own id is reported as queued.

use std::pin::pin;
use std::time::Duration;

use queen_api::panic::fatal_future;
use queen_api::{BatchAction, BatchAnswer, CallError, Place, PushAnswer, Pushes, RequestId};
use queen_cycle::{Command, PartAnswer};
use queen_planner_ingest::push::{PushPart, PushVerdict, is_stored_as};
use queen_record::ids::{Micros, Tenant, Uuid};
use tokio::time::Instant;

use crate::handed::{Handed, hand_over, push_answers};
use crate::relay::Relayed;
use crate::{Node, Service};

/// Between two attempts to reach the leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// By how much a queue's deduplication window must exceed the age of a repeated push: the clocks of two leaders differ.
const WINDOW_MARGIN: Duration = Duration::from_secs(5);

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Stores a push, on this node or through its leader.
    pub async fn push(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, CallError> {
        let came = Instant::now();
        let until = came + deadline;
        // A caller that makes its own ids may have pushed the same ones before.
        let stored_before =
            matches!(batch, Pushes::Framed(..)).then(|| self.data.state.read().last_time());
        // The message IDs of an attempt whose outcome is unknown, in input order.
        let mut lost: Option<Vec<Uuid>> = None;
        let mut is_unsealed = false;
        loop {
            let is_unsure = lost.is_some() || request.asked_before.is_some();
            if is_unsure {
                let first = (request.asked_before.unwrap_or_default(), came);
                Box::pin(self.await_safe_repeat(tenant, batch, first, until)).await?;
            }
            let ids = |count| lost.clone().unwrap_or_else(|| self.node.mint_ids(count));
            let failed = |error| after_attempts(error, is_unsure);
            let prepared =
                self.prepare_with(tenant, batch, &ids, self.sealing()).map_err(failed)?;
            let Handed { parts, minted, places } = hand_over(prepared);
            self.check_topics(tenant, &parts, &[]).map_err(failed)?;
            let repeated = lost.is_some().then(|| parts.clone());
            let left = until.saturating_duration_since(Instant::now());
            let relayed = if self.node.leader() == Place::Here {
                let command = |reply| Command::Push(parts, reply);
                Relayed::Planned(self.call(left, command).await)
            } else {
                fatal_future(pin!(self.relay(&parts, left))).await
            };
            match relayed {
                Relayed::Planned(Ok(mut pushed)) => {
                    if let Some(parts) = repeated {
                        claim_own(&parts, &mut pushed.parts, stored_before);
                    }
                    return Ok(push_answers(&places, &minted, &pushed));
                }
                Relayed::Planned(Err(CallError::LeadLost)) => {
                    let id = |(part, item): &(u32, u32)| {
                        minted.get(*part as usize)?.get(*item as usize).copied()
                    };
                    lost = Some(places.iter().filter_map(id).collect());
                }
                Relayed::Planned(Err(error)) => return Err(failed(error)),
                Relayed::Unsealed if is_unsealed => {
                    return Err(failed(CallError::from(queen_api::Unserved::NoKey)));
                }
                // This node may not know yet that the queue is encrypted.
                not_planned => is_unsealed = not_planned == Relayed::Unsealed,
            }
            let is_unsure = is_unsure || lost.is_some();
            let caught_up = Box::pin(self.catch_up(until)).await;
            caught_up.map_err(|error| after_attempts(error, is_unsure))?;
        }
    }

    /// Stores Kafka batches. They are neither forwarded nor repeated: the producer retries with the next leader.
    pub async fn push_kafka_batches(
        &self,
        tenant: Tenant,
        batches: Pushes<'_>,
        action: BatchAction,
        deadline: Duration,
    ) -> Result<Vec<BatchAnswer>, CallError> {
        let parts = self.prepare(tenant, batches)?.parts;
        let command = |reply| Command::PushBatches(parts, action, reply);
        let base_offset = |verdicts: Vec<PushVerdict>| match verdicts.first()? {
            PushVerdict::Queued { offset, .. } => Some(*offset),
            PushVerdict::Duplicate(original) => Some(original.offset),
            PushVerdict::Timer(_) | PushVerdict::Elsewhere(..) | PushVerdict::LeftOut => None,
        };
        let answers = self.call(deadline, command).await?;
        Ok(answers.into_iter().map(|answer| answer.map(base_offset)).collect())
    }

    /// Waits for the queues' current options, and checks that they still deduplicate a push that began `before` earlier than `came`.
    pub(crate) async fn await_safe_repeat(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        (before, came): (Duration, Instant),
        until: Instant,
    ) -> Result<(), CallError> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if self.node.read_barrier(left).await.is_ok() {
                let is_safe = self.is_deduplicated(tenant, batch, before + came.elapsed());
                return if is_safe { Ok(()) } else { Err(CallError::Forgotten) };
            }
            self.catch_up(until).await.map_err(|_| CallError::Forgotten)?;
        }
    }

    /// Waits for a leader, and until this node has its state.
    async fn catch_up(&self, until: Instant) -> Result<(), CallError> {
        // A failed leader is still taken for the leader until the election.
        tokio::time::sleep(RETRY_PAUSE).await;
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() || self.node.find_leader(left).await == Place::Nowhere {
            return Err(CallError::NoLeader);
        }
        // The next attempt shows whether that was enough.
        drop(self.node.read_barrier(left).await);
        Ok(())
    }

    /// Whether every item has a transactionId, and its queue remembers ids for longer than `age`.
    fn is_deduplicated(&self, tenant: Tenant, batch: Pushes<'_>, age: Duration) -> bool {
        let state = self.data.state.read();
        let remembers = |queue: &str| {
            state.queue(tenant, queue).is_none_or(|queue| {
                let window_s = u64::try_from(queue.options.dedup_window_seconds).unwrap_or(0);
                Duration::from_secs(window_s) > age + WINDOW_MARGIN
            })
        };
        match batch {
            Pushes::Items(items) => {
                items.iter().all(|item| item.transaction_id.is_some() && remembers(item.queue))
            }
            Pushes::Framed(groups, _) => groups.iter().all(|group| remembers(&group.queue)),
        }
    }
}

/// An error must not say that nothing was stored if an earlier attempt may have stored the push.
fn after_attempts(error: CallError, is_unsure: bool) -> CallError {
    // After a standby's refusal, the client sends the push to the other cluster.
    let is_kept =
        matches!(error, CallError::Timeout(_) | CallError::Refused(_)) || error.is_standby();
    if is_unsure && !is_kept { CallError::Forgotten } else { error }
}

/// Reports as queued each duplicate whose original is the item itself, stored by an earlier attempt.
fn claim_own(parts: &[PushPart], answers: &mut [PartAnswer], stored_before: Option<Micros>) {
    for (part, answer) in parts.iter().zip(answers) {
        for (item, verdict) in part.items.iter().zip(answer.iter_mut().flatten()) {
            if let PushVerdict::Duplicate(original) = *verdict
                && item.leader.is_none()
                && is_stored_as(item.id, original.id)
                && stored_before.is_none_or(|time| original.created > time)
            {
                *verdict = PushVerdict::Queued { offset: original.offset, id: original.id };
            }
        }
    }
}
