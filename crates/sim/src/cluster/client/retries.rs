//! A worker that rejects some messages and crashes on others, and an operator who replays the dead letters to its group.
//!
//! - R1: after a confirmed negative ack, the partition delivers nothing until the shortest delay of the policy has passed.
//! - R2: no message is delivered more than `maxDeliveries` times, and a redelivered message is alone in its pop.
//! - R3: a message is dead-lettered only if it was not completed and can have had `maxDeliveries` deliveries.
//! - R4: a replayed copy reaches the group that failed it, and no other.
//! - R5: in the end both groups have received every confirmed message, and each crashing message was dead-lettered once.
//!
//! Waits are compared in the time of the entries, so the rules hold whatever the clocks do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_broker::api::{Ack, AckStatus, Acks, QueueChange};
use queen_broker::cycle::{Command, PreparedTransaction, ReplayedLetter, TransactionOutcome};
use queen_model::{DELIVERY_VERSION, DlqInsert, OptionChanges};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_state::State;
use tokio::time::{Instant, sleep};

use super::{Client, Held, LiveNode, ack_items, leased_pop, prepared};
use crate::oracle::messages_of;

const TENANT: Tenant = Tenant::DEFAULT;
const QUEUE: &str = "jobs";
const WORKER: &str = "worker";
const AUDIT: &str = "audit";
const MAX_DELIVERIES: u32 = 3;
const DELAY_MS: i32 = 400;
const DELAY_MAX_MS: u32 = 700;
const REQUESTED_DELAY_MS: u32 = 900;
const MESSAGES: u64 = 16;
/// How long the queue has to drain after the faults end.
const DRAIN_WITHIN: Duration = Duration::from_mins(5);

#[derive(Default)]
struct Ledger {
    confirmed: BTreeSet<String>,
    audited: BTreeSet<String>,
    completed: BTreeSet<String>,
    deliveries: BTreeMap<String, u32>,
    failures: BTreeMap<String, u32>,
    dead: BTreeMap<String, Uuid>,
    /// The earliest entry time of each partition's next delivery.
    waits: BTreeMap<PartitionId, Micros>,
    /// Pops of the worker without a response: each may have been a delivery.
    lost_pops: u32,
}

impl Client {
    /// Works until the run has ended and the queue is drained.
    pub(crate) async fn retry(mut self) {
        while !self.configure_retries().await {
            if self.world.is_over() {
                return;
            }
            self.pause().await;
        }
        let (mut ledger, mut pushed, mut ended) = (Ledger::default(), 0, None);
        while !(self.world.is_over() && self.on_leader(is_drained) == Some(true)) {
            if self.world.is_over() {
                if ended.get_or_insert_with(Instant::now).elapsed()
                    > DRAIN_WITHIN + self.world.clocks_apart()
                {
                    return self.judge().violated("R5 the queue never drains".to_owned());
                }
            } else if pushed < MESSAGES && self.rng.below(4) == 0 {
                let items = [pushed, pushed + 1].map(|number| {
                    let kind = match self.rng.below(6) {
                        0 => "crash",
                        1 | 2 => "reject",
                        _ => "good",
                    };
                    (format!("lane {}", self.rng.below(3)), format!("{kind} {number}"), vec![1])
                });
                pushed += 2;
                if self.push_once(QUEUE, &items).await {
                    ledger.confirmed.extend(items.map(|(_, id, _)| id));
                }
            }
            self.work(&mut ledger).await;
            self.audit(&mut ledger).await;
            self.replay_dead_letter(&mut ledger).await;
            sleep(Duration::from_millis(20 + self.rng.below(200))).await;
        }
        let is_handled = |id: &String| {
            ledger.dead.contains_key(id)
                || (ledger.deliveries.contains_key(id) && !id.starts_with("crash"))
        };
        for id in &ledger.confirmed {
            self.require(
                is_handled(id) && ledger.audited.contains(id),
                "R5 a message was skipped",
                id,
            );
        }
        for copy in ledger.dead.values().map(|letter| format!("dlq:{letter}")) {
            self.require(is_handled(&copy), "R4 a copy did not reach its group", &copy);
        }
    }

