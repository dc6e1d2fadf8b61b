//! How a client calls a node. A call returns `None` if it was not carried out, or nobody knows.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use queen_broker::Broker;
use queen_broker::api::prelude::*;
use queen_broker::api::{
    Ack, AckDone, AckStatus, Acks, CallError, DeadLetterQuery, KvOp, KvOutcome, ListedLetter,
    PopAnswer, PopRequest, QueueChange, RequestId, Transaction, TransactionAnswer,
};
use queen_model::OptionChanges;
use queen_record::ids::{Tenant, Uuid};
use tokio::time::{Instant, sleep, timeout};

use super::{Client, TRIES_MAX};
use crate::cluster::nemesis::{VOLUMES_RESTORED, VOLUMES_SHRUNK};
use crate::cluster::node::{FULL_ROUNDS, LiveNode};

/// How long a call waits for its answer.
pub(super) const CALL_MAX: Duration = Duration::from_secs(2);

/// A moment, for [`Client::lacked_room_since`].
#[derive(Clone, Copy)]
pub(super) struct RoomMark {
    full_rounds: u64,
    restored: u64,
}

/// A call under an id of its own, asked until somebody knows what came of it.
pub(super) struct Repeated {
    pub(super) id: Uuid,
    began: Instant,
    pub(super) is_unsure: bool,
}

impl Repeated {
    pub(super) fn request(&self) -> RequestId {
        RequestId { id: self.id, asked_before: self.is_unsure.then(|| self.began.elapsed()) }
    }
}

pub(super) fn new_request(node: &LiveNode) -> RequestId {
    RequestId { id: node.new_request_id(), asked_before: None }
}

impl Client {
    /// Takes the time of the way to a node.
    pub(super) async fn reach(&self, node: Option<Arc<LiveNode>>) -> Option<Arc<LiveNode>> {
        self.judge().count("operations");
        sleep(Duration::from_millis(if node.is_some() { 1 } else { 20 })).await;
        node
    }

    pub(super) async fn leader(&self) -> Option<Arc<LiveNode>> {
        self.reach(self.world.leader()).await
    }

