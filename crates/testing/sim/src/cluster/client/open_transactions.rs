//! Two producers whose transactions stay open through every fault and then commit, abort or time out, and a consumer of them.
//!
//! - T1: a message is delivered, and a staged position takes effect, only after its transaction has committed.
//! - T2: in the end no transaction is open, and every confirmed message of a committed one was delivered.
//! - T3: a transaction refuses a step only after its timeout, or after an end was sent.
//!
//! Each commit also writes a key, which tells whether it happened if its response is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{PositionSet, Pushes, Transaction, TransactionAnswer, TransactionStep};
use queen_model::OpenTransactionId;
use queen_record::ids::{Offset, Tenant};
use queen_state::State;
use tokio::time::{Instant, sleep};

use super::calls::new_request;
use super::{CALL_MAX, Client, ack_items, messages};
use crate::client::keys;

const QUEUE: &str = "open transactions";
const GROUP: &str = "readers";
/// The group whose positions are staged. Each has the name of its transaction as its note.
const STAGED_GROUP: &str = "staged";
const LANES: u64 = 2;
const TRANSACTIONS: u64 = 30;
/// How long the queue has to drain after the faults end.
const DRAIN_WITHIN: Duration = Duration::from_mins(5);

/// A transaction whose begin was confirmed.
#[derive(Clone, Copy)]
struct Open {
    id: OpenTransactionId,
    /// Whether it has a timeout that no run reaches.
    is_patient: bool,
}

#[derive(Default)]
struct Ledger {
    begun: u64,
    /// Each message with its transaction, and whether its push was confirmed.
    messages: BTreeMap<String, (OpenTransactionId, bool)>,
    delivered: BTreeSet<String>,
}

fn name(id: OpenTransactionId) -> String {
    format!("open transaction {}", id.0)
}

fn has_committed(state: &State, name: &str) -> bool {
    state.kv(Tenant::DEFAULT, &keys::incr(name).namespace, name).is_some()
}

fn is_drained(state: &State) -> bool {
    let is_read = state.queue(Tenant::DEFAULT, QUEUE).is_none_or(|queue| {
        queue.partitions().all(|id| {
            let cursor = queue.group(GROUP).and_then(|group| state.cursor(id, group.number));
            let wanted = cursor.map_or(Offset(0), queen_state::Cursor::wanted);
            state
                .partition(id)
                .is_none_or(|row| state.removals().skip_gap(id, wanted) == row.next_offset())
        })
    });
    is_read && state.open_transactions().len() == 0
}

/// Whether every position that took effect was staged by a committed transaction.
fn are_positions_committed(state: &State) -> bool {
    state.queue(Tenant::DEFAULT, QUEUE).is_none_or(|queue| {
        let mut cursors = queue.partitions().filter_map(|id| {
            Some(state.cursor(id, queue.group(STAGED_GROUP)?.number)?.to_effect(id, STAGED_GROUP))
        });
        cursors.all(|cursor| has_committed(state, &cursor.metadata))
    })
}

impl Client {
    /// Works until the run has ended and the queue is drained.
    pub(crate) async fn keep_transactions_open(mut self) {
        let (mut ledger, mut producers, mut ended) = (Ledger::default(), [None, None], None);
        let mut committed = None;
        while committed.is_none() {
            sleep(Duration::from_millis(20 + self.rng.below(300))).await;
            for producer in &mut producers {
                *producer = self.produce(&mut ledger, *producer).await;
            }
            self.read_committed(&mut ledger).await;
            if !self.world.is_over() {
                continue;
            }
            self.abort_leftovers().await;
            committed = self
                .on_leader(|state| {
                    let all = (1..=ledger.begun).map(OpenTransactionId);
                    is_drained(state).then(|| {
                        all.filter(|id| has_committed(state, &name(*id))).collect::<BTreeSet<_>>()
                    })
                })
                .flatten();
            if ended.get_or_insert_with(Instant::now).elapsed()
                > DRAIN_WITHIN + self.world.clocks_apart()
            {
                return self.require(false, "T2 never drains", QUEUE);
            }
        }
        for (message, (id, is_confirmed)) in &ledger.messages {
            let is_due = *is_confirmed && committed.as_ref().is_some_and(|all| all.contains(id));
            self.require(
                !is_due || ledger.delivered.contains(message),
                "T2 a committed message was skipped",
                message,
            );
        }
    }

