//! A backup of a running node: everything that one durable point names, while everything goes on.
//!
//! ```text
//! Api::backup --request--> checkpoint thread: write a point, then at once stage it    --> its own thread: pack, send
//!                          <data>/backup.staging/   hard links of the logs, a copy of the store
//! ```
//!
//! - B1: every write that was answered before the request is in the point: it is written after the request came.
//! - B2: no later point is written before all files of this one have their second names, so none can be gone.
//! - B3: nobody waits for a backup: the core does not know of it, checkpoints wait while it is staged, and what is sent is
//!   read by a thread of its own, as fast as it is taken.
//! - B4: the staging goes when the last byte is sent or nobody takes any more, and what a crash leaves of it goes with the
//!   next start. A removal that fails is repeated. Nothing in it counts.
//!
//! A link takes no space, but it keeps that of files which reclaim removes meanwhile.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use queen_api::{Backup, CallError};
use queen_archive::{Inspect, Pack, PackError, Source, Stopped};
use queen_cipher::fingerprint::NAME as MARK;
use queen_clock::LeaderClock;
use queen_io::{Disk, OpenMode};
use queen_qlog::{Damage, DurablePoint, Linked, Qlog};
use queen_raft::{Snapshot, SnapshotSource};
use queen_record::ids::EntryIndex;
use queen_record::passing::Passing;
use queen_space::{Account, Claim, NoRoom, Purpose};
use queen_store::{Checkpoint, CopyError, StoreError};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::checkpoint::Handles;
use crate::damage::DamageReporter;
use crate::lifecycle::Lifecycle;
use crate::shared::Progress;

/// Where a backup's files have their second names, in the data directory.
pub const STAGING: &str = "backup.staging";
/// Pieces that wait to be taken.
const PIECES_WAITING: usize = 4;
/// What a copy of the store claims besides its rows.
const COPY_OVERHEAD_BYTES: u64 = 256 << 10;

