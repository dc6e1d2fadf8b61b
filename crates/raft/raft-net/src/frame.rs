//! Frames between members: their kinds, encoding and decoding.
//!
//! ```text
//! frame = body_len u32 | XXH3_64(body) u64 | body            body at most 3 GiB
//! body  = kind u8 | message                                  or 13 and a zstd frame of that, at most 64 KiB
//! ```

use std::cell::RefCell;
use std::io;

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use queen_record::compress::{COMPRESS_MIN, PayloadCompressor, content_size, decompress};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::codec::Decoder;
use xxhash_rust::xxh3::xxh3_64;

/// Bytes of a frame's body at most. An entry has up to `QUEEN_RAFT_BATCH_MAX_BYTES` and then one command of
/// `QUEEN_RAFT_ENTRY_MAX_BYTES`, which are at most 1 GiB each. A leader would send a refused entry again forever.
pub const BODY_BYTES_MAX: usize = 3 << 30;
/// Bytes of a frame before its body.
pub const HEAD_LEN: usize = 12;

/// Memory reserved ahead of the bytes received, at most.
const RESERVE_BYTES_MAX: usize = 1 << 20;

/// What a frame holds.
pub mod kind {
    /// Starts a connection with the token in clear, or without one.
    pub const HELLO: u8 = 1;
    /// Entries to append.
    pub const APPEND: u8 = 2;
    /// A vote request.
    pub const VOTE: u8 = 3;
    /// Asks whether a vote would be granted.
    pub const PRE_VOTE: u8 = 4;
    /// A leadership transfer.
    pub const TRANSFER: u8 = 5;
    /// Whether the member holds anything of a cluster.
    pub const FOUNDED: u8 = 6;
    /// Starts a snapshot transfer.
    pub const SNAPSHOT: u8 = 7;
    /// Describes the snapshot.
    pub const SNAPSHOT_HEAD: u8 = 8;
    /// A piece of the snapshot.
    pub const SNAPSHOT_PIECE: u8 = 9;
    /// Ends the snapshot.
    pub const SNAPSHOT_END: u8 = 10;
    /// The digest of the member's rows after an entry.
    pub const DIGEST: u8 = 11;
    /// The entry that a read has to wait for.
    pub const READ_INDEX: u8 = 12;
    /// A frame's kind and message, compressed.
    pub const PACKED: u8 = 13;
    /// Calls that a member hands to its leader.
    pub const ERRANDS: u8 = 14;
    /// Names the connection's channel (u8). It has no response.
    pub const CHANNEL: u8 = 15;
    /// An append without entries whose response does not wait for the disk.
    pub const HEARTBEAT: u8 = 16;
    /// Starts a connection on which the token is proved.
    pub const OPEN: u8 = 17;
    /// The dialer's proof and greeting.
    pub const PROOF: u8 = 18;
    /// Starts the connection of a standby cluster.
    pub const LINK_OPEN: u8 = 19;
    /// Whether a standby's member can connect to the source.
    pub const REACHES_SOURCE: u8 = 20;
    /// Asks for the member's report.
    pub const REPORT: u8 = 21;
    /// The response to a request.
    pub const ANSWER: u8 = 64;
    /// The call failed: a text.
    pub const ERROR: u8 = 65;
    /// The token is another one, or the caller looks for somebody else: a text.
    pub const REFUSED: u8 = 66;
    /// The caller is no member of its cluster any more: a text.
    pub const REMOVED: u8 = 67;
    /// The server is still receiving a request (u8 1) or processing one (0).
    pub const PROGRESS: u8 = 68;
    /// The listener's nonce.
    pub const CHALLENGE: u8 = 69;
}

/// A frame of this kind with this message.
pub fn frame(kind: u8, message: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = vec![0; HEAD_LEN];
    out.push(kind);
    message(&mut out);
    let body = out.get(HEAD_LEN..).unwrap_or_default();
    let (len, sum) = (u32::try_from(body.len()).unwrap_or(u32::MAX), xxh3_64(body));
    if let Some(head) = out.get_mut(..HEAD_LEN) {
        let (len_slot, sum_slot) = head.split_at_mut(4);
        len_slot.copy_from_slice(&len.to_le_bytes());
        sum_slot.copy_from_slice(&sum.to_le_bytes());
    }
    out
}

/// Frames up to this size are compressed when that saves a tenth: small messages repeat each other in most of what surrounds
/// them. In larger frames the payloads are compressed already.
const PACK_MAX: usize = 64 << 10;

thread_local! {
    /// A context of half a megabyte: one per thread.
    static PACKER: RefCell<Option<PayloadCompressor>> = RefCell::new(PayloadCompressor::new(1).ok());
}

/// Builds request frames. It keeps the last compressed one, because a leader sends the same append to every follower.
#[derive(Default)]
pub struct FrameEncoder {
    /// The frame before and after compression.
    last: Mutex<(Bytes, Bytes)>,
}

impl FrameEncoder {
    /// A frame of this kind with this message, compressed if that is worth it.
    pub fn encode(&self, kind: u8, message: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        let plain = Bytes::from(frame(kind, message));
        let body = plain.slice(HEAD_LEN..);
        if !(COMPRESS_MIN..=PACK_MAX).contains(&body.len()) {
            return plain;
        }
        let mut last = self.last.lock();
        if last.0 != plain {
            let sent = match PACKER.with_borrow_mut(|packer| packer.as_mut()?.compress(&body)) {
                Some(packed) => frame(kind::PACKED, |out| out.extend_from_slice(&packed)).into(),
                None => plain.clone(),
            };
            *last = (plain, sent);
        }
        last.1.clone()
    }
}

