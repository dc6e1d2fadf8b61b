//! Stripped records: what deduplication needs of expired messages. They exist from cluster version 9 on.
//!
//! A stripped record is an uncompressed message record with the head and the hashes of the original.
//! Its payload begins with a little-endian `u32` that is too small to be the length of a frame:
//!
//! | marker | rest, for each message | meaning |
//! | --- | --- | --- |
//! | 0 | ID 16 | The kinds are not known. |
//! | 1 | ID 16 | No message has a kind. Needs cluster version 15. |
//! | 2 | ID 16, [`KindHash`] u64 | Needs cluster version 15. |

use crate::compress::decompress;
use crate::frame::FrameReader;
use crate::hash::KindHash;
use crate::ids::{TxHash, Uuid};
use crate::record::{HASH_LEN, HEAD_LEN, MessageRecord, Record};

const UNKNOWN_KINDS: u32 = 0;
const NO_KINDS: u32 = 1;
const WITH_KINDS: u32 = 2;
const ID_LEN: usize = size_of::<Uuid>();

/// The greatest length of a stripped record of `count` messages.
#[must_use]
pub fn record_len(count: u32) -> u64 {
    let message_len = HASH_LEN + ID_LEN + size_of::<KindHash>();
    (HEAD_LEN + size_of::<u32>()) as u64 + message_len as u64 * u64::from(count)
}

/// The IDs and kinds in the payload of a message record; `None` unless it is stripped.
#[must_use]
pub fn messages(payload: &[u8]) -> Option<impl ExactSizeIterator<Item = (Uuid, KindHash)>> {
    // A zstd frame begins with its magic number, so the compression flag need not be known.
    let (marker, rest) = payload.split_first_chunk()?;
    let (len, shared_kind) = match u32::from_le_bytes(*marker) {
        UNKNOWN_KINDS => (ID_LEN, KindHash::UNKNOWN),
        NO_KINDS => (ID_LEN, KindHash::NONE),
        WITH_KINDS => (ID_LEN + size_of::<KindHash>(), KindHash::NONE),
        _ => return None,
    };
    Some(rest.chunks_exact(len).map(move |message| {
        let own_kind = message.get(ID_LEN..).and_then(<[u8]>::first_chunk);
        let kind = own_kind.map_or(shared_kind, |it| KindHash(u64::from_le_bytes(*it)));
        (Uuid(message.first_chunk().copied().unwrap_or_default()), kind)
    }))
}

/// The same without the kinds.
#[must_use]
pub fn ids(payload: &[u8]) -> Option<impl ExactSizeIterator<Item = Uuid>> {
    Some(messages(payload)?.map(|(id, _)| id))
}

impl Record<'_> {
    /// Whether it has only the hashes and IDs of its messages.
    #[must_use]
    pub fn is_stripped(&self) -> bool {
        self.head.kind.is_message()
            && ids(self.payload).is_some_and(|ids| ids.len() == self.head.count as usize)
    }

    /// The stripped form of a message record; `None` if its frames do not decode. `keeps_kinds`
    /// needs cluster version 15.
    #[must_use]
    pub fn stripped(&self, keeps_kinds: bool) -> Option<Vec<u8>> {
        let unpacked = self.head.compressed.then(|| decompress(self.payload)).transpose().ok()?;
        let frames = FrameReader::new(unpacked.as_deref().unwrap_or(self.payload));
        let messages = frames.map(|frame| frame.map(|it| (it.id, it.headers.job().kind_hash())));
        let messages: Vec<_> = messages.collect::<Result<_, _>>().ok()?;
        let hashes: Vec<TxHash> = self.tx_hashes().collect();
        if messages.len() != hashes.len() {
            return None;
        }
        let marker = if !keeps_kinds {
            UNKNOWN_KINDS
        } else if messages.iter().all(|(_, kind)| *kind == KindHash::NONE) {
            NO_KINDS
        } else {
            WITH_KINDS
        };
        let mut payload = marker.to_le_bytes().to_vec();
        for (id, kind) in messages {
            payload.extend_from_slice(&id.0);
            if marker == WITH_KINDS {
                payload.extend_from_slice(&kind.0.to_le_bytes());
            }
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
