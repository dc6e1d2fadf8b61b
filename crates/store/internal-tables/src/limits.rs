//! Delivery limits, and the delays of keys.
//!
//! From cluster version 12, limits with many named keys have those in chunks, and none in their
//! own row. A change of one key then writes one chunk. Decoding many keys takes milliseconds, so
//! the values of both tables are the encoded bytes, and their types decode them on request.

use std::borrow::Cow;

use queen_model::{DeliveryLimits, KeyLimits};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, TxHash, Uuid};

use super::{InternalTable, ListedTable, Prefix};

/// The length of a UUID as text.
const UUID_LEN: usize = 36;

/// Whose limits a row has. A queue that is created again has another ID, so it inherits nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitKey {
    /// The ID of the queue.
    pub queue: Uuid,
    /// The hash of the group's name.
    group: TxHash,
}

impl LimitKey {
    /// The key of a group's limits. An empty name stands for every group.
    pub fn new(queue: Uuid, group: &str) -> Self {
        Self { queue, group: tx_hash(group) }
    }

    /// Reads the start of a stored key, and returns the rest too.
    fn split(text: &str) -> Option<(Self, &str)> {
        let (queue, rest) = text.split_at_checked(UUID_LEN)?;
        let (group, rest) = rest.split_at_checked(UUID_LEN)?;
        Some((Self { queue: Uuid::parse(queue)?, group: TxHash(Uuid::parse(group)?.0) }, rest))
    }
}

/// Each set of limits. A key is the queue's ID and the group's hash, without a separator. A value
/// is what [`DeliveryLimits::to_bytes`] returns.
#[derive(Clone, Copy, Debug)]
pub struct LimitTable;

impl InternalTable for LimitTable {
    const NAMESPACE: &'static str = "limits";
    type Key<'a> = LimitKey;
    type Value<'a> = &'a [u8];

    fn encode_key(key: LimitKey) -> Cow<'static, str> {
        format!("{}{}", key.queue, Uuid(key.group.0)).into()
    }

    fn encode(value: &&'_ [u8]) -> Vec<u8> {
        value.to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<&'_ [u8]> {
        Some(bytes)
    }
}

impl ListedTable for LimitTable {
    fn decode_key(text: &str) -> Option<LimitKey> {
        LimitKey::split(text).map(|(key, _)| key)
    }
}

impl LimitTable {
    /// The limits of a queue and of its groups.
    pub fn of_queue(queue: Uuid) -> Prefix<Self> {
        Prefix::new(queue.to_string())
    }

    /// The group and the limits in the value of a row, with the keys of these chunks.
    ///
    /// # Panics
    /// A value does not decode. Its checksum was verified, so that is a bug, and ignoring it would
    /// lift the limits.
    pub fn limits_in<'a>(
        value: &[u8],
        chunks: impl Iterator<Item = &'a [u8]>,
    ) -> (&str, DeliveryLimits) {
        let (group, mut limits) = DeliveryLimits::from_bytes(value)
            .unwrap_or_else(|error| panic!("stored limits are invalid: {error}"));
        if limits.keys.is_empty() {
            let mut chunks: Vec<_> = chunks.map(LimitChunkTable::keys_in).collect();
            // References are cheaper to move than the keys.
            let mut keys: Vec<_> = chunks.iter_mut().flatten().collect();
            keys.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            limits.keys = keys.into_iter().map(std::mem::take).collect();
        }
        (group, limits)
    }
}

/// One chunk of a set of limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkKey {
    /// The set.
    pub limits: LimitKey,
    /// See [`LimitChunkTable::chunk_of`].
    pub chunk: u8,
}

/// The named keys of large sets. A key is that of the set, and the chunk in two hex digits. A value
/// is what [`DeliveryLimits::chunk_to_bytes`] returns.
#[derive(Clone, Copy, Debug)]
pub struct LimitChunkTable;

impl InternalTable for LimitChunkTable {
    const NAMESPACE: &'static str = "limit-chunks";
    type Key<'a> = ChunkKey;
    type Value<'a> = &'a [u8];

    fn encode_key(key: ChunkKey) -> Cow<'static, str> {
        format!("{}{:02x}", LimitTable::encode_key(key.limits), key.chunk).into()
    }

    fn encode(value: &&'_ [u8]) -> Vec<u8> {
        value.to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<&'_ [u8]> {
        Some(bytes)
    }
}

impl ListedTable for LimitChunkTable {
    fn decode_key(text: &str) -> Option<ChunkKey> {
        let (limits, chunk) = LimitKey::split(text)?;
        Some(ChunkKey { limits, chunk: u8::from_str_radix(chunk, 16).ok()? })
    }
}

impl LimitChunkTable {
    /// The chunks of a queue and of its groups.
    pub fn of_queue(queue: Uuid) -> Prefix<Self> {
        Prefix::new(queue.to_string())
    }

    /// The chunks of one set.
    pub fn of_limits(limits: LimitKey) -> Prefix<Self> {
        Prefix::new(LimitTable::encode_key(limits).into_owned())
    }

    /// The chunk that has the named key with this hash.
    pub fn chunk_of(key: TxHash) -> u8 {
        key.0[0]
    }

    /// The named keys in the value of a chunk.
    ///
    /// # Panics
    /// As [`LimitTable::limits_in`].
    pub fn keys_in(value: &[u8]) -> Vec<(String, KeyLimits)> {
        DeliveryLimits::chunk_from_bytes(value)
            .unwrap_or_else(|error| panic!("a stored chunk of limits is invalid: {error}"))
    }

    /// Their number, without decoding them.
    pub fn key_count(value: &[u8]) -> usize {
        value.first_chunk().map_or(0, |count| u32::from_le_bytes(*count) as usize)
    }
}

/// A key of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyDelayKey {
    /// The queue and the group.
    pub group: LimitKey,
    /// The hash of the key's name.
    pub key: TxHash,
}

/// The end of each key's delay, as `i64`. A row expires after it. A stored key is that of the
/// group's limits, and then the hash.
#[derive(Clone, Copy, Debug)]
pub struct KeyDelayTable;

impl InternalTable for KeyDelayTable {
    const NAMESPACE: &'static str = "key-delays";
    type Key<'a> = KeyDelayKey;
    type Value<'a> = Micros;

    fn encode_key(key: KeyDelayKey) -> Cow<'static, str> {
        format!("{}{}", LimitTable::encode_key(key.group), Uuid(key.key.0)).into()
    }

    fn encode(end: &Micros) -> Vec<u8> {
        end.0.to_le_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<Micros> {
        Some(Micros(i64::from_le_bytes(bytes.try_into().ok()?)))
    }
}

impl ListedTable for KeyDelayTable {
    fn decode_key(text: &str) -> Option<KeyDelayKey> {
        let (group, key) = LimitKey::split(text)?;
        Some(KeyDelayKey { group, key: TxHash(Uuid::parse(key)?.0) })
    }
}

impl KeyDelayTable {
    /// The delays of one group.
    pub fn of_group(group: LimitKey) -> Prefix<Self> {
        Prefix::new(LimitTable::encode_key(group).into_owned())
    }
}
