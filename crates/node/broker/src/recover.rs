//! From a directory to a state: load the store, open the logs, replay what is above the checkpoint, cut the rest.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use queen_io::Disk;
use queen_model::KINDS_VERSION;
use queen_planner_ingest::filter::{Band, DuplicateFilter, Owner, window_s};
use queen_qlog::{Cut, DurablePoint, Qlog, ReadError};
use queen_raft::{Examined, Refused, Rejection, Skips, TooNew, examine, replay};
use queen_record::ids::{EntryIndex, LogId, Micros, PartitionId, QueueId};
use queen_state::State;
use queen_store::Checkpoint;

use crate::backup;
use crate::start_error::StartError;

/// A directory that was recovered.
pub struct Opened {
    /// As of the last complete entry in the logs.
    pub state: State,
    /// The logs, cut behind that entry.
    pub qlog: Qlog,
    /// The entry that the store covers.
    pub durable: EntryIndex,
    /// Rows of the store.
    pub rows: u64,
    /// Whether there was no store: everything was applied from the logs, and nothing says where they should end.
    pub fresh: bool,
    /// What was replayed from the logs, and what was cut from them.
    pub cut: Cut,
    /// The term of the last entry in the logs.
    pub last_term: u64,
    /// Partitions that entries above the checkpoint make, on a member; they are not applied yet.
    pub made: Vec<(PartitionId, QueueId, EntryIndex)>,
    /// The highest cluster version in the store and the logs.
    pub version: u32,
}

/// Who wrote a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A node alone: whatever its logs hold is committed.
    Local,
    /// A member of a cluster: what stands above the checkpoint may not be, and is left for the others to decide.
    Member,
}

impl Kind {
    /// Who wrote the directory, by what it holds.
    ///
    /// # Errors
    /// The directory cannot be looked at.
    pub fn of(disk: &dyn Disk, dir: &Path) -> Result<Self, StartError> {
        let path = dir.join(queen_raft::DIR).join(queen_raft::STATE);
        let is_member = disk.exists(&path).map_err(|error| directory(&path, &error))?;
        Ok(if is_member { Self::Member } else { Self::Local })
    }
}

/// How a directory is recovered.
pub struct Recovery {
    /// Whose directory it must be.
    pub kind: Kind,
    /// The empty state to load into, which limits the effects that can be read.
    pub state: State,
    /// The entries that an operator wants left out.
    pub skips: Skips,
}

impl Recovery {
    /// Recovers every entry, and reads every effect that this build knows.
    pub fn new(kind: Kind) -> Self {
        Self { kind, state: State::reading(KINDS_VERSION), skips: Skips::default() }
    }
}

/// Opens a directory as its owner's.
///
/// # Errors
/// Every refusal of store, logs and replay, and an entry that cannot be left out.
pub fn open(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    qlog: &queen_qlog::Options,
    store: &mut dyn Checkpoint,
    Recovery { kind, mut state, skips }: Recovery,
) -> Result<Opened, StartError> {
    if kind == Kind::Local && Kind::of(&**disk, dir)? == Kind::Member {
        let foreign = dir.join(queen_raft::DIR).join(queen_raft::STATE);
        return Err(StartError::Directory(format!(
            "{} exists: this directory was written by the openraft replicator, not by the local one",
            foreign.display()
        )));
    }
    if kind == Kind::Member {
        queen_raft::check_files(disk.clone(), dir)?;
    }
    let loaded = store.load(&mut |keyspace, key, value| {
        state.load_row(keyspace, key, value).map_err(|error| error.to_string())
    });
    // The store reports every refused row as damage, also the one with the cluster version.
    let supported = state.reads();
    if let Some(too_new) = TooNew::of_version(state.catalogue(), supported) {
        return Err(StartError::TooNew(too_new));
    }
    let loaded = loaded?;
    state.end_load();
    let point = match state.logs_point() {
        [] => DurablePoint::default(),
        bytes => DurablePoint::decode(bytes).map_err(|error| {
            StartError::Directory(format!("cannot decode the log metadata in the store: {error}"))
        })?,
    };
    if point.index != state.applied() {
        return Err(StartError::Directory(format!(
            "the store is at entry {}, but its log metadata is at entry {}",
            state.applied(),
            point.index
        )));
    }
    tracing::info!(rows = loaded.rows, applied = state.applied().0, "store loaded");
    // Also in a store that a start made which then refused: it must go on to be refused, not to cut what it cannot apply.
    if loaded.fresh || point.index == EntryIndex(0) {
        check_reapplicable(disk, &qlog.dir)?;
    }
    if skips.is_due(&**disk, dir)? {
        let (qlog, recovery) = Qlog::open(disk.clone(), qlog.clone(), &point)?;
        examine(recovery, supported)?;
        skips.carry_out(disk, dir, &qlog, point.index)?;
    }
    let (qlog, recovery) = Qlog::open(disk.clone(), qlog.clone(), &point)?;
    let (cut, last_term, made, logged_version) = match kind {
        Kind::Local => {
            let cut = replay(recovery, &mut |index, term, entry| match entry {
                Some(entry) => state.apply(index, term, entry).map_err(|error| {
                    match TooNew::of_entry(entry, supported) {
                        Some(too_new) => too_new.into(),
                        None => Rejection::Other(
                            Refused::new((index, term), entry, error.effect, error.detail)
                                .to_string(),
                        ),
                    }
                }),
                None => state.pass(index, term).map_err(|it| Rejection::Other(it.to_string())),
            })?;
            (cut, state.term(), Vec::new(), None)
        }
        Kind::Member => {
            let Examined { cut, last_term, made, version } = examine(recovery, supported)?;
            (cut, last_term.unwrap_or_else(|| state.term()), made, version)
        }
    };
    if cut.bytes > 0 {
        tracing::warn!(
            entries = cut.entries,
            bytes = cut.bytes,
            "truncated an incomplete write from the logs"
        );
    }
    if loaded.fresh && cut.delivered > 0 && kind == Kind::Local {
        tracing::warn!(
            last = cut.last.0,
            "the store is missing and is being rebuilt from the logs; data lost from the end of the logs cannot be detected"
        );
    }
    tracing::info!(replayed = cut.delivered, last = cut.last.0, "logs recovered");
    // What a process that ended has staged counts for nothing. A start that refuses leaves it: it may hold what is missing.
    backup::clear(&**disk, dir).map_err(|error| {
        StartError::Directory(format!("cannot remove the backup staging directory: {error}"))
    })?;
    let (rows, fresh) = (loaded.rows, loaded.fresh);
    let version = state.catalogue().max(logged_version.unwrap_or(0));
    Ok(Opened { state, qlog, durable: point.index, rows, fresh, cut, last_term, made, version })
}

