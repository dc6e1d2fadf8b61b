//! Sends a batch of pushes until each has its result or must pause. A refused batch is split, to find the items that are at fault.
//!
//! The broker refuses all items of a partition if a cap has no room for some. Those that fit are sent again, and the others fail at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde::Deserialize;

use super::Producer;
use super::item::{Item, Key, Setback, behind};
use crate::clock::Moment;
use crate::connection::version::ENQUEUE_VERSION;
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::transport::{Request, VersionCheck};

#[derive(Deserialize)]
pub(super) struct ItemResult {
    pub(super) status: String,
    pub(super) offset: Option<u64>,
    #[serde(alias = "messageId")]
    pub(super) message_id: Option<String>,
    #[serde(rename = "timerKey")]
    pub(super) timer_key: Option<String>,
    /// The partition that the broker has chosen for a job.
    partition: Option<String>,
    code: Option<String>,
    error: Option<String>,
    room: Option<usize>,
}

impl ItemResult {
    /// Takes the queue and the partition of the item that was sent under `key`.
    pub(super) fn take_place(&mut self, key: &Key) -> Key {
        let chosen = self.partition.take().map(|partition| Arc::new((key.0.clone(), partition)));
        chosen.unwrap_or_else(|| Arc::clone(key))
    }
}

#[derive(Deserialize)]
struct Enqueued {
    jobs: Vec<ItemResult>,
}

/// The items of a partition that a cap has refused.
struct Capped {
    items: Vec<Item>,
    /// How many of them would have fitted.
    room: usize,
    error: Error,
}

/// The items without a result. Those that remain when the task is dropped fail.
struct Batch {
    /// The items of the request in flight.
    sending: Vec<Item>,
    /// The last part is sent first.
    parts: Vec<Vec<Item>>,
    /// The items that wait to be repeated, and those behind them.
    open: BTreeMap<Key, Vec<Item>>,
}

/// Returns the items to repeat, by partition. No attempt starts after `needed_at`, when other
/// items need the caller.
pub(super) async fn send(
    producer: &Producer,
    items: Vec<Item>,
    needed_at: Option<Moment>,
) -> BTreeMap<Key, Vec<Item>> {
    let mut batch = Batch { sending: Vec::new(), parts: vec![items], open: BTreeMap::new() };
    while let Some(part) = batch.parts.pop() {
        batch.sending = part;
        batch.sending.retain(|item| !item.is_withdrawn());
        let items = &batch.sending;
        let Some(deadline) = items.iter().map(|item| item.deadline).min() else { continue };
        let deadline = needed_at.map_or(deadline, |time| time.min(deadline));
        let was_tried = AtomicBool::new(false);
        let on_failure = |_: &Error| {
            was_tried.store(true, Relaxed);
            true
        };
        if producer.has_jobs
            && let Err(error) = producer.connection.require_until(ENQUEUE_VERSION, deadline).await
        {
            let part = std::mem::take(&mut batch.sending);
            if error.is_transient() {
                batch.fail(producer, part, &error.clone().with_effect(false));
                batch.set_aside(producer, Some(&Arc::new(error)));
            } else {
                for item in part {
                    item.fail(&error);
                }
            }
            continue;
        }
        let response = call(producer, items, deadline, on_failure);
        let (response, part) = (response.await, std::mem::take(&mut batch.sending));
        match response {
            Ok(results) => {
                let (refused, capped) = resolve(part, results);
                batch.split(refused);
                let mut fitting = Vec::new();
                for Capped { mut items, room, error } in capped.into_values() {
                    // Each attempt has fewer items than the one before.
                    let rest = items.split_off(room.min(items.len() - 1));
                    batch.fail(producer, rest, &error);
                    fitting.append(&mut items);
                }
                batch.parts.push(fitting);
            }
            Err(error) if was_tried.into_inner() => {
                batch.fail(producer, part, &error);
                if error.is_transient() {
                    batch.set_aside(producer, Some(&Arc::new(error)));
                }
            }
            // A deadline or a withdrawal has prevented the attempt. An earlier failure says more.
            Err(error) => {
                let earlier =
                    part.iter().find_map(|it| Some(Arc::clone(&it.setback.as_ref()?.error)));
                // Each item knows already whether it may be stored.
                let earlier = earlier.map(|it| (*it).clone().with_effect(false));
                batch.fail(producer, part, &earlier.unwrap_or(error));
                batch.set_aside(producer, None);
            }
        }
    }
    std::mem::take(&mut batch.open)
}

impl Batch {
    fn split(&mut self, mut refused: Vec<Item>) {
        self.parts.push(refused.split_off(refused.len() / 2));
        self.parts.push(refused);
    }