/// The kind and the message in a packed frame.
fn unpack(packed: &[u8]) -> Option<Bytes> {
    // What it would come to is known before there is room for it.
    content_size(packed).ok().filter(|size| *size <= PACK_MAX as u64)?;
    decompress(packed).ok().filter(|body| !body.is_empty()).map(Bytes::from)
}

/// Writes encoded frames and flushes them, because a TLS stream buffers.
///
/// # Errors
/// The connection failed.
pub async fn write_frame<W: AsyncWriteExt + Unpin>(to: &mut W, bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Reads a frame: its kind and its message.
///
/// # Errors
/// The connection failed, or the frame is corrupt or larger than `bytes_max`.
pub async fn read_frame<R: AsyncReadExt + Unpin>(
    from: &mut R,
    bytes_max: usize,
) -> io::Result<(u8, Bytes)> {
    let len = from.read_u32_le().await? as usize;
    let sum = from.read_u64_le().await?;
    check_len(len, bytes_max)?;
    // The room grows with what arrives, not with what was announced.
    let mut body = Vec::with_capacity(len.min(RESERVE_BYTES_MAX));
    from.take(len as u64).read_to_end(&mut body).await?;
    if body.len() < len {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    open(body.into(), sum)
}

/// Decodes frames from a buffer. Unlike [`read_frame`], a cancelled read loses no bytes.
pub struct FrameDecoder;

impl Decoder for FrameDecoder {
    type Item = (u8, Bytes);
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<(u8, Bytes)>> {
        let Some(mut head) = buffer.get(..HEAD_LEN) else { return Ok(None) };
        let (len, sum) = (head.get_u32_le() as usize, head.get_u64_le());
        check_len(len, BODY_BYTES_MAX)?;
        let missing = (HEAD_LEN + len).saturating_sub(buffer.len());
        if missing > 0 {
            buffer.reserve(missing.min(RESERVE_BYTES_MAX));
            return Ok(None);
        }
        buffer.advance(HEAD_LEN);
        let body = buffer.split_to(len).freeze();
        if len > RESERVE_BYTES_MAX {
            // Do not keep a large allocation alive for the small frames that follow.
            *buffer = BytesMut::from(&**buffer);
        }
        open(body, sum).map(Some)
    }
}

fn check_len(len: usize, bytes_max: usize) -> io::Result<()> {
    if len == 0 || len > bytes_max {
        return Err(invalid(format!("a frame of {len} bytes")));
    }
    Ok(())
}

/// Verifies a frame's body and returns its kind and message.
fn open(mut body: Bytes, sum: u64) -> io::Result<(u8, Bytes)> {
    if xxh3_64(&body) != sum {
        return Err(invalid("a frame's checksum does not match".to_owned()));
    }
    if let Some((&kind::PACKED, packed)) = body.split_first() {
        body = unpack(packed).ok_or_else(|| invalid("cannot decompress a frame".to_owned()))?;
    }
    let kind = body.split_to(1);
    Ok((kind.first().copied().unwrap_or_default(), body))
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn small_frames_are_packed_and_read_as_they_were() {
        for (len, is_packed) in [(10, false), (2000, true), (PACK_MAX - 1, true), (PACK_MAX, false)]
        {
            let message: Vec<u8> = (0..50).cycle().take(len).collect();
            let sent =
                FrameEncoder::default().encode(kind::APPEND, |out| out.extend_from_slice(&message));
            assert_eq!(sent.len() < len / 2, is_packed, "{len} bytes become {}", sent.len());
            let read = read_frame(&mut &*sent, BODY_BYTES_MAX).await.unwrap();
            assert_eq!(read, (kind::APPEND, Bytes::from(message)));
        }
    }

    #[test]
    fn an_append_is_compressed_once_for_all_followers() {
        let encoder = FrameEncoder::default();
        let [first, same, other] =
            [1, 1, 2].map(|byte| encoder.encode(kind::APPEND, |out| out.extend([byte; 2000])));
        assert_eq!(first.as_ptr(), same.as_ptr());
        assert_ne!(first, other);
    }

    #[tokio::test]
    async fn what_grows_too_much_is_refused() {
        let packed = PayloadCompressor::new(1).unwrap().compress(&vec![0; PACK_MAX + 1]).unwrap();
        for body in [packed, b"no frame of zstd".to_vec(), Vec::new()] {
            let sent = frame(kind::PACKED, |out| out.extend_from_slice(&body));
            assert!(read_frame(&mut &*sent, BODY_BYTES_MAX).await.is_err());
        }
    }

    #[test]
    fn the_decoder_waits_for_a_whole_frame_and_does_not_trust_its_length() {
        let sent = frame(kind::VOTE, |out| out.extend_from_slice(b"message"));
        let mut buffer = BytesMut::new();
        for byte in &sent {
            assert_eq!(FrameDecoder.decode(&mut buffer).unwrap(), None);
            buffer.extend_from_slice(&[*byte]);
        }
        assert_eq!(FrameDecoder.decode(&mut buffer).unwrap(), Some((kind::VOTE, "message".into())));

        // The largest entry that the settings allow.
        buffer.extend_from_slice(&(2100_u32 << 20).to_le_bytes());
        buffer.extend_from_slice(&[0; 8]);
        assert_eq!(FrameDecoder.decode(&mut buffer).unwrap(), None);
        assert!(buffer.capacity() < 2 * RESERVE_BYTES_MAX);
        assert!(FrameDecoder.decode(&mut BytesMut::from(&[0xFF; HEAD_LEN][..])).is_err());
    }
}