/// Why a backup was not staged; nothing of the node is wrong for that.
#[derive(Debug, thiserror::Error)]
pub enum StageError {
    /// A file of the staging.
    #[error("{}: {operation}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What was tried.
        operation: &'static str,
        /// What the system said.
        source: io::Error,
    },
    /// A log could not be linked.
    #[error("{0}; a backup needs hard links in the data directory")]
    Logs(#[from] queen_qlog::Fault),
    /// The store could not be copied.
    #[error("{0}")]
    Store(#[from] StoreError),
    /// The store is copied, and there is no room for that.
    #[error("{0}, including the space reserved for the queues")]
    NoRoom(#[from] NoRoom),
    /// The names are not those of a data directory.
    #[error("{0}")]
    Names(#[from] PackError),
}

impl StageError {
    fn io<'p>(path: &'p Path, operation: &'static str) -> impl FnOnce(io::Error) -> Self + use<'p> {
        move |source| Self::Io { path: path.to_path_buf(), operation, source }
    }
}

/// Stages what `point`, the last that `store` was written with, names. To be called before the next one is written.
///
/// # Errors
/// [`StageError`]: what was staged so far is left for [`clear`].
pub fn stage(
    disk: &dyn Disk,
    dir: &Path,
    (qlog, point): (&Qlog, &DurablePoint),
    store: &mut dyn Checkpoint,
    taken_at_us: i64,
) -> Result<Pack, StageError> {
    clear(disk, dir)?;
    let path = create_staging(disk, dir)?;
    let name = store.copy_image(&path)?;
    pack_staged(disk, dir, (qlog, point), source(disk, format!("store/{name}"), path)?, taken_at_us)
}

/// Returns the path for the copy of the store.
fn create_staging(disk: &dyn Disk, dir: &Path) -> Result<PathBuf, StageError> {
    let staging = dir.join(STAGING);
    disk.create_dir(&staging).map_err(StageError::io(&staging, "create"))?;
    Ok(staging.join("store"))
}

/// Links the other files of a point beside the copy of its store.
fn pack_staged(
    disk: &dyn Disk,
    dir: &Path,
    (qlog, point): (&Qlog, &DurablePoint),
    store: Source,
    taken_at_us: i64,
) -> Result<Pack, StageError> {
    let staging = dir.join(STAGING);
    let below = |Linked { name, path, len }| Source { name: format!("qlog/{name}"), path, len };
    let mut sources: Vec<Source> =
        qlog.link_point(point, &staging)?.into_iter().map(below).collect();
    let mark = dir.join(MARK);
    if disk.exists(&mark).map_err(StageError::io(&mark, "check for"))? {
        let path = staging.join("mark");
        disk.link(&mark, &path).map_err(StageError::io(&mark, "link"))?;
        sources.push(source(disk, MARK.to_owned(), path)?);
    }
    sources.push(store);
    Ok(Pack::new(point.index.0, taken_at_us, sources)?)
}

fn source(disk: &dyn Disk, name: String, path: PathBuf) -> Result<Source, StageError> {
    let file = disk.open(&path, OpenMode::Read);
    let len = file.and_then(|file| file.len()).map_err(StageError::io(&path, "open"))?;
    Ok(Source { name, path, len })
}

/// Removes what is staged, whoever staged it.
///
/// # Errors
/// Something of it cannot be removed.
pub fn clear(disk: &dyn Disk, dir: &Path) -> Result<(), StageError> {
    let staging = dir.join(STAGING);
    if !disk.exists(&staging).map_err(StageError::io(&staging, "check for"))? {
        return Ok(());
    }
    for entry in disk.list(&staging).map_err(StageError::io(&staging, "list"))? {
        let path = staging.join(&entry.name);
        disk.remove_file(&path).map_err(StageError::io(&path, "remove"))?;
    }
    disk.remove_dir(&staging).map_err(StageError::io(&staging, "remove"))
}

/// The way of a request to the checkpoint thread, one at a time.
pub(crate) struct Backups {
    lifecycle: Arc<Lifecycle>,
    damage: Arc<DamageReporter>,
    requests: UnboundedSender<Request>,
    is_taken: Arc<AtomicBool>,
    /// Without threads, a backup is packed whole before its first piece is taken.
    has_threads: bool,
}

/// What the checkpoint thread needs for a backup.
pub(crate) struct Stager {
    pub(crate) clock: Arc<LeaderClock>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) requests: UnboundedReceiver<Request>,
    /// Whether the staging of a finished backup could not be removed.
    pub(crate) has_leftover: Arc<AtomicBool>,
}

/// Somebody wants a backup.
pub(crate) struct Request {
    reply: oneshot::Sender<Result<Staged, StageError>>,
    turn: Turn,
    purpose: Purpose,
}

impl Request {
    /// Tells whoever asked that nothing was begun.
    pub(crate) fn refuse(self, no_room: NoRoom) {
        // Its turn ends with it.
        drop(self.reply.send(Err(no_room.into())));
    }
}

/// The one backup that may run.
struct Turn(Arc<AtomicBool>);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

/// A staged backup. Its staging goes with it.
struct Staged {
    pack: Pack,
    /// The term of the last entry in it.
    term: u64,
    staging: Staging,
}

struct Staging {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    has_leftover: Arc<AtomicBool>,
    /// The space of the store's copy.
    claim: Option<Claim>,
    /// Given back after the staging is gone.
    _turn: Turn,
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = clear(&*self.disk, &self.dir) {
            tracing::warn!("cannot remove the backup staging directory, will retry: {error}");
            self.has_leftover.store(true, Ordering::SeqCst);
        }
    }
}

impl Backups {
    pub(crate) fn new(
        lifecycle: Arc<Lifecycle>,
        damage: Arc<DamageReporter>,
        has_threads: bool,
    ) -> (Self, UnboundedReceiver<Request>) {
        let (requests, receiver) = mpsc::unbounded_channel();
        (Self { lifecycle, damage, requests, is_taken: Arc::default(), has_threads }, receiver)
    }

    /// A place for a backup; `None` while there is another.
    fn turn(&self) -> Option<Turn> {
        let is_taken = self.is_taken.swap(true, Ordering::SeqCst);
        (!is_taken).then(|| Turn(Arc::clone(&self.is_taken)))
    }
}

impl Stager {
    /// Stages the point that was written just now.
    ///
    /// # Errors
    /// The store is damaged. The node has stopped, which the request learns as its answer.
    pub(crate) fn serve(
        &self,
        handles: &Handles,
        (point, term): (&DurablePoint, u64),
        store: &mut dyn Checkpoint,
        request: Request,
    ) -> Result<(), StoreError> {
        let Request { reply, turn, purpose } = request;
        let started = std::time::Instant::now();
        // From here on the staging is this backup's.
        self.has_leftover.store(false, Ordering::SeqCst);
        let mut staging = Staging {
            disk: Arc::clone(&self.disk),
            dir: self.dir.clone(),
            has_leftover: Arc::clone(&self.has_leftover),
            claim: None,
            _turn: turn,
        };
        let staged = clear(&*self.disk, &self.dir).and_then(|()| {
            handles.erasures.store.lock().stagings += 1;
            let now = self.clock.now().0;
            let (copy, claim) = self.copy_store(store, &handles.account, purpose)?;
            staging.claim = Some(claim);
            pack_staged(&*self.disk, &self.dir, (&handles.qlog, point), copy, now)
        });
        let took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let staged = staged.map(|pack| {
            let (files, bytes) = (pack.manifest().members.len(), pack.bytes());
            tracing::info!(index = point.index.0, files, bytes, took_ms, "backup staged");
            Staged { pack, term, staging }
        });
        if let Err(StageError::Store(damage @ StoreError::Damage { .. })) = staged {
            // Before the answer, so that whoever gets it finds the node unhealthy.
            handles.lifecycle.fail_of_damage(&format!("backup failed: {damage}"));
            return Err(damage);
        }
        // Whoever asked may be gone: then the staging goes here.
        drop(reply.send(staged));
        Ok(())
    }

    fn copy_store(
        &self,
        store: &mut dyn Checkpoint,
        account: &Account,
        purpose: Purpose,
    ) -> Result<(Source, Claim), StageError> {
        let path = create_staging(&*self.disk, &self.dir)?;
        let copied = store.copy_image_for(&path, account, purpose);
        let (name, claim) = copied.map_err(|error| match error {
            CopyError::NoRoom(no_room) => StageError::from(no_room),
            CopyError::Store(error) | CopyError::Dropped(error) => error.into(),
        })?;
        Ok((source(&*self.disk, format!("store/{name}"), path)?, claim))
    }

    /// Repeats a removal that has failed. The staging holds space, and an erasure waits for it.
    pub(crate) fn remove_leftover(&self) {
        if self.has_leftover.load(Ordering::SeqCst) {
            match clear(&*self.disk, &self.dir) {
                Ok(()) => self.has_leftover.store(false, Ordering::SeqCst),
                Err(error) => tracing::debug!("the backup staging directory stays: {error}"),
            }
        }
    }
}

/// Takes a backup.
pub(crate) async fn take(backups: &Arc<Backups>) -> Result<Backup, CallError> {
    take_with_term(backups, Purpose::Backup).await.map(|(backup, _)| backup)
}

/// Estimates the space that is missing for a snapshot's copy of the store. No I/O.
pub(crate) fn snapshot_missing_bytes(account: &Account, progress: &Progress) -> u64 {
    let store_bytes = progress.store_bytes.load(Ordering::Relaxed);
    (store_bytes + store_bytes / 8 + COPY_OVERHEAD_BYTES).saturating_sub(account.snapshot_room())
}

/// Backups for members of the cluster that lack what the others have purged.
pub(crate) struct Snapshots(pub(crate) Weak<Backups>);

impl SnapshotSource for Snapshots {
    fn open(&self) -> BoxFuture<'_, Result<Snapshot, String>> {
        Box::pin(async move {
            let backups = self.0.upgrade().ok_or("the node is stopping")?;
            let (backup, term) = take_with_term(&backups, Purpose::Snapshot)
                .await
                .map_err(|error| error.to_string())?;
            let Backup { index, bytes, pieces } = backup;
            Ok(Snapshot { index: EntryIndex(index), term, bytes, pieces })
        })
    }
}

