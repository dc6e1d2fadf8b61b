//! Jobs that have ended while they were timers, and so have left no message.

use std::borrow::Cow;

use queen_record::hash::tx_hash;
use queen_record::ids::{Tenant, Uuid};

use super::idempotency::{put_texts, split_text};
use super::{InternalTable, ListedTable, Prefix};

/// The identity of a job, as digests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedTimerKey {
    /// Of its tenant, queue and ID.
    id: Uuid,
    /// Of its partition and kind.
    place: Uuid,
}

impl EndedTimerKey {
    /// The key of the job with this ID.
    pub fn new(tenant: Tenant, queue: &str, id: &str, partition: &str, kind: &str) -> Self {
        Self { id: id_digest(tenant, queue, id), place: digest(&[partition, kind]) }
    }
}

fn id_digest(tenant: Tenant, queue: &str, id: &str) -> Uuid {
    digest(&[&tenant.to_string(), queue, id])
}

fn digest(texts: &[&str]) -> Uuid {
    let with_lengths: Vec<_> = texts.iter().map(|text| format!("{}:{text}", text.len())).collect();
    Uuid(tx_hash(&with_lengths.concat()).0)
}

/// The latest timer of a job that has ended without firing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedTimer<'a> {
    /// Whether a newer job has replaced it. Otherwise it was cancelled.
    pub is_replaced: bool,
    /// The ID that its message would have had.
    pub message_id: Uuid,
    /// The tenant of its queue.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: &'a str,
    /// Partition name.
    pub partition: &'a str,
    /// The job's kind.
    pub kind: &'a str,
    /// The subject of the token that has enqueued it, or an empty text.
    pub producer: &'a str,
}

/// The rows expire, and need cluster version 15.
///
/// A key is `ID/PLACE`, with the digests of [`EndedTimerKey`]. A value is a byte that is 1 for a
/// replaced job, the message ID, the tenant, and then each text behind its length as `u32`.
#[derive(Clone, Copy, Debug)]
pub struct EndedTimerTable;

impl InternalTable for EndedTimerTable {
    const NAMESPACE: &'static str = "ended timers";
    type Key<'a> = EndedTimerKey;
    type Value<'a> = EndedTimer<'a>;

    fn encode_key(key: EndedTimerKey) -> Cow<'static, str> {
        format!("{}/{}", key.id, key.place).into()
    }

    fn encode(timer: &EndedTimer<'_>) -> Vec<u8> {
        let mut bytes =
            [&[timer.is_replaced.into()], &timer.message_id.0[..], &timer.tenant.0.0].concat();
        put_texts(&mut bytes, &[timer.queue, timer.partition, timer.kind, timer.producer]);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<EndedTimer<'_>> {
        let (flag, rest) = bytes.split_first()?;
        let (message_id, rest) = rest.split_first_chunk()?;
        let (tenant, rest) = rest.split_first_chunk()?;
        let (queue, rest) = split_text(rest)?;
        let (partition, rest) = split_text(rest)?;
        let (kind, rest) = split_text(rest)?;
        let (producer, _) = split_text(rest)?;
        let (message_id, tenant) = (Uuid(*message_id), Tenant(Uuid(*tenant)));
        Some(EndedTimer {
            is_replaced: *flag == 1,
            message_id,
            tenant,
            queue,
            partition,
            kind,
            producer,
        })
    }
}

impl ListedTable for EndedTimerTable {
    fn decode_key(text: &str) -> Option<EndedTimerKey> {
        let (id, place) = text.split_once('/')?;
        Some(EndedTimerKey { id: Uuid::parse(id)?, place: Uuid::parse(place)? })
    }
}

impl EndedTimerTable {
    /// The jobs with one ID, of any partition and kind.
    pub fn with_id(tenant: Tenant, queue: &str, id: &str) -> Prefix<Self> {
        Prefix::new(format!("{}/", id_digest(tenant, queue, id)))
    }
}
