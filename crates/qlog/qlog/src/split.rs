//! Rewrites a message record without some of its messages, as one record for each run that remains.
//!
//! The parts keep the entry, the time, the offsets, the hashes and the frames. They are ordinary records.

use std::borrow::Cow;
use std::ops::Range;

use queen_record::compress::{PayloadCompressor, decompress};
use queen_record::frame::FrameReader;
use queen_record::ids::{Offset, TxHash};
use queen_record::record::{Kind, MessageRecord, Record};

/// The records of the messages outside `removed`, which ascends. `None` if the record is to be copied as it is: because the
/// parts would not be shorter, or because it does not decode, which readers report.
pub(crate) fn split(
    record: &Record<'_>,
    removed: &[Range<Offset>],
    compressor: &mut PayloadCompressor,
) -> Option<Vec<u8>> {
    let head = record.head;
    if head.kind != Kind::Message {
        return None;
    }
    let payload: Cow<'_, [u8]> = if head.compressed {
        decompress(record.payload).ok()?.into()
    } else {
        record.payload.into()
    };
    let (mut frames, mut starts) = (FrameReader::new(&payload), vec![0]);
    while let Some(frame) = frames.next() {
        frame.ok()?;
        starts.push(frames.at());
    }
    let hashes: Vec<TxHash> = record.tx_hashes().collect();
    if starts.len() != hashes.len() + 1 {
        return None;
    }
    let index = |offset: Offset| usize::try_from(offset.0.checked_sub(head.base.0)?).ok();
    let (mut parts, mut base, end) = (Vec::new(), head.base, head.end()?);
    for gap in removed.iter().chain([&(end..end)]) {
        if base < gap.start {
            let (first, last) = (index(base)?, index(gap.start)?);
            let plain = payload.get(*starts.get(first)?..*starts.get(last)?)?;
            let packed = head.compressed.then(|| compressor.compress_frames(plain)).flatten();
            let part = MessageRecord {
                seq: head.seq,
                partition: head.partition,
                base,
                created: head.created,
                compressed: packed.is_some(),
                hashes: hashes.get(first..last)?,
                payload: packed.as_deref().unwrap_or(plain),
            };
            part.encode(&mut parts).ok()?;
        }
        base = base.max(gap.end);
    }
    (parts.len() < record.total_len()).then_some(parts)
}
