//! The records of one batch, ready to be pushed.

use std::fmt::Write;

use queen_api::PushItem;
use queen_kafka_wire::batch::{Envelopes, Sequence};

/// What a record takes in memory beside its envelope, until it is stored.
const OVERHEAD_BYTES: usize = 128;

#[derive(Debug)]
pub(crate) struct Records {
    pub(crate) topic: String,
    pub(crate) index: i32,
    pub(crate) count: u32,
    pub(crate) sequence: Option<Sequence>,
    pub(crate) envelopes: Envelopes,
    partition: String,
    /// The transaction IDs, each followed by a space (K3).
    ids: String,
}

impl Records {
    pub(crate) fn new(
        (topic, index): (&str, i32),
        count: u32,
        sequence: Option<Sequence>,
        envelopes: Envelopes,
    ) -> Self {
        let mut ids = String::new();
        if let Some(sequence) = sequence {
            let prefix = format!("k{}.{}.", sequence.producer, sequence.epoch);
            ids.reserve((prefix.len() + 11) * count as usize);
            for position in 0..count {
                ids.push_str(&prefix);
                // Writing to a string cannot fail.
                write!(ids, "{} ", sequence.at(position)).unwrap_or_default();
            }
        }
        Self {
            topic: topic.to_owned(),
            index,
            count,
            sequence,
            envelopes,
            partition: index.to_string(),
            ids,
        }
    }

    pub(crate) fn memory(&self) -> usize {
        self.envelopes.size() + self.topic.len() + (self.count as usize + 2) * OVERHEAD_BYTES
    }

    pub(crate) fn items<'a>(
        &'a self,
        subject: Option<&'a str>,
    ) -> impl Iterator<Item = PushItem<'a>> {
        let mut ids = self.ids.split_terminator(' ');
        self.envelopes.iter().map(move |payload| PushItem {
            queue: &self.topic,
            partition: &self.partition,
            transaction_id: ids.next(),
            payload,
            producer_sub: subject,
            trace_id: None,
        })
    }
}
