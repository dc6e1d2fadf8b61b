//! A worker that rejects some messages and crashes on others, and an operator who replays the dead letters to its group.
//!
//! - R1: after a confirmed negative ack, the partition delivers nothing until the shortest delay of the policy has passed.
//! - R2: no message is delivered more than `maxDeliveries` times while its dead letter has room,
//!   unless it was behind another in a batch. It is alone in its pop after a crash, and at the end.
//! - R3: a message is dead-lettered only if it was not completed and can have had `maxDeliveries` deliveries.
//! - R4: a replayed copy reaches the group that failed it, and no other.
//! - R5: in the end both groups have received every confirmed message, and each crashing message was dead-lettered once.
//!
//! Waits are compared in the time of the entries, so the rules hold whatever the clocks do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{Ack, AckStatus, LetterRef, ReplayEnd, ReplayRequest, ReplayTo};
use queen_model::OptionChanges;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_state::State;
use tokio::time::{Instant, sleep};

use super::calls::RoomMark;
use super::{CALL_MAX, Client, Held, ack_items, held_of, leased_pop};

const TENANT: Tenant = Tenant::DEFAULT;
pub(crate) const QUEUE: &str = "jobs";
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
    last_deliveries: BTreeMap<String, RoomMark>,
    failures: BTreeMap<String, u32>,
    dead: BTreeMap<String, Uuid>,
    /// The earliest entry time of each partition's next delivery.
    waits: BTreeMap<PartitionId, Micros>,
    /// Pops of the worker without a response: each may have been a delivery.
    lost_pops: u32,
    /// The offsets at which each transactionId was dead-lettered.
    dead_offsets: BTreeMap<String, BTreeSet<u64>>,
}

/// A replayed copy keeps its transactionId, so the rules know it by its generation.
pub(crate) fn name_of(id: &str, generation: usize) -> String {
    if generation == 0 { id.to_owned() } else { format!("dlq:{generation}:{id}") }
}

impl Ledger {
    fn generation(&self, (offset, id): &(u64, String)) -> usize {
        self.dead_offsets.get(id).map_or(0, |offsets| offsets.range(..offset).count())
    }

    fn names(&self, held: &Held) -> Vec<String> {
        held.messages.iter().map(|message| name_of(&message.1, self.generation(message))).collect()
    }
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
        for copy in ledger.dead_offsets.iter().map(|(id, offsets)| name_of(id, offsets.len())) {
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
        self.configure(QUEUE, changes).await
    }

    async fn work(&mut self, ledger: &mut Ledger) {
        let mark = self.room_mark();
        let Some((claims, time)) = self.pop_from(QUEUE, WORKER).await else {
            ledger.lost_pops += 1;
            return;
        };
        let names: Vec<_> = claims.iter().flat_map(|held| ledger.names(held)).collect();
        let ids = || names.iter();
        let firsts: Vec<_> =
            claims.iter().filter_map(|it| ledger.names(it).into_iter().next()).collect();
        for id in ids() {
            let deliveries = ledger.deliveries.entry(id.clone()).or_default();
            // The rejection of a batch counts only against its first message.
            let is_first = firsts.contains(id);
            *deliveries += u32::from(*deliveries == 0 || is_first);
            let last = ledger.last_deliveries.insert(id.clone(), mark);
            let is_excused = last.is_some_and(|last| self.lacked_room_since(last));
            self.require(*deliveries <= MAX_DELIVERIES || is_excused, "R2 too many deliveries", id);
            let may_share =
                *deliveries == 1 || *deliveries < MAX_DELIVERIES && !id.starts_with("crash");
            self.require(may_share || ids().count() == 1, "R2 redelivered in a batch", id);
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
            let (mut items, names) = (ack_items(held, usize::MAX), ledger.names(held));
            let is_rejected = names.first().is_some_and(|name| name.starts_with("reject"));
            let Some(first) = items.first_mut().filter(|_| is_rejected) else {
                if self.ack_jobs(WORKER, items, None).await {
                    ledger.completed.extend(names);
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
            for id in ledger.names(&held) {
                self.require(!id.starts_with("dlq:"), "R4 a copy reached another group", &id);
                ledger.audited.insert(id);
            }
            self.ack_jobs(AUDIT, ack_items(&held, usize::MAX), None).await;
        }
    }

    async fn replay_dead_letter(&self, ledger: &mut Ledger) {
        let has_any =
            |state: &State| state.queue(TENANT, QUEUE).is_some_and(|it| it.letters().count() > 0);
        if self.on_leader(has_any) != Some(true) {
            return;
        }
        let letters = self.dead_letters(QUEUE).await.unwrap_or_default();
        // The other group reaches the limit only if its responses are lost.
        let audited = letters.iter().filter(|letter| letter.group == AUDIT);
        ledger.audited.extend(audited.map(|letter| letter.transaction_id.clone()));
        let Some(letter) = letters.iter().rfind(|letter| letter.group == WORKER) else { return };
        let message = (letter.offset.unsigned_abs(), letter.transaction_id.clone());
        let generation = ledger.generation(&message);
        let id = &name_of(&message.1, generation);
        let copy = name_of(&message.1, generation + 1);
        ledger.dead_offsets.entry(message.1).or_default().insert(message.0);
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
        let lane = (QUEUE.to_owned(), letter.partition.clone());
        self.judge().push_begins(&lane, &copy, &letter.payload);
        let mut request = ReplayRequest::new(TENANT, LetterRef::Id(letter.id), ReplayTo::default());
        request.is_group_only = true;
        let replayed =
            self.call("a replay", |api| async move { api.replay_letter(request, CALL_MAX).await });
        match replayed.await.flatten().map(|replay| replay.end) {
            Some(ReplayEnd::Moved(_)) => self.judge().count("group replays"),
            None => {}
            Some(refused) => {
                self.judge().violated(format!("R4 a replay was refused: {refused:?}"));
            }
        }
    }

    /// The claims of a pop, and the time of the last entry that its node had applied when it responded.
    pub(super) async fn pop_from(&self, queue: &str, group: &str) -> Option<(Vec<Held>, Micros)> {
        // Without a leader nothing was sent.
        let Some(node) = self.leader().await else { return Some(Default::default()) };
        let consumed = self.pop_on(&node, leased_pop(queue, group, 4, 2)).await?;
        Some((held_of(&consumed), node.state.read().last_now()))
    }

    /// Whether the ack is confirmed and dead-lettered nothing.
    async fn ack_jobs(&self, group: &str, mut items: Vec<Ack>, delay_ms: Option<u32>) -> bool {
        if let Some(first) = items.first_mut() {
            first.delay_ms = delay_ms;
        }
        let Some(results) = self.ack(group, items).await else { return false };
        results.iter().all(|result| result.as_ref().is_ok_and(|done| !done.dead_lettered))
    }
}

fn is_drained(state: &State) -> bool {
    let Some(queue) = state.queue(TENANT, QUEUE) else { return false };
    let is_done = |id, group| {
        let cursor = queue.group(group).and_then(|group| state.cursor(id, group.number));
        cursor.map(|cursor| cursor.committed) == state.partition(id).map(|row| row.last_offset)
    };
    queue.letters().entries_before(None).all(|letter| letter.group() != WORKER)
        && queue.partitions().all(|id| is_done(id, WORKER) && is_done(id, AUDIT))
}
