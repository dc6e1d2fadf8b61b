//! The records of one batch, ready to be pushed.

use queen_api::NewMessage;
use queen_kafka_wire::batch::{Envelopes, Sequence};
use queen_kafka_wire::record_id;
use queen_record::headers::Headers;

/// What a record takes in memory beside its envelope, until it is stored.
const OVERHEAD_BYTES: usize = 128;

#[derive(Debug)]
pub(crate) struct Records {
    pub(crate) topic: String,
    pub(crate) index: i32,
    pub(crate) count: u32,
    pub(crate) sequence: Option<Sequence>,
    pub(crate) envelopes: Envelopes,
    /// The message headers of each record; empty if no record has any.
    headers: Vec<Headers>,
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
        headers: Vec<Headers>,
    ) -> Self {
        let partition = index.to_string();
        let ids = sequence.map(|it| record_id::of_batch(topic, &partition, it, count));
        Self {
            topic: topic.to_owned(),
            index,
            count,
            sequence,
            envelopes,
            headers,
            partition,
            ids: ids.unwrap_or_default(),
        }
    }

    /// The bytes of the envelopes and of the message headers.
    pub(crate) fn size(&self) -> usize {
        self.envelopes.size()
            + self.headers.iter().map(|it| it.block().as_bytes().len()).sum::<usize>()
    }

    pub(crate) fn memory(&self) -> usize {
        self.size() + self.topic.len() + (self.count as usize + 2) * OVERHEAD_BYTES
    }

    pub(crate) fn items<'a>(
        &'a self,
        subject: Option<&'a str>,
    ) -> impl Iterator<Item = NewMessage<'a>> {
        let mut ids = self.ids.split_terminator(' ');
        let mut headers = self.headers.iter().map(Headers::block);
        self.envelopes.iter().map(move |payload| NewMessage {
            queue: &self.topic,
            partition: &self.partition,
            transaction_id: ids.next(),
            payload,
            producer_sub: subject,
            headers: headers.next().unwrap_or_default(),
            ..NewMessage::default()
        })
    }
}