    /// Takes one step for a producer. Returns its transaction if it goes on with it.
    async fn produce(&mut self, ledger: &mut Ledger, open: Option<Open>) -> Option<Open> {
        if self.world.is_over() {
            return None;
        }
        let Some(open) = open else { return self.begin(ledger).await };
        match self.rng.below(8) {
            0 | 1 => {
                let is_done = self.take_step(open.id, TransactionStep::Commit, &[]).await;
                self.require(
                    is_done != Some(false) || !open.is_patient,
                    "T3 a commit was refused",
                    &name(open.id),
                );
                if is_done == Some(true) {
                    self.judge().count("open transactions committed");
                } else {
                    self.take_step(open.id, TransactionStep::Abort, &[]).await;
                }
            }
            // One with a short timeout is abandoned.
            2 if !open.is_patient => {}
            2 => {
                if self.take_step(open.id, TransactionStep::Abort, &[]).await == Some(true) {
                    self.judge().count("open transactions aborted");
                }
            }
            _ => return self.add(ledger, open).await.then_some(open),
        }
        None
    }

    async fn begin(&mut self, ledger: &mut Ledger) -> Option<Open> {
        if ledger.begun >= TRANSACTIONS || self.world.leader().is_none() {
            return None;
        }
        ledger.begun += 1;
        let open = Open { id: OpenTransactionId(ledger.begun), is_patient: self.rng.below(3) > 0 };
        let timeout =
            if open.is_patient { Duration::from_hours(1_000_000) } else { Duration::from_secs(2) };
        let begin = TransactionStep::Begin(name(open.id), timeout);
        self.take_step(open.id, begin, &[]).await?.then_some(open)
    }

    /// Sends new messages twice, as a producer that retries does. Returns whether the transaction is still open.
    async fn add(&mut self, ledger: &mut Ledger, open: Open) -> bool {
        let first = ledger.messages.len();
        let items = [0, 1, 2].map(|at| {
            (format!("lane {}", self.rng.below(LANES)), format!("record {}", first + at), vec![1])
        });
        for (lane, message, payload) in &items {
            self.judge().push_begins(&(QUEUE.to_owned(), lane.clone()), message, payload);
        }
        let mut outcomes = Vec::new();
        for _ in 0..2 {
            outcomes.extend(self.take_step(open.id, TransactionStep::Add, &items).await);
        }
        ledger
            .messages
            .extend(items.map(|(_, message, _)| (message, (open.id, outcomes.contains(&true)))));
        let is_open = !outcomes.contains(&false);
        self.require(is_open || !open.is_patient, "T3 a push was refused", &name(open.id));
        is_open
    }

    /// Whether the step was taken; `None` without a response.
    async fn take_step(
        &self,
        id: OpenTransactionId,
        step: TransactionStep,
        items: &[(String, String, Vec<u8>)],
    ) -> Option<bool> {
        let node = self.leader().await?;
        let messages = messages(QUEUE, items);
        let mut request =
            Transaction::new(Tenant::DEFAULT, Pushes::Items(&messages), new_request(&node));
        request.positions.extend(items.first().map(|(lane, ..)| PositionSet {
            queue: QUEUE.to_owned(),
            partition: lane.clone(),
            group: STAGED_GROUP.to_owned(),
            offset: Some(Offset(0)),
            note: Some(name(id)),
            subscribe: None,
        }));
        request.kv.extend((step == TransactionStep::Commit).then(|| keys::incr(&name(id))));
        request.step = Some((id, step));
        let outcome = self
            .wait(&node, "a step of a transaction", node.api.transaction(request, CALL_MAX))
            .await?;
        let TransactionAnswer::Committed { pushes, .. } = outcome else { return Some(false) };
        for ((lane, message, _), answer) in items.iter().zip(&pushes) {
            self.note_push(&(QUEUE.to_owned(), lane.clone()), message, answer);
        }
        Some(true)
    }

    /// Aborts the transactions that would never time out.
    async fn abort_leftovers(&self) {
        let patient = self.on_leader(|state| {
            let far = state.last_now().plus_seconds(86_400 * 365);
            state
                .transaction_deadlines()
                .filter(|(at, _)| *at > far)
                .map(|(_, id)| id)
                .collect::<Vec<_>>()
        });
        for id in patient.unwrap_or_default() {
            self.take_step(id, TransactionStep::Abort, &[]).await;
        }
    }

    async fn read_committed(&mut self, ledger: &mut Ledger) {
        let Some((claims, _)) = self.pop_from(QUEUE, GROUP).await else { return };
        for held in &claims {
            for (_, message) in &held.messages {
                let owner =
                    ledger.messages.get(message).map(|(id, _)| name(*id)).unwrap_or_default();
                let has_it = |state: &State| has_committed(state, &owner);
                let mut nodes = self.world.clusters().flat_map(crate::cluster::live);
                // A deposed leader may not know yet that it is one, or that its successor has committed.
                let is_committed = self.on_leader(has_it) != Some(false)
                    || nodes.any(|node| has_it(&node.state.read()));
                self.require(is_committed, "T1 delivered without a commit", message);
                ledger.delivered.insert(message.clone());
            }
            self.ack(GROUP, ack_items(held, usize::MAX)).await;
        }
        let is_sound = self.on_leader(are_positions_committed) != Some(false);
        self.require(is_sound, "T1 a position was set without a commit", QUEUE);
    }
}
