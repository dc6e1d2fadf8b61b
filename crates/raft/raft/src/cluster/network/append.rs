//! The leader's side of replication: a window of append requests in flight to one follower, and heartbeats.
//!
//! openraft identifies a response only by the last log id of its request, and takes it as proof of leadership as of the
//! *latest* request that ends at that id. Linearizable reads depend on that time. Therefore:
//!
//! - T5: a response is not reported while a later request with the same last log id is in flight. Such a request only
//!   carries the commit index. So that it does not delay commits, the next request is taken from openraft only when there
//!   are new entries or nothing is in flight.
//! - T6: a request whose entries the follower is known to have is answered locally only until the term's first entry has
//!   committed. A read barrier counts only from then on (L2 of `reads.rs`).

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use bytes::BufMut;
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, unfold};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use tokio::time::Instant;

use super::client::Client;
use super::notices::Notices;
use super::{CallFailed, Channel, Peer, kind};
use crate::cluster::replicator::PIPELINE_ROUND_TRIP_MIN;
use crate::cluster::types::{LogId, Types};
use crate::cluster::unsent::is_placeholder;
use crate::cluster::wire::Wire;

/// Requests in flight to one follower.
const WINDOW_COUNT_MAX: usize = 128;
/// No request is added once this much is in flight: 1 Gbit/s at a round trip of 250 ms.
const WINDOW_BYTES_MAX: usize = 32 << 20;

type Request = AppendEntriesRequest<Types>;
type Response = AppendEntriesResponse<Types>;

/// What is needed to interpret the response to a request.
#[derive(Clone, Copy)]
struct Sent {
    term: u64,
    prev: Option<LogId>,
    last: Option<LogId>,
    /// Snapshots completed before the request was sent.
    snapshots: u64,
}

/// One replication session. It ends at the first error or rejection.
pub(super) struct AppendStream<'a> {
    client: &'a mut Client,
    /// `None` when no more requests are sent.
    input: Option<BoxStream<'static, Request>>,
    in_flight: VecDeque<Sent>,
    notices: Notices,
}

impl<'a> AppendStream<'a> {
    pub(super) fn new(client: &'a mut Client, input: BoxStream<'static, Request>) -> Self {
        Self { client, input: Some(input), in_flight: VecDeque::new(), notices: Notices::new() }
    }

