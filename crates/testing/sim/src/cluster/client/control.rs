//! A worker whose messages each fail a few times, and an operator who pauses, resumes and unblocks.
//!
//! - O1: a message is dead-lettered or held only after it has itself had more `failed` acks than `retryLimit`.
//! - O2: a blocking message with that many confirmed failures is dead-lettered, or held with its error, by the same ack.
//! - O3: a held partition delivers nothing until it is unblocked.
//! - O4: a pop that starts after a confirmed pause gets nothing from the paused scope.
//! - O5: in the end the queue drains, and every confirmed message was completed or dead-lettered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{AckStatus, CursorName, PauseChange, Selection, Unblock, UnblockAction};
use queen_model::{OnRetriesExhausted, OptionChanges, Partitions, PauseScope};
use queen_record::ids::{Offset, PartitionId, Tenant};
use queen_state::State;
use tokio::time::{Instant, sleep};

use super::{CALL_MAX, Client, Held, ack_items};

const TENANT: Tenant = Tenant::DEFAULT;
const GROUP: &str = "steps";
const RETRY_LIMIT: u32 = 2;
const MESSAGES: u64 = 18;
const LANES: u64 = 3;
/// How long the queue has to drain after the faults end.
pub(super) const DRAIN_WITHIN: Duration = Duration::from_mins(5);

#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Message {
    lane: String,
    /// How often it fails before it succeeds.
    fails: u32,
    is_confirmed: bool,
    /// `failed` acks that were sent, and those of them that were confirmed.
    sent: u32,
    counted: u32,
    /// Whether a `completed` ack was sent.
    is_completed: bool,
    /// Whether an operator's `dlq` was sent.
    is_given_up: bool,
    /// Whether an unblock got no response, and so may take effect at any time.
    is_uncertain: bool,
}

struct Ledger {
    queue: &'static str,
    holds: bool,
    messages: BTreeMap<String, Message>,
    /// The message at each delivered offset.
    places: BTreeMap<(PartitionId, u64), String>,
    /// Partitions that are certainly held.
    held: BTreeSet<PartitionId>,
    /// The partitions for whose key a retry got no response.
    uncertain_lanes: BTreeSet<String>,
    /// A scope that may be paused, and whether it certainly is.
    pause: Option<(PauseScope, bool)>,
}

impl Client {
    /// Works until the run has ended and the queue is drained.
    pub(crate) async fn control(mut self, exhausted: OnRetriesExhausted) {
        let holds = exhausted == OnRetriesExhausted::Hold;
        let queue = if holds { "held steps" } else { "steps" };
        while !self.configure_steps(queue, exhausted).await {
            if self.world.is_over() {
                return;
            }
            sleep(Duration::from_millis(200)).await;
        }
        let (messages, places, held, uncertain_lanes, pause) = Default::default();
        let (mut ledger, mut ended) =
            (Ledger { queue, holds, messages, places, held, uncertain_lanes, pause }, None);
        loop {
            if self.world.is_over() {
                if ledger.pause.is_none()
                    && self.on_leader(|state| is_drained(state, queue, GROUP)) == Some(true)
                {
                    break;
                }
                if ended.get_or_insert_with(Instant::now).elapsed()
                    > DRAIN_WITHIN + self.world.clocks_apart()
                {
                    return self.judge().violated(format!("O5 {queue} never drains"));
                }
            } else if (ledger.messages.len() as u64) < MESSAGES && self.rng.below(8) == 0 {
                self.push_steps(&mut ledger).await;
            }
            self.pause_or_resume(&mut ledger).await;
            self.take_steps(&mut ledger).await;
            if holds && self.rng.below(4) == 0 {
                self.unblock_one(&mut ledger).await;
            }
            sleep(Duration::from_millis(50 + self.rng.below(500))).await;
        }
        let mut dead = None;
        while dead.is_none() {
            dead = self.dead_letters(queue).await;
            sleep(Duration::from_millis(50)).await;
        }
        for (id, message) in &ledger.messages {
            let is_dead = dead.iter().flatten().any(|dead| dead.transaction_id == *id);
            let may_be_dead = if holds { message.is_given_up } else { message.sent > RETRY_LIMIT };
            self.require(!is_dead || may_be_dead, "O1 dead-lettered without cause", id);
            self.require(
                is_dead || message.is_completed || !message.is_confirmed,
                "O5 a message was skipped",
                id,
            );
        }
    }

