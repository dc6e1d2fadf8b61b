//! Delta snapshots: the member rebuilds the leader's archive and takes from its own logs every record that it has.
//!
//! Records are identical on all nodes, but files are not: they roll at different points, reclaim rewrites them, and a
//! member may have an uncommitted tail. So the unit of comparison is a *run* of consecutive records, addressed by log and
//! entry range. The leader splits the archive into batches and, for each:
//!
//! ```text
//! OFFER    (log, first entry, last entry, length, hash)*   --->
//!                                                          <---  per run: missing, different or equal
//! RECORDS  (run, fingerprint of each record)*              --->  only for the runs that are different
//!                                                          <---  per run: the records found, and their hash
//! PATCH    (literal bytes | range of a run's local bytes)* --->
//! ```
//!
//! Side files are not sent. They depend on roll points, so the member builds them from the log files.
//!
//! - D1: local bytes are used only if their 128-bit hash equals that of the leader's bytes. Neither log positions nor
//!   fingerprints are trusted.
//! - D2: the result is an ordinary archive with the leader's file checksums, verified and staged like a full copy (N3).
//! - D3: the member's own files are only read. A record that is damaged, unreadable or in another log is sent.
//! - D4: memory is bounded by a few batches, whatever the size of the directory.

mod basis;
pub(crate) mod decode;
pub(crate) mod encode;
mod split;

use bytes::{BufMut, Bytes};
use queen_raft_net::codec::{WireError, u8_of, u32_of, u64_of};
use queen_raft_net::frame::frame;
use queen_record::compress::{PayloadCompressor, content_size, decompress};
use queen_record::ids::{EntryIndex, LogId};
use queen_record::record::{Head, LEN_MAX};

use super::TransferError;

/// A run ends at the first entry boundary after this many bytes.
const RUN_BYTES: usize = 256 << 10;
/// After this many bytes a run ends even inside an entry.
const RUN_BYTES_MAX: usize = 64 << 20;
/// A batch ends with the run that reaches this size. Each batch costs up to two round trips.
const BATCH_BYTES: usize = if cfg!(test) { 1 << 20 } else { 16 << 20 };
const BATCH_BYTES_MAX: usize = 2 * BATCH_BYTES + RUN_BYTES_MAX + LEN_MAX as usize;
/// Archive bytes that one patch produces, at most.
const PATCH_BYTES: usize = 1 << 20;
/// Size of a decompressed message, at most.
const MESSAGE_BYTES_MAX: u64 = 16 << 20;

/// The member has no record in the run's entry range.
const MISSING: u8 = 0;
/// The member has records in the range, but not exactly those of the run.
const DIFFERENT: u8 = 1;
const EQUAL: u8 = 2;

/// Patch instruction: a length (u32) and that many bytes.
const LITERAL: u8 = 0;
/// Patch instruction: run, offset and length (u32 each) in the bytes that the member found for that run.
const COPY: u8 = 1;

/// Consecutive records of one of the leader's log files.
#[derive(Clone, Copy, Debug)]
struct Run {
    log: LogId,
    first: EntryIndex,
    last: EntryIndex,
    len: usize,
    hash: u128,
}

impl Run {
    fn put(&self, out: &mut Vec<u8>) {
        for number in [self.log.0, self.first.0, self.last.0] {
            out.put_u64_le(number);
        }
        put_size(out, self.len);
        out.put_u128_le(self.hash);
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        Ok(Self {
            log: LogId(u64_of(from)?),
            first: EntryIndex(u64_of(from)?),
            last: EntryIndex(u64_of(from)?),
            len: read_size(from)?,
            hash: read_hash(from)?,
        })
    }
}

/// Sizes and indexes are bounded by [`BATCH_BYTES_MAX`].
fn put_size(out: &mut Vec<u8>, size: usize) {
    out.put_u32_le(u32::try_from(size).unwrap_or(u32::MAX));
}

fn read_size(from: &mut Bytes) -> Result<usize, WireError> {
    Ok(u32_of(from)? as usize)
}

fn read_hash(from: &mut Bytes) -> Result<u128, WireError> {
    let (low, high) = (u64_of(from)?, u64_of(from)?);
    Ok(u128::from(high) << 64 | u128::from(low))
}

/// Identifies a record within a run. It is short because records can be; after a collision the run is sent whole.
fn fingerprint(head: &Head) -> [u8; 4] {
    let [a, b, c, d, ..] = head.checksum.to_le_bytes();
    [a, b, c, d]
}

/// The log and number of an archive member that is a record file.
pub(crate) fn log_file(name: &str) -> Option<(LogId, u64)> {
    queen_qlog::copied::parse_path(name.strip_prefix("qlog/")?)
}

fn compressor() -> Result<PayloadCompressor, TransferError> {
    PayloadCompressor::new(1).map_err(TransferError::local)
}

/// A frame whose first byte says whether the message after it is compressed.
fn packed_frame(compressor: &mut PayloadCompressor, kind: u8, message: &[u8]) -> Vec<u8> {
    let compressed = compressor.compress(message);
    frame(kind, |out| {
        out.push(u8::from(compressed.is_some()));
        out.put_slice(compressed.as_deref().unwrap_or(message));
    })
}

/// The message of a [`packed_frame`].
fn unpack(mut body: Bytes) -> Result<Bytes, TransferError> {
    match u8_of(&mut body)? {
        0 => Ok(body),
        1 if content_size(&body).is_ok_and(|size| size <= MESSAGE_BYTES_MAX) => {
            decompress(&body).map(Bytes::from).map_err(TransferError::invalid)
        }
        _ => Err(TransferError::invalid("invalid compressed message")),
    }
}