    pub(super) fn require(&self, holds: bool, rule: &str, id: &str) {
        if !holds {
            self.judge().violated(format!("{rule}: {id}"));
        }
    }

    pub(super) fn on_leader<T>(&self, read: impl FnOnce(&State) -> T) -> Option<T> {
        self.world.leader().filter(|leader| leader.plans()).map(|leader| read(&leader.state.read()))
    }

    async fn configure_retries(&self) -> bool {
        let changes = OptionChanges::default()
            .retry_delay(DELAY_MS)
            .retry_backoff(2000)
            .retry_jitter(250)
            .retry_delay_max(DELAY_MAX_MS)
            .max_deliveries(MAX_DELIVERIES);
        let request = QueueChange::new(TENANT, QUEUE.to_owned(), changes);
        let command = |_: &LiveNode, reply| Ok(Command::ConfigureQueue(request, reply));
        self.on_leader(State::catalogue) >= Some(DELIVERY_VERSION)
            && self.call("a configure", command).await.is_some()
    }

    async fn work(&mut self, ledger: &mut Ledger) {
        let Some((claims, time)) = self.pop_from(QUEUE, WORKER).await else {
            ledger.lost_pops += 1;
            return;
        };
        let ids = || claims.iter().flat_map(|held| &held.messages).map(|(_, id)| id);
        for id in ids() {
            let deliveries = ledger.deliveries.entry(id.clone()).or_default();
            *deliveries += 1;
            self.require(*deliveries <= MAX_DELIVERIES, "R2 too many deliveries", id);
            self.require(*deliveries == 1 || ids().count() == 1, "R2 redelivered in a batch", id);
        }
        for held in &claims {
            if let Some(until) = ledger.waits.remove(&held.partition) {
                self.judge().count("retry waits");
                self.require(
                    time >= until,
                    "R1 redelivered early in partition",
                    &held.partition.to_string(),
                );
            }
        }
        if ids().any(|id| id.starts_with("crash")) {
            return;
        }
        for held in &claims {
            let mut items = ack_items(held, usize::MAX);
            let Some(first) =
                items.first_mut().filter(|first| first.transaction_id.starts_with("reject"))
            else {
                if self.ack_jobs(WORKER, items, None).await {
                    ledger.completed.extend(held.messages.iter().map(|(_, id)| id.clone()));
                }
                continue;
            };
            first.status = AckStatus::Failed;
            let requested = (self.rng.below(3) == 0).then_some(REQUESTED_DELAY_MS);
            if self.ack_jobs(WORKER, vec![first.clone()], requested).await {
                let failures = ledger.failures.entry(first.transaction_id.clone()).or_default();
                let policy_ms = (DELAY_MS.unsigned_abs() << *failures).min(DELAY_MAX_MS) * 3 / 4;
                *failures += 1;
                ledger.waits.insert(
                    held.partition,
                    time.plus_millis(requested.unwrap_or(policy_ms).into()),
                );
            }
        }
    }

    async fn audit(&mut self, ledger: &mut Ledger) {
        for held in self.pop_from(QUEUE, AUDIT).await.unwrap_or_default().0 {
            for (_, id) in &held.messages {
                self.require(!id.starts_with("dlq:"), "R4 a copy reached another group", id);
                ledger.audited.insert(id.clone());
            }
            self.ack_jobs(AUDIT, ack_items(&held, usize::MAX), None).await;
        }
    }

