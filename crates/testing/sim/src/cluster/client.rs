//! Clients of a cluster: each a task of its own that calls the API of a node, and tells the judge what it was answered.

mod batches;
mod calls;
mod compaction;
mod control;
mod filters;
mod idempotency;
pub(super) mod job_batches;
pub(super) mod lifetimes;
mod limits;
mod locks;
mod lost_pops;
mod open_transactions;
mod operator;
pub(super) mod retries;
pub(super) mod schedules;
mod spares;
mod stream;
mod unordered;
pub(super) mod volumes;

use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{
    Ack, AckStatus, GroupAck, KvOutcome, KvResult, NewMessage, PopAnswer, PopRequest, PushAnswer,
    PushStatus, Pushes, Transaction, TransactionAnswer,
};
use queen_record::ids::{PartitionId, Tenant, Uuid};
use queen_sim_judge::{Delivery, Judge, output_of};
use tokio::time::sleep;

use super::world::World;
use crate::calls::{message, pop, timer};
use crate::client::keys;
use crate::rng::Rng;
pub(crate) use batches::batch_keys;
use calls::CALL_MAX;
pub(crate) use operator::{OPERATED, check_operations};
pub(crate) use stream::counted;

/// A push may take longer than other calls, so that its node can repeat it after an election.
const PUSH_WITHIN: Duration = Duration::from_secs(6);
/// How long a claim holds, as pops ask for it.
pub(crate) const LEASE_SECONDS: i32 = 2;
/// Messages of one push at most.
const PUSH_MAX: u64 = 4;
/// Tries of one push.
const TRIES_MAX: u64 = 8;

/// What a client works on.
#[derive(Clone, Debug)]
pub(crate) struct Work {
    /// Partitions of a queue.
    pub lanes: u64,
    /// Time between two calls, at most.
    pub pause_ms: u64,
}

/// A client.
pub(crate) struct Client {
    /// The cluster.
    pub world: World,
    /// Its number.
    pub number: u64,
    /// Its chance.
    pub rng: Rng,
    /// What it works on.
    pub work: Work,
    /// How many pushes, or pops, it has made.
    pub made: u64,
    /// The queue that timers push to.
    pub later: &'static str,
}

/// The partition, the transactionId and the payload of a message.
type Item = (String, String, Vec<u8>);

/// A claim that a pop brought.
#[derive(Debug)]
struct Held {
    partition: PartitionId,
    name: String,
    lease: Option<Uuid>,
    messages: Vec<(u64, String)>,
}

impl Client {
    fn judge(&self) -> &Judge {
        &self.world.watchers.judge
    }

    async fn pause(&mut self) {
        let ms = 1 + self.rng.below(self.work.pause_ms);
        sleep(Duration::from_millis(ms)).await;
    }

    /// Adds one to a key again and again until the run ends.
    pub(crate) async fn tally(mut self, key: &'static str) {
        while !self.world.is_over() {
            self.pause().await;
            self.add_one(key).await;
        }
    }

    async fn add_one(&mut self, key: &str) {
        let mut call = self.repeated();
        self.judge().sum_begins();
        let ops = [keys::incr(key)];
        let Some(outcome) = self.repeat_keys("a sum", &mut call, 400, &ops).await else {
            return;
        };
        let value = match &outcome {
            KvOutcome::Done(results) => results.first(),
            KvOutcome::Refused(_) => None,
        };
        let Some(KvResult::Judged { done: Ok(()), value: Some(value), .. }) = value else {
            return self.judge().violated(format!("a sum came to {outcome:?}"));
        };
        let value = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
        self.judge().summed(value.unwrap_or(0), call.is_unsure);
    }

    /// Pushes to random partitions of a queue until the run ends, some of it again.
    pub(crate) async fn push(mut self, queue: &'static str) {
        let mut known: Vec<Vec<(String, String, Vec<u8>)>> = Vec::new();
        while !self.world.is_over() {
            self.pause().await;
            let again = self.rng.below(8) == 0 && !known.is_empty();
            let items = if again {
                self.rng.pick(&known).cloned().unwrap_or_default()
            } else {
                self.new_items()
            };
            let mut is_known = false;
            for _ in 0..TRIES_MAX {
                is_known = self.push_once(queue, &items).await;
                if is_known || self.rng.below(10) == 0 {
                    break;
                }
                sleep(Duration::from_millis(50 + self.rng.below(200))).await;
            }
            if is_known && !again && known.len() < 64 {
                known.push(items);
            }
        }
    }

    fn new_items(&mut self) -> Vec<(String, String, Vec<u8>)> {
        let count = 1 + self.rng.below(PUSH_MAX);
        (0..count)
            .map(|_| {
                self.made += 1;
                let lane = format!("lane {}", self.rng.below(self.work.lanes));
                let len = usize::try_from(self.rng.below(160)).unwrap_or(0);
                (lane, format!("{} of {}", self.made, self.number), self.rng.bytes(len))
            })
            .collect()
    }

