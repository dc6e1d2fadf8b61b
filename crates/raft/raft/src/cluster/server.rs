//! Answers the calls of other members.

mod handshake;
mod session;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest,
};
use queen_record::ids::EntryIndex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::errands::{Errands, Together, run_all};
use super::identity::{Identity, Seen};
use super::link::Link;
use super::network::{Caller, frame, kind, write_frame};
use super::reach::CutOff;
use super::reads::confirmed;
use super::runtime::{Stopped, blocking, spawn};
use super::snapshot::receive::{Intake, Taken};
use super::store::Shared;
use super::throttle::Throttle;
use super::transport::{Listener, Opening};
use super::types::{Raft, Types, Vote};
use super::wire::{Wire, u64_of};

/// A greeting is small.
const HELLO_BYTES_MAX: usize = 4096;
/// For the TLS handshake and the proof of the token together.
const HELLO_TIME_MAX: Duration = Duration::from_secs(5);
/// Connections that have not greeted yet.
const STRANGERS_MAX: usize = 256;
/// Pause after the system could not hand out a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const RESTARTING: &str = "this node is restarting to load a snapshot";

/// What calls are answered from.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) node: u64,
    /// Has the group and the tokens, and dials back.
    pub(crate) caller: Caller,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<Shared>,
    pub(crate) identity: Arc<Identity>,
    /// The leader lease.
    pub(crate) lease: Duration,
    /// Takes snapshots.
    pub(crate) intake: Arc<Intake>,
    /// Carries out what others hand to their leader.
    pub(crate) errands: Arc<dyn Errands>,
    /// Why connections were refused lately.
    pub(crate) refusals: Arc<Throttle>,
}

