//! The log thread of a single node: writes every entry that waits, and syncs them together.

use std::collections::VecDeque;
use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use queen_qlog::Fault;
use queen_record::ids::EntryIndex;

use super::writer::Writer;
use crate::cluster::planned_size;
use crate::{Committed, Proposal};

/// No entry is added once this many bytes are in flight. Requests then wait in the inbox, which is fair.
const BYTES_MAX: usize = 4 << 20;

type Numbered = (EntryIndex, Proposal);

pub(super) struct LogThread {
    /// Dropping the sender ends the thread.
    running: Option<(Sender<Numbered>, JoinHandle<()>)>,
    results: Receiver<Result<Vec<Committed>, Fault>>,
    /// The size of each entry in flight, oldest first.
    sizes: VecDeque<usize>,
}

impl LogThread {
    pub(super) fn start(mut writer: Writer, wake: impl Fn() + Send + 'static) -> io::Result<Self> {
        let ((proposals, waiting), (report, results)) = (unbounded(), unbounded());
        let run = move || {
            while let Some(first) = queen_memory::receive(&waiting) {
                let written = std::iter::once(first)
                    .chain(waiting.try_iter())
                    .try_for_each(|(index, proposal)| writer.write(index, proposal));
                let result = written.and_then(|()| writer.sync());
                let has_failed = result.is_err();
                let is_heard = report.send(result).is_ok();
                wake();
                if has_failed || !is_heard {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("queen-writer".to_owned()).spawn(run)?;
        Ok(Self { running: Some((proposals, thread)), results, sizes: VecDeque::new() })
    }

    pub(super) fn in_flight(&self) -> usize {
        self.sizes.len()
    }

    pub(super) fn is_full(&self, entries_max: usize) -> bool {
        self.sizes.len() >= entries_max.max(1) || self.sizes.iter().sum::<usize>() >= BYTES_MAX
    }

    pub(super) fn send(&mut self, index: EntryIndex, proposal: Proposal) -> Result<(), Fault> {
        self.sizes.push_back(planned_size(&proposal.entry));
        match &self.running {
            Some((proposals, _)) if proposals.send((index, proposal)).is_ok() => Ok(()),
            _ => Err(self.results.try_iter().find_map(Result::err).unwrap_or_else(ended)),
        }
    }

    /// The entries that became durable, in order. Waits up to `limit` for the first if any is in flight.
    pub(super) fn committed(&mut self, limit: Duration) -> Result<Vec<Committed>, Fault> {
        if self.sizes.is_empty() || limit.is_zero() && self.results.is_empty() {
            return Ok(Vec::new());
        }
        let mut committed = match self.results.recv_timeout(limit) {
            Ok(result) => result?,
            Err(RecvTimeoutError::Timeout) => Vec::new(),
            Err(RecvTimeoutError::Disconnected) => return Err(ended()),
        };
        for later in self.results.try_iter() {
            committed.extend(later?);
        }
        self.sizes.drain(..committed.len());
        Ok(committed)
    }
}

fn ended() -> Fault {
    Fault::Poisoned { cause: "the log thread has ended".to_owned(), source: None }
}

impl Drop for LogThread {
    /// Nothing is written once the replicator is gone.
    fn drop(&mut self) {
        if let Some((proposals, thread)) = self.running.take() {
            drop(proposals);
            if thread.join().is_err() {
                tracing::error!("the log thread panicked");
            }
        }
    }
}
