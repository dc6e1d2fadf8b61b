//! The member's side: a copy of the leader, staged for the next start.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use queen_io::Disk;
use queen_raft_snapshot::{ACCEPT, Download, Session, TransferError, remove_unstaged};
use queen_space::Purpose;
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;

use super::swap::Pending;
use super::{Head, Request};
use crate::cluster::link::Link;
use crate::cluster::network::{frame, kind};
use crate::cluster::runtime::blocking;
use crate::cluster::store::Shared;
use crate::cluster::types::{Vote, entry_index};
use crate::cluster::wire::Wire;
use crate::cluster::writer::{Order, Orders};

/// The time before each attempt to remove what a transfer has left.
const LEFTOVER_EVERY: Duration = Duration::from_secs(1);
/// How long the size of a snapshot that did not fit is trusted: at least this time, and this many
/// times as long as the leader took to prepare it. Learning the size costs a copy of its store.
const SIZE_AGE_MIN: Duration = Duration::from_secs(30);
const SIZE_AGE_TIMES: u32 = 10;

/// Takes snapshots, one at a time.
pub(crate) struct Intake {
    pub(crate) disk: Arc<dyn Disk>,
    /// The data directory.
    pub(crate) dir: PathBuf,
    pub(crate) store: Arc<Shared>,
    pub(crate) orders: Orders,
    pub(crate) turn: Mutex<Turn>,
    /// Told once when a snapshot waits for the next start.
    pub(crate) restart: Arc<dyn Fn(String) + Send + Sync>,
}

/// State that only the running transfer may use.
#[derive(Default)]
pub(crate) struct Turn {
    /// A snapshot failed verification, so this process accepts only full copies.
    needs_full: bool,
    /// The size of the last snapshot that did not fit, and until when it is trusted.
    too_large: Option<(u64, Instant)>,
}

/// What came of a snapshot.
pub(crate) enum Taken {
    /// The leader's is not the latest vote.
    Refused(Vote),
    /// It waits for the next start.
    Staged(Vote),
    /// The log holds what it covers.
    Known(Vote),
}

/// Whether a member needs a snapshot that it has not staged yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SnapshotNeed {
    /// It follows or leads from its log, or it has staged one.
    None,
    /// It is empty, has not heard from a leader, or is behind what the leader keeps.
    Likely,
    /// A transfer is running.
    Receiving,
}

impl SnapshotNeed {
    pub(crate) fn of(store: &Shared) -> Self {
        if store.is_receiving.load(Ordering::Acquire) {
            return Self::Receiving;
        }
        let end = store.end();
        let has_leader = store.heard.lock().is_some() || store.status.lock().leader_changes > 0;
        let is_behind = end == 0 || store.leader_floor.lock().is_some_and(|floor| floor >= end);
        if (is_behind || !has_leader) && !store.is_staged.load(Ordering::Acquire) {
            Self::Likely
        } else {
            Self::None
        }
    }
}

/// Sets [`Shared::is_receiving`] for the time of a transfer.
struct Receiving<'a>(&'a Shared);

impl<'a> Receiving<'a> {
    fn begin(store: &'a Shared) -> Self {
        store.is_receiving.store(true, Ordering::Release);
        Self(store)
    }
}

impl Drop for Receiving<'_> {
    fn drop(&mut self) {
        self.0.is_receiving.store(false, Ordering::Release);
    }
}

impl Intake {
    /// Receives a snapshot; the answer that is due.
    ///
    /// # Errors
    /// A text for the leader; the connection is of no use any more.
    pub(crate) async fn take(
        &self,
        link: &mut Box<dyn Link>,
        asked: Bytes,
    ) -> Result<Taken, String> {
        let request = Request::decode(asked).map_err(|error| error.to_string())?;
        let own = self.store.state.lock().vote.map(Vote::from);
        if let Some(own) = own.filter(|own| own.leader_id.term > request.vote.leader_id.term) {
            return Ok(Taken::Refused(own));
        }
        let Ok(mut turn) = self.turn.try_lock() else {
            return Err("another snapshot is being received".to_owned());
        };
        if self.store.is_staged.load(Ordering::Acquire) {
            // What waits is named in a durable file, and must stay as it is.
            return Err("a snapshot is pending until this node restarts".to_owned());
        }
        let _receiving = Receiving::begin(&self.store);
        let mut session = Session::new(link);
        let running = self.store.transfers.begin_receiving();
        session.attempt = running.0.clone();
        let result = self.receive(&mut session, request, &mut turn).await;
        turn.needs_full |= matches!(result, Err(TransferError::Invalid(_)));
        // The caller's response must not start inside a keepalive.
        if let Err(error) = session.flush().await {
            tracing::debug!("snapshot: the leader will not get the response: {error}");
        }
        result.map_err(|error| error.to_string())
    }

