//! The rows that store one set of limits. A change of a few named keys decodes and writes only
//! their chunks.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use queen_model::{DeliveryLimits, LimitsPatch};
use queen_planner::consume::KeyChanges;
use queen_record::hash::tx_hash;
use queen_state::internal::{
    ChunkKey, InternalTable, LimitChunkTable, LimitKey, LimitTable, RowChange,
};

/// Limits with more named keys have them in chunks.
pub(super) const INLINE_KEYS_MAX: usize = 256;
/// The bytes of one set of limits.
const BYTES_MAX: usize = 1 << 20;

/// The values of the rows.
#[derive(Clone, Debug, Default)]
pub(super) struct Rows {
    /// `None` without limits.
    pub(super) head: Option<Bytes>,
    /// A chunk stays when it loses its last key. All go together, with a change of `head`.
    pub(super) chunks: BTreeMap<u8, Bytes>,
}

fn chunk_of(name: &str) -> u8 {
    LimitChunkTable::chunk_of(tx_hash(name))
}

impl Rows {
    /// Limits in a single row.
    pub(super) fn inline(limits: &DeliveryLimits, group: &str) -> Self {
        Self { head: Some(limits.to_bytes(group).into()), chunks: BTreeMap::new() }
    }

    pub(super) fn decode(&self) -> Option<DeliveryLimits> {
        self.decode_part(self.chunks.keys())
    }

    /// The limits with at least these named keys.
    pub(super) fn decode_keys(&self, names: &[String]) -> Option<DeliveryLimits> {
        let chunks: BTreeSet<u8> = names.iter().map(|name| chunk_of(name)).collect();
        self.decode_part(chunks.iter())
    }

    /// The limits with only the keys of these chunks.
    pub(super) fn decode_part<'a>(
        &self,
        chunks: impl Iterator<Item = &'a u8>,
    ) -> Option<DeliveryLimits> {
        let chunks = chunks.filter_map(|chunk| Some(&**self.chunks.get(chunk)?));
        Some(LimitTable::limits_in(self.head.as_ref()?, chunks).1)
    }

    /// The chunks that a patch changes, if it changes nothing else and chunks remain the layout.
    pub(super) fn chunks_changed_by(&self, patch: &LimitsPatch) -> Option<BTreeSet<u8>> {
        let removed = patch.keys.len();
        if patch.clears_keys || self.chunked_keys() <= INLINE_KEYS_MAX + removed {
            return None;
        }
        let shared = self.decode_part([].iter())?;
        have_same_head(&patch.apply(shared.clone()), &shared)
            .then(|| patch.keys.keys().map(|name| chunk_of(name)).collect())
    }

    /// These rows with other limits, whose keys replace those of the `replaced` chunks.
    pub(super) fn with<'a>(
        &self,
        limits: &DeliveryLimits,
        group: &str,
        replaced: impl Iterator<Item = &'a u8>,
    ) -> Self {
        let stored = replaced.filter(|chunk| self.chunks.contains_key(chunk));
        let mut changed: BTreeMap<u8, Vec<_>> = stored.map(|chunk| (*chunk, Vec::new())).collect();
        for key @ (name, _) in &limits.keys {
            changed.entry(chunk_of(name)).or_default().push(key);
        }
        let mut chunks = self.chunks.clone();
        for (chunk, keys) in changed {
            chunks.insert(chunk, DeliveryLimits::chunk_to_bytes(&keys).into());
        }
        Self { chunks, ..Self::inline(&head_of(limits), group) }
    }

    fn chunked_keys(&self) -> usize {
        self.chunks.values().map(|chunk| LimitChunkTable::key_count(chunk)).sum()
    }

    /// Checks the limits on all keys together.
    pub(super) fn check(&self) -> Result<(), String> {
        let keys = self.chunked_keys();
        DeliveryLimits::check_key_count(keys)?;
        let bytes: usize = self.head.iter().chain(self.chunks.values()).map(Bytes::len).sum();
        // What fits a single row must fit: that has no counts, and may have a byte less for a key.
        if bytes > BYTES_MAX + self.chunks.len() * size_of::<u32>() + keys {
            return Err(format!("keys take more than {BYTES_MAX} bytes"));
        }
        Ok(())
    }

    /// The change that turns the head of `before` into this one.
    pub(super) fn head_change(&self, before: &Self, key: LimitKey) -> Option<RowChange> {
        let is_kept = !self.chunks.is_empty() && self.head == before.head;
        (!is_kept).then(|| change::<LimitTable>(key, self.head.as_deref()))
    }

    /// The same for the chunks.
    pub(super) fn chunk_changes(&self, before: &Self, limits: LimitKey) -> Vec<RowChange> {
        self.differing(before)
            .map(|chunk| {
                change::<LimitChunkTable>(
                    ChunkKey { limits, chunk },
                    self.chunks.get(&chunk).map(|it| &**it),
                )
            })
            .collect()
    }

    fn differing(&self, other: &Self) -> impl Iterator<Item = u8> {
        (0..=u8::MAX).filter(|chunk| self.chunks.get(chunk) != other.chunks.get(chunk))
    }

    /// The named keys that differ from those `before`; `None` if anything else may differ.
    pub(super) fn key_changes(&self, before: &Self) -> Option<KeyChanges> {
        let chunks: Vec<_> = self.differing(before).collect();
        let old = before.decode_part(chunks.iter())?;
        let new = self.decode_part(chunks.iter())?;
        // Empty limits let keys take turns, and limits with only caps do not.
        let has_keys =
            |rows: &Self, part: &DeliveryLimits| !rows.chunks.is_empty() || !part.keys.is_empty();
        if !(have_same_head(&old, &new) && has_keys(before, &old) && has_keys(self, &new)) {
            return None;
        }
        let removed = old.keys.keys().filter(|name| !new.keys.contains_key(*name));
        let set = new.keys.iter().filter(|(name, own)| old.keys.get(*name) != Some(own));
        let set = set.map(|(name, own)| (tx_hash(name), Some(*own)));
        Some(set.chain(removed.map(|name| (tx_hash(name), None))).collect())
    }
}

/// Writes a row, or removes it if it has no value.
fn change<T: InternalTable>(key: T::Key<'_>, value: Option<T::Value<'_>>) -> RowChange {
    value.map_or_else(|| T::delete(key), |value| T::put(key, &value))
}

/// The limits without their named keys.
fn head_of(limits: &DeliveryLimits) -> DeliveryLimits {
    let mut head = DeliveryLimits::default();
    (head.total, head.per_key, head.share) = (limits.total, limits.per_key, limits.share);
    head.separator.clone_from(&limits.separator);
    head
}

fn have_same_head(a: &DeliveryLimits, b: &DeliveryLimits) -> bool {
    head_of(a) == head_of(b)
}
