//! Clients of a cluster: each a task of its own that calls whichever node leads, and tells the judge what it was answered.

mod batches;
mod compaction;
mod control;
mod filters;
mod idempotency;
mod limits;
mod locks;
mod open_transactions;
mod retries;
pub(super) mod schedules;
mod stream;

use std::time::Duration;

use queen_broker::api::{
    Ack, AckStatus, Acks, CallError, GroupAck, KvOp, KvOutcome, KvResult, PopRequest, RequestId,
};
use queen_broker::cycle::{
    Command, KvCommand, PopGranted, PreparedTransaction, PushCommand, Reply, TransactionOutcome,
};
use queen_broker::prepare::Prepared;
use queen_planner::push::PushVerdict;
use queen_record::ids::{PartitionId, Tenant, Uuid};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::judge::{Delivery, Judge, output_of};
use super::node::LiveNode;
use super::world::World;
use crate::calls;
use crate::client::keys;
use crate::oracle::messages_of;
use crate::rng::Rng;
pub(crate) use batches::batch_keys;
pub(crate) use stream::counted;

/// How long a call waits for its answer.
const CALL_MAX: Duration = Duration::from_secs(2);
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

/// A call under an id of its own, asked until somebody knows what came of it.
struct Repeated {
    id: Uuid,
    began: Instant,
    is_unsure: bool,
}

impl Repeated {
    fn request(&self) -> RequestId {
        RequestId { id: self.id, asked_before: self.is_unsure.then(|| self.began.elapsed()) }
    }
}

/// A claim that a pop brought.
#[derive(Debug)]
struct Held {
    partition: PartitionId,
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

    /// Asks whoever leads. `None` if the call was not carried out, or nobody knows.
    async fn call<T: Send>(
        &self,
        what: &'static str,
        input: impl FnOnce(&LiveNode, Reply<T>) -> Result<Command, String> + Send,
    ) -> Option<T> {
        self.judge().count("operations");
        let Some(node) = self.world.leader() else {
            sleep(Duration::from_millis(20)).await;
            return None;
        };
        // The way there.
        sleep(Duration::from_millis(1)).await;
        let (reply, answer) = oneshot::channel();
        let input = match input(&node, reply) {
            Ok(input) => input,
            Err(reason) => {
                self.judge().violated(format!("{what} is refused: {reason}"));
                return None;
            }
        };
        node.send(input);
        match timeout(CALL_MAX, answer).await {
            Ok(Ok(Ok(done))) => {
                self.judge().count("answered");
                Some(done)
            }
            // No answer; or whoever leads cannot know it, or not yet.
            Ok(
                Err(_) | Ok(Err(CallError::LeadLost | CallError::Forgotten | CallError::UnderWay)),
            )
            | Err(_) => None,
            Ok(Ok(Err(error))) => {
                self.judge().violated(format!("{what} of client {} failed: {error}", self.number));
                None
            }
        }
    }

    fn repeated(&mut self) -> Repeated {
        self.made += 1;
        let id = (u128::from(self.number) << 64 | u128::from(self.made)).to_le_bytes();
        Repeated { id: Uuid(id), began: Instant::now(), is_unsure: false }
    }

