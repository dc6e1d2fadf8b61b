//! Opens the messages of a claim before it is granted: what cannot be shown must not be leased, and least of all
//! committed.

use std::ops::Range;

use bytes::Bytes;
use queen_cipher::{CipherError, Vault};
use queen_model::sealed_text::is_sealed;
use queen_qlog::StoredRecord;
use queen_record::frame::{Frame, FrameReader};
use queen_record::headers::Headers;
use queen_record::ids::{Offset, PartitionId};

use crate::{ClaimRead, LookupError, frames_of};

/// Whether a record decodes, and has no encrypted message.
pub(crate) fn is_plain(record: &StoredRecord) -> bool {
    frames_of(record).is_some_and(|frames| {
        FrameReader::new(&frames).all(|frame| frame.is_ok_and(|frame| !frame.encrypted))
    })
}

/// Removes the records of a claim unless all their messages are plain, including those outside the claim: records are sent whole.
/// A record that does not decode is reported by [`open`], which follows.
pub(crate) fn withhold_encrypted(mut read: ClaimRead) -> ClaimRead {
    if !read.records.iter().all(is_plain) {
        read.records.clear();
    }
    read
}

/// The claim with every message that it delivers in plain text, and its records decompressed.
///
/// A message that does not open ends the claim before it: what stands in front is delivered, and the next claim begins
/// with that message and fails.
///
/// # Errors
/// The first message does not open, or a record does not decode.
pub(crate) fn open(
    vault: &Vault,
    partition: PartitionId,
    mut read: ClaimRead,
) -> Result<ClaimRead, LookupError> {
    let first = read.delivered.first;
    let wanted = first..Offset(first.0 + read.delivered.hashes.len() as u64);
    let mut opened = Vec::with_capacity(read.records.len());
    for mut record in read.records {
        let undecodable = || LookupError::Missing { partition, offset: record.base };
        let frames = frames_of(&record).ok_or_else(undecodable)?;
        let (payload, failed) =
            open_frames(vault, &frames, record.base, &wanted).ok_or_else(undecodable)?;
        record.payload = payload;
        record.compressed = false;
        opened.push(record);
        if let Some((offset, error)) = failed {
            if offset == first {
                return Err(LookupError::Sealed { partition, offset, error });
            }
            let before = usize::try_from(offset.0 - first.0).unwrap_or(usize::MAX);
            read.delivered.hashes.truncate(before);
            break;
        }
    }
    read.records = opened;
    Ok(read)
}

/// A record's frames with those in `wanted` opened, up to the first that does not open; `None` when they do not decode.
fn open_frames(
    vault: &Vault,
    frames: &Bytes,
    base: Offset,
    wanted: &Range<Offset>,
) -> Option<(Bytes, Option<(Offset, CipherError)>)> {
    let mut walk = FrameReader::new(frames);
    // Made at the first envelope: most records of a node with a key hold none.
    let mut opened: Option<Vec<u8>> = None;
    let mut at = 0;
    for offset in (base.0..).map(Offset) {
        let Some(frame) = walk.next() else { break };
        let frame = frame.ok()?;
        let error = frame.headers.job().error().filter(|it| is_sealed(it));
        if (frame.encrypted || error.is_some()) && wanted.contains(&offset) {
            let shown = error.map(|it| frame.headers.job().with_error(&vault.shown_error(it)));
            let shown = shown.transpose().ok()?;
            let data = match vault.opened(frame.data, frame.encrypted) {
                Ok(data) => data,
                Err(error) => {
                    let before = opened.map_or_else(|| frames.slice(..at), Bytes::from);
                    return Some((before, Some((offset, error))));
                }
            };
            let mut frame: Frame<'_> = frame;
            (frame.data, frame.encrypted) = (&data, false);
            frame.headers = shown.as_ref().map_or(frame.headers, Headers::block);
            let opened = opened.get_or_insert_with(|| frames.slice(..at).to_vec());
            frame.encode(opened).ok()?;
        } else if let Some(opened) = &mut opened {
            opened.extend_from_slice(frames.get(at..walk.at())?);
        }
        at = walk.at();
    }
    Some((opened.map_or_else(|| frames.clone(), Bytes::from), None))
}
