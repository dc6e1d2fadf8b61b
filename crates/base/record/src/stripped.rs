//! Stripped records: what deduplication needs of expired messages. They exist from cluster version 9 on.
//!
//! A stripped record is an uncompressed message record with the head and the hashes of the original. Its payload is four zero
//! bytes, which no frame begins with, and then the 16-byte ID of each message.

use crate::compress::decompress;
use crate::frame::FrameReader;
use crate::ids::{TxHash, Uuid};
use crate::record::{HASH_LEN, HEAD_LEN, MessageRecord, Record};

const MARKER: [u8; 4] = [0; 4];
const ID_LEN: usize = size_of::<Uuid>();

/// The length of a stripped record of `count` messages.
#[must_use]
pub fn record_len(count: u32) -> u64 {
    (HEAD_LEN + MARKER.len()) as u64 + (HASH_LEN + ID_LEN) as u64 * u64::from(count)
}

/// The IDs in the payload of a message record; `None` unless it is stripped.
#[must_use]
pub fn ids(payload: &[u8]) -> Option<impl ExactSizeIterator<Item = Uuid>> {
    // A zstd frame begins with its magic number, so the compression flag need not be known.
    Some(payload.strip_prefix(&MARKER)?.as_chunks::<ID_LEN>().0.iter().map(|id| Uuid(*id)))
}

impl Record<'_> {
    /// Whether it has only the hashes and IDs of its messages.
    #[must_use]
    pub fn is_stripped(&self) -> bool {
        self.head.kind.is_message()
            && ids(self.payload).is_some_and(|ids| ids.len() == self.head.count as usize)
    }

    /// The stripped form of a message record; `None` if its frames do not decode.
    #[must_use]
    pub fn stripped(&self) -> Option<Vec<u8>> {
        let unpacked = self.head.compressed.then(|| decompress(self.payload)).transpose().ok()?;
        let mut payload = MARKER.to_vec();
        for frame in FrameReader::new(unpacked.as_deref().unwrap_or(self.payload)) {
            payload.extend_from_slice(&frame.ok()?.id.0);
        }
        let hashes: Vec<TxHash> = self.tx_hashes().collect();
        if payload.len() != MARKER.len() + ID_LEN * hashes.len() {
            return None;
        }
        let record = MessageRecord {
            seq: self.head.seq,
            partition: self.head.partition,
            base: self.head.base,
            created: self.head.created,
            compressed: false,
            hashes: &hashes,
            payload: &payload,
        };
        let mut bytes = Vec::new();
        record.encode(&mut bytes).ok()?;
        Some(bytes)
    }
}
