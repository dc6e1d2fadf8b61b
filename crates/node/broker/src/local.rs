//! This node as its service reaches it: the core's inbox, the leader, and the room for writes.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::Counter;
use queen_api::panic::fatal_future;
use queen_api::{CallError, Place};
use queen_cycle::Command;
use queen_members::MeasuredAllowance;
use queen_planner::consume::DiskRoom;
use queen_raft::NotRun;
use queen_record::ids::{EntryIndex, Uuid};
use queen_service::{Growth, NoResponse};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::cluster;
use crate::inbox::{Inbox, NotTaken};
use crate::lifecycle::Lifecycle;
use crate::memory::Memory;
use crate::prepare::MintIds;
use crate::slow::SlowCommands;
use crate::space::DiskGate;

pub(crate) struct LocalNode {
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) disk_gate: Arc<DiskGate>,
    pub(crate) memory: Memory,
    pub(crate) ids: Arc<dyn MintIds>,
    pub(crate) slow: SlowCommands,
    /// Counts the pushes that are sent to the leader.
    pub(crate) relayed: Counter,
}

/// A command that has been sent to the core thread.
#[derive(Clone, Copy)]
pub(crate) struct Sent {
    kind: &'static str,
    is_committing_pop: bool,
    at: Instant,
}

impl Sent {
    /// Sends a command with `send`, which gives it to the inbox or to a step.
    pub(crate) fn by(
        command: Command,
        send: impl FnOnce(Command) -> Result<(), NotTaken>,
    ) -> Result<Self, CallError> {
        let is_committing_pop = command.is_committing_pop();
        let sent = Self { kind: command.kind(), is_committing_pop, at: Instant::now() };
        match send(command) {
            Ok(()) => Ok(sent),
            Err(NotTaken::Closed(reason)) => Err(CallError::not_serving(reason)),
            Err(NotTaken::Full) => Err(CallError::Overloaded { retry_after_s: 1 }),
        }
    }
}

impl LocalNode {
    /// Sends a command, and waits for `answer` until the deadline.
    pub(crate) async fn send_and_wait<T>(
        &self,
        deadline: Duration,
        command: Command,
        answer: impl Future<Output = Result<Result<T, CallError>, oneshot::error::RecvError>>,
    ) -> Result<T, CallError> {
        let sent = Sent::by(command, |command| self.inbox.send(command))?;
        self.wait(sent, deadline, answer).await
    }

    /// Waits for the response to a command. The deadline counts from when that was sent.
    pub(crate) async fn wait<T>(
        &self,
        sent: Sent,
        deadline: Duration,
        answer: impl Future<Output = Result<Result<T, CallError>, oneshot::error::RecvError>>,
    ) -> Result<T, CallError> {
        let Sent { kind, is_committing_pop: commits, at: began } = sent;
        let answered = tokio::time::timeout(deadline.saturating_sub(began.elapsed()), answer).await;
        // A pop waits for a message.
        if kind != "pop" {
            self.slow.answered(kind, began.elapsed());
        }
        match answered {
            // Another member may have an undamaged copy, so the caller asks the next leader.
            // Boxed, because this is rare, and every call's future would have room for it.
            Ok(Ok(Err(CallError::Internal(_)))) if Box::pin(self.passes_on()).await => {
                // The pop has failed, so it has completed nothing.
                Err(if commits { CallError::NoLeader } else { CallError::LeadLost })
            }
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(self.lifecycle.gone()),
            Err(_) => Err(CallError::Timeout(deadline)),
        }
    }

    /// Whether this node is over its disk limit, or no majority of the voters has room. It does not
    /// depend on the role, because a node plans in the same round in which it becomes the leader.
    pub(crate) fn is_full(&self) -> bool {
        self.disk_gate.is_closed()
            || self.lifecycle.cluster.get().is_some_and(|cluster| cluster.is_majority_full())
    }

    /// What consumers may add on this node and on a majority of the voters.
    pub(crate) fn disk_room(&self) -> DiskRoom {
        let own = MeasuredAllowance::of(self.disk_gate.report());
        let all =
            self.lifecycle.cluster.get().map_or(own, |cluster| own.least(cluster.allowance()));
        DiskRoom {
            is_full: self.is_full(),
            letter_bytes: all.room.letter_bytes,
            commit_bytes: all.room.commit_bytes,
            measured: EntryIndex(all.index),
        }
    }

    /// Whether less than a block is left for the commits of jobs.
    pub(crate) fn is_allowance_used(&self) -> bool {
        self.is_full() && self.disk_room().commit_bytes < 4096
    }

    async fn passes_on(&self) -> bool {
        match self.lifecycle.cluster.get() {
            Some(cluster) => cluster.pass_on().await,
            None => false,
        }
    }
}

impl queen_service::Node for LocalNode {
    fn submit<T: Send>(
        &self,
        command: Command,
        response: oneshot::Receiver<Result<T, CallError>>,
        deadline: Duration,
    ) -> impl Future<Output = Result<T, CallError>> + Send {
        self.send_and_wait(deadline, command, response)
    }

    fn submit_own(&self, command: Command) {
        // A closed inbox drops the command with its reply, which is how its sender learns of that.
        drop(self.inbox.send_now(command));
    }

    fn leader(&self) -> Place {
        cluster::place(&self.lifecycle)
    }

    async fn find_leader(&self, limit: Duration) -> Place {
        fatal_future(pin!(cluster::place_within(&self.lifecycle, limit))).await
    }

    async fn read_barrier(&self, limit: Duration) -> Result<(), CallError> {
        fatal_future(pin!(cluster::ready_to_read(&self.lifecycle, limit))).await
    }

    async fn ask_leader(&self, request: Bytes) -> Result<Bytes, NoResponse> {
        let Some(cluster) = self.lifecycle.cluster.get() else {
            unreachable!("a single node is its own leader")
        };
        self.relayed.increment(1);
        cluster.errand(request).await.map_err(|error| match error {
            NotRun::Unsent(reason) => NoResponse::Unsent(reason),
            NotRun::Unknown(reason) => NoResponse::Unknown(reason),
        })
    }

    fn check_room(&self, growth: Growth) -> Result<(), CallError> {
        let bytes = match growth {
            Growth::Data(bytes) => self.memory.check_growth().map(|()| bytes)?,
            Growth::Locks(bytes) => bytes,
        };
        let led = self.lifecycle.cluster.get().filter(|_| self.lifecycle.is_leading());
        if self.disk_gate.account.admit(bytes as u64)
            && led.is_none_or(|cluster| cluster.admit(bytes as u64))
        {
            return Ok(());
        }
        // Free space would not help a node that has failed.
        let has_failed = self.lifecycle.has_failed();
        Err(if has_failed { self.lifecycle.gone() } else { CallError::StorageFull })
    }

    fn has_allowance(&self, bytes: usize) -> bool {
        (bytes as u64) < self.disk_room().commit_bytes
    }

    fn awaits_key_comparison(&self) -> bool {
        self.lifecycle.cluster.get().is_some_and(|cluster| cluster.awaits_first_key())
    }

    fn mint_ids(&self, count: usize) -> Vec<Uuid> {
        self.ids.mint(count)
    }
}