    async fn configure_steps(&self, queue: &str, exhausted: OnRetriesExhausted) -> bool {
        let changes = OptionChanges::default()
            .retry_limit(RETRY_LIMIT.cast_signed())
            .on_retries_exhausted(exhausted);
        self.configure(queue, changes).await
    }

    async fn push_steps(&mut self, ledger: &mut Ledger) {
        let (lane, first) = (format!("lane {0}/{0}", self.rng.below(LANES)), ledger.messages.len());
        let items = [0, 1, 2].map(|at| (lane.clone(), format!("step {}", first + at), vec![1]));
        let is_confirmed = self.push_once(ledger.queue, &items).await;
        for (lane, id, _) in items {
            let fails = u32::try_from(self.rng.below(5)).unwrap_or(0);
            let (sent, counted, is_completed, is_given_up, is_uncertain) = Default::default();
            let message = Message {
                lane,
                fails,
                is_confirmed,
                sent,
                counted,
                is_completed,
                is_given_up,
                is_uncertain,
            };
            ledger.messages.insert(id, message);
        }
    }

    async fn pause_or_resume(&mut self, ledger: &mut Ledger) {
        let is_over = self.world.is_over();
        let (scope, is_paused) = match ledger.pause.take() {
            Some((scope, _)) if is_over || self.rng.below(4) == 0 => (scope, false),
            None if !is_over && self.rng.below(8) == 0 => {
                let group = (self.rng.below(2) == 0).then(|| GROUP.to_owned());
                let lane = self.rng.below(LANES);
                let partitions = match self.rng.below(4) {
                    0 => Partitions::All,
                    1 => Partitions::Prefix(format!("lane {lane}")),
                    2 => key_of(&format!("lane {lane}/")),
                    _ => Partitions::One(format!("lane {lane}/{lane}")),
                };
                (PauseScope::of(group, &partitions), true)
            }
            pause => return ledger.pause = pause,
        };
        let request = PauseChange::new(TENANT, ledger.queue.to_owned(), scope.clone(), is_paused);
        let is_done = self
            .call("a pause", |api| async move { api.pause(request, CALL_MAX).await })
            .await
            .is_some();
        ledger.pause = (is_paused || !is_done).then_some((scope, is_paused && is_done));
    }

    async fn take_steps(&mut self, ledger: &mut Ledger) {
        let Some((claims, _)) = self.pop_from(ledger.queue, GROUP).await else { return };
        let paused = ledger.pause.clone().filter(|(_, is_certain)| *is_certain);
        if paused.is_some() {
            self.judge().count("pops during a pause");
        }
        for held in &claims {
            for (offset, id) in &held.messages {
                ledger.places.insert((held.partition, *offset), id.clone());
                let lane = ledger.messages.get(id).map(|message| &message.lane);
                let is_covered = |(scope, _): &(PauseScope, bool)| {
                    lane.is_some_and(|lane| scope.partitions().covers(lane))
                };
                self.require(
                    !paused.as_ref().is_some_and(is_covered),
                    "O4 delivered during a pause",
                    id,
                );
                self.require(!ledger.held.contains(&held.partition), "O3 delivered while held", id);
            }
            self.settle_steps(ledger, held).await;
        }
    }

