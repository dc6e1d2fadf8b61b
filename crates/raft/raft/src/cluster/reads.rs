//! Reads on any member that are no older than their call.
//!
//! The leader asks a majority whether it still leads, and says which entry whoever reads must have applied; who follows asks
//! the leader. Reads that come while a question is under way wait for the next one together, so that questions do not grow
//! with the reads.
//!
//! - L1: a question that answers a read began after the read did.
//! - L2: it also began after the leader's first entry of its term had committed (T6 of `network/append.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::ReadPolicy;
use queen_record::ids::EntryIndex;
use tokio::sync::watch;

use super::errands::leader_lost;
use super::network::{Caller, Peer, kind};
use super::runtime::{Latest, Stopped};
use super::store::Shared;
use super::types::{LogId, Raft, entry_index};

/// What a question came to: the entry to wait for.
type Found = Result<EntryIndex, String>;

/// Where readers and whoever asks for them meet.
pub(crate) struct ReadIndex {
    /// Reads that have come.
    wanted: watch::Sender<u64>,
    /// How many of them the last question was for, and its answer.
    answered: Latest<(u64, Found)>,
}

impl Default for ReadIndex {
    fn default() -> Self {
        let nothing = Err("no request was sent yet".to_owned());
        Self { wanted: watch::Sender::new(0), answered: Latest::new((0, nothing)) }
    }
}

impl ReadIndex {
    /// The entry that must be applied here before a read that begins now.
    pub(crate) async fn get(&self) -> Found {
        let mut own = 0;
        self.wanted.send_modify(|wanted| {
            *wanted += 1;
            own = *wanted;
        });
        self.answered.until(|(up_to, found)| (*up_to >= own).then(|| found.clone())).await
    }
}

/// Asks for the readers of this member.
pub(crate) struct Asker {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) caller: Caller,
    pub(crate) reads: Arc<ReadIndex>,
    pub(crate) leader: Option<(u64, Peer)>,
}

impl Asker {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self, stopped: Stopped) {
        let mut wanted = self.reads.wanted.subscribe();
        tokio::select! {
            biased;
            () = stopped.wait() => {}
            () = async {
                while wanted.changed().await.is_ok() {
                    let up_to = *wanted.borrow_and_update();
                    let found = self.ask().await;
                    let _last = self.reads.answered.send_replace((up_to, found));
                }
            } => {}
        }
        // Whoever comes now gets an answer too.
        let stopping = Err("this node is stopping".to_owned());
        let _last = self.reads.answered.send_replace((u64::MAX, stopping));
    }

    async fn ask(&mut self) -> Found {
        let (id, address) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let leader = metrics.current_leader.ok_or("there is no leader")?;
            let member = metrics.membership_config.get_node(&leader);
            (leader, member.ok_or("the leader is not a known member")?.raft.clone())
        };
        if id == self.node {
            let (store, lease) = (&self.caller.store, self.caller.timing.lease());
            return tokio::select! {
                biased;
                id = confirmed(&self.raft, store, lease) => id.map(|id| entry_index(id.index)),
                cause = store.until_cut_off() => Err(cause.to_string()),
            };
        }
        if self.leader.as_ref().is_none_or(|(known, peer)| *known != id || peer.address != address)
        {
            self.leader = Some((id, Peer::new(self.caller.clone(), id, address)));
        }
        let Some((_, peer)) = &mut self.leader else { return Err("there is no leader".to_owned()) };
        let found = tokio::select! {
            biased;
            found = peer.call::<LogId>(kind::READ_INDEX, |_| (), self.caller.timing.idle_max()) => found,
            reason = leader_lost(&self.raft, &self.caller.store, id) => return Err(reason),
        };
        found.map(|id| entry_index(id.index)).map_err(|error| error.to_string())
    }
}

/// Asks a majority whether this member still leads; the entry that whoever reads now must have applied.
pub(crate) async fn confirmed(
    raft: &Raft,
    store: &Shared,
    lease: Duration,
) -> Result<LogId, String> {
    loop {
        let committed_term = store.committed_term.load(Ordering::SeqCst);
        // openraft waits for the majority for one lease.
        let confirmed = raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        let id = *confirmed.map_err(|error| error.to_string())?.read_log_id().log_id();
        if committed_term >= id.leader_id.term {
            return Ok(id);
        }
        let first_commit = store.applied.until_at_least(entry_index(id.index));
        if tokio::time::timeout(lease, first_commit).await.is_err() {
            return Err("the new leader has not committed an entry yet".to_owned());
        }
    }
}
