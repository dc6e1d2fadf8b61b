//! Decompressed records of which a part was delivered: who takes the rest finds them here.
//!
//! A record holds what one push brought to a partition. Taken in smaller batches it would be decompressed for each of them.

use bytes::Bytes;
use queen_qlog::StoredRecord;
use queen_record::ids::{EntryIndex, Offset, PartitionId};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

use crate::frames_of;

/// Decompressed bytes that are kept at most.
const BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Parts with locks of their own. A record larger than one of them is not kept.
const SHARDS: usize = 4;
/// Records that it is made for: it grows beyond.
const RECORDS: usize = 256;
/// What a record takes beside its bytes, about.
const OVERHEAD_BYTES: usize = 200;

/// An applied entry has one record for a partition and offset. Compaction may shorten it, so the key has its count.
type Key = (PartitionId, EntryIndex, Offset, u32);

#[derive(Clone)]
struct Length;

impl Weighter<Key, Bytes> for Length {
    fn weight(&self, _: &Key, frames: &Bytes) -> u64 {
        (frames.len() + OVERHEAD_BYTES) as u64
    }
}

/// Records that are taken piece by piece. What was taken to its end is not kept.
pub struct Unpacked(Cache<Key, Bytes, Length>);

impl Unpacked {
    pub(crate) fn new() -> Self {
        Self::with(BYTES_MAX)
    }

    /// Sets the capacity.
    pub fn resize(&self, bytes_max: u64) {
        self.0.set_capacity(bytes_max);
    }

    fn with(bytes_max: u64) -> Self {
        let mut options = OptionsBuilder::new();
        options.estimated_items_capacity(RECORDS).weight_capacity(bytes_max).shards(SHARDS);
        #[expect(clippy::expect_used, reason = "both of what it wants are set")]
        let options = options.build().expect("capacities are given");
        let (hasher, lifecycle) = (DefaultHashBuilder::default(), DefaultLifecycle::default());
        Self(Cache::with_options(options, Length, hasher, lifecycle))
    }

    /// A record's frames, of which those before `end` are delivered; `None` when they do not decompress.
    pub fn up_to(
        &self,
        partition: PartitionId,
        record: &StoredRecord,
        end: Offset,
    ) -> Option<Bytes> {
        if !record.compressed {
            return frames_of(record);
        }
        let key = (partition, record.index, record.base, record.count);
        let has_more = end.0 < record.base.0.saturating_add(u64::from(record.count));
        let held = self.0.get(&key);
        if let Some(frames) = held {
            if !has_more {
                self.0.remove(&key);
            }
            return Some(frames);
        }
        let frames = frames_of(record)?;
        if has_more {
            self.0.insert(key, frames.clone());
        }
        Some(frames)
    }

    /// A record's frames, which are looked at before any of them are delivered.
    pub(crate) fn ahead(&self, partition: PartitionId, record: &StoredRecord) -> Option<Bytes> {
        self.up_to(partition, record, record.base)
    }
}

#[cfg(test)]
mod tests {
    use queen_record::compress::PayloadCompressor;
    use queen_record::ids::Micros;

    use super::*;

    /// Ten messages from offset 100 on; their frames are not looked at here.
    fn record(fill: u8, len: usize) -> StoredRecord {
        let packed = PayloadCompressor::new(1).unwrap().compress(&vec![fill; len]).unwrap();
        StoredRecord {
            base: Offset(100),
            count: 10,
            created: Micros(0),
            index: EntryIndex(7),
            compressed: true,
            hashes: Bytes::new(),
            payload: packed.into(),
        }
    }

    fn take(unpacked: &Unpacked, record: &StoredRecord, to: u64) -> Option<Bytes> {
        unpacked.up_to(PartitionId(1), record, Offset(to))
    }

    #[test]
    fn a_record_is_kept_from_its_first_piece_to_its_last() {
        let (unpacked, whole) = (Unpacked::new(), record(b'a', 2000));
        assert_eq!(take(&unpacked, &whole, 110).unwrap().len(), 2000);
        assert_eq!(unpacked.0.len(), 0, "nobody takes the rest");
        let first = take(&unpacked, &whole, 103).unwrap();
        let second = take(&unpacked, &whole, 106).unwrap();
        assert_eq!(first.as_ptr(), second.as_ptr(), "decompressed once");
        assert_eq!(unpacked.0.len(), 1);
        assert_eq!(take(&unpacked, &whole, 200).unwrap(), first);
        assert_eq!(unpacked.0.len(), 0);
        let ahead = unpacked.ahead(PartitionId(1), &whole).unwrap();
        assert_eq!(take(&unpacked, &whole, 110).unwrap().as_ptr(), ahead.as_ptr());
        assert_eq!(unpacked.0.len(), 0);
    }

    #[test]
    fn bytes_are_bounded_and_damage_is_not_kept() {
        let unpacked = Unpacked::with(48_000);
        for index in 0..100 {
            let one = StoredRecord { index: EntryIndex(index), ..record(b'b', 2000) };
            assert_eq!(take(&unpacked, &one, 101).unwrap().len(), 2000);
        }
        assert!(unpacked.0.weight() <= 48_000, "{}", unpacked.0.weight());
        let large = record(b'c', 100_000);
        assert_eq!(take(&unpacked, &large, 101).unwrap().len(), 100_000);
        assert!(unpacked.0.weight() <= 48_000, "{}", unpacked.0.weight());
        let broken = StoredRecord { payload: Bytes::from_static(b"no frame"), ..large };
        let before = unpacked.0.len();
        let broken = StoredRecord { index: EntryIndex(1000), ..broken };
        assert!(take(&unpacked, &broken, 101).is_none());
        assert_eq!(unpacked.0.len(), before);
    }
}
