//! Calls that members hand to their leader: all that wait go together, over few connections.
//!
//! - H1: an errand is sent once. Whoever gave it learns whether it was sent; whether to send it again is its business.
//! - H2: nobody waits for a leader that was replaced, or that this member cannot reach.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::network::{CallFailed, Caller, Channel, Peer, kind};
use super::replicator::PIPELINE_ROUND_TRIP_MIN;
use super::runtime::Stopped;
use super::store::Shared;
use super::types::Raft;
use super::wire::{Wire, WireError, blob_of, list, put_blob};

/// Connections that errands go over; while one is under way, what comes gathers for the next.
pub(crate) const LANES: usize = 4;
/// Requests in flight on each connection when the leader is far away.
const PIPELINE_MAX: usize = 16;
/// Errands of one call, and their bytes: a larger one goes alone.
const TOGETHER_MAX: usize = 256;
const TOGETHER_BYTES_MAX: usize = 1 << 20;
/// Timeout without progress. The leader times a request out sooner.
const ANSWER_MAX: Duration = Duration::from_secs(40);
/// What a leader that was followed by another one has to answer what it still can.
const DEPOSED_GRACE: Duration = Duration::from_millis(300);

/// Carries out what other members ask of this one while it leads.
pub trait Errands: Send + Sync {
    /// Carries one out; what comes back is handed to whoever gave it.
    fn run(&self, errand: Bytes) -> BoxFuture<'static, Vec<u8>>;
}

/// Of a member that carries nothing out.
impl Errands for () {
    fn run(&self, _: Bytes) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

/// Why an errand has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotRun {
    /// Nothing was sent, or nothing was done with it.
    Unsent(String),
    /// It may have been carried out.
    Unknown(String),
}

struct Waiting {
    errand: Bytes,
    done: oneshot::Sender<Result<Bytes, NotRun>>,
}

/// What waits to be sent.
#[derive(Default)]
pub(crate) struct Outbox {
    waiting: Mutex<VecDeque<Waiting>>,
    told: Notify,
}

impl Outbox {
    /// Has the leader carry this out.
    pub(crate) async fn run(&self, errand: Bytes) -> Result<Bytes, NotRun> {
        let (done, answer) = oneshot::channel();
        self.waiting.lock().push_back(Waiting { errand, done });
        self.told.notify_one();
        match answer.await {
            Ok(answer) => answer,
            // What went down with the node may have been sent before.
            Err(_) => Err(NotRun::Unknown("this node is stopping".to_owned())),
        }
    }

    /// Waits for a batch that is not empty. Cancel safe.
    async fn next(&self) -> Vec<Waiting> {
        loop {
            let taken = self.take();
            if !taken.is_empty() {
                return taken;
            }
            self.told.notified().await;
        }
    }

    /// All that fits one call.
    fn take(&self) -> Vec<Waiting> {
        let mut waiting = self.waiting.lock();
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while let Some(next) = waiting.front() {
            bytes += next.errand.len();
            if taken.len() == TOGETHER_MAX || (!taken.is_empty() && bytes > TOGETHER_BYTES_MAX) {
                break;
            }
            // Whoever has left wants no answer, and may send it again.
            taken.extend(waiting.pop_front().filter(|next| !next.done.is_closed()));
        }
        taken
    }
}

/// Errands or their answers, in one order.
pub(crate) struct Together(pub(crate) Vec<Bytes>);

impl Wire for Together {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend(u32::try_from(self.0.len()).unwrap_or(u32::MAX).to_le_bytes());
        self.0.iter().for_each(|errand| put_blob(out, errand));
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        list(from, 4, blob_of).map(Self)
    }
}

/// Carries out what came in one call, all at the same time.
pub(crate) async fn run_all(errands: &dyn Errands, together: Together) -> Together {
    let answers = join_all(together.0.into_iter().map(|errand| errands.run(errand))).await;
    Together(answers.into_iter().map(Bytes::from).collect())
}

/// One connection to the leader.
pub(crate) struct Runner {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) caller: Caller,
    pub(crate) store: Arc<Shared>,
    /// The leader and its term: one that has started again has no old connections.
    pub(crate) leader: Option<(u64, u64, Peer)>,
}

