//! A worker's acks or commits that wait for room in a request (rule W3).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::ack_pool::AckPool;
use super::slots::Slot;
use super::{Running, poll};
use crate::error::{Error, ErrorKind};
use crate::lock;

pub(super) const REQUEST_BYTES: usize = 1 << 20;

pub(super) trait Item: Sized + Send + Sync + 'static {
    type Outcome: Send;
    /// The API's limit for one request.
    const COUNT_MAX: usize;

    fn line(worker: &Running) -> &Line<Self>;

    /// The pool that sends the line's items, if they share requests with other workers now.
    fn pool(worker: &Running) -> Option<&AckPool>;

    fn bytes(&self) -> usize;

    /// Makes one attempt, and returns a result for each item. It takes the slots for which it pops.
    fn send(
        worker: &Arc<Running>,
        items: &[Self],
        slots: &mut Vec<Slot>,
    ) -> impl Future<Output = Vec<Result<Self::Outcome, Error>>> + Send;
}

pub(super) struct Line<I: Item>(Mutex<State<I>>);

struct State<I: Item> {
    waiting: VecDeque<Waiting<I>>,
    /// The batches in flight, and those that a task or the pool has yet to take.
    batches: usize,
    /// Whether the pool has yet to take a batch.
    is_offered: bool,
}

impl<I: Item> Default for Line<I> {
    fn default() -> Self {
        Self(Mutex::new(State { waiting: VecDeque::new(), batches: 0, is_offered: false }))
    }
}

impl<I: Item> Line<I> {
    pub(super) fn len(&self) -> usize {
        lock(&self.0).waiting.len()
    }

    /// Whether a waiting item keeps another job from running.
    pub(super) fn is_urgent(&self) -> bool {
        lock(&self.0).waiting.iter().any(Waiting::keeps_seat)
    }
}

/// The result of one attempt, and the slot if no new lane has taken it.
type Reply<I> = (Result<<I as Item>::Outcome, Error>, Option<Slot>);

struct Waiting<I: Item> {
    item: I,
    slot: Option<Slot>,
    reply: oneshot::Sender<Reply<I>>,
}

impl<I: Item> Waiting<I> {
    fn keeps_seat(&self) -> bool {
        !self.slot.as_ref().is_some_and(Slot::is_finished)
    }
}

/// Sends an item once, in the next request. That can pop for the slot, and then takes it.
pub(super) async fn submit<I: Item>(
    worker: &Arc<Running>,
    item: I,
    slot: &mut Option<Slot>,
    may_pop: bool,
) -> Result<I::Outcome, Error> {
    let (reply, response) = oneshot::channel();
    add(worker, Waiting { item, slot: slot.take_if(|_| may_pop), reply });
    let ended = || Error::new(ErrorKind::Other, "the task that sends acks has ended");
    let (result, returned) = response.await.unwrap_or_else(|_| (Err(ended()), None));
    *slot = slot.take().or(returned);
    result
}

fn add<I: Item>(worker: &Arc<Running>, waiting: Waiting<I>) {
    let mut line = lock(&I::line(worker).0);
    let shortens_hold = line.is_offered && waiting.keeps_seat();
    line.waiting.push_back(waiting);
    drop(line);
    if shortens_hold {
        worker.connection.acks.wake();
    }
    dispatch::<I>(worker);
}

/// How many requests of one line may be in flight.
pub(super) fn requests_max(worker: &Running) -> usize {
    let pops = usize::from(worker.options.concurrency).div_ceil(poll::PARTITIONS_MAX);
    worker.connection.options.requests_max().max(pops)
}

/// Arranges a request for the waiting items, if the worker has room for one.
pub(super) fn dispatch<I: Item>(worker: &Arc<Running>) {
    // The pool locks lines while it holds its own lock, so it is never called under a line's.
    let pool = I::pool(worker);
    let mut line = lock(&I::line(worker).0);
    if line.waiting.is_empty() || line.is_offered || line.batches >= requests_max(worker) {
        return;
    }
    line.batches += 1;
    line.is_offered = pool.is_some();
    drop(line);
    let worker = Arc::clone(worker);
    if let Some(pool) = pool {
        return pool.offer(worker);
    }
    tokio::spawn(async move {
        let count_max = worker.connection.options.batch_size.min(I::COUNT_MAX);
        gather(count_max, || I::line(&worker).len()).await;
        Batch::<I>::take(worker, count_max).send().await;
    });
}

/// Yields until the number of waiting items is enough, or stops growing.
///
/// Handlers end on other threads, so their acks arrive one by one. A request for the first few
/// would make the others wait for its response.
pub(super) async fn gather(enough: usize, waiting: impl Fn() -> usize) {
    let mut before = 0;
    while (before + 1..enough).contains(&waiting()) {
        before = waiting();
        yield_now().await;
    }
}

/// One worker's items in one request. Dropping it makes room for the line's next batch.
pub(super) struct Batch<I: Item> {
    pub(super) worker: Arc<Running>,
    /// It is empty if another batch has taken them all.
    pub(super) items: Vec<I>,
    pub(super) slots: Vec<Slot>,
    /// For each item, its lane and whether that has given its slot.
    replies: Vec<(oneshot::Sender<Reply<I>>, bool)>,
}

impl<I: Item> Batch<I> {
    /// Takes the batch that the line has offered to the pool. [`dispatch`] must follow.
    pub(super) fn take_offered(worker: Arc<Running>, count_max: usize) -> Self {
        let batch = Self::take(worker, count_max);
        lock(&I::line(&batch.worker).0).is_offered = false;
        batch
    }

    fn take(worker: Arc<Running>, count_max: usize) -> Self {
        let mut line = lock(&I::line(&worker).0);
        let (mut bytes, mut freed) = (0, 0);
        // A request frees no more slots than it can pop for.
        let fits = |it: &&Waiting<I>| {
            bytes += it.item.bytes();
            freed += usize::from(it.slot.is_some());
            bytes <= REQUEST_BYTES && freed <= poll::PARTITIONS_MAX
        };
        let count = line.waiting.iter().take(count_max).take_while(fits).count();
        let count = count.max(1).min(line.waiting.len());
        let (mut items, mut replies, mut slots) = (Vec::new(), Vec::new(), Vec::new());
        for Waiting { item, slot, reply } in line.waiting.drain(..count) {
            items.push(item);
            replies.push((reply, slot.is_some()));
            slots.extend(slot);
        }
        drop(line);
        Self { worker, items, slots, replies }
    }

    /// Sends it by the worker's own route.
    pub(super) async fn send(mut self) {
        if !self.items.is_empty() {
            let results = I::send(&self.worker, &self.items, &mut self.slots).await;
            self.reply(results);
        }
    }

    /// Gives each item its result.
    pub(super) fn reply(mut self, results: Vec<Result<I::Outcome, Error>>) {
        for ((reply, had_slot), result) in self.replies.drain(..).zip(results) {
            // The lane is gone only if the runtime shuts down.
            drop(reply.send((result, had_slot.then(|| self.slots.pop()).flatten())));
        }
    }
}

impl<I: Item> Drop for Batch<I> {
    fn drop(&mut self) {
        lock(&I::line(&self.worker).0).batches -= 1;
        dispatch::<I>(&self.worker);
    }
}
