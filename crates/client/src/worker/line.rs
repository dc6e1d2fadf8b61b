//! Acks or commits that wait for room in a request, and the pop that such a request makes for their slots.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::gate::Pass;
use super::poll::{self, Popped};
use super::pop_keys::PopKey;
use super::settle::attempt_timeout;
use super::slots::Slot;
use super::{Running, lane};
use crate::clock::Moment;
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::transport::Request;

const REQUEST_BYTES: usize = 1 << 20;
const MAY_WAIT_HEADER: &str = "queen-ack-may-wait";

pub(super) trait Item: Sized + Send + Sync + 'static {
    type Outcome: Send;
    /// The API's limit for one request.
    const COUNT_MAX: usize;

    fn line(worker: &Running) -> &Line<Self>;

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
    senders: usize,
}

impl<I: Item> Default for Line<I> {
    fn default() -> Self {
        Self(Mutex::new(State { waiting: VecDeque::new(), senders: 0 }))
    }
}

/// The result of one attempt, and the slot if no new lane has taken it.
type Reply<I> = (Result<<I as Item>::Outcome, Error>, Option<Slot>);

struct Waiting<I: Item> {
    item: I,
    slot: Option<Slot>,
    reply: oneshot::Sender<Reply<I>>,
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
    line.waiting.push_back(waiting);
    let pops = usize::from(worker.options.concurrency).div_ceil(poll::PARTITIONS_MAX);
    if line.senders < worker.connection.options.requests_max().max(pops) {
        line.senders += 1;
        let worker = Arc::clone(worker);
        tokio::spawn(async move {
            while let Some(batch) = next_batch::<I>(&worker).await {
                send(&worker, batch).await;
            }
        });
    }
}

async fn next_batch<I: Item>(worker: &Running) -> Option<Vec<Waiting<I>>> {
    // Handlers end on other threads, so their acks arrive one by one. A request for the first few would make the others
    // wait for its response.
    let count_max = worker.connection.options.batch_size.min(I::COUNT_MAX);
    let (waiting, mut before) = (|| lock(&I::line(worker).0).waiting.len(), 0);
    while (before + 1..count_max).contains(&waiting()) {
        before = waiting();
        yield_now().await;
    }
    let (mut line, mut bytes, mut slots) = (lock(&I::line(worker).0), 0, 0);
    // A request frees no more slots than it can pop for.
    let fits = |it: &&Waiting<I>| {
        (bytes, slots) = (bytes + it.item.bytes(), slots + usize::from(it.slot.is_some()));
        bytes <= REQUEST_BYTES && slots <= poll::PARTITIONS_MAX
    };
    let count = line.waiting.iter().take(count_max).take_while(fits).count();
    let count = count.max(1).min(line.waiting.len());
    line.senders -= usize::from(count == 0);
    (count > 0).then(|| line.waiting.drain(..count).collect())
}

async fn send<I: Item>(worker: &Arc<Running>, batch: Vec<Waiting<I>>) {
    let (mut items, mut replies, mut slots) = (Vec::new(), Vec::new(), Vec::new());
    for Waiting { item, slot, reply } in batch {
        items.push(item);
        replies.push((reply, slot.is_some()));
        slots.extend(slot);
    }
    let results = I::send(worker, &items, &mut slots).await;
    for ((reply, had_slot), result) in replies.into_iter().zip(results) {
        // The lane is gone only if the runtime shuts down.
        drop(reply.send((result, had_slot.then(|| slots.pop()).flatten())));
    }
}

/// Allows a request to pop for these slots.
pub(super) fn pop_pass<'a>(worker: &'a Running, slots: &[Slot]) -> Option<Pass<'a>> {
    let wants_pop = !worker.control.is_stopping() && worker.slots.is_pop_wanted(slots.len());
    wants_pop.then(|| worker.gate.try_pass()).flatten()
}

/// Sends a body to the variant of a route that also pops, and starts the new lanes.
pub(super) async fn send_and_pop<T: DeserializeOwned>(
    worker: &Arc<Running>,
    (route, body): (&[&str], String),
    (slots, items): (&mut Vec<Slot>, usize),
    is_complete: impl Fn(&T) -> bool,
) -> Result<T, Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Response<T> {
        result: T,
        next: Option<Popped>,
        /// The plain pop that follows reports an error that persists.
        next_error: Option<IgnoredAny>,
    }
    let options = &worker.options;
    let request = Request::post(&[route, &["pop", &options.queue]].concat()).text(body);
    let request = request.with_some("partition", options.partition.as_ref());
    let (partitions, may_wait) = worker.slots.begin_ack(slots, items);
    let (mut request, requested) = (poll::popping(worker, request, partitions), Moment::now());
    if may_wait {
        request.headers.push((MAY_WAIT_HEADER, "true".to_owned()));
    }
    let key = PopKey::add_to(&mut request);
    let is_complete = |response: &Response<T>| is_complete(&response.result);
    let response = worker.attempt_expecting(&request, attempt_timeout(worker), is_complete).await;
    let popped = response.as_ref().ok().and_then(|it| it.next.as_ref());
    worker.slots.end_ack(popped.is_some_and(|it| it.partitions >= partitions));
    let Response { result, next, next_error } = match response {
        Ok(response) => response,
        Err(error) => {
            key.failed(worker, &error);
            return Err(error);
        }
    };
    if next_error.is_some() {
        key.release_later(worker);
    } else if let Some(popped) = next {
        lane::start(worker, popped, requested, slots);
    }
    Ok(result)
}