    pub(super) fn into_responses(
        self,
    ) -> BoxStream<'a, Result<StreamAppendResult<Types>, RPCError<Types>>> {
        Box::pin(unfold(self, |mut stream| async move {
            let response = stream.next_response().await.transpose()?;
            if !matches!(response, Ok(Ok(_))) {
                stream.end();
            }
            Some((response.map_err(RPCError::from), stream))
        }))
    }

    fn end(&mut self) {
        self.input = None;
        self.in_flight.clear();
        self.client.known_match = None;
    }

    async fn next_response(&mut self) -> Result<Option<StreamAppendResult<Types>>, CallFailed> {
        let store = self.client.peer.caller.store.clone();
        loop {
            let (Some(&oldest), Some(&newest)) = (self.in_flight.front(), self.in_flight.back())
            else {
                let Some(input) = &mut self.input else { return Ok(None) };
                self.notices.wait(&store).await;
                let Some(mut request) = input.next().await else { return Ok(None) };
                self.client.peer.connect().await?;
                if self.drop_known_entries(&mut request).await?
                    && !store.has_committed_in(request.vote.leader_id.term)
                {
                    return Ok(Some(Ok(request.prev_log_id)));
                }
                self.send(request)?;
                continue;
            };
            let (peer, input) = (&mut self.client.peer, &mut self.input);
            // To a nearby follower, fewer and larger requests save more time than pipelining does.
            let is_near = store
                .network
                .round_trip(peer.target)
                .is_some_and(|time| time < PIPELINE_ROUND_TRIP_MIN);
            let may_send =
                input.is_some() && !is_near && peer.has_room(WINDOW_COUNT_MAX, WINDOW_BYTES_MAX);
            let next_request = async {
                store.appended_after(newest.last).await;
                input.as_mut()?.next().await
            };
            tokio::select! {
                biased;
                response = peer.receive_append(oldest) => {
                    self.in_flight.pop_front();
                    if oldest.last != oldest.prev {
                        self.notices.acknowledged();
                    }
                    let result = response?.into_stream_result(oldest.prev, oldest.last);
                    if result != Ok(oldest.last) {
                        self.end();
                    }
                    if self.in_flight.front().is_none_or(|next| next.last != oldest.last) {
                        return Ok(Some(result));
                    }
                }
                request = next_request, if may_send => match request {
                    Some(request) => self.send(request)?,
                    None => self.input = None,
                },
            }
        }
    }

    fn send(&mut self, mut request: Request) -> Result<(), CallFailed> {
        if request.entries.iter().any(is_placeholder) {
            // openraft sees a partial success and retries from the same entry.
            request.entries.clear();
            self.input = None;
        }
        self.notices.prepare(&self.client.peer.caller.store, &mut request);
        let sent = self.client.peer.send_append(Channel::Replication, kind::APPEND, &request)?;
        self.in_flight.push_back(sent);
        Ok(())
    }

    /// A new leader finds the end of a follower's log by binary search, at one round trip and several entries per step. This
    /// asks once for the two likely ends, and removes from each step the entries that the follower has. Returns whether it
    /// has all of them (T6).
    async fn drop_known_entries(&mut self, request: &mut Request) -> Result<bool, CallFailed> {
        let Client { peer, has_probed, known_match, .. } = &mut *self.client;
        if !*has_probed && !request.entries.is_empty() {
            let guesses = peer.caller.store.likely_matches(request.vote.leader_id.term);
            for guess in guesses.into_iter().map(Some).filter(|guess| *guess > request.prev_log_id)
            {
                let probe = Request { prev_log_id: guess, entries: Vec::new(), ..*request };
                let sent = peer.send_append(Channel::Replication, kind::APPEND, &probe)?;
                if peer.receive_append(sent).await? == Response::Success {
                    *known_match = guess;
                    break;
                }
            }
            *has_probed = true;
        }
        let known = request.entries.partition_point(|entry| Some(entry.log_id) <= *known_match);
        let Some(last_known) = request.entries.drain(..known).next_back() else { return Ok(false) };
        request.prev_log_id = Some(last_known.log_id);
        Ok(request.entries.is_empty())
    }
}

impl Peer {
    pub(super) async fn heartbeat(&mut self, request: &Request) -> Result<Response, CallFailed> {
        self.connect().await?;
        let sent_at = Instant::now();
        let sent = self.send_append(Channel::Control, kind::HEARTBEAT, request)?;
        let response = self.receive_append(sent).await?;
        self.caller.store.network.record_round_trip(self.target, sent_at.elapsed());
        Ok(response)
    }

    fn send_append(
        &mut self,
        channel: Channel,
        kind: u8,
        request: &Request,
    ) -> Result<Sent, CallFailed> {
        let (caller, target) = (&self.caller, self.target);
        if self
            .connection
            .take_if(|open| !caller.identity.may_append(target, open.remote.disk))
            .is_some()
        {
            return Err(CallFailed::Unnamed { target });
        }
        let floor = caller.floor.load(Ordering::Acquire);
        let snapshots = caller.sent.load(Ordering::Acquire);
        // Heartbeats spread what this leader knows of the other members' directories.
        let seen =
            if channel == Channel::Control { caller.identity.all_seen() } else { Vec::new() };
        self.send(channel, kind, |out| {
            out.put_u64_le(floor);
            seen.put(out);
            request.put(out);
        });
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        Ok(Sent { term: request.vote.leader_id.term, prev, last, snapshots })
    }

    async fn receive_append(&mut self, sent: Sent) -> Result<Response, CallFailed> {
        let response = self.receive(self.caller.timing.idle_max()).await?;
        let acknowledged = match &response {
            Response::Success => sent.last,
            Response::PartialSuccess(matched) => *matched,
            Response::Conflict if self.caller.sent.load(Ordering::Acquire) != sent.snapshots => {
                // It may describe the log that a snapshot has replaced since.
                let reason = "the response is older than the last snapshot".to_owned();
                return Err(CallFailed::Remote { target: self.target, reason });
            }
            Response::Conflict | Response::HigherVote(_) => None,
        };
        // The response to a request without entries does not say what is synced.
        if let Some(id) = acknowledged.filter(|_| sent.last != sent.prev)
            && let Some(connection) = &self.connection
        {
            self.caller.identity.acknowledged(connection.remote.disk, sent.term, id.index + 1);
        }
        Ok(response)
    }
}
