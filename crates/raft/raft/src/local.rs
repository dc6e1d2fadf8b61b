//! One node, one voter: committed means synced in the node's own logs.
//!
//! An entry is written and synced on the calling thread, unless [`Replicator::set_pipeline`] asks for a pipeline and the
//! replicator has a log thread. The caller can then plan the next entries meanwhile. Only one of the two threads uses the
//! logs at a time: an entry follows those in flight to the log thread.

mod thread;
mod writer;

use std::io;
use std::time::Duration;

use queen_qlog::{Fault, Qlog};
use queen_record::ids::EntryIndex;
use queen_record::layout::SYSTEM_LOG;

use crate::{Committed, Proposal, Replicator, Step, basis};
use thread::LogThread;
use writer::Writer;

/// The replicator of a single node.
pub struct LocalReplicator {
    writer: Writer,
    last: EntryIndex,
    thread: Option<LogThread>,
    /// How many entries may be in flight; `None` without a pipeline.
    pipeline: Option<usize>,
}

impl LocalReplicator {
    /// A replicator that continues after `last`, the highest entry in the logs.
    pub fn new(qlog: Qlog, last: EntryIndex) -> Self {
        Self { writer: Writer::new(qlog), last, thread: None, pipeline: None }
    }

    /// Starts the log thread, which calls `wake` after each sync and after a fault. It ends when the replicator is dropped.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn with_log_thread(self, wake: impl Fn() + Send + 'static) -> io::Result<Self> {
        let thread = LogThread::start(Writer::new(self.writer.qlog().clone()), wake)?;
        Ok(Self { thread: Some(thread), ..self })
    }
}

fn hand_on(committed: Vec<Committed>, steps: &mut Vec<Step>) {
    steps
        .extend(committed.into_iter().map(|committed| Step::Committed { committed, is_own: true }));
}

impl Replicator for LocalReplicator {
    fn leads_at_start(&self) -> bool {
        true
    }

    fn propose(&mut self, mut proposal: Proposal) -> Result<(), Fault> {
        assert!(proposal.logs.len() == proposal.entry.effects.len(), "every effect has a log");
        let index = self.last.next();
        let is_pipelined = self.pipeline.is_some() && self.writer.is_synced();
        match &mut self.thread {
            Some(thread) if is_pipelined || thread.in_flight() > 0 => {
                if thread.in_flight() > 0 {
                    let applied = EntryIndex(self.last.0 - thread.in_flight() as u64);
                    basis::record(&mut proposal.entry, applied);
                    proposal.logs.push(proposal.logs.first().copied().unwrap_or(SYSTEM_LOG));
                }
                thread.send(index, proposal)?;
            }
            _ => self.writer.write(index, proposal)?,
        }
        self.last = index;
        Ok(())
    }

    fn proposal_delay(&self) -> Duration {
        let entries = self.pipeline.unwrap_or(1);
        let is_full = self.thread.as_ref().is_some_and(|thread| thread.is_full(entries));
        if is_full { Duration::MAX } else { Duration::ZERO }
    }

    fn set_pipeline(&mut self, entries: Option<usize>) {
        self.pipeline = entries;
    }

    fn wait(&mut self, steps: &mut Vec<Step>, limit: Duration) -> Result<(), Fault> {
        hand_on(self.writer.sync()?, steps);
        if let Some(thread) = &mut self.thread {
            hand_on(thread.committed(limit)?, steps);
        }
        Ok(())
    }

    fn begin_round(&mut self, steps: &mut Vec<Step>) -> Result<bool, Fault> {
        if let Some(thread) = &mut self.thread {
            hand_on(thread.committed(Duration::ZERO)?, steps);
        }
        Ok(self.proposal_delay().is_zero())
    }

    fn end_round(&mut self) {}

    fn applied(&mut self, _: EntryIndex) {}
}