    /// Sends a push to any node. Returns whether it was confirmed.
    async fn push_once(&self, queue: &str, items: &[Item]) -> bool {
        let mut is_first = true;
        for (lane, id, payload) in items {
            is_first &= self.judge().push_begins(&(queue.to_owned(), lane.clone()), id, payload);
        }
        let Some(answers) = self.send_push(queue, items).await else { return false };
        for ((lane, id, _), answer) in items.iter().zip(&answers) {
            let is_queued = matches!(answer.status, PushStatus::Queued(_));
            self.require(is_queued || !is_first, "J2 a new message is answered as a duplicate", id);
            self.note_push(&(queue.to_owned(), lane.clone()), id, answer);
        }
        self.judge().count("pushes");
        true
    }

    async fn send_push(&self, queue: &str, items: &[Item]) -> Option<Vec<PushAnswer>> {
        let node = self.reach(self.world.any()).await?;
        let is_follower = !node.leads();
        let messages = messages(queue, items);
        let request = calls::new_request(&node);
        let push = node.api.push(Tenant::DEFAULT, Pushes::Items(&messages), request, PUSH_WITHIN);
        let answers = self.wait_within(&node, "a push", PUSH_WITHIN, push).await?;
        self.require(answers.len() == items.len(), "J1 a push lacks answers", queue);
        if is_follower {
            self.judge().count("pushes through a follower");
        }
        Some(answers)
    }

    fn note_push(&self, lane: &(String, String), id: &str, answer: &PushAnswer) {
        match &answer.status {
            PushStatus::Queued(offset) => self.judge().pushed(lane, id, offset.0, false),
            PushStatus::Duplicate(offset) => {
                self.judge().count("duplicates");
                self.judge().pushed(lane, id, offset.0, true);
            }
            PushStatus::Timer(_) | PushStatus::Elsewhere(..) | PushStatus::LeftOut => {
                self.judge().violated(format!("{id} has become a timer"));
            }
            PushStatus::Refused(refusal) => {
                self.judge().violated(format!("{id} is refused: {refusal}"));
            }
        }
    }

    /// Pops and acknowledges until the run ends: all, a part, or nothing of what came.
    pub(crate) async fn consume(mut self, queue: &'static str, group: &'static str) {
        while !self.world.is_over() {
            self.pause().await;
            let batch = 1 + self.rng.below(12);
            let claims = self.pop(queue, group, batch, 2).await.unwrap_or_default();
            for held in claims {
                match self.rng.below(8) {
                    // It dies: the lease runs out.
                    0 => {}
                    1 => {
                        let half = held.messages.len().div_ceil(2);
                        self.acknowledge(group, &held, half).await;
                    }
                    _ => {
                        self.acknowledge(group, &held, held.messages.len()).await;
                    }
                }
            }
        }
    }

    /// Repeats a step, which says how many claims it took, until nothing more comes; whether it came to that.
    async fn until_empty(
        &mut self,
        steps_max: u32,
        step: impl AsyncFn(&mut Self) -> Option<usize>,
    ) -> bool {
        let (mut empty, patience) = (0, self.patience());
        for _ in 0..steps_max {
            match step(self).await {
                Some(0) => {
                    empty += 1;
                    // What somebody died with comes back when its lease has run out.
                    if empty > patience {
                        return true;
                    }
                    sleep(Duration::from_secs(1)).await;
                }
                Some(_) => empty = 0,
                None => sleep(Duration::from_millis(100)).await,
            }
        }
        false
    }

    /// Pops and acknowledges until nothing more comes; whether it came to that.
    pub(crate) async fn drain(&mut self, queue: &str, group: &str) -> bool {
        let step = async |client: &mut Self| {
            let claims = client.pop(queue, group, 50, 4).await?;
            for held in &claims {
                client.acknowledge(group, held, held.messages.len()).await;
            }
            Some(claims.len())
        };
        self.until_empty(2_000, step).await
    }

    /// Seconds after which a lease has run out, by whatever clock.
    fn patience(&self) -> u64 {
        u64::from(LEASE_SECONDS.unsigned_abs()) + self.world.clocks_apart().as_secs() + 2
    }

    /// Takes messages of one queue, and pushes what it makes of them to another in the transaction that acknowledges them.
    pub(crate) async fn pipeline(
        mut self,
        from: &'static str,
        to: &'static str,
        group: &'static str,
    ) {
        while !self.world.is_over() {
            self.pause().await;
            self.step(from, to, group).await;
        }
    }

    /// As `drain`, through the pipeline.
    pub(crate) async fn drain_pipeline(&mut self, from: &str, to: &str, group: &str) -> bool {
        self.until_empty(4_000, async |client| client.step(from, to, group).await).await
    }

    /// One step of it: how many claims it took.
    async fn step(&mut self, from: &str, to: &str, group: &str) -> Option<usize> {
        let claims = self.pop(from, group, 3, 2).await?;
        let count = claims.len();
        if count > 0 {
            self.transact(to, group, &claims).await;
        }
        Some(count)
    }

