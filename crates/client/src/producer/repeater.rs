//! Repeats the pushes that have had a transient failure, beside the senders of new ones (rule R14).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::buffer::REQUEST_BYTES_MAX;
use super::item::{Item, Key};
use super::{Producer, batch};
use crate::lock;
use crate::repeats::Waiting;

/// Takes over these items, and removes their partitions from a sender's `keys`.
pub(super) fn add(producer: &Arc<Producer>, open: BTreeMap<Key, Vec<Item>>, keys: &mut Vec<Key>) {
    if open.is_empty() {
        return;
    }
    keys.retain(|key| !open.contains_key(key));
    let waiting = open.into_values().filter_map(|items| {
        let setback = items.first()?.setback.as_ref();
        let pause = setback.filter(|it| it.is_new).map_or(Duration::ZERO, |it| it.pause);
        let deadline = items.iter().map(|item| item.deadline).min()?;
        Some(Waiting::new(items, pause, deadline))
    });
    if producer.repeats.add(waiting) {
        let producer = Arc::clone(producer);
        tokio::spawn(Repeater { producer, keys: Vec::new(), has_ended: false }.run());
    }
}

struct Repeater {
    producer: Arc<Producer>,
    /// The partitions of its batch.
    keys: Vec<Key>,
    has_ended: bool,
}

impl Repeater {
    async fn run(mut self) {
        let producer = Arc::clone(&self.producer);
        loop {
            let mut request = Filling::new(producer.connection.options.batch_size);
            let partitions = producer.repeats.next(|items| request.admits(items)).await;
            self.has_ended = partitions.is_empty();
            if self.has_ended {
                return;
            }
            self.keys = keys_of(&partitions);
            let items = partitions.into_iter().flatten().collect();
            let open = batch::send(&producer, items, producer.repeats.first_deadline()).await;
            add(&producer, open, &mut self.keys);
            lock(&producer.buffer).release(&mut self.keys);
            producer.add_sender();
        }
    }
}

impl Drop for Repeater {
    /// A runtime drops its tasks when it shuts down. The client must still work on another one.
    fn drop(&mut self) {
        if !self.has_ended {
            let partitions = self.producer.repeats.abandon();
            self.keys.extend(keys_of(&partitions));
            let unsent = lock(&self.producer.buffer).strand(&self.keys);
            batch::fail_at_shutdown(partitions.into_iter().flatten().chain(unsent));
        }
    }
}

fn keys_of(partitions: &[Vec<Item>]) -> Vec<Key> {
    partitions.iter().filter_map(|items| Some(Arc::clone(&items.first()?.key))).collect()
}

/// Decides which partitions share a repetition.
struct Filling {
    count_max: usize,
    count: usize,
    bytes: usize,
    /// The only queue of the request, if its pushes may have been refused for another's sake.
    queue: Option<String>,
}

impl Filling {
    fn new(count_max: usize) -> Self {
        Self { count_max, count: 0, bytes: 0, queue: None }
    }

    fn admits(&mut self, items: &[Item]) -> bool {
        let is_suspect =
            |item: &&Item| item.setback.as_ref().is_some_and(|it| it.error.may_concern_one_queue());
        let queue = items.first().filter(is_suspect).map(|item| item.key.0.as_str());
        let count = self.count + items.len();
        let bytes = self.bytes + items.iter().map(|item| item.json.len()).sum::<usize>();
        if self.count == 0 {
            self.queue = queue.map(str::to_owned);
        } else if self.queue.as_deref() != queue
            || count > self.count_max
            || bytes > REQUEST_BYTES_MAX
        {
            return false;
        }
        self.count = count;
        self.bytes = bytes;
        true
    }
}
