//! The buffer of pushes, and the tasks that send it in batches.
//!
//! A partition is in at most one request at a time. That keeps its order through repetitions.

mod batch;
mod buffer;
mod item;
pub(crate) mod receipt;
mod repeater;
mod unread;

use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures_util::future::{Either, select};
use tokio::sync::Semaphore;
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

use crate::connection::{Connection, not_sent};
use crate::error::Error;
use crate::push::Push;
use crate::repeats::Repeats;
use crate::{lock, new_id};
use buffer::Buffer;
use item::{Item, Key, behind};
use receipt::{Pushed, Receipt};
use unread::UnreadFailures;

pub(crate) struct Producer {
    connection: Arc<Connection>,
    /// Whether it sends jobs of a kind, which have a route of their own.
    has_jobs: bool,
    /// Callers enter one at a time, in the order of their arrival.
    entrance: Arc<tokio::sync::Mutex<()>>,
    /// The free bytes of the buffer.
    room: Arc<Semaphore>,
    buffer: Mutex<Buffer>,
    /// Each element has the first items of one partition, whose others stay in the buffer.
    repeats: Repeats<Vec<Item>>,
    unread: Arc<Mutex<UnreadFailures>>,
}

impl Producer {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        let room = Arc::new(Semaphore::new(connection.options.buffer_bytes as usize));
        Self {
            connection,
            entrance: Arc::default(),
            has_jobs: false,
            room,
            buffer: Mutex::default(),
            repeats: Repeats::default(),
            unread: Arc::default(),
        }
    }

    /// A producer of jobs that shares this one's room, so that closing either waits for both.
    pub(crate) fn for_jobs(&self) -> Self {
        let (entrance, room) = (Arc::clone(&self.entrance), Arc::clone(&self.room));
        let unread = Arc::clone(&self.unread);
        Self { has_jobs: true, entrance, room, unread, ..Self::new(Arc::clone(&self.connection)) }
    }

    /// Dropping the future withdraws the message, unless it has been sent.
    pub(crate) async fn push(self: &Arc<Self>, push: Push) -> Result<Pushed, Error> {
        let (item, receipt) = self.prepare(push)?;
        let key = Arc::clone(&item.key);
        let number = self.enter(item.withdrawable()).await?;
        let mut pending = Pending { producer: self, receipt, place: Some((key, number)) };
        let result = (&mut pending.receipt).await;
        pending.place = None;
        result
    }

    pub(crate) async fn enqueue(self: &Arc<Self>, push: Push) -> Result<Receipt, Error> {
        let (item, receipt) = self.prepare(push)?;
        self.enter(item.reported_to(Arc::clone(&self.unread))).await.map(|_| receipt)
    }

    pub(crate) async fn close(&self) -> Result<(), Error> {
        let _entrance = self.entrance.lock().await;
        let _all = self.room.acquire_many(self.connection.options.buffer_bytes).await;
        self.room.close();
        lock(&self.unread).take()
    }

    fn prepare(&self, push: Push) -> Result<(Item, Receipt), Error> {
        let id = push.transaction_id.clone().unwrap_or_else(new_id);
        let bytes_max = self.connection.options.buffer_bytes;
        let encoded = encode(push, &id).and_then(|(push, json)| match json {
            json if json.len() <= bytes_max as usize => Ok((push, json)),
            json => Err(Error::invalid(format!(
                "the message has {} bytes, and the buffer {bytes_max}",
                json.len()
            ))),
        });
        let (push, json) = encoded.map_err(|error| error.of_push(&id))?;
        Ok(Item::new(push, id, json, self.connection.deadline()))
    }

    /// Waits for room, and adds the item. Returns its number.
    async fn enter(self: &Arc<Self>, item: Item) -> Result<u64, Error> {
        let options = &self.connection.options;
        // With a minimum size, the limit on bytes also limits the number of messages.
        let bytes = u32::try_from(item.json.len()).unwrap_or(u32::MAX);
        let bytes = bytes.max(options.buffer_bytes / options.buffer_messages);
        if let Ok(_entrance) = self.entrance.try_lock()
            && let Ok(room) = Arc::clone(&self.room).try_acquire_many_owned(bytes)
        {
            let added = lock(&self.buffer).add(item, room);
            self.add_sender();
            return Ok(added);
        }
        let (ticket, mut blocked) = lock(&self.buffer).start_waiting(&item.key);
        let _waiting = Waiting { producer: self, ticket };
        let turn = timeout(item.deadline.remaining(), async {
            let entrance = self.entrance.lock().await;
            (entrance, Arc::clone(&self.room).acquire_many_owned(bytes).await)
        });
        // A yield for Tokio's budget would let a later call of the same task enter first.
        let turn = match unconstrained(select(&mut blocked, pin!(turn))).await {
            Either::Left((error, _)) => {
                return Err(error.unwrap_or_else(|_| not_sent()).of_push(&item.id));
            }
            Either::Right((turn, _)) => turn,
        };
        let mut buffer = lock(&self.buffer);
        // An earlier push can have failed since the turn came.
        let error = match (blocked.try_recv(), turn) {
            (Ok(error), _) => error,
            (_, Ok((_entrance, Ok(room)))) => {
                let added = buffer.add(item, room);
                drop(buffer);
                self.add_sender();
                return Ok(added);
            }
            (_, Ok((_, Err(_)))) => Error::invalid("the client is closed"),
            (_, Err(_)) => {
                buffer.fail_waiting(|key| *key == item.key, &behind(&not_sent()));
                not_sent()
            }
        };
        Err(error.of_push(&item.id))
    }

    fn add_sender(self: &Arc<Self>) {
        if lock(&self.buffer).add_sender(self.connection.options.requests_max()) {
            let sender = Sender { producer: Arc::clone(self), keys: Vec::new(), has_ended: false };
            tokio::spawn(sender.run());
        }
    }
}

