//! The leader's side: a copy of this node to one member.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use queen_members::SnapshotPhase;
use queen_raft_snapshot::{ACCEPT, Running, Session, TransferError, Upload};
use tokio::time::Instant;

use super::{Head, Request, Snapshot, SnapshotSource};
use crate::cluster::link::Link;
use crate::cluster::network::{frame, kind};
use crate::cluster::store::Shared;
use crate::cluster::types::{LogId, Vote, log_id, raft_index};
use crate::cluster::unsent::Unsent;
use crate::cluster::wire::{Wire, u8_of};

/// Sends copies of this node.
pub(crate) struct Sending {
    source: Arc<dyn SnapshotSource>,
    store: Arc<Shared>,
    /// Members for which a delta could not be made. They get full copies until one arrives.
    needs_full: Mutex<BTreeSet<u64>>,
}

/// The member's response to a snapshot.
pub(crate) struct Sent {
    /// Its vote, which is higher if it follows another leader.
    pub(crate) vote: Vote,
    /// The last entry that it has acknowledged with the snapshot.
    pub(crate) covers: Option<LogId>,
}

/// Why a snapshot did not arrive.
#[derive(Debug, thiserror::Error)]
#[error("the snapshot for node {target} failed and will be retried: {error}")]
pub(crate) struct SendError {
    target: u64,
    error: TransferError,
}

impl Sending {
    pub(crate) fn new(source: Arc<dyn SnapshotSource>, store: Arc<Shared>) -> Self {
        Self { source, store, needs_full: Mutex::default() }
    }

    pub(crate) async fn open(&self) -> Result<Snapshot, String> {
        self.source.open().await
    }

    /// Sends a copy that covers at least `least`.
    pub(crate) async fn send(
        &self,
        link: &mut Box<dyn Link>,
        target: u64,
        vote: Vote,
        least: Option<LogId>,
        running: Running,
    ) -> Result<Sent, SendError> {
        let request = Request { vote };
        let mut session = Session::new(link);
        session.attempt = running.0.clone();
        let result = tokio::select! {
            biased;
            reason = running.0.released() => Err(TransferError::local(reason)),
            result = self.transfer(&mut session, target, request, least) => result,
        };
        running.0.update(|progress| match &result {
            Ok(Sent { covers: Some(_), .. }) => progress.phase = SnapshotPhase::Loading,
            Ok(_) => {}
            Err(error) => progress.error = Some(error.to_string()),
        });
        match &result {
            Ok(_) => _ = self.needs_full.lock().remove(&target),
            Err(TransferError::Invalid(_)) => _ = self.needs_full.lock().insert(target),
            Err(TransferError::Unreadable(_)) => {
                self.store.unsent.send_replace(Some(Unsent::Copy));
            }
            Err(_) => {}
        }
        result.map_err(|error| SendError { target, error })
    }

    async fn transfer(
        &self,
        session: &mut Session<'_>,
        target: u64,
        request: Request,
        least: Option<LogId>,
    ) -> Result<Sent, TransferError> {
        session.send(frame(kind::SNAPSHOT, |out| request.put(out))).await?;
        let accepts_delta = match session.receive().await? {
            (ACCEPT, mut body) => u8_of(&mut body)? != 0,
            (kind::ANSWER, body) => {
                let higher = Option::<Vote>::decode(body)?;
                let vote = higher.ok_or_else(|| TransferError::invalid("a refusal has no vote"))?;
                return Ok(Sent { vote, covers: None });
            }
            (found, _) => return Err(TransferError::Invalid(format!("unexpected frame {found}"))),
        };
        let delta = accepts_delta && !self.needs_full.lock().contains(&target);
        let snapshot = session.during(self.source.open()).await?.map_err(TransferError::Local)?;
        let covers = raft_index(snapshot.index).map(|at| log_id(snapshot.term, at));
        let Some(covers) = covers.filter(|covers| Some(*covers) >= least) else {
            return Err(TransferError::local("it covers less than the last checkpoint"));
        };
        // openraft continues after `least`, whatever the snapshot covers.
        if least.is_some_and(|least| least.index + 1 < self.store.purged_count()) {
            return Err(TransferError::local("the log was purged while it was prepared"));
        }
        let Some(membership) = self.store.membership_at(covers) else {
            return Err(TransferError::local("the membership of its entry is no longer known"));
        };
        let (started, bytes) = (Instant::now(), snapshot.bytes);
        let head = Head { vote: request.vote, covers, membership, bytes };
        tracing::info!(node = target, index = snapshot.index.0, bytes, delta, "snapshot: sending");
        session.attempt.start(bytes);
        session.send(frame(kind::SNAPSHOT_HEAD, |out| head.put(out))).await?;
        Upload::new(target, bytes, snapshot.pieces).run(session, delta).await?;
        let vote = Vote::decode(session.receive_kind(kind::ANSWER).await?)?;
        let took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let transferred = session.transferred;
        tracing::info!(node = target, took_ms, bytes, transferred, delta, "snapshot: sent");
        Ok(Sent { vote, covers: Some(covers) })
    }
}
