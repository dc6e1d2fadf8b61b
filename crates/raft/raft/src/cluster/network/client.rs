//! openraft's network traits over [`Peer`].

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    RPCOption, RaftNetworkFactory, stream_append_sequential, v2::RaftNetworkV2,
};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;

use super::append::AppendStream;
use super::{CallFailed, Caller, Channel, Peer, kind};
use crate::cluster::snapshot::send::Sent;
use crate::cluster::types::{LogId, Member, Types, Vote};
use crate::cluster::wire::Wire;

/// Between a snapshot that did not arrive and the next try.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(5);

type RpcResult<T> = Result<T, RPCError<Types>>;

/// Makes connections to members.
pub(crate) struct Peers(pub(crate) Caller);

impl RaftNetworkFactory<Types> for Peers {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &Member) -> Client {
        let peer = Peer::new(self.0.clone(), target, node.raft.clone());
        Client { peer, is_heartbeat: false, has_probed: false, known_match: None }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Client {
        Client { is_heartbeat: true, ..self.new_client(target, node).await }
    }
}

/// openraft creates one per vote request and snapshot, and two per follower and term: for entries and for heartbeats.
pub(crate) struct Client {
    pub(super) peer: Peer,
    is_heartbeat: bool,
    /// Whether the likely ends of the follower's log have been tried.
    pub(super) has_probed: bool,
    /// The one that the follower confirmed.
    pub(super) known_match: Option<LogId>,
}

impl Client {
    async fn call<A: Wire>(&mut self, kind: u8, request: impl Wire) -> RpcResult<A> {
        let idle_max = self.peer.caller.timing.idle_max();
        Ok(self.peer.call(kind, move |out| request.put(out), idle_max).await?)
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = ();

    /// Reached for heartbeats only: entries go through `stream_append`.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<Types>> {
        assert!(self.is_heartbeat && rpc.entries.is_empty(), "entries are streamed");
        Ok(self.peer.heartbeat(&rpc).await?)
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, RpcResult<BoxStream<'_, RpcResult<StreamAppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.is_heartbeat {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(ready(Ok(AppendStream::new(self, input.boxed()).into_responses())))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        self.call(kind::VOTE, rpc).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        self.call(kind::PRE_VOTE, rpc).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, ()>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.peer.send_snapshot(vote, snapshot.meta.last_log_id) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        self.call::<Option<Vote>>(kind::TRANSFER, rpc).await?;
        Ok(Ok(()))
    }
}

impl Peer {
    /// Sends a copy of this node that covers at least `least`.
    async fn send_snapshot(
        &self,
        vote: Vote,
        least: Option<LogId>,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let Some(snapshots) = &self.caller.snapshots else {
            let none = io::Error::other("this node does not send snapshots");
            return Err(StreamingError::Unreachable(Unreachable::new(&none)));
        };
        let target = self.target;
        let running = self.caller.store.transfers.begin_sending(target, vote.leader_id.term);
        let connected = self.caller.dial(target, &self.address).await.and_then(|connection| {
            let may = self.caller.identity.may_append(target, connection.remote.disk);
            if may {
                Ok((connection.remote.disk, connection.into_link(Channel::Snapshot)))
            } else {
                Err(CallFailed::Unnamed { target })
            }
        });
        let failed = match connected {
            // Large frames go one way: this connection is of its own, and ends with it.
            Ok((disk, mut link)) => {
                match snapshots.send(&mut link, target, vote, least, running).await {
                    Ok(Sent { vote, covers }) => {
                        if let Some(covers) = covers {
                            // openraft never sends these entries again, so a member that loses them must be refused (I4).
                            self.caller.identity.acknowledged(
                                disk,
                                vote.leader_id.term,
                                covers.index + 1,
                            );
                        }
                        self.caller.sent.fetch_add(1, Ordering::AcqRel);
                        return Ok(SnapshotResponse::new(vote));
                    }
                    Err(failed) => {
                        tracing::warn!("{failed}");
                        // The next try costs a copy of the store: not at once.
                        tokio::time::sleep(SNAPSHOT_PAUSE).await;
                        Unreachable::new(&failed)
                    }
                }
            }
            Err(failed) => Unreachable::new(&failed),
        };
        Err(StreamingError::Unreachable(failed))
    }
}
