//! One node's part of an erasure: it rewrites the log files and then the store, and waits for copies that have the old ones.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::RwLock;
use queen_io::Disk;
use queen_qlog::Fault;
use queen_reclaim::{Reclaimer, Sweep, Unswept};
use queen_state::State;

use super::{Erasures, Report};
use crate::backup::STAGING;
use crate::lifecycle::Lifecycle;

pub(super) const HELD: &str =
    "keeps log files until a checkpoint, a member or a standby has passed them";

/// What the reclaim thread asks of the checkpoint thread.
#[derive(Clone, Copy, Default)]
pub(crate) struct StoreRewrite {
    /// The store is to be rewritten once it has this entry.
    pub(crate) wanted: u64,
    /// The entry that it had when it was last rewritten.
    pub(crate) done: u64,
    pub(crate) lacks_room: bool,
}

/// The sweep that is under way, with the row version and the entry that it covers.
struct Round {
    sweep: Sweep,
    version: u64,
    index: u64,
}

/// Runs on the reclaim thread.
pub(crate) struct Sweeper {
    state: Arc<RwLock<State>>,
    erasures: Arc<Erasures>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    round: Option<Round>,
}

impl Sweeper {
    pub(crate) fn new(
        state: Arc<RwLock<State>>,
        erasures: Arc<Erasures>,
        (disk, dir): (Arc<dyn Disk>, PathBuf),
    ) -> Self {
        Self { state, erasures, disk, dir, round: None }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.round.is_some()
    }

    pub(crate) fn step(
        &mut self,
        reclaimer: &mut Reclaimer,
        lifecycle: &Lifecycle,
    ) -> Result<(), Fault> {
        let (newest, applied) = {
            let state = self.state.read();
            let removed = state.erasures().filter(|(_, it)| it.partitions.is_none());
            (removed.map(|(row, _)| row.version()).max(), state.applied())
        };
        let clean = self.erasures.own.lock().0.version;
        let begin = || {
            let version = newest.filter(|version| *version > clean)?;
            Some(Round { sweep: reclaimer.begin_sweep(), version, index: applied.0 })
        };
        let Some(mut round) = self.round.take().or_else(begin) else { return Ok(()) };
        let reason = match reclaimer.sweep(&mut round.sweep)? {
            Some(Unswept::Held) => {
                lifecycle.cluster.get().inspect(|cluster| cluster.purge_through(applied));
                Some(HELD)
            }
            Some(Unswept::NoRoom) => Some("has no room to rewrite a log file: free disk space"),
            Some(Unswept::Damaged) => Some("has a damaged log file: see its health"),
            Some(_) => Some("is rewriting log files"),
            None => self.after_logs(round.index),
        };
        let mut own = self.erasures.own.lock();
        if let Some(reason) = reason {
            (own.0, self.round) = (Report::new(clean, reason), Some(round));
        } else {
            tracing::info!(index = round.index, "the files of this node have no erased data");
            *own = (Report::new(round.version, ""), Some(Instant::now()));
        }
        Ok(())
    }

    /// What is left to do once the logs are clean.
    fn after_logs(&self, index: u64) -> Option<&'static str> {
        let store = {
            let mut store = self.erasures.store.lock();
            store.wanted = index;
            *store
        };
        // A directory that cannot be read may have anything.
        let has_files = |name: &str| {
            let dir = self.dir.join(name);
            self.disk.exists(&dir).unwrap_or(true)
                && !self.disk.list(&dir).is_ok_and(|all| all.is_empty())
        };
        if store.done < index {
            Some(if store.lacks_room {
                "has no room to rewrite its store: free disk space"
            } else {
                "is rewriting its store"
            })
        } else if has_files(STAGING) {
            Some("is sending a backup or a snapshot")
        } else {
            has_files(queen_raft::SNAPSHOTS).then_some("is receiving a snapshot")
        }
    }
}