/// Without a checkpoint the logs must still begin with their first file: what is missing in front cannot be applied again.
fn check_reapplicable(disk: &Arc<dyn Disk>, qlog: &Path) -> Result<(), StartError> {
    if !disk.exists(qlog).map_err(|error| directory(qlog, &error))? {
        return Ok(());
    }
    for log in disk.list(qlog).map_err(|error| directory(qlog, &error))? {
        if !log.is_dir || !log.name.starts_with('q') || log.name.contains('.') {
            continue;
        }
        let dir = qlog.join(&log.name);
        let names = disk.list(&dir).map_err(|error| directory(&dir, &error))?;
        let is_log = |name: &str| Path::new(name).extension().is_some_and(|kind| kind == "qlog");
        let first = names.iter().find(|entry| is_log(&entry.name));
        if let Some(first) = first.filter(|first| first.name != "r00000001.qlog") {
            return Err(StartError::Directory(format!(
                "Cannot re-apply logs: the store has no checkpoint, and {} begins with {}",
                dir.display(),
                first.name
            )));
        }
    }
    Ok(())
}

/// A duplicate filter that knows every hash stored since then.
///
/// # Errors
/// A damaged log.
pub fn warm_filter(qlog: &Qlog, since: Micros) -> Result<DuplicateFilter, ReadError> {
    let mut filter = DuplicateFilter::default();
    qlog.hashes_since(since, &mut |_, range, partition, hashes, created| {
        let band = Band { from: range.from, to: range.to };
        for hash in hashes {
            filter.insert(partition, *hash, band, created);
        }
    })?;
    Ok(filter)
}

/// Adds the hashes that are within their queue's window to a filter. `least_s` is the shortest window.
///
/// # Errors
/// A damaged log.
pub fn fill_filter(
    mut filter: DuplicateFilter,
    (state, qlog): (&State, &Qlog),
    least_s: i64,
    now: Micros,
) -> Result<DuplicateFilter, ReadError> {
    let mut windows: BTreeMap<LogId, i64> = BTreeMap::new();
    for queue in state.catalog().all_queues() {
        for log in qlog.layout().message_logs(queue.route) {
            let longest = windows.entry(log).or_default();
            *longest = window_s(&queue.options, least_s).max(*longest);
        }
    }
    // On a member, a log may belong to a queue that is not applied yet.
    let longest = windows.values().copied().max().unwrap_or(least_s);
    let now = state.recorded_time(now);
    let since =
        |log| state.timestamp_at(now.plus_seconds(-windows.get(&log).copied().unwrap_or(longest)));
    qlog.recent_hashes(&since, &mut |_, range, partition, hashes, created| {
        let Some(owner) = Owner::of(state, partition, least_s)
            .filter(|owner| owner.keeps(state.real_time(created), now))
        else {
            return;
        };
        let band = Band { from: range.from, to: range.to };
        for hash in hashes {
            filter.insert_for(owner, (partition, *hash), band, created);
        }
    })?;
    Ok(filter)
}

fn directory(path: &Path, error: &std::io::Error) -> StartError {
    StartError::Directory(format!("{}: {error}", path.display()))
}
