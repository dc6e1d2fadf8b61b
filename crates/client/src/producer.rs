//! The buffer of pushes, and the tasks that send it in batches.
//!
//! A partition is in at most one request at a time. That keeps its order through repetitions.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use serde::Deserialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::clock::Moment;
use crate::connection::{Connection, not_sent};
use crate::error::{Error, ErrorKind};
use crate::push::Push;
use crate::transport::Request;
use crate::{lock, new_id};

const REQUEST_BYTES_MAX: usize = 1 << 20;

/// A durable message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pushed {
    /// The caller's ID, or the generated one.
    pub transaction_id: String,
    /// The position in the partition.
    pub offset: u64,
    /// Whether the partition already had the caller's ID, possibly from an earlier attempt of this call.
    pub is_duplicate: bool,
}

/// The result of a buffered push.
#[derive(Debug)]
#[must_use = "only the receipt tells whether the message was stored"]
pub struct Receipt(oneshot::Receiver<Result<Pushed, Error>>);

impl Future for Receipt {
    type Output = Result<Pushed, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = |_| Err(Error::no_response("the runtime has shut down"));
        Pin::new(&mut self.0).poll(context).map(|result| result.unwrap_or_else(ended))
    }
}

/// A queue and one of its partitions.
type Key = Arc<(String, String)>;

struct Item {
    key: Key,
    id: String,
    is_id_generated: bool,
    json: String,
    deadline: Moment,
    may_be_stored: bool,
    reply: oneshot::Sender<Result<Pushed, Error>>,
    _room: OwnedSemaphorePermit,
}

impl Item {
    fn fail(self, error: &Error) {
        // The caller may have dropped its receipt.
        _ = self
            .reply
            .send(Err(Error { may_have_taken_effect: self.may_be_stored, ..error.clone() }));
    }
}

#[derive(Deserialize)]
struct ItemResult {
    status: String,
    offset: Option<u64>,
    code: Option<String>,
    error: Option<String>,
}

#[derive(Default)]
struct Buffer {
    /// The unsent items of each partition that is ready or in a request.
    partitions: HashMap<Key, VecDeque<Item>>,
    /// The partitions that have items and are in no request, oldest first.
    ready: VecDeque<Key>,
    senders: usize,
}

pub(crate) struct Producer {
    connection: Arc<Connection>,
    /// Callers enter one at a time, in the order of their arrival.
    entrance: tokio::sync::Mutex<()>,
    /// The free bytes of the buffer.
    room: Arc<Semaphore>,
    buffer: Mutex<Buffer>,
}