    /// Calls whichever node leads.
    pub(super) async fn call<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        what: &str,
        request: impl FnOnce(Arc<Broker>) -> F,
    ) -> Option<T> {
        let node = self.leader().await?;
        self.wait(&node, what, request(node.api.clone())).await
    }

    pub(super) async fn wait<T>(
        &self,
        node: &LiveNode,
        what: &str,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Option<T> {
        self.wait_within(node, what, CALL_MAX, call).await
    }

    pub(super) async fn wait_within<T>(
        &self,
        node: &LiveNode,
        what: &str,
        limit: Duration,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Option<T> {
        let mut call = pin!(call);
        // The call is the node's code, so it ends with the node.
        let while_running = std::future::poll_fn(|cx| {
            if node.power.is_off() { Poll::Ready(None) } else { call.as_mut().poll(cx).map(Some) }
        });
        match timeout(limit, while_running).await.ok()?? {
            Ok(done) => {
                self.judge().count("answered");
                return Some(done);
            }
            Err(
                CallError::LeadLost
                | CallError::Forgotten
                | CallError::UnderWay
                | CallError::NoLeader
                | CallError::Timeout(_)
                | CallError::NotServing(_),
            ) => {}
            // A standby that is behind may not have the cluster version for it yet.
            Err(CallError::Refused(_)) if !node.plans() => {}
            Err(CallError::StorageFull) => self.judge().count("writes refused by the disk gate"),
            Err(error) => {
                self.judge().violated(format!("{what} of client {} failed: {error}", self.number));
            }
        }
        None
    }

    pub(super) fn repeated(&mut self) -> Repeated {
        let id = (u128::from(self.rng.draw()) << 64 | u128::from(self.rng.draw())).to_le_bytes();
        Repeated { id: Uuid(id), began: Instant::now(), is_unsure: false }
    }

    /// Asks again under the same id, after pauses of up to `pause_ms`, until the outcome is known.
    pub(super) async fn repeat<T, F: Future<Output = Result<T, CallError>>>(
        &mut self,
        what: &str,
        call: &mut Repeated,
        pause_ms: u64,
        request: impl Fn(Arc<Broker>, RequestId) -> F,
    ) -> Option<T> {
        // Only a follower repeats a call, so a single node remembers none.
        for _ in 0..if self.world.sizes.is_alone { 1 } else { TRIES_MAX } {
            let id = call.request();
            if let Some(done) = self.call(what, |api| request(api, id)).await {
                return Some(done);
            }
            call.is_unsure = true;
            sleep(Duration::from_millis(50 + self.rng.below(pause_ms))).await;
        }
        None
    }

    pub(super) async fn repeat_keys(
        &mut self,
        what: &str,
        call: &mut Repeated,
        pause_ms: u64,
        ops: &[KvOp],
    ) -> Option<KvOutcome> {
        let request = |api: Arc<Broker>, id| async move {
            api.kv(Tenant::DEFAULT, ops.to_vec(), id, CALL_MAX).await
        };
        self.repeat(what, call, pause_ms, request).await
    }

    pub(super) async fn repeat_commit(
        &mut self,
        what: &str,
        call: &mut Repeated,
        transaction: &Transaction<'_>,
    ) -> Option<TransactionAnswer> {
        let request = |api: Arc<Broker>, id| {
            let mut transaction = transaction.clone();
            transaction.request = id;
            async move { api.transaction(transaction, CALL_MAX).await }
        };
        self.repeat(what, call, 200, request).await
    }

    pub(super) async fn pop_on(&self, node: &LiveNode, request: PopRequest) -> Option<PopAnswer> {
        self.wait(node, "a pop", node.api.pop(request)).await
    }

    pub(super) fn room_mark(&self) -> RoomMark {
        let counted = |name| self.judge().counted(name);
        RoomMark { full_rounds: counted(FULL_ROUNDS), restored: counted(VOLUMES_RESTORED) }
    }

    /// Whether a dead letter may have had no room, so that its message is retried beyond its limits.
    pub(super) fn lacked_room_since(&self, mark: RoomMark) -> bool {
        self.judge().counted(FULL_ROUNDS) > mark.full_rounds
            || self.judge().counted(VOLUMES_SHRUNK) > mark.restored
    }

    pub(super) async fn ack(
        &self,
        group: &str,
        items: Vec<Ack>,
    ) -> Option<Vec<Result<AckDone, String>>> {
        let has_failure = items.iter().any(|item| item.status != AckStatus::Completed);
        let mark = self.room_mark();
        let acks = Acks::new(Tenant::DEFAULT, group.to_owned(), items);
        let answers =
            self.call("an ack", |api| async move { api.ack(acks, CALL_MAX).await }).await?;
        // On a full disk, a failure may not have the effect that the client expects.
        if has_failure && self.lacked_room_since(mark) {
            return None;
        }
        Some(answers.into_iter().map(|answer| answer.result).collect())
    }

    /// Returns whether it was confirmed.
    pub(super) async fn configure(&self, queue: &str, changes: OptionChanges) -> bool {
        let change = QueueChange::new(Tenant::DEFAULT, queue.to_owned(), changes);
        let request = |api: Arc<Broker>| async move { api.configure_queue(change, CALL_MAX).await };
        self.call("a configure", request).await.is_some()
    }

    /// The dead letters of a queue, as of a read barrier of the cluster that accepts writes.
    pub(super) async fn dead_letters(&self, queue: &str) -> Option<Vec<ListedLetter>> {
        let queue = Some(queue.to_owned());
        let query = DeadLetterQuery { queue, limit: 1000, ..DeadLetterQuery::default() };
        let node = self.current_leader().await?;
        let listed =
            self.wait(&node, "a listing", node.api.list_dead_letters(query.into())).await?;
        Some(listed.rows)
    }

    /// A leader that accepts writes, and has applied every one that was answered before.
    pub(super) async fn current_leader(&self) -> Option<Arc<LiveNode>> {
        let node = self.leader().await?;
        let barrier = async { Ok(node.api.may_read(CALL_MAX).await) };
        let is_current = self.wait(&node, "a read barrier", barrier).await?;
        (is_current && node.plans()).then_some(node)
    }
}
