//! Erasures, purges and quotas.

use std::borrow::Cow;

use queen_model::{Erasure, Quota, Removed};
use queen_record::ids::{Micros, Tenant, Uuid};

use super::{InternalTable, ListedTable};

/// The erasures that are not done, by ID. A value is what [`Erasure::to_bytes`] returns.
#[derive(Clone, Copy, Debug)]
pub struct ErasureTable;

impl InternalTable for ErasureTable {
    const NAMESPACE: &'static str = "erasures";
    type Key<'a> = Uuid;
    type Value<'a> = Erasure;

    fn encode_key(id: Uuid) -> Cow<'static, str> {
        id.to_string().into()
    }

    fn encode(erasure: &Erasure) -> Vec<u8> {
        erasure.to_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Erasure> {
        Erasure::from_bytes(bytes).ok()
    }
}

impl ListedTable for ErasureTable {
    fn decode_key(text: &str) -> Option<Uuid> {
        Uuid::parse(text)
    }
}

/// The erasures that are done, in the same form. The rows expire.
#[derive(Clone, Copy, Debug)]
pub struct ErasedTable;

impl InternalTable for ErasedTable {
    const NAMESPACE: &'static str = "erased";
    type Key<'a> = Uuid;
    type Value<'a> = Erasure;

    fn encode_key(id: Uuid) -> Cow<'static, str> {
        id.to_string().into()
    }

    fn encode(erasure: &Erasure) -> Vec<u8> {
        erasure.to_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Erasure> {
        Erasure::from_bytes(bytes).ok()
    }
}

/// A purge that has an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purge {
    /// The time of its first attempt. A repetition removes no later message.
    pub cutoff: Micros,
    /// What its attempts have removed.
    pub counts: Removed,
}

/// The purges, by the hash of their selection and idempotency key. The rows expire. A value is the
/// cutoff as `i64`, and then what [`Removed::encode`] writes.
#[derive(Clone, Copy, Debug)]
pub struct PurgeTable;

impl InternalTable for PurgeTable {
    const NAMESPACE: &'static str = "purges";
    type Key<'a> = Uuid;
    type Value<'a> = Purge;

    fn encode_key(hash: Uuid) -> Cow<'static, str> {
        hash.to_string().into()
    }

    fn encode(purge: &Purge) -> Vec<u8> {
        let mut bytes = purge.cutoff.0.to_le_bytes().to_vec();
        purge.counts.encode(&mut bytes);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Purge> {
        let (cutoff, counts) = bytes.split_first_chunk()?;
        Some(Purge {
            cutoff: Micros(i64::from_le_bytes(*cutoff)),
            counts: Removed::decode(counts)?,
        })
    }
}

/// The quota of each tenant that has one. A value is what [`Quota::to_bytes`] returns.
#[derive(Clone, Copy, Debug)]
pub struct QuotaTable;

impl InternalTable for QuotaTable {
    const NAMESPACE: &'static str = "quotas";
    type Key<'a> = Tenant;
    type Value<'a> = Quota;

    fn encode_key(tenant: Tenant) -> Cow<'static, str> {
        tenant.to_string().into()
    }

    fn encode(quota: &Quota) -> Vec<u8> {
        quota.to_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Quota> {
        Quota::from_bytes(bytes).ok()
    }
}

impl ListedTable for QuotaTable {
    fn decode_key(text: &str) -> Option<Tenant> {
        Uuid::parse(text).map(Tenant)
    }
}
