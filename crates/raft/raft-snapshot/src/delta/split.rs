//! Splitting the leader's archive into batches, and its log files into runs.

use std::io::{self, Read};
use std::path::Path;

use queen_archive::filter_archive;
use queen_record::header::HEADER_LEN;
use queen_record::ids::LogId;
use queen_record::record::{RecordError, decode};
use xxhash_rust::xxh3::xxh3_128;

use super::{BATCH_BYTES, RUN_BYTES, RUN_BYTES_MAX, Run, log_file};
use crate::TransferError;

/// A part of the archive.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    /// The runs, each with its offset in `bytes`.
    pub(super) runs: Vec<(usize, Run)>,
}

/// Passes the archive to `emit` in batches, without its side files.
///
/// A damaged record is an error, because the member could not build the side files of its file.
pub(super) fn split(
    archive: &mut dyn Read,
    emit: &mut dyn FnMut(Batch) -> io::Result<()>,
) -> Result<(), TransferError> {
    let keep = |name: &str| {
        Path::new(name)
            .extension()
            .is_none_or(|extension| extension != "qidx" && extension != "qhsh")
    };
    let mut splitter = Splitter { emit, batch: Batch::default(), log: None, parsed: 0, run: None };
    filter_archive(archive, keep, &mut |name, bytes| splitter.add(name, bytes))
        .map_err(TransferError::invalid)?;
    (splitter.emit)(splitter.batch).map_err(TransferError::local)
}

struct Splitter<'a> {
    emit: &'a mut dyn FnMut(Batch) -> io::Result<()>,
    batch: Batch,
    /// The log of the current file, if it is a record file.
    log: Option<LogId>,
    /// Offset of the next record in the batch.
    parsed: usize,
    /// The unfinished run, which ends at `parsed`.
    run: Option<Run>,
}

impl Splitter<'_> {
    fn add(&mut self, name: Option<&str>, bytes: &[u8]) -> io::Result<()> {
        let Some((log, number)) = name.and_then(log_file) else {
            if let Some(log) = self.log.take() {
                if self.parsed != self.batch.bytes.len() {
                    return Err(io::Error::other(format!("a file of log {log} ends in a record")));
                }
                self.end_run()?;
            }
            self.batch.bytes.extend_from_slice(bytes);
            self.parsed = self.batch.bytes.len();
            return self.emit_if_full();
        };
        if self.log.replace(log).is_none() {
            self.parsed += HEADER_LEN;
        }
        self.batch.bytes.extend_from_slice(bytes);
        loop {
            let head = match decode(self.batch.bytes.get(self.parsed..).unwrap_or_default()) {
                Ok(record) => record.head,
                Err(RecordError::Short) => return Ok(()),
                Err(error) => {
                    return Err(io::Error::other(format!("file {number} of log {log}: {error}")));
                }
            };
            let limit = |run: Run| if run.last == head.seq { RUN_BYTES_MAX } else { RUN_BYTES };
            if self.run.is_some_and(|run| run.len >= limit(run)) {
                self.end_run()?;
            }
            let empty = Run { log, first: head.seq, last: head.seq, len: 0, hash: 0 };
            let run = self.run.get_or_insert(empty);
            run.last = head.seq;
            run.len += head.total_len();
            self.parsed += head.total_len();
        }
    }

    fn end_run(&mut self) -> io::Result<()> {
        if let Some(run) = self.run.take() {
            let start = self.parsed - run.len;
            let hash = xxh3_128(self.batch.bytes.get(start..self.parsed).unwrap_or_default());
            self.batch.runs.push((start, Run { hash, ..run }));
        }
        self.emit_if_full()
    }

    fn emit_if_full(&mut self) -> io::Result<()> {
        if self.parsed < BATCH_BYTES {
            return Ok(());
        }
        let bytes = self.batch.bytes.split_off(std::mem::take(&mut self.parsed));
        (self.emit)(std::mem::replace(&mut self.batch, Batch { bytes, runs: Vec::new() }))
    }
}
