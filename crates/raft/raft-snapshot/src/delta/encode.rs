//! The leader's side of a delta: asks which records the member has, and sends the rest.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use queen_raft_net::codec::{blob_of, put_blob};
use queen_raft_net::frame::frame;
use queen_raft_net::tasks::{blocking, runs_inline, spawn};
use queen_record::compress::PayloadCompressor;
use queen_record::record::Head;
use tokio::sync::mpsc;
use xxhash_rust::xxh3::Xxh3;

use super::split::{Batch, split};
use super::{
    COPY, DIFFERENT, EQUAL, LITERAL, PATCH_BYTES, compressor, fingerprint, packed_frame, put_size,
    read_hash, unpack,
};
use crate::pieces::{Piece, consume};
use crate::session::Session;
use crate::upload::Report;
use crate::{FOUND, OFFER, PATCH, RECORDS, TransferError};

/// Sends the archive of a snapshot as a delta.
pub(crate) async fn send(
    session: &mut Session<'_>,
    pieces: mpsc::Receiver<Piece>,
    report: &mut Report,
) -> Result<(), TransferError> {
    // The simulator has one thread, so the splitter cannot wait for the sender there.
    let capacity = if runs_inline() { tokio::sync::Semaphore::MAX_PERMITS } else { 1 };
    let (sender, mut batches) = mpsc::channel(capacity);
    let splitter = spawn(consume(pieces, move |archive| {
        split(archive, &mut |batch| {
            let is_sent = if runs_inline() {
                sender.try_send(batch).is_ok()
            } else {
                sender.blocking_send(batch).is_ok()
            };
            is_sent.then_some(()).ok_or_else(|| io::ErrorKind::BrokenPipe.into())
        })
    }));
    while let Some(batch) = session.during(batches.recv()).await? {
        let (shared, len) = (negotiate(session, &batch).await?, batch.bytes.len());
        let frames = session.during(blocking(move || patches(&batch, &shared))).await???;
        // A batch can take minutes on a slow link, so each frame counts for its share.
        let share = len / frames.len().max(1);
        let rest = len - share * frames.len();
        for frame in frames {
            session.send(frame).await?;
            report.advance(share, session);
        }
        report.advance(rest, session);
    }
    session.during(splitter).await?.map_err(TransferError::local)?
}

/// For each run, the ranges of the batch that the member has, in order.
type SharedRanges = Vec<Vec<Range<usize>>>;

async fn negotiate(
    session: &mut Session<'_>,
    batch: &Batch,
) -> Result<SharedRanges, TransferError> {
    let mut shared = vec![Vec::new(); batch.runs.len()];
    if shared.is_empty() {
        return Ok(shared);
    }
    session.send(frame(OFFER, |out| batch.runs.iter().for_each(|(_, run)| run.put(out)))).await?;
    let states = unpack(session.receive_kind(FOUND).await?)?;
    if states.len() != batch.runs.len() {
        return Err(TransferError::invalid("the response does not cover the offered runs"));
    }
    let (mut request, mut different) = (Vec::new(), Vec::new());
    let runs = batch.runs.iter().zip(states).zip(&mut shared);
    for (index, (((start, run), state), ranges)) in runs.enumerate() {
        let range = *start..start + run.len;
        if state == EQUAL {
            ranges.push(range);
        } else if state == DIFFERENT {
            let fingerprints =
                records(batch, range.clone()).flat_map(|(head, _)| fingerprint(&head));
            put_size(&mut request, index);
            put_blob(&mut request, &fingerprints.collect::<Vec<u8>>());
            different.push((range, ranges));
        }
    }
    if !different.is_empty() {
        session.send(frame(RECORDS, |out| out.append(&mut request))).await?;
        let mut response = unpack(session.receive_kind(FOUND).await?)?;
        for (range, ranges) in different {
            *ranges = found_ranges(batch, range, &mut response)?;
        }
    }
    Ok(shared)
}

fn records(batch: &Batch, mut run: Range<usize>) -> impl Iterator<Item = (Head, Range<usize>)> {
    std::iter::from_fn(move || {
        let (head, start) = (Head::decode(batch.bytes.get(run.clone())?).ok()?, run.start);
        run.start += head.total_len();
        Some((head, start..run.start))
    })
}

/// Reads which records of a run the member found. None of them counts if their hash differs from ours (D1).
fn found_ranges(
    batch: &Batch,
    run: Range<usize>,
    response: &mut Bytes,
) -> Result<Vec<Range<usize>>, TransferError> {
    let (flags, their_hash) = (blob_of(response)?, read_hash(response)?);
    let (mut ranges, mut hash) = (Vec::<Range<usize>>::new(), Xxh3::new());
    for ((_, record), _) in records(batch, run).zip(flags).filter(|(_, flag)| *flag != 0) {
        hash.update(batch.bytes.get(record.clone()).unwrap_or_default());
        match ranges.last_mut() {
            Some(last) if last.end == record.start => last.end = record.end,
            _ => ranges.push(record),
        }
    }
    Ok(if hash.digest128() == their_hash { ranges } else { Vec::new() })
}

/// The frames from which the member rebuilds a batch.
fn patches(batch: &Batch, shared: &SharedRanges) -> Result<Vec<Vec<u8>>, TransferError> {
    let compressor = compressor()?;
    let mut out = Patches { compressor, frames: Vec::new(), patch: Vec::new(), produced: 0 };
    let mut done = 0;
    for (run, ranges) in shared.iter().enumerate() {
        let mut offset = 0;
        for range in ranges {
            out.literal(batch.bytes.get(done..range.start).unwrap_or_default());
            out.copy(run, offset..offset + range.len());
            offset += range.len();
            done = range.end;
        }
    }
    out.literal(batch.bytes.get(done..).unwrap_or_default());
    out.flush();
    Ok(out.frames)
}

struct Patches {
    compressor: PayloadCompressor,
    frames: Vec<Vec<u8>>,
    patch: Vec<u8>,
    /// Archive bytes that `patch` produces.
    produced: usize,
}

impl Patches {
    fn literal(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(PATCH_BYTES) {
            self.instruction(LITERAL, chunk.len());
            put_blob(&mut self.patch, chunk);
        }
    }

    fn copy(&mut self, run: usize, range: Range<usize>) {
        for offset in range.clone().step_by(PATCH_BYTES) {
            let len = PATCH_BYTES.min(range.end - offset);
            self.instruction(COPY, len);
            for size in [run, offset, len] {
                put_size(&mut self.patch, size);
            }
        }
    }

    fn instruction(&mut self, tag: u8, produces: usize) {
        if self.produced + produces > PATCH_BYTES {
            self.flush();
        }
        self.produced += produces;
        self.patch.push(tag);
    }

    fn flush(&mut self) {
        self.frames.push(packed_frame(&mut self.compressor, PATCH, &self.patch));
        self.patch.clear();
        self.produced = 0;
    }
}