impl Runner {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self, stopped: Stopped) {
        tokio::select! {
            biased;
            () = stopped.wait() => {}
            () = self.run_all() => {}
        }
        // Whoever waits learns that nobody comes.
        self.store.outbox.waiting.lock().clear();
    }

    async fn run_all(&mut self) {
        let outbox = self.store.outbox.clone();
        loop {
            let first = outbox.next().await;
            match self.connect().await {
                Ok(()) => self.exchange(first).await,
                Err(unsent) => complete(first, Err(unsent)),
            }
        }
    }

    /// Sends `first`, and further batches while any is in flight. Returns when all have their result.
    async fn exchange(&mut self, first: Vec<Waiting>) {
        let Self { leader: Some((leader, _, peer)), raft, store, .. } = self else {
            return complete(first, Err(NotRun::Unsent("there is no leader".to_owned())));
        };
        let mut lost = std::pin::pin!(leader_lost(raft, store, *leader));
        let mut in_flight = VecDeque::from([send(peer, first)]);
        while !in_flight.is_empty() {
            let may_send = peer.has_room(PIPELINE_MAX, TOGETHER_BYTES_MAX)
                && store
                    .network
                    .round_trip(*leader)
                    .is_some_and(|time| time >= PIPELINE_ROUND_TRIP_MIN)
                && raft.server_metrics().borrow_watched().current_leader == Some(*leader);
            let result = tokio::select! {
                biased;
                response = peer.receive::<Together>(ANSWER_MAX) => response.map_err(|failed| match failed {
                    CallFailed::Broken { .. } => NotRun::Unknown(failed.to_string()),
                    _ => NotRun::Unsent(failed.to_string()),
                }),
                reason = &mut lost => Err(NotRun::Unknown(reason)),
                batch = store.outbox.next(), if may_send => {
                    in_flight.push_back(send(peer, batch));
                    continue;
                }
            };
            if matches!(result, Err(NotRun::Unknown(_))) {
                return complete(in_flight.into_iter().flatten().collect(), result);
            }
            complete(in_flight.pop_front().unwrap_or_default(), result);
        }
    }

    /// Connects to the current leader.
    async fn connect(&mut self) -> Result<(), NotRun> {
        let unsent = |reason: &str| NotRun::Unsent(reason.to_owned());
        if let Some(cause) = &*self.store.cut_off.borrow() {
            return Err(NotRun::Unsent(cause.to_string()));
        }
        let (id, term, address) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let leader = metrics.current_leader.ok_or_else(|| unsent("there is no leader"))?;
            if leader == self.node {
                return Err(unsent("this node is the leader"));
            }
            let member = metrics.membership_config.get_node(&leader);
            let member = member.ok_or_else(|| unsent("the leader is not a member"))?;
            (leader, metrics.vote.leader_id.term, member.raft.clone())
        };
        if self.leader.as_ref().is_none_or(|(known, at, _)| (*known, *at) != (id, term)) {
            self.leader = Some((id, term, Peer::new(self.caller.clone(), id, address)));
        }
        let Some((.., peer)) = &mut self.leader else { return Err(unsent("there is no leader")) };
        tokio::select! {
            biased;
            connected = peer.connect() => connected.map_err(|failed| unsent(&failed.to_string())),
            reason = leader_lost(&self.raft, &self.store, id) => Err(NotRun::Unsent(reason)),
        }
    }
}

/// Queues a batch as one request, and returns it without its bodies.
fn send(peer: &mut Peer, mut batch: Vec<Waiting>) -> Vec<Waiting> {
    let errands =
        Together(batch.iter_mut().map(|waiting| std::mem::take(&mut waiting.errand)).collect());
    peer.send(Channel::Forward, kind::ERRANDS, |out| errands.put(out));
    batch
}

/// Gives each caller of a batch its result. A caller that has left needs none.
fn complete(batch: Vec<Waiting>, result: Result<Together, NotRun>) {
    let failure = match result {
        Ok(Together(responses)) if responses.len() == batch.len() => {
            for (waiting, response) in batch.into_iter().zip(responses) {
                drop(waiting.done.send(Ok(response)));
            }
            return;
        }
        Ok(_) => NotRun::Unknown("unexpected response from the leader".to_owned()),
        Err(failure) => failure,
    };
    for waiting in batch {
        drop(waiting.done.send(Err(failure.clone())));
    }
}

/// Completes, with the reason, when no response from `leader` can be expected any more.
pub(super) async fn leader_lost(raft: &Raft, store: &Shared, leader: u64) -> String {
    tokio::select! {
        biased;
        () = deposed(raft, leader) => "the leader has changed".to_owned(),
        cause = store.until_cut_off() => cause.to_string(),
    }
}

/// Completes some time after another member has come to lead.
async fn deposed(raft: &Raft, leader: u64) {
    let mut metrics = raft.server_metrics();
    loop {
        let now = metrics.borrow_watched().current_leader;
        if now.is_some_and(|now| now != leader) {
            return tokio::time::sleep(DEPOSED_GRACE).await;
        }
        if metrics.changed().await.is_err() {
            // The library has ended: what was asked is answered, or its connection breaks.
            return std::future::pending().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_waits_goes_together_up_to_a_size() {
        let outbox = Arc::new(Outbox::default());
        let sizes = [10, 20, TOGETHER_BYTES_MAX, 5, 6];
        let given: Vec<_> = sizes
            .into_iter()
            .map(|size| {
                let outbox = outbox.clone();
                tokio::spawn(async move { outbox.run(vec![0; size].into()).await })
            })
            .collect();
        while outbox.waiting.lock().len() < sizes.len() {
            tokio::task::yield_now().await;
        }
        let mut taken = Vec::new();
        for expected in [vec![10, 20], vec![TOGETHER_BYTES_MAX], vec![5, 6], vec![]] {
            let together = outbox.take();
            let found: Vec<usize> = together.iter().map(|waiting| waiting.errand.len()).collect();
            assert_eq!(found, expected);
            taken.extend(together);
        }
        for (at, waiting) in taken.into_iter().enumerate() {
            waiting.done.send(Ok(vec![1; at].into())).unwrap();
        }
        for (at, given) in given.into_iter().enumerate() {
            assert_eq!(given.await.unwrap().unwrap().len(), at);
        }
    }
}