    async fn replay_dead_letter(&self, ledger: &mut Ledger) {
        let Some((letter, partition)) = self
            .on_leader(|state| {
                // The other group reaches the limit only if its responses are lost.
                let all = state.queue(TENANT, QUEUE)?.dead_letters().map(|row| &row.letter);
                ledger.audited.extend(
                    all.filter(|letter| letter.group == AUDIT)
                        .map(|letter| letter.transaction_id.clone()),
                );
                let letter = first_dead_letter(state)?;
                Some((
                    letter.clone(),
                    state.partition_name(state.partition(letter.partition)?).to_owned(),
                ))
            })
            .flatten()
        else {
            return;
        };
        let id = &letter.transaction_id;
        let deliveries = ledger.deliveries.get(id).unwrap_or(&0) + ledger.lost_pops;
        self.require(
            deliveries >= MAX_DELIVERIES && !ledger.completed.contains(id),
            "R3 dead-lettered without cause",
            id,
        );
        match ledger.dead.insert(id.clone(), letter.id) {
            Some(known) => self.require(known == letter.id, "R5 dead-lettered twice", id),
            None => self.judge().count("delivery limits reached"),
        }
        let copy = (partition.clone(), format!("dlq:{}", letter.id), letter.payload.to_vec());
        self.judge().push_begins(&(QUEUE.to_owned(), partition), &copy.1, &copy.2);
        let command = |node: &LiveNode, reply| {
            let mut transaction =
                PreparedTransaction::new(TENANT, prepared(node, QUEUE, &[copy])?.parts);
            transaction.letters.push(ReplayedLetter {
                queue: QUEUE.to_owned(),
                id: letter.id,
                only_for: Some((WORKER.to_owned(), (0, 0))),
            });
            Ok(Command::Commit(Box::new(transaction), reply))
        };
        match self.call("a replay", command).await {
            Some(TransactionOutcome::Committed { .. }) => {
                self.judge().count("group replays");
            }
            Some(TransactionOutcome::LetterGone) | None => {}
            Some(refused) => {
                self.judge().violated(format!("R4 a replay was refused: {refused:?}"));
            }
        }
    }

    /// The claims of a pop, and the time of the last entry that its node had applied when it responded.
    pub(super) async fn pop_from(
        &mut self,
        queue: &str,
        group: &str,
    ) -> Option<(Vec<Held>, Micros)> {
        self.made += 1;
        let (token, mut state) = ((self.number << 32) + self.made, None);
        let request = leased_pop(queue, group, 4, 2);
        let command = |node: &LiveNode, reply| {
            state = Some(node.state.clone());
            Ok(Command::Consume(token, request.into(), reply))
        };
        let Some(granted) = self.call("a pop", command).await else {
            // Without a leader nothing was sent.
            return state.is_none().then(Default::default);
        };
        Some((self.held_of(&granted), state?.read().last_now()))
    }

    pub(super) fn held_of(&self, granted: &queen_broker::cycle::PopGranted) -> Vec<Held> {
        let claims = granted.claims.iter().map(|claim| {
            let found = messages_of(&claim.records)
                .inspect_err(|error| self.require(false, "R2 unreadable records", error));
            let found = found
                .into_iter()
                .flatten()
                .filter(|(offset, _)| *offset >= claim.first.0)
                .take(claim.count);
            let messages =
                found.map(|(offset, message)| (offset, message.transaction_id)).collect();
            Held { partition: claim.partition, lease: granted.lease, messages }
        });
        claims.collect()
    }

    /// Whether the ack is confirmed and dead-lettered nothing.
    async fn ack_jobs(&self, group: &str, mut items: Vec<Ack>, delay_ms: Option<u32>) -> bool {
        if let Some(first) = items.first_mut() {
            first.delay_ms = delay_ms;
        }
        let command = |_: &LiveNode, reply| {
            Ok(Command::Acknowledge(Acks::new(TENANT, group.to_owned(), items), reply))
        };
        let Some(results) = self.call("an ack", command).await else { return false };
        results.iter().all(|result| result.as_ref().is_ok_and(|done| !done.dead_lettered))
    }
}

fn first_dead_letter(state: &State) -> Option<&DlqInsert> {
    state
        .queue(TENANT, QUEUE)?
        .dead_letters()
        .map(|row| &row.letter)
        .find(|letter| letter.group == WORKER)
}

fn is_drained(state: &State) -> bool {
    let Some(queue) = state.queue(TENANT, QUEUE) else { return false };
    let is_done = |id, group| {
        let cursor = queue.group(group).and_then(|group| state.cursor(id, group.number));
        cursor.map(|cursor| cursor.committed) == state.partition(id).map(|row| row.last_offset)
    };
    first_dead_letter(state).is_none()
        && queue.partitions().all(|id| is_done(id, WORKER) && is_done(id, AUDIT))
}