    /// Fails the items that the error ends, and keeps the others for another request.
    fn fail(&mut self, producer: &Producer, mut part: Vec<Item>, error: &Error) {
        for item in &mut part {
            item.may_be_stored |= error.may_have_taken_effect;
        }
        if error.is_about_content() && part.len() > 1 {
            return self.split(part);
        }
        part.retain(|item| !item.is_withdrawn());
        let is_over = |item: &mut Item| !error.is_transient() || item.deadline.has_passed();
        let failed: Vec<Item> = part.extract_if(.., is_over).collect();
        self.parts.push(part);

        // The broker may still store such an item, or its caller repeat it, and later ones must not get there first.
        let blocking = failed.iter().filter(|item| item.may_be_stored || !error.is_about_content());
        let keys: BTreeSet<Key> = blocking.map(|item| Arc::clone(&item.key)).collect();
        let (mut later, blocked) = (Vec::new(), behind(error));
        for part in &mut self.parts {
            later.extend(part.extract_if(.., |item| keys.contains(&item.key)));
        }
        let mut buffer = lock(&producer.buffer);
        later.extend(buffer.take(&keys));
        buffer.fail_waiting(|key| keys.contains(key), &blocked);
        drop(buffer);
        for item in failed {
            item.fail(error);
        }
        for item in later {
            item.fail(&blocked);
        }
    }

    /// Moves the next part to `open`, and behind it the later items of its partitions.
    /// `error` is that of its attempt, if it has had one.
    fn set_aside(&mut self, producer: &Producer, error: Option<&Arc<Error>>) {
        for mut item in self.parts.pop().unwrap_or_default() {
            if let Some(error) = error {
                let pause = item.setback.as_ref().map_or(Duration::ZERO, |it| it.pause);
                let pause = producer.connection.longer(pause);
                item.setback = Some(Setback { error: Arc::clone(error), pause, is_new: true });
            } else if let Some(setback) = &mut item.setback {
                setback.is_new = false;
            }
            self.open.entry(Arc::clone(&item.key)).or_default().push(item);
        }
        for part in self.parts.iter_mut().rev() {
            for item in std::mem::take(part) {
                self.open.get_mut(&item.key).unwrap_or(part).push(item);
            }
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        for item in &mut self.sending {
            item.may_be_stored = true;
        }
        let unsent = self.parts.drain(..).chain(std::mem::take(&mut self.open).into_values());
        fail_at_shutdown(self.sending.drain(..).chain(unsent.flatten()));
    }
}

pub(super) fn fail_at_shutdown(items: impl IntoIterator<Item = Item>) {
    for item in items {
        let reason = "the runtime has shut down: call `close` on the client before that";
        item.fail(&Error::new(ErrorKind::Unavailable, reason));
    }
}

/// Sends one request, with its immediate repetitions.
async fn call(
    producer: &Producer,
    items: &[Item],
    deadline: Moment,
    on_failure: impl Fn(&Error) -> bool,
) -> Result<Vec<ItemResult>, Error> {
    let Producer { connection, has_jobs, .. } = producer;
    let mut request = if *has_jobs {
        Request::post(&["jobs", "enqueue"]).text(body(r#"{"jobs":["#, items))
    } else {
        Request::post(&["push"]).text(body(r#"{"items":["#, items))
    };
    if *has_jobs || !items.iter().any(|item| item.has_headers) {
        request.version_check = VersionCheck::None;
    }
    request.headers.push(("queen-item-errors", "true".to_owned()));
    let is_known =
        |it: &ItemResult| matches!(&*it.status, "queued" | "stored" | "duplicate" | "error");
    let is_complete =
        |results: &Vec<ItemResult>| results.len() == items.len() && results.iter().all(is_known);
    let is_wanted = || !items.iter().any(Item::is_withdrawn);
    if !has_jobs {
        return connection
            .call_shared(deadline, &request, is_complete, is_wanted, on_failure)
            .await;
    }
    let is_complete = |it: &Enqueued| is_complete(&it.jobs);
    Ok(connection.call_shared(deadline, &request, is_complete, is_wanted, on_failure).await?.jobs)
}

fn body(start: &str, items: &[Item]) -> String {
    let bytes: usize = items.iter().map(|item| item.json.len() + 1).sum();
    let mut body = String::with_capacity(start.len() + bytes + 2);
    body.push_str(start);
    for (index, item) in items.iter().enumerate() {
        body.push_str(if index == 0 { "" } else { "," });
        body.push_str(&item.json);
    }
    body + "]}"
}

/// Passes on the results. Returns the items that were refused together with others, and those that a cap has refused.
fn resolve(part: Vec<Item>, results: Vec<ItemResult>) -> (Vec<Item>, BTreeMap<Key, Capped>) {
    let (is_alone, mut refused, mut capped) = (part.len() == 1, Vec::new(), BTreeMap::new());
    for (item, mut result) in part.into_iter().zip(results) {
        if result.status != "error" && (result.offset.is_some() || result.partition.is_some()) {
            item.succeed(result);
            continue;
        }
        let place = result.take_place(&item.key);
        let ItemResult { code, error, room, .. } = result;
        let error = Error::refusal(ErrorKind::Invalid, code, error);
        if error.kind == ErrorKind::Full {
            let first = || Capped { items: Vec::new(), room: room.unwrap_or(0), error };
            capped.entry(place).or_insert_with(first).items.push(item);
        } else if is_alone {
            item.fail(&error);
        } else {
            refused.push(item);
        }
    }
    (refused, capped)
}
