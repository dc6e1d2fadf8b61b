//! The pushes that are in no request, by partition, and the callers that wait for room.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::item::{Item, Key};
use crate::error::Error;

pub(super) const REQUEST_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Buffer {
    /// The unsent items of each partition that is ready, in a request, or waits for a repetition.
    partitions: HashMap<Key, VecDeque<Item>>,
    /// The partitions that are in no request, oldest first.
    ready: VecDeque<Key>,
    senders: usize,
    /// The callers that wait for room, by ticket.
    waiting: BTreeMap<u64, (Key, oneshot::Sender<Error>)>,
    /// The last number of an item or a ticket.
    number: u64,
}

impl Buffer {
    /// Returns the item's number.
    pub(super) fn add(&mut self, mut item: Item, room: OwnedSemaphorePermit) -> u64 {
        self.number += 1;
        (item.number, item.room) = (self.number, Some(room));
        if let Some(items) = self.partitions.get_mut(&item.key) {
            items.push_back(item);
        } else {
            self.ready.push_back(Arc::clone(&item.key));
            self.partitions.insert(Arc::clone(&item.key), [item].into());
        }
        self.number
    }

    /// Removes an item, unless a sender has taken it.
    pub(super) fn withdraw(&mut self, key: &Key, number: u64) {
        if let Some(items) = self.partitions.get_mut(key)
            && let Ok(index) = items.binary_search_by_key(&number, |item| item.number)
        {
            items.remove(index);
        }
    }

    /// Returns a ticket, and the channel that reports the failure of an earlier push to the partition.
    pub(super) fn start_waiting(&mut self, key: &Key) -> (u64, oneshot::Receiver<Error>) {
        let (sender, receiver) = oneshot::channel();
        self.number += 1;
        self.waiting.insert(self.number, (Arc::clone(key), sender));
        (self.number, receiver)
    }

    pub(super) fn stop_waiting(&mut self, ticket: u64) {
        self.waiting.remove(&ticket);
    }

    pub(super) fn fail_waiting(&mut self, is_failed: impl Fn(&Key) -> bool, error: &Error) {
        for (_, (_, caller)) in self.waiting.extract_if(.., |_, (key, _)| is_failed(key)) {
            // A caller that has been cancelled needs no result.
            drop(caller.send(error.clone()));
        }
    }

    /// Removes the items of these partitions.
    pub(super) fn take(&mut self, keys: &BTreeSet<Key>) -> Vec<Item> {
        let items = |key| self.partitions.get_mut(key).map(std::mem::take);
        keys.iter().filter_map(items).flatten().collect()
    }

    /// Counts another sender, if one is needed and allowed.
    pub(super) fn add_sender(&mut self, senders_max: usize) -> bool {
        // Senders that have not yet taken their batch are counted too, so without batching there is one per partition.
        let is_needed =
            !self.ready.is_empty() && self.senders < senders_max.min(self.partitions.len());
        self.senders += usize::from(is_needed);
        is_needed
    }

    /// Removes a sender that was dropped with these partitions. Returns the items that no other one will send.
    pub(super) fn lose_sender(&mut self, keys: &[Key]) -> Vec<Item> {
        self.senders -= 1;
        self.strand(keys)
    }

    /// Removes these partitions, and all others if no sender is left. Returns their items.
    pub(super) fn strand(&mut self, keys: &[Key]) -> Vec<Item> {
        let stranded = if self.senders == 0 { std::mem::take(&mut self.ready) } else { [].into() };
        let items = |key| self.partitions.remove(key);
        keys.iter().chain(&stranded).filter_map(items).flatten().collect()
    }

    /// Takes back partitions whose items in a request have their results.
    pub(super) fn release(&mut self, keys: &mut Vec<Key>) {
        for key in keys.drain(..) {
            if self.partitions.get(&key).is_some_and(|items| !items.is_empty()) {
                self.ready.push_back(key);
            } else {
                self.partitions.remove(&key);
            }
        }
    }

    /// Takes back the partitions in `keys`, and replaces them with those of the next batch. An empty batch ends the sender.
    pub(super) fn next_batch(&mut self, keys: &mut Vec<Key>, batch_size: usize) -> Vec<Item> {
        self.release(keys);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(key) = self.ready.pop_front() {
            let Some(items) = self.partitions.get_mut(&key).filter(|items| !items.is_empty())
            else {
                // Its items were withdrawn.
                self.partitions.remove(&key);
                continue;
            };
            let before = batch.len();
            while let Some(item) = items.pop_front_if(|item| {
                let has_room = batch.len() < batch_size;
                batch.is_empty() || (has_room && bytes + item.json.len() <= REQUEST_BYTES_MAX)
            }) {
                bytes += item.json.len();
                batch.push(item);
            }
            if batch.len() == before {
                self.ready.push_front(key);
                break;
            }
            keys.push(key);
        }
        self.senders -= usize::from(batch.is_empty());
        batch
    }
}