    async fn transact(&mut self, to: &str, group: &str, claims: &[Held]) {
        let outputs: Vec<(String, String, Vec<u8>)> = claims
            .iter()
            .flat_map(|held| &held.messages)
            .map(|(_, id)| ("made".to_owned(), output_of(id), id.clone().into_bytes()))
            .collect();
        let lane = (to.to_owned(), "made".to_owned());
        // Of each a timer makes another one, later.
        let later = (self.later.to_owned(), "made".to_owned());
        for (_, id, payload) in &outputs {
            self.judge().push_begins(&lane, id, payload);
            self.judge().push_begins(&later, id, payload);
        }
        let mut timers = Vec::new();
        for (partition, id, payload) in &outputs {
            let delay_us = i64::try_from(self.rng.below(1_500_000)).unwrap_or(0);
            timers.push(timer(id, delay_us, message(self.later, partition, id, payload)));
        }
        let mut acks = Vec::new();
        for held in claims {
            self.judge().settles(group, held.partition);
            let items = ack_items(held, held.messages.len()).into_iter();
            acks.extend(items.map(|item| GroupAck::new(group.to_owned(), item)));
        }
        let mut call = self.repeated();
        let messages = messages(to, &outputs);
        let mut request =
            Transaction::new(Tenant::DEFAULT, Pushes::Items(&messages), call.request());
        (request.acks, request.timers) = (acks, timers);
        if let Some(outcome) = self.repeat_commit("a transaction", &mut call, &request).await {
            self.transacted(&lane, group, claims, &outputs, outcome);
        }
    }

    fn transacted(
        &self,
        lane: &(String, String),
        group: &str,
        claims: &[Held],
        outputs: &[(String, String, Vec<u8>)],
        outcome: TransactionAnswer,
    ) {
        match outcome {
            TransactionAnswer::Committed { pushes, .. } => {
                for ((_, id, _), answer) in outputs.iter().zip(&pushes) {
                    self.note_push(lane, id, answer);
                }
                for held in claims {
                    self.acknowledged(group, held, held.messages.len());
                }
                self.judge().count("transactions");
            }
            // A lease that ran out while nobody led.
            _ => self.judge().count("transactions refused"),
        }
    }

    /// What a pop brought; `None` when it was not answered.
    async fn pop(
        &mut self,
        queue: &str,
        group: &str,
        batch: u64,
        partitions: u32,
    ) -> Option<Vec<Held>> {
        let began_us = self.world.watchers.trace.now_us();
        let request =
            leased_pop(queue, group, u32::try_from(batch).unwrap_or(u32::MAX), partitions);
        let node = self.leader().await?;
        let by = (node.node, node.tenure());
        let consumed = self.pop_on(&node, request).await?;
        self.judge().count("pops");
        for claim in &consumed.claims {
            let partition = claim.partition_id;
            for message in &claim.messages {
                self.judge().delivered(&Delivery {
                    group: group.to_owned(),
                    partition,
                    offset: message.offset.0,
                    transaction_id: text(&message.transaction_id),
                    payload: message.data.to_vec(),
                    began_us,
                });
            }
            // The lease began when it was granted, not before the pop.
            let until_us = began_us + u64::from(LEASE_SECONDS.unsigned_abs()) * 1_000_000;
            self.judge().claimed(group, partition, by, until_us);
        }
        Some(held_of(&consumed))
    }

    /// Acknowledges the first messages of a claim; whether all of that was answered well.
    async fn acknowledge(&self, group: &str, held: &Held, count: usize) -> bool {
        self.judge().settles(group, held.partition);
        let Some(answers) = self.ack(group, ack_items(held, count)).await else { return false };
        let is_done = answers.len() == count && answers.iter().all(Result::is_ok);
        if is_done {
            self.judge().count("acks");
            self.acknowledged(group, held, count);
        }
        is_done
    }

    fn acknowledged(&self, group: &str, held: &Held, count: usize) {
        if let Some((last, _)) = held.messages.iter().take(count).next_back() {
            self.judge().acknowledged(group, held.partition, *last);
        }
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn messages<'a>(queue: &'a str, items: &'a [Item]) -> Vec<NewMessage<'a>> {
    items.iter().map(|(lane, id, payload)| message(queue, lane, id, payload)).collect()
}

/// Its timeout is longer than the client waits. Otherwise a lost pop would look like an empty one.
fn leased_pop(queue: &str, group: &str, batch: u32, partitions: u32) -> PopRequest {
    let request = pop(queue, group, batch, partitions);
    PopRequest { lease_seconds: Some(LEASE_SECONDS), timeout: CALL_MAX, ..request }
}

fn held_of(consumed: &PopAnswer) -> Vec<Held> {
    let claims = consumed.claims.iter().map(|claim| Held {
        partition: claim.partition_id,
        name: claim.partition.to_string(),
        lease: consumed.lease,
        messages: claim.messages.iter().map(|it| (it.offset.0, text(&it.transaction_id))).collect(),
    });
    claims.collect()
}

fn ack_items(held: &Held, count: usize) -> Vec<Ack> {
    let item = |(_, transaction_id): &(u64, String)| {
        let lease = held.lease.map(|lease| lease.to_string());
        Ack::new(transaction_id.clone(), Some(held.partition), lease, AckStatus::Completed)
    };
    held.messages.iter().take(count).map(item).collect()
}