    async fn receive(
        &self,
        session: &mut Session<'_>,
        request: Request,
        turn: &mut Turn,
    ) -> Result<Taken, TransferError> {
        let asked = Instant::now();
        if let Some((bytes, _)) = turn.too_large.filter(|(_, until)| asked < *until) {
            self.check_room(session, bytes).await?;
        }
        session.send(frame(ACCEPT, |out| out.push(u8::from(!turn.needs_full)))).await?;
        let head = Head::decode(session.receive_kind(kind::SNAPSHOT_HEAD).await?)?;
        if head.vote != request.vote {
            return Err(TransferError::invalid("the snapshot header has a different vote"));
        }
        let (index, bytes) = (entry_index(head.covers.index), head.bytes);
        let until = Instant::now() + SIZE_AGE_MIN.max(asked.elapsed() * SIZE_AGE_TIMES);
        let room = self.check_room(session, bytes).await;
        turn.too_large = room.is_err().then_some((bytes, until));
        if room.is_err() {
            let id = self.store.members().own;
            tracing::warn!(
                "snapshot: no room beside the old data: grow this node's volume. If it is a voter and the volume can hold \
                 {} MiB, you can rebuild it instead: run `queen cluster replace {id}` with the --url of another node. Once that \
                 has removed node {id}, stop it, empty its data directory, and start it with QUEEN_RAFT_JOIN=true",
                bytes.div_ceil(1 << 20)
            );
        }
        room?;
        session.attempt.start(bytes);
        tracing::info!(index = index.0, bytes, "snapshot: receiving");
        let download = Download::new(self.disk.clone(), &self.dir, index)
            .with_space(self.store.qlog.account(), bytes);
        download.run(session).await?;
        let transferred = session.transferred;
        tracing::info!(index = index.0, bytes, transferred, "snapshot: received");
        let stage = self.stage(Pending::of(&head, download.name()));
        session.complete(stage).await.map_err(TransferError::Local)
    }

    /// Refuses a snapshot that does not fit, and records the missing space for the report.
    async fn check_room(&self, session: &mut Session<'_>, bytes: u64) -> Result<(), TransferError> {
        let account = self.store.qlog.account();
        let check = blocking(move || account.check(Purpose::Required, bytes));
        let Err(no_room) = session.complete(check).await? else { return Ok(()) };
        session.attempt.update(|progress| {
            progress.total_bytes = bytes;
            progress.missing_bytes = no_room.wanted.saturating_sub(no_room.left);
        });
        Err(TransferError::local(no_room))
    }

    async fn stage(&self, pending: Pending) -> Result<Taken, String> {
        let vote = Vote::from(pending.vote);
        let (done, decided) = oneshot::channel();
        let gone = "the log writer has stopped";
        if !self.orders.send(Order::Stage(Box::new(pending), done)) {
            return Err(gone.to_owned());
        }
        if decided.await.map_err(|_| gone.to_owned())? {
            Ok(Taken::Staged(vote))
        } else if self.store.state.lock().vote_term() < vote.leader_id.term {
            // The leader would record an acknowledgment in a term that this member forgets at a restart.
            Err("this node has not stored the leader's vote yet".to_owned())
        } else {
            tracing::info!("snapshot: not needed, the log already has its entries");
            Ok(Taken::Known(vote))
        }
    }

    /// Removes what a transfer that staged nothing has left, however many attempts that takes. It
    /// holds space, and an erasure waits for it.
    pub(crate) async fn remove_leftovers(intake: Weak<Self>) {
        loop {
            tokio::time::sleep(LEFTOVER_EVERY).await;
            let Some(intake) = intake.upgrade() else { return };
            // Another transfer is followed by its own call.
            let Ok(_turn) = intake.turn.try_lock() else { return };
            let (disk, dir) = (intake.disk.clone(), intake.dir.clone());
            match blocking(move || remove_unstaged(&*disk, &dir)).await {
                Ok(Err(error)) => tracing::debug!("an incomplete snapshot stays: {error}"),
                // The second is a runtime that shuts down.
                Ok(Ok(())) | Err(_) => return,
            }
        }
    }

    /// Ends the process, which loads the snapshot when it starts again.
    pub(crate) fn end(&self) {
        tracing::error!("the process exits to load a received snapshot: start it again");
        (self.restart)("snapshot staged: restarting to load it".to_owned());
    }
}
