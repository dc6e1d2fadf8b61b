//! The real log thread of a single node, in lockstep with the simulation.
//!
//! The thread calls back after each sync, and is held there. Entries queue up meanwhile, and it writes all of them when it is
//! released. Only one thread runs at a time, so a seed still gives one trace.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use parking_lot::Mutex;
use queen_qlog::Fault;
use queen_raft::{LocalReplicator, Proposal, Replicator, Step};
use queen_record::ids::EntryIndex;

/// Small, so that a burst fills the pipeline.
const PIPELINE_ENTRIES: usize = 4;

/// The script's handle of the thread.
pub(crate) struct LogThread {
    /// Whether new entries go to the thread. Otherwise they do only behind entries in flight.
    pub(crate) is_pipelined: bool,
    /// Syncs of the thread that covered several entries.
    pub(crate) shared_syncs: u64,
    /// Entries that were planned while others were in flight.
    pub(crate) overlapped: u64,
    in_flight: usize,
    /// Entries that the thread has not written.
    queued: usize,
    is_held: bool,
    synced: Receiver<()>,
    /// `None` lets the thread run to its end.
    resume: Option<Sender<()>>,
}

impl LogThread {
    /// Lets the thread write and sync what is queued. The node learns of that in its next round.
    pub(crate) fn flush(&mut self) {
        let Some(resume) = self.resume.as_ref().filter(|_| self.queued > 0) else { return };
        // A thread that has ended has reported its fault to the replicator.
        if (!self.is_held || resume.send(()).is_ok()) && self.synced.recv().is_ok() {
            self.shared_syncs += u64::from(self.queued > 1);
        }
        (self.is_held, self.queued) = (true, 0);
    }
}

/// The local replicator with such a thread.
pub(crate) struct Lockstep {
    inner: LocalReplicator,
    pub(crate) thread: Arc<Mutex<LogThread>>,
}

impl Lockstep {
    pub(crate) fn start(inner: LocalReplicator) -> std::io::Result<Self> {
        let ((report, synced), (resume, resumed)) = (channel(), channel());
        // Both fail only when the node is being dropped.
        let hold = move || report.send(()).ok().and_then(|()| resumed.recv().ok()).unwrap_or(());
        let thread = LogThread {
            is_pipelined: false,
            shared_syncs: 0,
            overlapped: 0,
            in_flight: 0,
            queued: 0,
            is_held: false,
            synced,
            resume: Some(resume),
        };
        Ok(Self { inner: inner.with_log_thread(hold)?, thread: Arc::new(Mutex::new(thread)) })
    }

    /// Runs a call that collects committed entries.
    fn collect<T>(
        &mut self,
        steps: &mut Vec<Step>,
        call: impl FnOnce(&mut LocalReplicator, &mut Vec<Step>) -> T,
    ) -> T {
        let before = steps.len();
        let result = call(&mut self.inner, steps);
        let mut thread = self.thread.lock();
        thread.in_flight = thread.in_flight.saturating_sub(steps.len() - before);
        result
    }
}

impl Replicator for Lockstep {
    fn leads_at_start(&self) -> bool {
        self.inner.leads_at_start()
    }

    fn propose(&mut self, proposal: Proposal) -> Result<(), Fault> {
        let mut thread = self.thread.lock();
        self.inner.propose(proposal)?;
        if thread.is_pipelined || thread.in_flight > 0 {
            thread.overlapped += u64::from(thread.in_flight > 0);
            thread.in_flight += 1;
            thread.queued += 1;
            // Nothing holds the thread before its first sync.
            if !thread.is_held {
                thread.flush();
            }
        }
        Ok(())
    }

    fn proposal_delay(&self) -> Duration {
        self.inner.proposal_delay()
    }

    fn wait(&mut self, steps: &mut Vec<Step>, limit: Duration) -> Result<(), Fault> {
        if !limit.is_zero() {
            self.thread.lock().flush();
        }
        self.collect(steps, |inner, steps| inner.wait(steps, limit))
    }

    fn begin_round(&mut self, steps: &mut Vec<Step>) -> Result<bool, Fault> {
        self.inner.set_pipeline(self.thread.lock().is_pipelined.then_some(PIPELINE_ENTRIES));
        self.collect(steps, Replicator::begin_round)
    }

    fn end_round(&mut self) {
        self.inner.end_round();
    }

    fn applied(&mut self, index: EntryIndex) {
        self.inner.applied(index);
    }
}

impl Drop for Lockstep {
    /// The replicator joins the thread next.
    fn drop(&mut self) {
        self.thread.lock().resume = None;
    }
}
