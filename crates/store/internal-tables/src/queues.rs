//! What is known about a queue besides its options: who has read it, whether its expiry is
//! suspended, and what it leaves behind when it is deleted.

use std::borrow::Cow;

use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Tenant, Uuid};

use super::{InternalTable, ListedTable, MARK};
use crate::QueueNumber;

const CONSUMED_NAMESPACE: &str = "consumed-queues";

/// How a queue has been read, where its cursors do not show that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumption {
    /// By a group that skips nothing. It is stored as `true`.
    Whole,
    /// Only in part, first at this time. It is stored as decimal microseconds.
    Partial(Micros),
}

/// How each queue has been read. A key is the queue's number.
#[derive(Clone, Copy, Debug)]
pub struct ConsumptionTable;

impl InternalTable for ConsumptionTable {
    const NAMESPACE: &'static str = CONSUMED_NAMESPACE;
    type Key<'a> = QueueNumber;
    type Value<'a> = Consumption;

    fn encode_key(queue: QueueNumber) -> Cow<'static, str> {
        queue.0.to_string().into()
    }

    fn encode(value: &Consumption) -> Vec<u8> {
        match value {
            Consumption::Whole => MARK.to_vec(),
            Consumption::Partial(first) => first.0.to_string().into_bytes(),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Consumption> {
        if bytes == MARK {
            return Some(Consumption::Whole);
        }
        Some(Consumption::Partial(Micros(str::from_utf8(bytes).ok()?.parse().ok()?)))
    }
}

/// The occasions on which groups have read only a part of a queue.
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
}

/// Whether the groups that read a part of a queue are workers, or only looks at its backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialReaders {
    /// They are workers. It is stored as `true`.
    Steady,
    /// That is not decided yet. It is stored as three decimal numbers with spaces between them.
    Counting(PartialReads),
}

/// The partial readers of each queue, from cluster version 14. A key is `NUMBER/partial`.
#[derive(Clone, Copy, Debug)]
pub struct PartialReadTable;

impl InternalTable for PartialReadTable {
    const NAMESPACE: &'static str = CONSUMED_NAMESPACE;
    type Key<'a> = QueueNumber;
    type Value<'a> = PartialReaders;

    fn encode_key(queue: QueueNumber) -> Cow<'static, str> {
        format!("{}/partial", queue.0).into()
    }

    fn encode(value: &PartialReaders) -> Vec<u8> {
        match value {
            PartialReaders::Steady => MARK.to_vec(),
            PartialReaders::Counting(reads) => {
                format!("{} {} {}", reads.first.0, reads.latest.0, reads.count).into_bytes()
            }
        }
    }

    fn decode(bytes: &[u8]) -> Option<PartialReaders> {
        if bytes == MARK {
            return Some(PartialReaders::Steady);
        }
        let mut words = str::from_utf8(bytes).ok()?.split(' ');
        Some(PartialReaders::Counting(PartialReads {
            first: Micros(words.next()?.parse().ok()?),
            latest: Micros(words.next()?.parse().ok()?),
            count: words.next()?.parse().ok()?,
        }))
    }
}

/// The queues whose expiry by age is suspended after a restore. A key is the queue's number.
#[derive(Clone, Copy, Debug)]
pub struct SuspensionTable;

impl InternalTable for SuspensionTable {
    const NAMESPACE: &'static str = "suspended-expiry";
    type Key<'a> = QueueNumber;
    type Value<'a> = ();

    fn encode_key(queue: QueueNumber) -> Cow<'static, str> {
        queue.0.to_string().into()
    }

    fn encode((): &()) -> Vec<u8> {
        MARK.to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<()> {
        (bytes == MARK).then_some(())
    }
}

impl ListedTable for SuspensionTable {
    fn decode_key(text: &str) -> Option<QueueNumber> {
        text.parse().ok().map(QueueNumber)
    }
}

/// The name of a queue, which need not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueName<'a> {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: &'a str,
}

/// The queues that were encrypted when they were deleted. A key is `TENANT/QUEUE`.
#[derive(Clone, Copy, Debug)]
pub struct DeletedEncryptedTable;

impl InternalTable for DeletedEncryptedTable {
    const NAMESPACE: &'static str = "deleted-encrypted";
    type Key<'a> = QueueName<'a>;
    type Value<'a> = ();

    fn encode_key(name: QueueName<'_>) -> Cow<'static, str> {
        format!("{}/{}", name.tenant, name.queue).into()
    }

    fn encode((): &()) -> Vec<u8> {
        MARK.to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<()> {
        (bytes == MARK).then_some(())
    }
}

impl ListedTable for DeletedEncryptedTable {
    fn decode_key(text: &str) -> Option<QueueName<'_>> {
        let (tenant, queue) = text.split_once('/')?;
        Some(QueueName { tenant: Tenant(Uuid::parse(tenant)?), queue })
    }
}

/// The queues that had the preset `jobs` when they were deleted. The rows expire. A key is the
/// tenant, `/`, and the hash of the name. Clients cannot name the namespace.
#[derive(Clone, Copy, Debug)]
pub struct DeletedJobQueueTable;

impl InternalTable for DeletedJobQueueTable {
    const NAMESPACE: &'static str = "deleted job queues";
    type Key<'a> = QueueName<'a>;
    type Value<'a> = ();

    fn encode_key(name: QueueName<'_>) -> Cow<'static, str> {
        format!("{}/{}", name.tenant, Uuid(tx_hash(name.queue).0)).into()
    }

    fn encode((): &()) -> Vec<u8> {
        MARK.to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<()> {
        (bytes == MARK).then_some(())
    }
}