    /// Acks every message of a batch with its own result.
    async fn settle_steps(&self, ledger: &mut Ledger, held: &Held) {
        let mut items = ack_items(held, usize::MAX);
        for item in &mut items {
            let Some(message) = ledger.messages.get_mut(&item.transaction_id) else { continue };
            if message.sent < message.fails {
                message.sent += 1;
                (item.status, item.error) = (AckStatus::Failed, Some(item.transaction_id.clone()));
            } else {
                message.is_completed = true;
            }
        }
        let Some(results) = self.ack(GROUP, items.clone()).await else { return };
        let mut is_first = true;
        for (item, result) in
            items.iter().zip(results).filter(|(item, _)| item.status == AckStatus::Failed)
        {
            let id = &item.transaction_id;
            let (Ok(done), Some(message)) = (result, ledger.messages.get_mut(id)) else { return };
            message.counted += 1;
            if done.dead_lettered {
                self.judge().count("retry limits reached");
                self.require(
                    !ledger.holds && message.sent > RETRY_LIMIT,
                    "O1 dead-lettered too early",
                    id,
                );
            } else if std::mem::take(&mut is_first) && message.counted > RETRY_LIMIT {
                self.require(ledger.holds, "O2 retried too often", id);
                if !message.is_uncertain && !ledger.uncertain_lanes.contains(&message.lane) {
                    ledger.held.insert(held.partition);
                }
            }
        }
    }

    async fn unblock_one(&mut self, ledger: &mut Ledger) {
        let queue = ledger.queue;
        let found = self.on_leader(|state| {
            let (_, group, held) = state.held_partitions().find(|(row, ..)| *row.name == *queue)?;
            let id = *held.first()?;
            Some((id, state.cursor(id, group.number)?.last_failure(Offset(0))?.clone()))
        });
        let Some((partition, failure)) = found.flatten() else { return };
        let id = ledger.places.get(&(partition, failure.offset.0)).cloned().unwrap_or_default();
        let Some(message) = ledger.messages.get_mut(&id) else {
            return self.require(false, "O1 held at a message that was never delivered", queue);
        };
        self.require(message.sent > RETRY_LIMIT, "O1 held too early", &id);
        self.require(*failure.error == *id, "O2 held with another message's error", &id);
        let action =
            if self.rng.below(2) == 0 { UnblockAction::Retry } else { UnblockAction::DeadLetter };
        message.is_given_up |= action == UnblockAction::DeadLetter;
        ledger.held.remove(&partition);
        if action == UnblockAction::Retry && self.rng.below(2) == 0 {
            let lane = message.lane.clone();
            let key = Selection::new(TENANT, queue.to_owned(), key_of(&lane));
            let retry = self.call("a retry of a key", |api| async move {
                api.retry_in(key, GROUP.to_owned(), None, CALL_MAX).await
            });
            // It names no offset, so a late one can end the hold of any message.
            if retry.await.is_none() {
                ledger.uncertain_lanes.insert(lane);
            }
            return;
        }
        let request = Unblock::new(
            CursorName::new(TENANT, queue, &message.lane, GROUP),
            action,
            Some(failure.offset),
        );
        match self
            .call("an unblock", |api| async move { api.unblock(request, CALL_MAX).await })
            .await
        {
            Some(Ok(_)) => self.judge().count("partitions unblocked"),
            Some(Err(_)) => {}
            None => message.is_uncertain = true,
        }
    }
}

/// The key of a lane, which is its only partition.
fn key_of(lane: &str) -> Partitions {
    let key = lane.split('/').next().unwrap_or_default();
    Partitions::of_stored(Some(key.to_owned()), Some(format!("{key}/")))
}

pub(super) fn is_drained(state: &State, queue: &str, group: &str) -> bool {
    let Some(queue) = state.queue(TENANT, queue) else { return false };
    queue.partitions().all(|id| {
        let cursor = queue.group(group).and_then(|group| state.cursor(id, group.number));
        cursor.map(|cursor| cursor.committed) == state.partition(id).map(|row| row.last_offset)
    })
}