/// Returns the message with the partition in whose order it is sent, and its JSON.
fn encode(mut push: Push, id: &str) -> Result<(Push, String), Error> {
    let Some(terms) = push.job.take() else {
        let push = push.placed(id)?;
        return push.to_item(id).map(|json| (push, json));
    };
    // The broker makes the key the ID of a job that has none.
    let key = if push.transaction_id.is_some() { &new_id() } else { id };
    let json = terms.encode(&push, push.transaction_id.as_deref(), Some(key))?;
    push.partition = terms.lane(&push, id);
    Ok((push, json))
}

/// A caller that waits for room.
struct Waiting<'a> {
    producer: &'a Producer,
    ticket: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(&self.producer.buffer).stop_waiting(self.ticket);
    }
}

/// A buffered push whose caller waits for the result.
struct Pending<'a> {
    producer: &'a Producer,
    receipt: Receipt,
    /// The partition and the item's number, until the result has arrived.
    place: Option<(Key, u64)>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some((key, number)) = self.place.take() {
            // A sender that has already taken the item sees this before its next attempt.
            self.receipt.close();
            lock(&self.producer.buffer).withdraw(&key, number);
        }
    }
}

/// A task that sends one batch after another, until no partition is ready.
struct Sender {
    producer: Arc<Producer>,
    /// The partitions of its batch.
    keys: Vec<Key>,
    has_ended: bool,
}

impl Sender {
    async fn run(mut self) {
        loop {
            let batch_size = self.producer.connection.options.batch_size;
            let items = lock(&self.producer.buffer).next_batch(&mut self.keys, batch_size);
            self.has_ended = items.is_empty();
            if self.has_ended {
                return;
            }
            self.producer.add_sender();
            let open = batch::send(&self.producer, items, None).await;
            repeater::add(&self.producer, open, &mut self.keys);
        }
    }
}

impl Drop for Sender {
    /// A runtime drops its tasks when it shuts down. The client must still work on another one.
    fn drop(&mut self) {
        if !self.has_ended {
            let unsent = lock(&self.producer.buffer).lose_sender(&self.keys);
            batch::fail_at_shutdown(unsent);
        }
    }
}
