//! One node's part of an erasure: it rewrites the log files and then the store, and waits for copies that have the old ones.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;
use queen_io::Disk;
use queen_qlog::Fault;
use queen_reclaim::{Reclaimer, Sweep, Unswept};
use queen_space::NoRoom;
use queen_state::State;
use tokio::time::Instant;

use super::{Erasures, Report, Waiting};
use crate::backup::STAGING;
use crate::damage::DamageReporter;
use crate::lifecycle::Lifecycle;

/// What the reclaim thread asks of the checkpoint thread.
#[derive(Clone, Copy, Default)]
pub(crate) struct StoreRewrite {
    /// The store is to be rewritten once it has this entry.
    pub(crate) wanted: u64,
    /// The entry that it had when it was last rewritten.
    pub(crate) done: u64,
    /// Why the last attempt has not replaced it.
    pub(crate) hindrance: Option<StoreHindrance>,
    /// Why no checkpoint is written, which everything else waits for.
    pub(crate) checkpoint_refusal: Option<NoRoom>,
    /// The backups and snapshots that have begun, each in an empty staging directory.
    pub(crate) stagings: u64,
}

#[derive(Clone, Copy)]
pub(crate) enum StoreHindrance {
    NoRoom(NoRoom),
    Failed,
}

/// The sweep that is under way, with the row version and the entry that it covers.
struct Round {
    sweep: Sweep,
    version: u64,
    index: u64,
    /// The count of stagings when logs and store were first seen clean. Later ones are clean too.
    stagings: Option<u64>,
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
        damage: &DamageReporter,
    ) -> Result<(), Fault> {
        let (newest, applied) = {
            let state = self.state.read();
            let removed = state.erasures().filter(|it| it.erasure.partitions.is_none());
            (removed.map(|it| it.version).max(), state.applied())
        };
        let clean = self.erasures.own.lock().0.version;
        let begin = || {
            let version = newest.filter(|version| *version > clean)?;
            Some(Round {
                sweep: reclaimer.begin_sweep(),
                version,
                index: applied.0,
                stagings: None,
            })
        };
        let Some(mut round) = self.round.take().or_else(begin) else { return Ok(()) };
        let unswept = reclaimer.sweep(&mut round.sweep)?;
        if let Some(found) = round.sweep.take_damage() {
            // The file stays while it is needed.
            drop(damage.report(found));
        }
        if round.sweep.is_held() {
            lifecycle.cluster.get().inspect(|cluster| cluster.purge_through(applied));
        }
        let reason = match (unswept, round.sweep.no_room()) {
            (Some(Unswept::Held), _) => Some(Waiting::HeldLogs),
            (Some(Unswept::NoRoom), Some(no_room)) => {
                Some(Waiting::NoRoom("rewrite a log file", no_room))
            }
            (Some(Unswept::Damaged), _) => {
                let Some((log, number)) = round.sweep.damaged_file() else {
                    unreachable!("a sweep knows the damaged file that it waits for");
                };
                Some(Waiting::DamagedLog(log, number))
            }
            (Some(Unswept::Failed), _) => Some(Waiting::Failed("copy or remove a log file")),
            (Some(_), _) if round.sweep.awaits_turn() && self.has_files(STAGING) => {
                Some(Waiting::Sending)
            }
            (Some(_), _) => Some(Waiting::RewritingLogs),
            (None, _) => self.after_logs(&mut round),
        };
        let refusal = self.erasures.store.lock().checkpoint_refusal.filter(|it| !it.is_busy());
        let reason = reason
            .map(|reason| refusal.map_or(reason, |it| Waiting::NoRoom("write a checkpoint", it)));
        if reason.is_none() {
            self.sync_removals()?;
        }
        let mut own = self.erasures.own.lock();
        if let Some(reason) = reason {
            (own.0, self.round) = (Report::new(clean, reason), Some(round));
        } else {
            tracing::info!(index = round.index, "the files of this node have no erased data");
            *own = (Report::new(round.version, Waiting::NotBegun), Some(Instant::now()));
        }
        Ok(())
    }

    /// What is left to do once the logs are clean.
    fn after_logs(&self, round: &mut Round) -> Option<Waiting> {
        let store = {
            let mut store = self.erasures.store.lock();
            store.wanted = round.index;
            *store
        };
        if store.done < round.index {
            return Some(match store.hindrance {
                Some(StoreHindrance::NoRoom(it)) if !it.is_busy() => {
                    Waiting::NoRoom("rewrite its store", it)
                }
                Some(StoreHindrance::Failed) => Waiting::Failed("copy its store"),
                Some(StoreHindrance::NoRoom(_)) if self.has_files(STAGING) => Waiting::Sending,
                _ => Waiting::RewritingStore,
            });
        }
        // Backups that follow each other without a pause must not hold the erasure for ever.
        let may_be_old = *round.stagings.get_or_insert(store.stagings) == store.stagings;
        if may_be_old && self.has_files(STAGING) {
            Some(Waiting::Sending)
        } else {
            self.has_files(queen_raft::SNAPSHOTS).then_some(Waiting::Receiving)
        }
    }

    /// Staged backups and received snapshots may be removed without a sync, so a power loss could
    /// bring them back. The data directory comes last, in case one of the others has just gone.
    fn sync_removals(&self) -> Result<(), Fault> {
        let dir = &self.dir;
        for path in [dir.join(STAGING), dir.join(queen_raft::SNAPSHOTS), dir.clone()] {
            match self.disk.sync_dir(&path) {
                Err(source) if source.kind() != ErrorKind::NotFound => {
                    return Err(Fault::Io { path, operation: "sync", source });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A directory that cannot be read may have anything.
    fn has_files(&self, name: &str) -> bool {
        let dir = self.dir.join(name);
        self.disk.exists(&dir).unwrap_or(true)
            && !self.disk.list(&dir).is_ok_and(|all| all.is_empty())
    }
}