/// Takes a backup, which for a member must be sound; also the term of the last entry in it.
async fn take_with_term(
    backups: &Arc<Backups>,
    purpose: Purpose,
) -> Result<(Backup, u64), CallError> {
    let must_be_sound = purpose == Purpose::Snapshot;
    let turn = backups.turn().ok_or(CallError::BackupRunning)?;
    let (reply, answer) = oneshot::channel();
    let stopping = || {
        let reason = backups.lifecycle.failed.lock().clone();
        CallError::not_serving(reason.unwrap_or_else(|| "the node is stopping".to_owned()))
    };
    backups.requests.send(Request { reply, turn, purpose }).map_err(|_| stopping())?;
    let staged = answer.await.map_err(|_| stopping())?;
    let staged = staged.map_err(|error| {
        match &error {
            StageError::NoRoom(no_room) => return CallError::NoRoom(no_room.to_string()),
            StageError::Store(StoreError::Fault { source, .. })
                if source.kind() == io::ErrorKind::StorageFull =>
            {
                return CallError::NoRoom(error.to_string());
            }
            _ => {}
        }
        tracing::error!("backup failed: {error}");
        CallError::Internal(format!("backup failed: {error}"))
    })?;
    let (index, bytes, term) = (staged.pack.manifest().index, staged.pack.bytes(), staged.term);
    if !backups.has_threads {
        let (sender, pieces) = mpsc::channel(Semaphore::MAX_PERMITS);
        send(backups, staged, must_be_sound, &|piece| sender.try_send(piece).map_err(|_| Stopped));
        return Ok((Backup { index, bytes, pieces }, term));
    }
    let (sender, pieces) = mpsc::channel(PIECES_WAITING);
    let backups = Arc::clone(backups);
    let hand_over = move |piece| sender.blocking_send(piece).map_err(|_| Stopped);
    let send = move || send(&backups, staged, must_be_sound, &hand_over);
    let spawned = std::thread::Builder::new().name("queen-backup".to_owned()).spawn(send);
    spawned.map_err(|error| {
        CallError::Internal(format!("backup failed: cannot start a thread: {error}"))
    })?;
    Ok((Backup { index, bytes, pieces }, term))
}

