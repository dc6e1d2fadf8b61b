//! The outcomes of transactions that have an `idempotencyKey`.
//!
//! The rows belong to a tenant whose ID is that of the key's owner, so that each owner's bytes are
//! counted. Clients cannot name the namespaces, because they contain a space.

use std::borrow::Cow;

use queen_record::ids::{Tenant, Uuid};

use super::InternalTable;

/// An `idempotencyKey`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutcomeKey {
    /// The tenant that stands for its owner.
    pub owner: Tenant,
    /// The digest of its text.
    pub digest: Uuid,
}

/// What the first transaction with a key has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredOutcome<'a> {
    /// The digest of the request.
    pub request: [u8; 16],
    /// The outcome, as the cycle encodes it.
    pub outcome: &'a [u8],
}

/// The outcome of each key. A key is the digest, and a value is the fields of [`StoredOutcome`].
#[derive(Clone, Copy, Debug)]
pub struct IdempotencyTable;

impl InternalTable for IdempotencyTable {
    const NAMESPACE: &'static str = "idempotency keys";
    type Key<'a> = OutcomeKey;
    type Value<'a> = StoredOutcome<'a>;

    fn encode_key(key: OutcomeKey) -> Cow<'static, str> {
        key.digest.to_string().into()
    }

    fn encode(value: &StoredOutcome<'_>) -> Vec<u8> {
        [&value.request[..], value.outcome].concat()
    }

    fn decode(bytes: &[u8]) -> Option<StoredOutcome<'_>> {
        let (request, outcome) = bytes.split_first_chunk()?;
        Some(StoredOutcome { request: *request, outcome })
    }

    fn tenant(key: OutcomeKey) -> Tenant {
        key.owner
    }
}

/// One operation on a timer in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CancelledTimerKey {
    /// The key of the transaction.
    pub transaction: OutcomeKey,
    /// The position of the operation among those on timers.
    pub position: usize,
}

/// A timer that a transaction has cancelled, or made due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CancelledTimer<'a> {
    /// The tenant of its queue.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: &'a str,
    /// Empty if the timer was not applied yet. Any erasure in the queue then covers it.
    pub partition: &'a str,
    /// The `transactionId` of its message.
    pub transaction_id: &'a str,
}

/// The `transactionId`s that are left out of the outcomes, so that an erasure can delete them.
///
/// A key is `DIGEST/POSITION`. A value is the tenant, and then each text behind its length as `u32`.
#[derive(Clone, Copy, Debug)]
pub struct CancelledTimerTable;

impl InternalTable for CancelledTimerTable {
    const NAMESPACE: &'static str = "cancelled timers";
    type Key<'a> = CancelledTimerKey;
    type Value<'a> = CancelledTimer<'a>;

    fn encode_key(key: CancelledTimerKey) -> Cow<'static, str> {
        format!("{}/{}", key.transaction.digest, key.position).into()
    }

    fn encode(timer: &CancelledTimer<'_>) -> Vec<u8> {
        let mut bytes = timer.tenant.0.0.to_vec();
        put_texts(&mut bytes, &[timer.queue, timer.partition, timer.transaction_id]);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<CancelledTimer<'_>> {
        let (tenant, rest) = bytes.split_first_chunk()?;
        let (queue, rest) = split_text(rest)?;
        let (partition, rest) = split_text(rest)?;
        let (transaction_id, _) = split_text(rest)?;
        Some(CancelledTimer { tenant: Tenant(Uuid(*tenant)), queue, partition, transaction_id })
    }

    fn tenant(key: CancelledTimerKey) -> Tenant {
        key.transaction.owner
    }
}

pub(super) fn put_texts(bytes: &mut Vec<u8>, texts: &[&str]) {
    for text in texts {
        // A command is far below 4 GiB.
        bytes.extend(u32::try_from(text.len()).unwrap_or(u32::MAX).to_le_bytes());
        bytes.extend(text.as_bytes());
    }
}

pub(super) fn split_text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (text, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    Some((str::from_utf8(text).ok()?, rest))
}
