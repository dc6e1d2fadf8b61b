//! What the client remembers under the label of each job. A job's payload is its label.

use std::collections::BTreeMap;

use queen_api::JobPlace;
use queen_record::headers::Headers;
use queen_record::ids::{Offset, PartitionId, Uuid};

/// The digits of a hash that are shown in the name of a partition.
const HASH_DIGITS_SHOWN: usize = 4;
const HASH_DIGITS: usize = 32;

/// What an enqueue has returned about a job.
#[derive(Clone)]
pub(super) struct Handle {
    pub(super) queue: String,
    pub(super) partition: String,
    pub(super) kind: String,
    pub(super) id: String,
    pub(super) message_id: Uuid,
    pub(super) offset: Option<Offset>,
    pub(super) timer_key: Option<String>,
}

/// A job as a pop has delivered it.
#[derive(Clone)]
pub(super) struct Delivery {
    pub(super) label: String,
    pub(super) id: String,
    pub(super) message_id: Uuid,
    pub(super) place: JobPlace,
    pub(super) partition: PartitionId,
    pub(super) lease: Uuid,
    pub(super) attempt: u32,
    pub(super) headers: Headers,
}

#[derive(Default)]
pub(super) struct Labels {
    pub(super) handles: BTreeMap<String, Handle>,
    /// The latest delivery for each group and label.
    pub(super) deliveries: BTreeMap<(String, String), Delivery>,
    /// The ID of each batch, by the label of its finishing job.
    pub(super) batches: BTreeMap<String, Uuid>,
    /// In the order in which they were first shown.
    messages: Vec<Uuid>,
}

impl Labels {
    pub(super) fn handle(&self, label: &str) -> Handle {
        self.handles.get(label).unwrap_or_else(|| panic!("{label:?} was not enqueued")).clone()
    }

    pub(super) fn delivery(&self, group: &str, label: &str) -> Delivery {
        let delivery = self.deliveries.get(&(group.to_owned(), label.to_owned()));
        delivery.unwrap_or_else(|| panic!("{group} has not taken {label:?}")).clone()
    }

    /// `M1`, `M2` and so on.
    pub(super) fn message(&mut self, id: Uuid) -> String {
        if !self.messages.contains(&id) {
            self.messages.push(id);
        }
        format!("M{}", 1 + self.messages.iter().position(|known| *known == id).unwrap())
    }

    pub(super) fn batch(&self, id: Uuid) -> &str {
        self.batches.iter().find(|(_, known)| **known == id).unwrap().0
    }
}

pub(super) fn payload_of(label: &str) -> Vec<u8> {
    format!("\"{label}\"").into_bytes()
}

/// `None` for the payload of a plain push.
pub(super) fn label_in(payload: &[u8]) -> Option<String> {
    let label = str::from_utf8(payload).ok()?.strip_prefix('"')?.strip_suffix('"')?;
    Some(label.to_owned())
}

/// Shortens the hash at the end of a name.
pub(super) fn short(name: &str) -> &str {
    let digits = name.bytes().rev().take_while(u8::is_ascii_hexdigit).count();
    let hidden = if digits >= HASH_DIGITS { HASH_DIGITS - HASH_DIGITS_SHOWN } else { 0 };
    &name[..name.len() - hidden]
}

/// Such as `2 duplicate, 300 stored`.
pub(super) fn counted<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for word in words {
        *counts.entry(word).or_default() += 1;
    }
    counts.iter().map(|(word, count)| format!("{count} {word}")).collect::<Vec<_>>().join(", ")
}

/// The label without the number that a range has given it.
pub(super) fn stem(label: &str) -> &str {
    label.trim_end_matches(|it: char| it.is_ascii_digit())
}