impl Producer {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        let room = Arc::new(Semaphore::new(connection.options.buffer_bytes as usize));
        Self { connection, entrance: tokio::sync::Mutex::new(()), room, buffer: Mutex::default() }
    }

    pub(crate) async fn enqueue(self: &Arc<Self>, push: Push) -> Result<Receipt, Error> {
        let (options, deadline) = (&self.connection.options, self.connection.deadline());
        let id = push.transaction_id.clone().unwrap_or_else(new_id);
        let json = push.to_item(&id)?;
        let Some(bytes) = u32::try_from(json.len()).ok().filter(|it| *it <= options.buffer_bytes)
        else {
            let (bytes, max) = (json.len(), options.buffer_bytes);
            return Err(Error::invalid(format!(
                "the message has {bytes} bytes, and the buffer {max}"
            )));
        };
        // With a minimum size, the limit on bytes also limits the number of messages.
        let bytes = bytes.max(options.buffer_bytes / options.buffer_messages);
        let enter = async {
            let _entrance = self.entrance.lock().await;
            let room = Arc::clone(&self.room).acquire_many_owned(bytes).await;
            let (reply, receipt) = oneshot::channel();
            self.add(Item {
                _room: room.map_err(|_| Error::invalid("the client is closed"))?,
                is_id_generated: push.transaction_id.is_none(),
                key: Arc::new((push.queue, push.partition)),
                id,
                json,
                deadline,
                may_be_stored: false,
                reply,
            });
            Ok(Receipt(receipt))
        };
        // A yield for Tokio's budget would let a later call of the same task enter first.
        let enter = tokio::task::coop::unconstrained(enter);
        tokio::time::timeout(deadline.remaining(), enter).await.unwrap_or_else(|_| Err(not_sent()))
    }

    pub(crate) async fn close(&self) {
        let _entrance = self.entrance.lock().await;
        let _all = self.room.acquire_many(self.connection.options.buffer_bytes).await;
        self.room.close();
    }

    fn add(self: &Arc<Self>, item: Item) {
        let mut buffer = lock(&self.buffer);
        if let Some(items) = buffer.partitions.get_mut(&item.key) {
            items.push_back(item);
        } else {
            buffer.ready.push_back(Arc::clone(&item.key));
            buffer.partitions.insert(Arc::clone(&item.key), [item].into());
            self.add_sender(&mut buffer);
        }
    }

    fn add_sender(self: &Arc<Self>, buffer: &mut Buffer) {
        // Senders that have not yet taken their batch are counted too, so without batching there is one per partition.
        if buffer.senders < self.connection.options.requests_max().min(buffer.partitions.len()) {
            buffer.senders += 1;
            tokio::spawn(Arc::clone(self).send_all());
        }
    }

    async fn send_all(self: Arc<Self>) {
        let mut keys = Vec::new();
        while let Some(batch) = self.next_batch(&mut keys) {
            self.send(batch).await;
        }
    }

    /// Returns the partitions in `keys` to the buffer, and replaces them with those of the next batch.
    fn next_batch(self: &Arc<Self>, keys: &mut Vec<Key>) -> Option<Vec<Item>> {
        let mut buffer = lock(&self.buffer);
        for key in keys.drain(..) {
            if buffer.partitions.get(&key).is_some_and(|items| !items.is_empty()) {
                buffer.ready.push_back(key);
            } else {
                buffer.partitions.remove(&key);
            }
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(key) = buffer.ready.pop_front() {
            let (items, before) =
                (buffer.partitions.entry(Arc::clone(&key)).or_default(), batch.len());
            while let Some(item) = items.pop_front_if(|item| {
                let has_room = batch.len() < self.connection.options.batch_size;
                batch.is_empty() || (has_room && bytes + item.json.len() <= REQUEST_BYTES_MAX)
            }) {
                bytes += item.json.len();
                batch.push(item);
            }
            if batch.len() == before {
                buffer.ready.push_front(key);
                self.add_sender(&mut buffer);
                break;
            }
            keys.push(key);
        }
        buffer.senders -= usize::from(batch.is_empty());
        Some(batch).filter(|batch| !batch.is_empty())
    }

    /// Sends a batch until each item has its result. A refused batch is split, to find the items that are at fault.
    async fn send(&self, batch: Vec<Item>) {
        // The last part is sent first.
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            let Some(deadline) = part.iter().map(|item| item.deadline).min() else { continue };
            let request = Request::post(&["push"]).text(body(&part));
            let count = part.len();
            let is_complete = |results: &Vec<ItemResult>| results.len() == count;
            let mut refused =
                match self.connection.call_until(deadline, &request, is_complete).await {
                    Ok(results) => resolve(part, results),
                    Err(error) => {
                        for item in &mut part {
                            item.may_be_stored |= error.may_have_taken_effect;
                        }
                        if !error.is_about_content() || count == 1 {
                            let is_over = |item: &mut Item| {
                                !error.is_transient() || item.deadline.has_passed()
                            };
                            let failed = part.extract_if(.., is_over).collect();
                            parts.push(part);
                            self.give_up(failed, &error, &mut parts);
                            continue;
                        }
                        part
                    }
                };
            parts.push(refused.split_off(refused.len() / 2));
            parts.push(refused);
        }
    }

    /// Fails these items. If one may still be stored, the later ones of its partition fail too, or they could overtake it.
    fn give_up(&self, failed: Vec<Item>, error: &Error, parts: &mut [Vec<Item>]) {
        let unknown = failed.iter().filter(|item| item.may_be_stored);
        let keys: BTreeSet<Key> = unknown.map(|item| Arc::clone(&item.key)).collect();
        let mut behind = Vec::new();
        for part in parts {
            behind.extend(part.extract_if(.., |item| keys.contains(&item.key)));
        }
        let mut buffer = lock(&self.buffer);
        for key in &keys {
            behind.extend(buffer.partitions.get_mut(key).map(std::mem::take).unwrap_or_default());
        }
        drop(buffer);
        let reason = format!("an earlier push to the partition has an unknown outcome: {error}");
        let blocked = Error::new(ErrorKind::Unavailable, reason);
        for item in failed {
            item.fail(error);
        }
        for item in behind {
            item.fail(&blocked);
        }
    }
}

fn body(items: &[Item]) -> String {
    const START: &str = r#"{"items":["#;
    let bytes: usize = items.iter().map(|item| item.json.len() + 1).sum();
    let mut body = String::with_capacity(START.len() + bytes + 2);
    body.push_str(START);
    for (index, item) in items.iter().enumerate() {
        body.push_str(if index == 0 { "" } else { "," });
        body.push_str(&item.json);
    }
    body + "]}"
}

/// Passes on the results. Returns the items that were refused together with others.
fn resolve(part: Vec<Item>, results: Vec<ItemResult>) -> Vec<Item> {
    let (is_alone, mut refused) = (part.len() == 1, Vec::new());
    for (item, ItemResult { status, offset, code, error }) in part.into_iter().zip(results) {
        match offset.filter(|_| status != "error") {
            Some(offset) => {
                let is_duplicate = status == "duplicate" && !item.is_id_generated;
                _ = item.reply.send(Ok(Pushed { transaction_id: item.id, offset, is_duplicate }));
            }
            None if is_alone => item.fail(&Error::refusal(ErrorKind::Invalid, code, error)),
            None => refused.push(item),
        }
    }
    refused
}
