//! Whether a queue has had a real reader, so that its completed messages may be removed.
//!
//! Cursors count their consumed messages, also in data of earlier releases. But that count includes
//! a look at a part of the queue, a committed position adds nothing to it, and a cursor can be
//! deleted. So a queue can also have an internal KV row, keyed by its number. The value is `true`,
//! or the time of the first partial read.
//!
//! From cluster version 14, a second row has the [`PartialReads`] so far, and then `true`.

use std::fmt;

use queen_model::INTERNAL_TENANT;
use queen_record::ids::Micros;

use crate::{Queue, State};

/// The namespace of the rows.
pub const CONSUMED_QUEUES_NAMESPACE: &str = "consumed-queues";

/// The occasions on which groups have read only a part of a queue.
///
/// It is stored as its three numbers, the times in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartialReads {
    /// The time of the first.
    pub first: Micros,
    /// The time of the latest.
    pub latest: Micros,
    /// Their number.
    pub count: u32,
}

impl PartialReads {
    /// The first occasion.
    pub fn first(at: Micros) -> Self {
        Self { first: at, latest: at, count: 1 }
    }

    fn parse(text: &str) -> Option<Self> {
        let time = |word: &str| word.parse().ok().map(Micros);
        match text.split(' ').collect::<Vec<_>>()[..] {
            [first, latest, count] => Some(Self {
                first: time(first)?,
                latest: time(latest)?,
                count: count.parse().ok()?,
            }),
            _ => None,
        }
    }
}

impl fmt::Display for PartialReads {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} {}", self.first.0, self.latest.0, self.count)
    }
}

impl Queue {
    /// The key of its row in [`CONSUMED_QUEUES_NAMESPACE`].
    pub fn consumption_key(&self) -> String {
        self.number.0.to_string()
    }

    /// The key of its second row.
    pub fn partial_reads_key(&self) -> String {
        format!("{}/partial", self.number.0)
    }
}

impl State {
    /// Whether a group that skips nothing has consumed a message of the queue.
    pub fn was_consumed(&self, queue: &Queue) -> bool {
        let row = self.kv(INTERNAL_TENANT, CONSUMED_QUEUES_NAMESPACE, &queue.consumption_key());
        row.map_or(queue.has_consuming_cursor(), |row| row.value() == b"true")
    }

    /// Whether the groups that read a part of the queue have proved to be more than looks.
    pub fn has_steady_partial_readers(&self, queue: &Queue) -> bool {
        let row = self.kv(INTERNAL_TENANT, CONSUMED_QUEUES_NAMESPACE, &queue.partial_reads_key());
        row.is_some_and(|row| row.value() == b"true")
    }

    /// Their reads until then, and the version of the row.
    pub fn partial_reads(&self, queue: &Queue) -> Option<(PartialReads, u64)> {
        let row =
            self.kv(INTERNAL_TENANT, CONSUMED_QUEUES_NAMESPACE, &queue.partial_reads_key())?;
        Some((PartialReads::parse(str::from_utf8(row.value()).ok()?)?, row.version()))
    }
}
