//! Where delivery limits and the delays of keys are stored: in KV rows of the internal tenant.
//!
//! | namespace | key | value |
//! | --- | --- | --- |
//! | `limits` | queue id, hash of the group's name | see [`DeliveryLimits::to_bytes`] |
//! | `limit-chunks` | the same, and a byte in hex | the named keys whose hash starts with that byte |
//! | `key-delays` | queue id, hash of the group's name, hash of the key | the end of the delay, i64; the row expires after it |
//!
//! Each part of a key is written like a UUID. A queue that is created again has another id, so it inherits nothing.
//!
//! From cluster version 12, limits with many named keys have those in chunks, and none in their
//! own row. A change of one key then writes one chunk.

use std::ops::Bound;

use queen_model::{DeliveryLimits, INTERNAL_TENANT, KeyLimits};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, TxHash, Uuid};

use crate::catalog::Queue;
use crate::kv::KvView;
use crate::tables::State;

/// The namespace of limits.
pub const LIMITS_NAMESPACE: &str = "limits";
/// The namespace of their chunks.
pub const LIMIT_CHUNKS_NAMESPACE: &str = "limit-chunks";
/// The namespace of the delays of keys.
pub const KEY_DELAYS_NAMESPACE: &str = "key-delays";

/// The row of a group's limits. An empty name stands for every group.
pub fn limits_row(queue: Uuid, group: &str) -> String {
    format!("{queue}{}", Uuid(tx_hash(group).0))
}

/// The row of a key's delay. `key` is the [`tx_hash`] of its name.
pub fn key_delay_row(queue: Uuid, group: &str, key: TxHash) -> String {
    format!("{}{}", limits_row(queue, group), Uuid(key.0))
}

/// The chunk that has the key with this hash.
pub fn limit_chunk_of(key: TxHash) -> u8 {
    key.0[0]
}

/// The row of a chunk, given the [`limits_row`].
pub fn limit_chunk_row(row: &str, chunk: u8) -> String {
    format!("{row}{chunk:02x}")
}

/// The reverse of [`limit_chunk_row`]; `None` if the chunk belongs to other limits.
pub fn limit_chunk_in(row: &str, chunk_row: &str) -> Option<u8> {
    u8::from_str_radix(chunk_row.strip_prefix(row)?, 16).ok()
}

/// The named keys in the value of a chunk.
///
/// # Panics
/// As [`decode_limits`].
pub fn decode_limit_chunk(chunk: &[u8]) -> Vec<(String, KeyLimits)> {
    DeliveryLimits::chunk_from_bytes(chunk)
        .unwrap_or_else(|error| panic!("a stored chunk of limits is invalid: {error}"))
}

/// The group and the limits in the value of a row, with the keys of these chunks.
///
/// # Panics
/// A value does not decode. Its checksum was verified, so that is a bug, and ignoring it would
/// lift the limits.
pub fn decode_limits<'a>(
    row: &[u8],
    chunks: impl Iterator<Item = &'a [u8]>,
) -> (&str, DeliveryLimits) {
    let (group, mut limits) = DeliveryLimits::from_bytes(row)
        .unwrap_or_else(|error| panic!("stored limits are invalid: {error}"));
    if limits.keys.is_empty() {
        let mut chunks: Vec<_> = chunks.map(decode_limit_chunk).collect();
        // References are cheaper to move than the keys.
        let mut keys: Vec<_> = chunks.iter_mut().flatten().collect();
        keys.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        limits.keys = keys.into_iter().map(std::mem::take).collect();
    }
    (group, limits)
}

fn delay_in(row: KvView<'_>) -> Option<Micros> {
    Some(Micros(i64::from_le_bytes(row.value().try_into().ok()?)))
}

impl State {
    fn internal_rows(&self, namespace: &str, prefix: String) -> impl Iterator<Item = KvView<'_>> {
        let rows = self.kv_from(INTERNAL_TENANT, namespace, Bound::Included(&prefix));
        rows.take_while(move |row| row.key().starts_with(&prefix))
    }

    fn limits_in<'a>(&self, row: KvView<'a>) -> (&'a str, DeliveryLimits) {
        let chunks = self.internal_rows(LIMIT_CHUNKS_NAMESPACE, row.key().to_owned());
        decode_limits(row.value(), chunks.map(|chunk| chunk.value()))
    }

    /// The limits that apply to a group: its own, or else the queue's without their caps.
    pub fn limits(&self, queue: &Queue, group: &str) -> Option<DeliveryLimits> {
        self.own_limits(queue, group).or_else(|| self.own_limits(queue, "")?.without_caps())
    }

    /// The limits that were set for exactly this group, or for every group if the name is empty.
    pub fn own_limits(&self, queue: &Queue, group: &str) -> Option<DeliveryLimits> {
        let row = self.kv(INTERNAL_TENANT, LIMITS_NAMESPACE, &limits_row(queue.id, group))?;
        Some(self.limits_in(row).1)
    }

    /// Limits that have only the queue's separator, at a cost that does not grow with its keys.
    pub fn key_rule(&self, queue: &Queue) -> DeliveryLimits {
        let row = self.kv(INTERNAL_TENANT, LIMITS_NAMESPACE, &limits_row(queue.id, ""));
        let separator = row.and_then(|it| decode_limits(it.value(), [].into_iter()).1.separator);
        DeliveryLimits { separator, ..DeliveryLimits::default() }
    }

    /// All limits of a queue, each with its group. An empty name stands for every group.
    pub fn all_limits(&self, queue: &Queue) -> impl Iterator<Item = (&str, DeliveryLimits)> {
        self.internal_rows(LIMITS_NAMESPACE, queue.id.to_string()).map(|row| self.limits_in(row))
    }

    /// The groups that have limits of their own, at a cost that does not grow with their keys.
    pub fn limited_groups(&self, queue: &Queue) -> impl Iterator<Item = &str> {
        let rows = self.internal_rows(LIMITS_NAMESPACE, queue.id.to_string());
        rows.map(|row| decode_limits(row.value(), [].into_iter()).0).filter(|it| !it.is_empty())
    }

    /// The delayed keys of a group, each with the end of its delay, which may have passed.
    pub fn key_delays(&self, queue: &Queue, group: &str) -> impl Iterator<Item = (TxHash, Micros)> {
        let prefix = limits_row(queue.id, group);
        let start = prefix.len();
        self.internal_rows(KEY_DELAYS_NAMESPACE, prefix).filter_map(move |row| {
            Some((TxHash(Uuid::parse(row.key().get(start..)?)?.0), delay_in(row)?))
        })
    }

    /// The end of the delay of one key, which may have passed.
    pub fn key_delay(&self, queue: &Queue, group: &str, key: TxHash) -> Option<Micros> {
        delay_in(self.kv(
            INTERNAL_TENANT,
            KEY_DELAYS_NAMESPACE,
            &key_delay_row(queue.id, group, key),
        )?)
    }
}
