//! Hands planned entries to openraft in order (P1).
//!
//! openraft refuses a write while the leader's lease has lapsed or a transfer runs, and may accept the next one in the same
//! term. An entry is therefore submitted only after its predecessor is in the leader's log. That takes no disk or network
//! wait, and from there Raft commits a prefix of the log.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::impls::ProgressResponder;
use queen_model::Entry;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::cluster::machine::{Core, Event};
use crate::cluster::store::Shared;
use crate::cluster::types::{Command, Raft, Types};

/// Between two tries of a leader that was refused although it leads: its lease will be renewed, or it will be deposed.
const AGAIN: Duration = Duration::from_millis(10);

pub(super) struct Submission {
    /// Counts the proposals of this process.
    pub(super) number: u64,
    /// Whether the previous proposal was still in flight when this one was planned.
    pub(super) has_predecessor: bool,
    pub(super) term: u64,
    pub(super) entry: Arc<Entry>,
}

pub(super) struct Proposer {
    pub(super) raft: Raft,
    pub(super) store: Arc<Shared>,
    pub(super) core: Core,
}

impl Proposer {
    /// Runs until the replicator is dropped. The window bounds the channel.
    pub(super) async fn run(self, mut submissions: UnboundedReceiver<Submission>) {
        let mut is_appended = true;
        while let Some(next) = submissions.recv().await {
            is_appended = (is_appended || !next.has_predecessor) && self.append(&next).await;
            if !is_appended {
                self.core.tell(Event::Lost(next.number));
            }
        }
    }

    /// Submits until the entry is in the log, or cannot get there in its term.
    async fn append(&self, Submission { term, entry, .. }: &Submission) -> bool {
        // The entry that makes a cluster a standby has the time of its predecessor.
        self.store.forget_planned();
        loop {
            let (responder, response) = ProgressResponder::<Types, _>::complete_only();
            let write = self.raft.write(Command(entry.clone()));
            if write.with_leader(*term).responder(responder).await.is_err() {
                return false;
            }
            tokio::select! {
                biased;
                () = self.store.appended_planned(*term, entry.now) => return true,
                response = response => match response {
                    Ok(Ok(_)) => return true,
                    Ok(Err(_)) if self.leads(*term) => tokio::time::sleep(AGAIN).await,
                    Ok(Err(_)) | Err(_) => return false,
                },
            }
        }
    }

    fn leads(&self, term: u64) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader() && metrics.vote.leader_id.term == term
    }
}
