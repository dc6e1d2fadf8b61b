//! Sends a batch of pushes until each has its result. A refused batch is split, to find the items that are at fault.
//!
//! The broker refuses all items of a partition if a cap has no room for some. Those that fit are sent again, and the others fail at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;

use super::Producer;
use super::item::{Item, Key, behind};
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::transport::{Request, VersionCheck};

#[derive(Deserialize)]
struct ItemResult {
    status: String,
    offset: Option<u64>,
    message_id: Option<String>,
    code: Option<String>,
    error: Option<String>,
    room: Option<usize>,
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
}

pub(super) async fn send(producer: &Producer, items: Vec<Item>) {
    let mut batch = Batch { sending: Vec::new(), parts: vec![items] };
    while let Some(part) = batch.parts.pop() {
        batch.sending = part;
        batch.sending.retain(|item| !item.is_withdrawn());
        let items = &batch.sending;
        let Some(deadline) = items.iter().map(|item| item.deadline).min() else { continue };
        let mut request = Request::post(&["push"]).text(body(items));
        if !items.iter().any(|item| item.has_headers) {
            request.version_check = VersionCheck::None;
        }
        request.headers.push(("queen-item-errors", "true".to_owned()));
        let is_known = |it: &ItemResult| matches!(&*it.status, "queued" | "duplicate" | "error");
        let is_complete = |results: &Vec<ItemResult>| {
            results.len() == items.len() && results.iter().all(is_known)
        };
        let is_wanted = || !items.iter().any(Item::is_withdrawn);
        let response = producer.connection.call_while(deadline, &request, is_complete, is_wanted);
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
            Err(error) => batch.fail(producer, part, &error),
        }
    }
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
}

impl Drop for Batch {
    fn drop(&mut self) {
        for item in &mut self.sending {
            item.may_be_stored = true;
        }
        fail_at_shutdown(self.sending.drain(..).chain(self.parts.drain(..).flatten()));
    }
}

pub(super) fn fail_at_shutdown(items: impl IntoIterator<Item = Item>) {
    for item in items {
        let reason = "the runtime has shut down: call `close` on the client before that";
        item.fail(&Error::new(ErrorKind::Unavailable, reason));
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

/// Passes on the results. Returns the items that were refused together with others, and those that a cap has refused.
fn resolve(part: Vec<Item>, results: Vec<ItemResult>) -> (Vec<Item>, BTreeMap<Key, Capped>) {
    let (is_alone, mut refused, mut capped) = (part.len() == 1, Vec::new(), BTreeMap::new());
    for (item, result) in part.into_iter().zip(results) {
        let ItemResult { status, offset, message_id, code, error, room } = result;
        if let Some(offset) = offset.filter(|_| status != "error") {
            item.succeed(offset, message_id.unwrap_or_default(), status == "duplicate");
            continue;
        }
        let error = Error::refusal(ErrorKind::Invalid, code, error);
        if error.kind == ErrorKind::Full {
            let first = || Capped { items: Vec::new(), room: room.unwrap_or(0), error };
            capped.entry(Arc::clone(&item.key)).or_insert_with(first).items.push(item);
        } else if is_alone {
            item.fail(&error);
        } else {
            refused.push(item);
        }
    }
    (refused, capped)
}
