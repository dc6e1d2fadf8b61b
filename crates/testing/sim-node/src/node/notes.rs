//! Records what a simulated node proposes and applies.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use queen_broker::machine::Observer;
use queen_io::SimDisk;
use queen_model::Entry;
use queen_qlog::{Damage, Fault};
use queen_raft::{Proposal, Replicator, Step};
use queen_record::ids::EntryIndex;
use queen_state::State;

use super::Sent;
use crate::history::Digest;

/// The digest after each entry, of which a round can apply several.
#[derive(Default)]
pub(super) struct Digests(pub(super) Mutex<Vec<(u64, Digest)>>);

impl Observer for Digests {
    fn applied(&self, state: &State, _: &Entry) {
        self.0.lock().push((state.applied().0, state.digest()));
    }

    fn state_unlocked(&self, _: &Entry) {}

    /// The round reports it too.
    fn damaged(&self, _: &Damage) {}
}

/// The local replicator, with a note of everything that passes.
pub(super) struct Noting {
    pub(super) inner: Box<dyn Replicator>,
    pub(super) disk: SimDisk,
    pub(super) sent: Arc<Mutex<Sent>>,
}

impl Replicator for Noting {
    fn leads_at_start(&self) -> bool {
        self.inner.leads_at_start()
    }

    fn propose(&mut self, proposal: Proposal) -> Result<(), Fault> {
        let mut sent = self.sent.lock();
        sent.calls.push(self.disk.calls());
        sent.entries.push((proposal.entry.clone(), proposal.logs.clone()));
        drop(sent);
        self.inner.propose(proposal)
    }

    fn begin_round(&mut self, steps: &mut Vec<Step>) -> Result<bool, Fault> {
        self.inner.begin_round(steps)
    }

    fn proposal_delay(&self) -> Duration {
        self.inner.proposal_delay()
    }

    fn wait(&mut self, steps: &mut Vec<Step>, limit: Duration) -> Result<(), Fault> {
        self.inner.wait(steps, limit)
    }

    fn end_round(&mut self) {
        self.inner.end_round();
    }

    fn applied(&mut self, index: EntryIndex) {
        self.inner.applied(index);
    }
}