    /// Asks again under the same id, after pauses of up to `pause_ms`, until the outcome is known.
    async fn repeat<T: Send>(
        &mut self,
        what: &'static str,
        call: &mut Repeated,
        pause_ms: u64,
        command: impl Fn(&LiveNode, RequestId, Reply<T>) -> Result<Command, String> + Send + Sync,
    ) -> Option<T> {
        for _ in 0..TRIES_MAX {
            let request = call.request();
            if let Some(done) = self.call(what, |node, reply| command(node, request, reply)).await {
                return Some(done);
            }
            call.is_unsure = true;
            sleep(Duration::from_millis(50 + self.rng.below(pause_ms))).await;
        }
        None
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
        let Some(outcome) = self.repeat("a sum", &mut call, 400, on_keys(&ops)).await else {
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

    async fn push_once(&mut self, queue: &str, items: &[(String, String, Vec<u8>)]) -> bool {
        for (lane, id, payload) in items {
            self.judge().push_begins(&(queue.to_owned(), lane.clone()), id, payload);
        }
        let mut places = Vec::new();
        let made = |node: &LiveNode, reply| {
            // By the node that the call reached, whose clock is another.
            let reached = self.world.any();
            let by = reached.as_deref().unwrap_or(node);
            let Prepared { parts, places: found } = prepared(by, queue, items)?;
            places = found;
            Ok(Command::Push(PushCommand { parts, reply }))
        };
        let Some(answers) = self.call("a push", made).await else { return false };
        for ((lane, id, _), (part, at)) in items.iter().zip(&places) {
            let verdict = match answers.get(*part as usize) {
                Some(Ok(verdicts)) => verdicts.get(*at as usize),
                other => {
                    self.judge().violated(format!("a push was answered {other:?}"));
                    return false;
                }
            };
            self.note_push(&(queue.to_owned(), lane.clone()), id, verdict);
        }
        self.judge().count("pushes");
        true
    }

    fn note_push(&self, lane: &(String, String), id: &str, verdict: Option<&PushVerdict>) {
        match verdict {
            Some(PushVerdict::Queued { offset, .. }) => {
                self.judge().pushed(lane, id, offset.0, false);
            }
            Some(PushVerdict::Duplicate(original)) => {
                self.judge().count("duplicates");
                self.judge().pushed(lane, id, original.offset.0, true);
            }
            None => self.judge().violated(format!("{id} has no answer")),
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
            timers.push(calls::timer(
                id,
                delay_us,
                calls::message(self.later, partition, id, payload),
            ));
        }
        let mut acks = Vec::new();
        for held in claims {
            self.judge().settles(group, held.partition);
            let items = ack_items(held, held.messages.len()).into_iter();
            acks.extend(items.map(|item| GroupAck::new(group.to_owned(), item)));
        }
        let mut call = self.repeated();
        let made = |node: &LiveNode, request, reply| {
            let Prepared { parts, .. } = prepared(node, to, &outputs)?;
            let mut transaction = PreparedTransaction::new(Tenant::DEFAULT, parts);
            transaction.acks.clone_from(&acks);
            transaction.timers.clone_from(&timers);
            transaction.request = Some(request);
            Ok(Command::Commit(Box::new(transaction), reply))
        };
        if let Some(outcome) = self.repeat("a transaction", &mut call, 200, made).await {
            self.transacted(&lane, group, claims, &outputs, outcome);
        }
    }

    fn transacted(
        &self,
        lane: &(String, String),
        group: &str,
        claims: &[Held],
        outputs: &[(String, String, Vec<u8>)],
        outcome: TransactionOutcome,
    ) {
        match outcome {
            TransactionOutcome::Committed { parts, .. } => {
                for ((_, id, _), verdict) in outputs.iter().zip(parts.iter().flatten()) {
                    self.note_push(lane, id, Some(verdict));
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
        self.made += 1;
        let token = (self.number << 32) + self.made;
        let began_us = self.world.watchers.trace.now_us();
        let request =
            leased_pop(queue, group, u32::try_from(batch).unwrap_or(u32::MAX), partitions);
        let mut by = (0, 0);
        let made = |node: &LiveNode, reply| {
            by = (node.node, node.tenure());
            Ok(Command::Consume(token, request.into(), reply))
        };
        let granted = self.call("a pop", made).await?;
        self.judge().count("pops");
        Some(self.take(group, granted, began_us, by))
    }

    fn take(&self, group: &str, granted: PopGranted, began_us: u64, by: (u64, u64)) -> Vec<Held> {
        let mut claims = Vec::new();
        for claim in granted.claims {
            let partition = claim.partition;
            let end = claim.first.0 + claim.count as u64;
            let found = match messages_of(&claim.records) {
                Ok(found) => found,
                Err(error) => {
                    self.judge().violated(format!("a pop's records do not decode: {error}"));
                    continue;
                }
            };
            let mut messages = Vec::new();
            for (offset, found) in found {
                if offset < claim.first.0 || offset >= end {
                    continue;
                }
                self.judge().delivered(&Delivery {
                    group: group.to_owned(),
                    partition,
                    offset,
                    transaction_id: found.transaction_id.clone(),
                    payload: found.payload,
                    began_us,
                });
                messages.push((offset, found.transaction_id));
            }
            if messages.len() != claim.count {
                let due = claim.count;
                self.judge().violated(format!("a pop holds {} messages of {due}", messages.len()));
            }
            // The lease began when it was granted, not before the pop.
            let until_us = began_us + u64::from(LEASE_SECONDS.unsigned_abs()) * 1_000_000;
            self.judge().claimed(group, partition, by, until_us);
            claims.push(Held { partition, lease: granted.lease, messages });
        }
        claims
    }

    /// Acknowledges the first messages of a claim; whether all of that was answered well.
    async fn acknowledge(&self, group: &str, held: &Held, count: usize) -> bool {
        self.judge().settles(group, held.partition);
        let items = ack_items(held, count);
        let made = |_: &LiveNode, reply| {
            let (tenant, group) = (Tenant::DEFAULT, group.to_owned());
            Ok(Command::Acknowledge(Acks::new(tenant, group, items), reply))
        };
        let Some(answers) = self.call("an ack", made).await else { return false };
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

fn prepared(
    node: &LiveNode,
    queue: &str,
    items: &[(String, String, Vec<u8>)],
) -> Result<Prepared, String> {
    let messages = items.iter().map(|(lane, id, payload)| calls::message(queue, lane, id, payload));
    calls::framed(&node.ids, messages)
}

fn leased_pop(queue: &str, group: &str, batch: u32, partitions: u32) -> PopRequest {
    PopRequest { lease_seconds: Some(LEASE_SECONDS), ..calls::pop(queue, group, batch, partitions) }
}

/// The command for operations on keys, for [`Client::repeat`].
fn on_keys(
    ops: &[KvOp],
) -> impl Fn(&LiveNode, RequestId, Reply<KvOutcome>) -> Result<Command, String> {
    move |_, request, reply| {
        let (tenant, ops, request) = (Tenant::DEFAULT, ops.to_vec(), Some(request));
        Ok(Command::Kv(KvCommand { tenant, ops, request, reply }))
    }
}

fn ack_items(held: &Held, count: usize) -> Vec<Ack> {
    let item = |(_, transaction_id): &(u64, String)| {
        let lease = held.lease.map(|lease| lease.to_string());
        Ack::new(transaction_id.clone(), Some(held.partition), lease, AckStatus::Completed)
    };
    held.messages.iter().take(count).map(item).collect()
}