impl Server {
    /// Takes connections until `stopped` says so.
    pub(crate) async fn serve(self, mut listener: Listener, stopped: Stopped) {
        // Each is told to go by the loss of its sender.
        let mut strangers = VecDeque::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = stopped.wait() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok(opening) => {
                    strangers.retain(|stranger: &oneshot::Sender<()>| !stranger.is_closed());
                    // The oldest goes: a member that calls is greeted within its first moments.
                    if strangers.len() >= STRANGERS_MAX {
                        strangers.pop_front();
                    }
                    let (stranger, sent_away) = oneshot::channel();
                    strangers.push_back(stranger);
                    let (server, stopped) = (self.clone(), stopped.clone());
                    spawn(async move {
                        tokio::select! {
                            biased;
                            () = stopped.wait() => {}
                            ended = server.connection(opening, sent_away) => {
                                if let Err(error) = ended {
                                    tracing::debug!("a member's connection ended: {error}");
                                }
                            }
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!("cannot accept a connection on the raft port: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn connection(
        &self,
        opening: Opening,
        mut sent_away: oneshot::Receiver<()>,
    ) -> io::Result<()> {
        let (mut link, admitted) = tokio::select! {
            biased;
            authenticated = self.authenticate(opening) => authenticated,
            _ = &mut sent_away => Err(io::ErrorKind::ConnectionAborted.into()),
            () = tokio::time::sleep(HELLO_TIME_MAX) => Err(io::ErrorKind::TimedOut.into()),
        }?;
        let verified = match admitted {
            handshake::Admitted::Member(verified) => verified,
            handshake::Admitted::Standby(greeting) => {
                return self.store.port.welcome(greeting, link);
            }
        };
        let from = verified.from;
        if !self.welcome(&mut link, verified).await? {
            return Ok(());
        }
        drop(sent_away);
        let ended = self.session(from, link).await;
        if self.raft.server_metrics().borrow_watched().current_leader == Some(from) {
            self.store.suspicion.leader_connection_closed();
        }
        ended
    }

    /// The response frame for one request.
    async fn respond(&self, from: u64, kind: u8, body: Bytes) -> Vec<u8> {
        let is_members =
            matches!(kind, kind::VOTE | kind::PRE_VOTE | kind::READ_INDEX | kind::ERRANDS);
        if is_members && self.has_removed(from) {
            let reason = format!(
                "node {from} was removed from its cluster: stop it, or start it empty with QUEEN_RAFT_JOIN=true and add it again"
            );
            return frame(kind::REMOVED, |out| out.extend_from_slice(reason.as_bytes()));
        }
        // openraft would only queue these, for as long as the disk is blocked.
        let is_queued =
            matches!(kind, kind::APPEND | kind::HEARTBEAT | kind::VOTE | kind::PRE_VOTE);
        let answer = if is_queued && self.store.disk_watch.blocking_for() > Some(self.lease) {
            Err(CutOff::DiskBlocked.to_string())
        } else if is_queued && self.store.is_staged.load(Ordering::Acquire) {
            // openraft has stopped, and would log an error for each request.
            Err(RESTARTING.to_owned())
        } else {
            self.answer(kind, body).await
        };
        answer.unwrap_or_else(|reason| {
            frame(kind::ERROR, |out| out.extend_from_slice(reason.as_bytes()))
        })
    }

    /// openraft responds to a heartbeat only after all earlier appends are synced. A heartbeat only has to confirm the vote,
    /// so this responds as soon as openraft has processed it and the vote is known to be current and durable.
    async fn heartbeat(
        &self,
        rpc: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Types>, String> {
        let vote = rpc.vote;
        let is_durable = self.store.state.lock().vote.map(Vote::from) == Some(vote);
        // `with_raft_state` would log an error whenever the other branch wins.
        let is_current = async {
            let (done, is_current) = oneshot::channel();
            let asked = self.raft.external_request(move |state| {
                let _unclaimed = done.send(*state.vote_ref() == vote);
            });
            asked.await.is_ok() && is_current.await == Ok(true)
        };
        tokio::select! {
            biased;
            response = self.raft.append_entries(rpc) => response.map_err(|error| error.to_string()),
            true = is_current, if is_durable => Ok(AppendEntriesResponse::Success),
        }
    }

    /// Decodes a vote or pre-vote request, and refuses it while this node hears a leader that it wrongly found gone.
    fn vote_request(&self, body: Bytes) -> Result<VoteRequest<Types>, String> {
        let request = VoteRequest::<Types>::decode(body).map_err(|error| error.to_string())?;
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let heard = *self.store.heard.lock();
        if !request.leadership_transfer && self.store.suspicion.was_wrong(vote, heard, self.lease) {
            return Err("this node has a leader".to_owned());
        }
        Ok(request)
    }

    /// Takes a snapshot; the connection ends with it.
    async fn snapshot(&self, link: &mut Box<dyn Link>, asked: Bytes) -> io::Result<()> {
        let taken = self.intake.take(link, asked).await;
        if matches!(taken, Err(_) | Ok(Taken::Known(_))) {
            drop(spawn(Intake::remove_leftovers(Arc::downgrade(&self.intake))));
        }
        let taken = match taken {
            Ok(taken) => taken,
            Err(reason) => {
                tracing::warn!("snapshot: rejected: {reason}");
                let refused = frame(kind::ERROR, |out| out.extend_from_slice(reason.as_bytes()));
                return write_frame(link, &refused).await;
            }
        };
        match taken {
            Taken::Refused(vote) => {
                write_frame(link, &frame(kind::ANSWER, |out| Some(vote).put(out))).await
            }
            Taken::Known(vote) => {
                write_frame(link, &frame(kind::ANSWER, |out| vote.put(out))).await
            }
            Taken::Staged(vote) => {
                let told = write_frame(link, &frame(kind::ANSWER, |out| vote.put(out))).await;
                // Whether the leader heard of it or not.
                self.intake.end();
                told
            }
        }
    }

    /// Whether this node leads, and a committed change has taken the other one out.
    fn has_removed(&self, node: u64) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let is_applied = *membership.log_id() <= metrics.last_applied;
        metrics.state.is_leader() && is_applied && membership.get_node(&node).is_none()
    }

    /// Takes what the leader has seen of the members. A start that is new is written down, which nothing waits for.
    fn hear(&self, seen: &[Seen]) {
        if self.identity.hear(seen) {
            let identity = self.identity.clone();
            spawn(async move {
                let written = blocking(move || identity.write_seen()).await;
                if let Err(error) = written
                    .map_err(|error| error.to_string())
                    .and_then(|written| written.map_err(|error| error.to_string()))
                {
                    tracing::error!("cannot record the restarts of other members: {error}");
                }
            });
        }
    }

    async fn answer(&self, kind: u8, mut body: Bytes) -> Result<Vec<u8>, String> {
        fn told<T, E: std::fmt::Display>(result: Result<T, E>) -> Result<T, String> {
            result.map_err(|error| error.to_string())
        }
        match kind {
            kind::APPEND | kind::HEARTBEAT => {
                let floor = told(u64_of(&mut body))?;
                let seen = told(Vec::<Seen>::read(&mut body))?;
                let rpc = told(AppendEntriesRequest::<Types>::decode(body))?;
                let arrived = Instant::now();
                let answer = if kind == kind::HEARTBEAT && rpc.entries.is_empty() {
                    self.heartbeat(rpc).await?
                } else {
                    told(self.raft.append_entries(rpc).await)?
                };
                // What a snapshot covers was acknowledged with it, and is not in the log before the next start.
                if self.store.is_staged.load(Ordering::Acquire) {
                    return Err(RESTARTING.to_owned());
                }
                if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                    self.hear(&seen);
                    self.identity.called();
                    *self.store.leader_floor.lock() = floor.checked_sub(1);
                    let mut heard = self.store.heard.lock();
                    *heard = (*heard).max(Some(arrived));
                }
                Ok(frame(kind::ANSWER, |out| answer.put(out)))
            }
            kind::VOTE => {
                let answer = told(self.raft.vote(self.vote_request(body)?).await)?;
                Ok(frame(kind::ANSWER, |out| answer.put(out)))
            }
            kind::PRE_VOTE => {
                let rpc = self.vote_request(body)?;
                let answer = told(self.raft.pre_vote(rpc).await)?;
                Ok(frame(kind::ANSWER, |out| answer.put(out)))
            }
            kind::TRANSFER => {
                let rpc = told(TransferLeaderRequest::<Types>::decode(body))?;
                told(told(self.raft.handle_transfer_leader(rpc).await)?)?;
                Ok(frame(kind::ANSWER, |out| None::<Vote>.put(out)))
            }
            kind::FOUNDED => {
                if self.store.is_staged.load(Ordering::Acquire) {
                    return Err(RESTARTING.to_owned());
                }
                let vote = Vote::new(0, self.node);
                // The entry that founds is the same on every listed node: with it alone, nothing has happened.
                let founded = (self.store.end() > 1).then_some(vote);
                Ok(frame(kind::ANSWER, |out| founded.put(out)))
            }
            kind::REACHES_SOURCE => {
                let reaches = self.store.port.reaches_source.load(Ordering::Relaxed);
                let vote = reaches.then(|| Vote::new(0, self.node));
                Ok(frame(kind::ANSWER, |out| vote.put(out)))
            }
            kind::REPORT => Ok(frame(kind::ANSWER, |out| self.store.report().put(out))),
            kind::DIGEST => {
                let found = self.store.digests.of(EntryIndex(told(u64_of(&mut body))?));
                Ok(frame(kind::ANSWER, |out| found.put(out)))
            }
            kind::READ_INDEX => {
                let confirmed = confirmed(&self.raft, &self.store, self.lease).await?;
                self.store.note_read();
                Ok(frame(kind::ANSWER, |out| confirmed.put(out)))
            }
            kind::ERRANDS => {
                let answers = run_all(&*self.errands, told(Together::decode(body))?).await;
                Ok(frame(kind::ANSWER, |out| answers.put(out)))
            }
            other => Err(format!("request type {other} is unknown to this version")),
        }
    }
}

#[cfg(test)]
mod tests;