/// Verifies the records that are sent: a backup tells of damage, and a member is not given any. The other voters may still have
/// what is damaged here.
struct Records<'a> {
    backups: &'a Backups,
    /// The data directory.
    data: &'a Path,
    must_be_sound: bool,
    /// Of the log file that is being sent.
    passing: Option<Passing>,
}

impl Inspect for Records<'_> {
    fn see(&mut self, name: &str, bytes: &[u8]) -> Result<(), String> {
        if Path::new(name).extension().is_none_or(|extension| extension != "qlog") {
            return Ok(());
        }
        let passing = self.passing.get_or_insert_default();
        let is_end = bytes.is_empty();
        let seen = if is_end { passing.end() } else { passing.add(bytes) };
        if is_end {
            self.passing = None;
        } else if seen.is_err() {
            // One line for a file: nothing is known of what stands behind.
            self.passing = Some(Passing::over());
        }
        let Err(at) = seen else { return Ok(()) };
        let file = self.data.join(name);
        let text = format!(
            "damaged record at byte {at} of {}: the checksum does not match",
            file.display()
        );
        let is_accepted = self.backups.damage.met.is_accepted(&file);
        drop(self.backups.damage.report(Damage { text: text.clone(), file: Some(file) }));
        if self.must_be_sound && !is_accepted {
            return Err(format!(
                "{text}; damaged files are not sent to other members unless they are listed in QUEEN_DAMAGE_ACCEPTED"
            ));
        }
        Ok(())
    }
}

/// Sends all of a staged backup, until nobody takes it or the node stops.
fn send(
    backups: &Backups,
    staged: Staged,
    must_be_sound: bool,
    hand_over: &dyn Fn(Result<Bytes, String>) -> Result<(), Stopped>,
) {
    let Staged { pack, staging, .. } = staged;
    let data = staging.dir.parent().map(Path::to_path_buf).unwrap_or_default();
    let mut records = Records { backups, data: &data, must_be_sound, passing: None };
    let mut stops = false;
    // The last piece waits until the staging is gone: whoever has all of a backup may ask for the next at once.
    let mut last = None;
    let mut take = |piece: Vec<u8>| {
        stops = backups.lifecycle.is_stopping();
        let before = last.replace(Bytes::from(piece)).filter(|_| !stops);
        let sent = before.map_or(Ok(()), |piece| hand_over(Ok(piece)));
        if stops || sent.is_err() { Err(Stopped) } else { Ok(()) }
    };
    let written = pack.write(&*staging.disk, &mut records, &mut take);
    drop(staging);
    let written = written.and_then(|()| {
        let sent = last.map_or(Ok(()), |piece| hand_over(Ok(piece)));
        sent.map_err(|_| PackError::Stopped)
    });
    let told = match written {
        Ok(()) => {
            tracing::info!(index = pack.manifest().index, bytes = pack.bytes(), "backup sent");
            return;
        }
        Err(PackError::Stopped) if stops => "the node is stopping".to_owned(),
        Err(PackError::Stopped) => {
            tracing::warn!("backup cancelled: the receiver stopped reading");
            return;
        }
        Err(error) => {
            tracing::error!("backup interrupted: {error}");
            let text = error.to_string();
            if let PackError::Io { path, .. } = error {
                let damage = Damage { text: text.clone(), file: Some(data.join(path)) };
                drop(backups.damage.report(damage));
            }
            text
        }
    };
    // Nobody to tell: the backup is short, and its reader knows.
    let _is_told = hand_over(Err(told));
}
