//! What a link to another cluster needs from a member: connections on the Raft port, applied entries, and snapshots.
//!
//! The messages on such a connection belong to the `standby` crate. It cannot vote, append or forward.

mod gap;
mod handshake;
mod holds;
mod log;

use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use queen_record::ids::EntryIndex;
use tokio::sync::{mpsc, watch};

use super::Digested;
use super::auth::{Token, Tokens};
use super::errands::NotRun;
use super::member::{Cluster, View};
use super::network::{Caller, Peer, kind};
use super::runtime;
use super::snapshot::Snapshot;
pub use super::snapshot::seed::Seed;
use super::types::{Raft, Vote};
pub use gap::Gap;
pub use handshake::Dialer;
pub(super) use handshake::admit;
pub use holds::{Hold, Holds};
pub use log::{LogItem, LogReader, decode_entry, encode_entry};
pub use queen_raft_net::channel::Channel;

/// Authenticated connections that wait for [`Remote::listen`]'s receiver.
const WAITING_MAX: usize = 16;
const ASK_MAX: Duration = Duration::from_secs(1);

/// The greeting of a standby that proved the link token, and its connection.
pub type Visitor = (Bytes, Channel);

/// The part of a member's shared state that concerns other clusters.
#[derive(Default)]
pub(crate) struct Port {
    listener: OnceLock<(Arc<Token>, mpsc::Sender<Visitor>)>,
    pub(super) reaches_source: AtomicBool,
}

/// A member's handle for the link. Clones share it.
#[derive(Clone)]
pub struct Remote {
    node: u64,
    raft: Raft,
    caller: Caller,
    holds: Arc<Holds>,
}

impl Cluster {
    /// The handle for a link to another cluster.
    pub fn remote(&self) -> Remote {
        let (raft, caller) = (self.raft.clone(), self.caller.clone());
        Remote { node: self.view().node, raft, caller, holds: self.holds.clone() }
    }
}

impl Remote {
    /// Admits standbys that prove `token`, from now on. Only the first call has an effect.
    pub fn listen(&self, token: &str) -> mpsc::Receiver<Visitor> {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        self.caller.store.port.listener.get_or_init(|| (Tokens::new(token, "").current(), sender));
        receiver
    }

    /// Connects as this member does: over its network, and with its certificate.
    pub fn dialer(&self) -> Dialer {
        Dialer(self.caller.transport.clone(), self.caller.group)
    }

    /// The log positions that are kept for standbys.
    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    /// Measures whether the disk is below the limit at which no log is kept for standbys.
    ///
    /// # Errors
    /// The member is stopping.
    pub async fn has_room_for_holds(&self) -> io::Result<bool> {
        let qlog = self.caller.store.qlog.clone();
        let space = runtime::blocking(move || qlog.space()).await?;
        Ok(space.is_none_or(|space| self.holds.apply_at(space.used_percent())))
    }

    /// The newest cluster version that all other members support; 0 while one of them has not said.
    pub fn others_read(&self) -> u32 {
        self.caller.store.others_read(self.node)
    }

    /// The last applied entry.
    pub fn applied(&self) -> watch::Receiver<EntryIndex> {
        self.caller.store.applied.subscribe()
    }

    /// Waits until an entry is applied.
    pub async fn until_applied(&self, index: EntryIndex) {
        self.caller.store.applied.until_at_least(index).await;
    }

    /// A reader of the log.
    pub fn log(&self) -> LogReader {
        LogReader::new(self.caller.store.clone())
    }

    /// A copy of everything that is applied.
    ///
    /// # Errors
    /// Why none can be taken now.
    pub async fn snapshot(&self) -> Result<Snapshot, String> {
        self.caller.open_snapshot().await
    }

    /// This member's digest after an entry, if it still has it.
    pub fn digest(&self, index: EntryIndex) -> Option<Digested> {
        self.caller.store.digests.of(index)
    }

    /// See [`Cluster::errand`].
    ///
    /// # Errors
    /// Whether the request was sent.
    pub async fn ask_leader(&self, request: Bytes) -> Result<Bytes, NotRun> {
        self.caller.store.outbox.run(request).await
    }

    /// See [`Cluster::ready_to_read`].
    ///
    /// # Errors
    /// There is no leader.
    pub async fn catch_up(&self) -> Result<(), String> {
        let index = self.caller.store.reads.get().await?;
        self.until_applied(index).await;
        Ok(())
    }

    /// Records whether this member can connect to the source.
    pub fn set_reaches_source(&self, reaches: bool) {
        self.caller.store.port.reaches_source.store(reaches, Ordering::Relaxed);
    }

    /// If this member leads, transfers leadership to a voter that reaches the source, and returns that voter.
    pub async fn hand_over_to_connected_voter(&self) -> Option<u64> {
        let view = View::of(self.node, &self.raft, &self.caller.store);
        let others = view.members.iter().filter(|member| member.node != self.node);
        for member in others.filter(|member| view.is_leader && member.is_voter) {
            let mut peer = Peer::new(self.caller.clone(), member.node, member.at.raft.clone());
            if let Ok(Some(_)) =
                peer.call::<Option<Vote>>(kind::REACHES_SOURCE, |_| (), ASK_MAX).await
            {
                return self
                    .raft
                    .trigger()
                    .transfer_leader(member.node)
                    .await
                    .ok()
                    .map(|()| member.node);
            }
        }
        None
    }

    /// Runs a task until the member stops. Call it on the member's runtime, see [`Cluster::enter`].
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stopped = self.caller.store.stopped.subscribe();
        runtime::spawn(async move {
            tokio::select! {
                biased;
                () = stopped.wait() => {}
                () = task => {}
            }
        });
    }
}

/// A random number; in a simulation it comes from the seed.
pub fn random() -> u32 {
    rand::Rng::next_u32(&mut runtime::Chance)
}

fn invalid(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
